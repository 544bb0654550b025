//! The progress bar of a long wait. It is one line on stderr, and is drawn only on a terminal.

use std::io::{self, Write};
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use api_model::text::printable;
use indicatif::{MultiProgress, ProgressStyle};

/// The least time between two drawings. A wait that is shorter shows no bar.
const REDRAW_AFTER: Duration = Duration::from_millis(400);
/// The least time between two lines of progress in a pipe or file.
const LOG_AFTER: Duration = Duration::from_secs(5);
/// A stop says after this time what it waits for. A good failover has ended by then.
pub const QUIET_TIME: Duration = Duration::from_secs(5);
/// The least time between the further lines of a stop.
pub const REPORT_AFTER: Duration = Duration::from_secs(10);
const CELLS: usize = 20;
/// The spinner also turns while the share of the finished work is unknown. The prefix has that share.
const TEMPLATE: &str = "{spinner} {prefix}{elapsed_precise} {wide_msg}";

/// The bars on stderr.
static BARS: LazyLock<MultiProgress> = LazyLock::new(MultiProgress::new);

/// The finished part of some work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Share {
    pub done: i64,
    pub total: i64,
}

impl Share {
    /// Returns the share of `scale`, rounded down, so that only finished work reaches `scale`.
    fn of(self, scale: usize) -> usize {
        match self.total > 0 {
            true => {
                (i128::from(self.done.clamp(0, self.total)) * scale as i128 / i128::from(self.total)) as usize
            }
            false => scale,
        }
    }

    /// Formats a bar with its percentage.
    pub fn bar(self) -> String {
        format!("[{:-<CELLS$}] {:3}%", "#".repeat(self.of(CELLS)), self.of(100))
    }
}

/// A progress bar. Dropping it erases its line.
pub struct ProgressBar {
    bar: indicatif::ProgressBar,
    drawn_at: Instant,
    /// The last line that was printed in place of the bar.
    logged: String,
    log_after: Duration,
}

impl ProgressBar {
    pub fn start() -> Self {
        let style =
            ProgressStyle::with_template(TEMPLATE).expect("the template is valid").tick_chars(r"-\|/ ");
        let bar = BARS.add(indicatif::ProgressBar::no_length().with_style(style));
        Self { bar, drawn_at: Instant::now(), logged: String::new(), log_after: LOG_AFTER }
    }

    pub fn for_stop(is_verbose: bool) -> Self {
        let mut bar = Self::start();
        if !is_verbose {
            bar.log_after = REPORT_AFTER;
        }
        bar
    }

    /// Works like [`Self::show`]. Without a terminal, it prints the text every few seconds if it has changed.
    pub fn show_or_log(&mut self, share: Option<Share>, text: &str) {
        if !self.bar.is_hidden() {
            self.show(share, text);
        } else if self.should_log(text, Instant::now()) {
            let _ = writeln!(io::stderr().lock(), "{}", printable(text));
        }
    }

    fn should_log(&mut self, text: &str, now: Instant) -> bool {
        let pause = if self.logged.is_empty() { QUIET_TIME } else { self.log_after };
        let is_due = now >= self.drawn_at + pause && text != self.logged;
        if is_due {
            (self.drawn_at, self.logged) = (now, text.to_owned());
        }
        is_due
    }

    /// Shows what the command waits for. `share` is `None` if the amount of work is unknown.
    pub fn show(&mut self, share: Option<Share>, text: &str) {
        if self.drawn_at.elapsed() < REDRAW_AFTER {
            return;
        }
        self.drawn_at = Instant::now();
        self.bar.set_prefix(share.map(|share| share.bar() + " ").unwrap_or_default());
        self.bar.set_message(printable(text));
        self.bar.tick();
    }
}

/// Hides the bar while `print` runs, so that its output starts on an empty line.
pub fn suspend<T>(print: impl FnOnce() -> T) -> T {
    BARS.suspend(print)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pipe_gets_few_lines_and_no_repetition() {
        let mut bar = ProgressBar::start();
        let started = bar.drawn_at;
        let logged = [(1, "a"), (5, "b"), (6, "c"), (60, "b"), (61, "c")]
            .map(|(second, text)| bar.should_log(text, started + Duration::from_secs(second)));
        assert_eq!(logged, [false, true, false, false, true]);
    }

    #[test]
    fn a_stop_names_its_wait_after_five_seconds() {
        let mut bar = ProgressBar::for_stop(false);
        let started = bar.drawn_at;
        let logged = [(4, "a"), (5, "a"), (14, "b"), (15, "b")]
            .map(|(second, text)| bar.should_log(text, started + Duration::from_secs(second)));
        assert_eq!(logged, [false, true, false, true]);
    }

    #[test]
    fn only_finished_work_shows_a_full_bar() {
        let bar = |done, total| Share { done, total }.bar();
        assert_eq!(bar(-1, 4), "[--------------------]   0%");
        assert_eq!(bar(i64::MAX - 1, i64::MAX), "[###################-]  99%");
        assert_eq!([bar(9, 4), bar(0, 0)], ["[####################] 100%"; 2]);
    }

    #[test]
    fn the_text_of_a_bar_stays_one_printable_line() {
        let mut bar = ProgressBar::start();
        bar.drawn_at -= REDRAW_AFTER;
        bar.show(Some(Share { done: 1, total: 2 }), "a\nb\x1b[2J");
        assert_eq!(bar.bar.prefix() + &bar.bar.message(), r"[##########----------]  50% a\nb\u{1b}[2J");
    }
}
