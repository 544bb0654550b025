//! Reads the TOML configuration file.
//!
//! An error lists every problem with its line. It never repeats a line or a value, because the file may
//! contain a join token.

use std::collections::BTreeMap;
use std::path::Path;

use api_model::text::suggestions;
use kafka::text::{check_from, decode};
use settings::file::{invisible_space_hint, read_bytes};
use toml::de::{DeTable, DeValue};

use super::values::{Raw, Reader};
use super::{ConfigError, Layer};

/// An unknown key that is longer than this is not shown, because it may be a misplaced secret.
const SHOWN_KEY_BYTES_MAX: usize = 30;
/// The maximum number of typing errors in a key for which a known key is suggested.
const SUGGESTION_DISTANCE_MAX: usize = 2;

/// Returns the settings of `above`, completed by those in the file.
pub(super) fn merge_under(above: Layer, path: &Path) -> Result<Layer, ConfigError> {
    let bytes = read_bytes(path).map_err(|source| ConfigError::Read { file: path.to_owned(), source })?;
    merge(above, &decode(&bytes)).map_err(|problems| {
        let located = |(line, problem)| format!("{}:{line}: {problem}", path.display());
        ConfigError::File(problems.into_iter().map(located).collect())
    })
}

/// Returns the merged settings, or the first problem of each line.
fn merge(above: Layer, text: &str) -> Result<Layer, BTreeMap<usize, String>> {
    let line_ends: Vec<usize> = text.match_indices('\n').map(|(offset, _)| offset).collect();
    let line_at = |offset: usize| line_ends.partition_point(|end| *end < offset) + 1;
    let mut problems = BTreeMap::new();
    let mut report = |line: usize, problem: String| {
        problems.entry(line).or_insert(problem);
    };

    let (table, errors) = DeTable::parse_recoverable(text);
    let hint = invisible_space_hint(text);
    for error in errors {
        // The parser's message describes the grammar. Only its `Display` output quotes the line.
        let line = line_at(error.span().map_or(0, |span| span.start));
        match check_from(line, text.lines().nth(line - 1).unwrap_or_default()) {
            Ok(()) => report(line, format!("invalid TOML: {}{hint}", error.message())),
            Err(error) => report(line, error.cause.to_owned()),
        }
    }
    let mut values: BTreeMap<&str, (usize, &DeValue<'_>)> = BTreeMap::new();
    for (key, value) in table.get_ref() {
        let name: &str = key.get_ref();
        // An array may have comments between its items.
        let items = value.get_ref().as_array().map_or(std::slice::from_ref(value), |items| &items[..]);
        for span in items.iter().map(|item| item.span()).chain([key.span()]) {
            if let Err(error) = check_from(line_at(span.start), text.get(span).unwrap_or_default()) {
                report(error.line, error.cause.to_owned());
            }
        }
        values.insert(name, (line_at(key.span().start), value.get_ref()));
    }

    let look_up = |key: &str| values.get(key).map(|(_, value)| raw(value));
    let mut reader = Reader::new(&look_up);
    let invalid_above = above.invalid_values();
    let merged = above.over(Layer::read(&mut reader));
    let invalid_here = merged.invalid_values().into_iter().filter(|found| !invalid_above.contains(found));
    for invalid in reader.invalid.iter().copied().chain(invalid_here) {
        let line = values.get(invalid.key).map_or(1, |(line, _)| *line);
        report(line, format!("{}: must be {}", invalid.key, invalid.expected));
    }
    let known = Layer::keys();
    for (key, (line, value)) in &values {
        if !known.contains(key) {
            report(*line, unknown_key(key, value.is_table(), &known));
        }
    }
    if problems.is_empty() { Ok(merged) } else { Err(problems) }
}

fn raw(value: &DeValue<'_>) -> Raw {
    match value {
        DeValue::String(text) => Raw::Text(text.to_string()),
        DeValue::Boolean(value) => Raw::Switch(*value),
        DeValue::Integer(number) => {
            u64::from_str_radix(number.as_str(), number.radix()).map_or(Raw::Other, Raw::Number)
        }
        DeValue::Array(items) => {
            let texts = items.iter().map(|item| item.get_ref().as_str().map(str::to_owned));
            texts.collect::<Option<Vec<String>>>().map_or(Raw::Other, Raw::List)
        }
        _ => Raw::Other,
    }
}

fn unknown_key(key: &str, is_section: bool, known: &[&str]) -> String {
    let is_name = key.len() <= SHOWN_KEY_BYTES_MAX
        && key.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-.".contains(&byte));
    let subject = if is_name { format!("{key}: unknown key") } else { "unknown key".to_owned() };
    if is_section {
        return format!("{subject}; the file has no sections or dotted keys, so write keys such as tls_cert");
    }
    let near = if is_name { nearest(key, known) } else { None };
    match near {
        Some(near) => format!("{subject}; did you mean '{near}'?"),
        None => format!("{subject}; 'lockstep server --help' lists the settings"),
    }
}

/// Returns the known key that `key` misspells, also in the form of a flag or a variable.
fn nearest<'a>(key: &str, known: &[&'a str]) -> Option<&'a str> {
    let key = key.to_ascii_lowercase().replace(['-', '.'], "_");
    let key = key.trim_start_matches('_').trim_start_matches("lockstep_");
    let is_near = |name: &str, edits| edits <= SUGGESTION_DISTANCE_MAX && edits * 2 < name.len();
    suggestions(key, known.iter().copied(), is_near).first().copied()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn windows_line_ends_and_latin_1_comments_are_accepted() {
        let text = decode(b"# Z\xFCrich\r\nnode_name = 'n'\r\n");
        assert_eq!(merge(Layer::default(), &text).expect("valid").node_name.as_deref(), Some("n"));
    }

    #[test]
    fn a_value_that_cannot_be_decoded_is_refused_with_its_line() {
        let text = decode(
            b"data_dir = '/k\xe4se'\nnode_name = 'n' # \xfc\njoin = [ # \xfc\n'k\xe4se:1']\nlog =\xa0'info'",
        );
        let problems = merge(Layer::default(), &text).err().unwrap_or_default();
        let lines =
            problems.iter().filter(|(_, problem)| problem.starts_with("a character is not valid UTF-8"));
        assert_eq!(Vec::from_iter(lines.map(|(line, _)| *line)), [1, 4, 5], "{problems:?}");
        let problems = merge(Layer::default(), "l\0o\0g\0=\0'\0'\0").err().unwrap_or_default();
        assert!(problems[&1].contains("UTF-16 without a byte order mark"), "{problems:?}");
    }

    #[test]
    fn a_no_break_space_is_named() {
        let problems = merge(Layer::default(), "\nnode_name =\u{a0}'n'\n").err().unwrap_or_default();
        assert!(problems[&2].contains("line 2 has a no-break space"), "{problems:?}");
    }

    proptest! {
        #[test]
        fn no_problem_repeats_a_value(before in "[\"'\\[{ ]{0,3}", after in "[\"'\\]}, #]{0,3}") {
            for key in ["join_token", "listen", "join", "unknown"] {
                let text = format!("{key} = {before}dummy.secret{after}\n");
                let problems = format!("{:?}", merge(Layer::default(), &text).err());
                prop_assert!(!problems.contains("dummy") && !problems.contains("secret"), "{}", problems);
            }
        }

        #[test]
        fn arbitrary_bytes_never_panic(bytes: Vec<u8>) {
            let _ = merge(Layer::default(), &decode(&bytes));
        }
    }
}
