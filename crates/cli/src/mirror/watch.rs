//! `lockstep mirror list --watch`: repeats the list until the user interrupts it.
//!
//! On a terminal the list is redrawn in place. Elsewhere each list follows the previous one.

use std::thread;
use std::time::{Duration, SystemTime};

use api_model::MirrorRow;
use api_model::text::printable;

use super::display;
use crate::client::Received;
use crate::failure::Failure;
use crate::output::{self, Format};
use crate::terminal::progress::Share;
use crate::terminal::{self, Size, fit};

/// Each list makes the node query the whole fleet.
const INTERVAL_MIN: Duration = Duration::from_millis(500);
const CURSOR_HOME: &str = "\x1b[H";
const CLEAR_SCREEN: &str = "\x1b[2J";
const CLEAR_LINE: &str = "\x1b[2K";
const CLEAR_BELOW: &str = "\x1b[J";

pub fn parse_interval(text: &str) -> Result<Duration, String> {
    let interval = humantime::parse_duration(text).ok().filter(|interval| *interval >= INTERVAL_MIN);
    interval.ok_or_else(|| "must be a duration of at least 500ms, such as 5s".to_owned())
}

/// Shows the result of `list` after every `interval`. After the first list, an outage does not end the command.
pub fn run(
    list: impl Fn() -> Result<Received<Vec<MirrorRow>>, Failure>,
    format: Format,
    interval: Duration,
) -> Result<(), Failure> {
    let mut found: Result<_, Failure> = Ok(list()?);
    let mut start = CLEAR_SCREEN;
    loop {
        let size = terminal::stdout_size().filter(|_| format == Format::Human && terminal::can_redraw());
        let text = match (found, size) {
            (Err(failure), _) if !failure.is_transient => return Err(failure),
            (found, Some(size)) => {
                let body = match found {
                    Ok(rows) => worst_first(rows.body, size),
                    // The previous list would show a lag that may no longer be true.
                    Err(failure) => fit::wrap("", "", &outage(&failure), size.columns),
                };
                let now = humantime::format_rfc3339_seconds(SystemTime::now());
                let title = format!("{now}, every {}. Ctrl-C exits.", humantime::format_duration(interval));
                let lines = screen(&title, &body, size);
                let lines: String = lines.iter().map(|line| format!("{CLEAR_LINE}{line}\n")).collect();
                format!("{}{CURSOR_HOME}{lines}{CLEAR_BELOW}", std::mem::take(&mut start))
            }
            (Ok(rows), None) => document(format, &rows)?,
            (Err(failure), None) => {
                output::print_message(&outage(&failure));
                String::new()
            }
        };
        if !output::write_stdout(&text)? {
            return Ok(());
        }
        thread::sleep(interval);
        found = list();
    }
}

fn outage(failure: &Failure) -> String {
    format!("cannot list the mirror topics, retrying: {}", printable(&failure.message))
}

/// Formats one list of a stream: a table and an empty line, a line of JSON, or a YAML document.
fn document(format: Format, rows: &Received<Vec<MirrorRow>>) -> Result<String, Failure> {
    Ok(match format {
        Format::Human => display::table(rows) + "\n\n",
        Format::Json => api_model::text::printable_json(&rows.json.to_string()) + "\n",
        Format::Yaml => format!("---\n{}\n", output::render(format, &rows.json, String::new)?),
    })
}

/// Formats the topics that need attention first, so that a short screen shows them. A bar for each running fill
/// follows.
fn worst_first(mut rows: Vec<MirrorRow>, size: Size) -> String {
    let health = |row: &MirrorRow| row.health.reported();
    rows.sort_by_key(|row| !health(row).needs_attention());
    let fills = rows.iter().filter_map(|row| {
        let line = format!("{} filling {}", fill(row)?.bar(), printable(&row.mirror_topic_name));
        Some(format!("\n{}", fit::shorten(&line, size.columns)))
    });
    display::table(&rows) + &fills.collect::<String>()
}

/// Returns the progress of the partitions that are filling their first offsets.
fn fill(row: &MirrorRow) -> Option<Share> {
    let filling = row.mirror_lags.iter().filter_map(|lag| Some((lag.mirror_end_offset?, lag.fills_to?)));
    let (done, total) = filling.reduce(|(done, total), (end, to)| (done + end, total + to))?;
    Some(Share { done, total })
}

/// Returns the lines that fit the screen. The last row stays free for the cursor.
fn screen(title: &str, body: &str, size: Size) -> Vec<String> {
    let mut lines = vec![fit::shorten(title, size.columns), String::new()];
    lines.extend(body.lines().map(str::to_owned));
    // A terminal that reports no height gets all lines.
    if size.rows > 2 && lines.len() >= size.rows {
        let hidden = lines.split_off(size.rows - 2).len();
        let more = format!("{hidden} more lines. Select fewer topics with --link or --mirror-status.");
        lines.push(fit::shorten(&more, size.columns));
    }
    lines
}

#[cfg(test)]
mod tests {
    use api_model::LagRow;

    use super::*;
    use crate::tests::{a_lag, a_mirror};

    #[test]
    fn a_long_list_is_cut_to_the_screen_and_says_so() {
        let shown = |rows| screen("title", "a\nb\nc", Size { columns: 14, rows });
        assert_eq!(shown(6), ["title", "", "a", "b", "c"]);
        assert_eq!(shown(5), ["title", "", "a", "2 more lines.…"]);
    }

    #[test]
    fn problems_come_first_and_a_fill_gets_a_bar() {
        let row = |name: &str, health: &str, fills_to| MirrorRow {
            mirror_topic_name: name.into(),
            health: health.into(),
            mirror_lags: vec![LagRow { fills_to, ..a_lag() }],
            ..a_mirror()
        };
        let rows = vec![row("a", "WAITING", Some(40)), row("b", "FAILED", None)];
        let text = worst_first(rows, Size { columns: 80, rows: 24 });
        let lines: Vec<&str> = text.lines().collect();
        assert!(lines[1].starts_with("b ") && lines[2].starts_with("a "), "{text}");
        assert_eq!(lines[3..], ["[#####---------------]  25% filling a"]);
    }

    #[test]
    fn a_short_or_invalid_interval_is_refused() {
        assert_eq!(parse_interval("5s"), Ok(Duration::from_secs(5)));
        assert!(parse_interval("0s").is_err() && parse_interval("often").is_err());
    }
}
