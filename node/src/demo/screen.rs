//! The demo's display. On a terminal that is large enough, it redraws a table in place. Otherwise it prints a
//! progress line periodically.

use std::io::{self, IsTerminal, Write};
use std::time::Duration;

use cli::{Failure, output};

use super::load::Load;
use super::operator::Mirror;
use super::verifier::Verifier;
use super::{NODES, TOPIC};

/// The terminal size that the table needs.
const COLUMNS_MIN: u16 = 60;
const ROWS_MIN: u16 = 13;
/// The interval between progress lines when no table is shown.
const LINE_EVERY: Duration = Duration::from_secs(5);

pub struct Screen {
    live: bool,
    /// The number of table lines currently on the screen.
    drawn: usize,
    last_line: Duration,
    /// The time and the produced and verified record counts when the rates were last computed.
    before: Option<(Duration, i64, i64)>,
    rates: (f64, f64),
}

impl Screen {
    pub fn new() -> Self {
        Self { live: has_room(), drawn: 0, last_line: Duration::ZERO, before: None, rates: (0.0, 0.0) }
    }

    /// Prints a message above the table.
    pub fn print_message(&mut self, message: &str) {
        self.erase();
        // A progress message that cannot be written is not worth failing the demo.
        let _ = write(&format!("{message}\n"));
    }

    pub fn event(&mut self, elapsed: Duration, message: &str) {
        self.print_message(&format!("{:>5.1} s  {message}", elapsed.as_secs_f64()));
    }

    /// Prints the demo's final result.
    ///
    /// # Errors
    /// Fails if stdout cannot be written, unless the reader has closed the pipe.
    pub fn show(&mut self, text: &str) -> Result<(), Failure> {
        self.erase();
        match write(&format!("\n{text}\n")) {
            Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
                Err(Failure::new(format!("cannot write to stdout: {error}")))
            }
            _ => Ok(()),
        }
    }

    pub fn finish(&mut self) {
        self.erase();
    }

    pub fn update(
        &mut self,
        elapsed: Duration,
        lasts: Duration,
        nodes: usize,
        mirror: &Mirror,
        load: &Load,
        verifier: &Verifier,
    ) {
        let (produced, verified) = (load.ends(), verifier.ends());
        self.measure(elapsed, produced.iter().sum(), verified.iter().sum());
        if !has_room() {
            // The terminal is too small, possibly after a resize. Its lines may have wrapped, so the table
            // cannot be redrawn in place.
            (self.live, self.drawn) = (false, 0);
        }
        if self.live {
            let table = self.table(elapsed, lasts, nodes, mirror, (&produced, &verified));
            self.erase();
            self.drawn = table.lines().count();
            let _ = write(&table);
        } else if elapsed >= self.last_line + LINE_EVERY {
            self.last_line = elapsed;
            let sum = |numbers: &[i64]| numbers.iter().sum::<i64>();
            let (produced, verified) = (sum(&produced), sum(&verified));
            let message =
                format!("{produced} produced, {verified} verified, lag {}", (produced - verified).max(0));
            self.event(elapsed, &message);
        }
    }

    fn measure(&mut self, elapsed: Duration, produced: i64, verified: i64) {
        match self.before {
            Some((at, _, _)) if elapsed < at + Duration::from_secs(1) => {}
            Some((at, made, equal)) => {
                let seconds = (elapsed - at).as_secs_f64();
                self.rates = ((produced - made) as f64 / seconds, (verified - equal) as f64 / seconds);
                self.before = Some((elapsed, produced, verified));
            }
            None => self.before = Some((elapsed, produced, verified)),
        }
    }

    fn table(
        &self,
        elapsed: Duration,
        lasts: Duration,
        nodes: usize,
        mirror: &Mirror,
        (produced, verified): (&[i64], &[i64]),
    ) -> String {
        let (made, equal) = self.rates;
        let head = format!(
            "{} of {} s, {nodes} of {NODES} nodes running,\n{made:.0} records/s produced, {equal:.0} \
             records/s verified\n",
            elapsed.as_secs(),
            lasts.as_secs()
        );
        let rows = produced.iter().zip(verified).enumerate().map(|(index, (produced, verified))| {
            let row = mirror.as_ref().and_then(|mirror| mirror.mirror_lags.get(index));
            let node = output::or_dash(row.and_then(|row| row.node.as_ref()));
            let state = row.map_or("-", |row| row.state.name()).to_owned();
            // Compute the lag here, because no node reports the growing lag of a partition without an owner.
            let lag = (produced - verified).max(0).to_string();
            vec![format!("{TOPIC}-{index}"), node, state, lag, verified.to_string()]
        });
        format!("\n{head}{}\n", output::table(&["PARTITION", "NODE", "STATE", "LAG", "VERIFIED"], rows))
    }

    fn erase(&mut self) {
        if self.drawn > 0 {
            // Move the cursor up to the table's first line, and clear the screen from there.
            let _ = write(&format!("\x1b[{}A\x1b[0J", self.drawn));
            self.drawn = 0;
        }
    }
}

fn has_room() -> bool {
    let dumb = std::env::var_os("TERM").is_none_or(|term| term == "dumb");
    if dumb || !io::stdout().is_terminal() {
        return false;
    }
    // A terminal of unknown size reports zero.
    let fits = |size: u16, least: u16| size == 0 || size >= least;
    rustix::termios::tcgetwinsize(io::stdout())
        .is_ok_and(|size| fits(size.ws_col, COLUMNS_MIN) && fits(size.ws_row, ROWS_MIN))
}

fn write(text: &str) -> io::Result<()> {
    let mut out = io::stdout().lock();
    out.write_all(text.as_bytes()).and_then(|()| out.flush())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partition_without_an_owner_shows_its_lag() {
        let times = (Duration::from_secs(9), Duration::from_secs(20));
        let table = Screen::new().table(times.0, times.1, 2, &None, (&[70, 5], &[40, 6]));
        let rows: Vec<Vec<&str>> = table.lines().map(|line| line.split_whitespace().collect()).collect();
        assert!(rows.contains(&vec![&*format!("{TOPIC}-0"), "-", "-", "30", "40"]), "{table}");
        assert!(rows.contains(&vec![&*format!("{TOPIC}-1"), "-", "-", "0", "6"]), "{table}");
    }
}
