//! Prints data to stdout in the selected format, and messages to stderr.
//!
//! Group ids, principals and broker messages can contain any character. The functions of this module escape the
//! characters that a terminal would act on.

use std::io::{self, BufRead, IsTerminal, Write};
use std::time::{Duration, UNIX_EPOCH};

use api_model::states::Health;
use api_model::text::{printable, printable_json};
use clap::ValueEnum;
use serde_json::Value;
use unicode_width::UnicodeWidthStr;

use super::failure::Failure;
use super::terminal::{self, fit, progress};

/// In a pipe, no cell is padded to more columns than this.
const PADDED_WIDTH_MAX: usize = 80;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Format {
    #[default]
    Human,
    Json,
    Yaml,
}

/// Prints `data` to stdout as JSON or YAML, or prints the text that `human` returns.
pub fn show(format: Format, data: &Value, human: impl FnOnce() -> String) -> Result<(), Failure> {
    let text = render(format, data, human)?;
    if text.is_empty() { Ok(()) } else { write_stdout(&(text + "\n")).map(drop) }
}

/// Returns the text that [`show`] prints, without the final line break.
pub fn render(format: Format, data: &Value, human: impl FnOnce() -> String) -> Result<String, Failure> {
    let text = match format {
        Format::Human => human(),
        Format::Json => printable_json(
            &serde_json::to_string_pretty(data)
                .map_err(|e| Failure::new(format!("cannot serialize JSON: {e}")))?,
        ),
        Format::Yaml => {
            serde_saphyr::to_string(data).map_err(|e| Failure::new(format!("cannot serialize YAML: {e}")))?
        }
    };
    // A document that goes to a file must keep its meaning, so only a terminal gets this last escaping.
    Ok(if io::stdout().is_terminal() { printable_lines(text.trim_end()) } else { text.trim_end().to_owned() })
}

/// Writes `text` to stdout as it is. Returns false if the reader has closed the pipe, as `head` does.
pub fn write_stdout(text: &str) -> Result<bool, Failure> {
    match progress::suspend(|| io::stdout().write_all(text.as_bytes()).and_then(|()| io::stdout().flush())) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(false),
        Err(error) => Err(Failure::new(format!("cannot write to stdout: {error}"))),
    }
}

/// Escapes every unprintable character except the line breaks.
fn printable_lines(text: &str) -> String {
    text.split('\n').map(printable).collect::<Vec<_>>().join("\n")
}

/// Prints a message of one or more lines to stderr.
pub fn print_message(message: &str) {
    // A failure to write to stderr cannot be reported anywhere.
    let _ = progress::suspend(|| writeln!(io::stderr().lock(), "{}", printable_lines(message)));
}

/// Prints each warning on one line.
pub fn warn(warnings: &[String]) {
    for warning in warnings {
        print_message(&format!("warning: {}", printable(warning)));
    }
}

/// Asks the user to confirm an irreversible operation, unless `yes` is set.
pub fn confirm(prompt: &str, yes: bool) -> Result<(), Failure> {
    if yes {
        return Ok(());
    }
    if !io::stdin().is_terminal() {
        return Err(Failure::usage(format!(
            "{prompt} Cannot prompt without a terminal, so this command needs --yes."
        )));
    }
    let _ = write!(io::stderr().lock(), "{} [y/N] ", printable_lines(prompt));
    let mut answer = String::new();
    let read = io::stdin().lock().read_line(&mut answer);
    match read {
        Ok(_) if ["y", "yes"].contains(&answer.trim().to_ascii_lowercase().as_str()) => Ok(()),
        _ => Err(Failure::new("cancelled; nothing was changed")),
    }
}

/// Formats a table without borders. On a terminal the table fits the width. Elsewhere each row is one line, so
/// the output works with `grep`.
pub fn table(header: &[&str], rows: impl IntoIterator<Item = Vec<String>>) -> String {
    let cells = |row: Vec<String>| -> Vec<String> {
        (0..header.len())
            .map(|index| row.get(index).map(|cell| printable(cell)).unwrap_or_default())
            .collect()
    };
    let rows: Vec<Vec<String>> = rows.into_iter().map(cells).collect();
    if let Some(size) = terminal::stdout_size() {
        return fit::table(header, &rows, size.columns);
    }
    let headings = header.iter().map(|heading| (*heading).to_owned()).collect();
    aligned(&[vec![headings], rows].concat())
}

/// Pads the cells to the width of their column. A very long cell shifts the rest of its own row, and widens no other.
fn aligned(rows: &[Vec<String>]) -> String {
    let width_of = |column: usize| {
        let widths = rows.iter().map(|row| row[column].width());
        widths.filter(|width| *width <= PADDED_WIDTH_MAX).max().unwrap_or_default()
    };
    let widths = Vec::from_iter((0..rows.first().map_or(0, Vec::len)).map(width_of));
    let line = |row: &Vec<String>| {
        let mut line = String::new();
        for (cell, width) in row.iter().zip(&widths) {
            line += cell;
            line += &" ".repeat(width.saturating_sub(cell.width()) + fit::GAP);
        }
        line.trim_end().to_owned()
    };
    Vec::from_iter(rows.iter().map(line)).join("\n")
}

/// Formats one name and value per line, with the values aligned.
pub fn fields(rows: &[(&str, String)]) -> String {
    let rows: Vec<(&str, String)> = rows.iter().map(|(name, value)| (*name, printable(value))).collect();
    fit::fields(&rows, terminal::stdout_size().map_or(usize::MAX, |size| size.columns))
}

/// Formats milliseconds since the Unix epoch as an RFC 3339 timestamp.
pub fn time(ms: i64) -> String {
    let since_1970 = u64::try_from(ms).map(Duration::from_millis).unwrap_or_default();
    let at = UNIX_EPOCH.checked_add(since_1970);
    or_unknown(at.map(humantime::format_rfc3339_millis))
}

/// Formats the value, or returns "unknown" for `None`.
pub fn or_unknown(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "unknown".to_owned(), |value| value.to_string())
}

/// Returns a health value followed by its reason.
pub fn health(health: &Health, reason: Option<&String>) -> String {
    match reason {
        Some(reason) => format!("{health}: {reason}"),
        None => health.to_string(),
    }
}

/// Formats the value, or returns "-" for `None`.
pub fn or_dash(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

#[cfg(test)]
mod tests {
    use api_model::text::is_unprintable;

    use super::*;

    const NAME: &str = "a\x1b[2J\r\n\u{9b}\u{7f}\u{202e}é";
    const SHOWN: &str = r"a\u{1b}[2J\r\n\u{9b}\u{7f}\u{202e}é";

    #[test]
    fn a_name_with_control_characters_stays_text_in_its_cell() {
        assert_eq!(table(&["GROUP"], [vec![NAME.to_owned()]]), format!("GROUP\n{SHOWN}"));
        assert_eq!(fields(&[("Group", NAME.to_owned())]), format!("Group  {SHOWN}"));
        assert_eq!(printable_lines("a\x07\nb"), "a\\u{7}\nb");
    }

    #[test]
    fn escaped_json_has_the_same_value() {
        let data = serde_json::json!({ NAME: [NAME] });
        let text = render(Format::Json, &data, String::new).expect("JSON");
        assert!(!text.replace('\n', "").contains(is_unprintable), "{text}");
        assert_eq!(serde_json::from_str::<Value>(&text).expect("valid"), data);
    }

    #[test]
    fn one_long_value_does_not_widen_the_other_rows() {
        let row = |cells: [&str; 3]| cells.map(str::to_owned).to_vec();
        let long = "x".repeat(1_400);
        let text =
            table(&["NAME", "VALUE", "SOURCE"], [row(["a", &long, "set"]), row(["b", "東京", "default"])]);
        assert_eq!(text, format!("NAME  VALUE  SOURCE\na     {long}  set\nb     東京   default"));
    }

    #[test]
    fn a_row_with_an_empty_first_cell_stays_in_its_columns() {
        let row = |cells: [&str; 2]| cells.map(str::to_owned).to_vec();
        let text = table(&["TASK", "MESSAGE"], [row(["sync", "first"]), row(["", "second"])]);
        assert_eq!(text, "TASK  MESSAGE\nsync  first\n      second");
    }
}
