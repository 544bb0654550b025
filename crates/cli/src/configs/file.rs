//! Reads the settings in a properties file or a JSON file with filters.
//!
//! Messages give the line number but never the line's content, which may be a secret.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use kafka::config::properties::{self, Entry, is_continued};
use kafka::text::{check, decode};
use serde_json::{Map, Value, json};
use settings::cluster_keys::{SASL_PASSWORD, SASL_USERNAME};
use settings::link_keys::{ACL_FILTERS, AUTO_CREATE_FILTERS, OFFSET_GROUP_FILTERS, SCHEMA_SUBJECT_FILTERS};
use settings::validate::is_quoted;
use settings::validate::lookup::{Lookup, Owner, takes_path};

use super::{Place, Setting};
use crate::failure::Failure;

const FILE_BYTES_MAX: u64 = 1024 * 1024;
/// The maximum number of settings that are read from one file. A node accepts fewer.
const SETTINGS_MAX: usize = 1_000;

/// The top-level field of each kind of filter JSON, and the key that takes that JSON.
const FILTER_KEYS: [(&str, &str); 4] = [
    ("aclFilters", ACL_FILTERS.name),
    ("groupFilters", OFFSET_GROUP_FILTERS.name),
    ("subjectFilters", SCHEMA_SUBJECT_FILTERS.name),
    ("topicFilters", AUTO_CREATE_FILTERS.name),
];

#[derive(Default)]
pub(super) struct Parsed {
    pub settings: Vec<Setting>,
    pub problems: Vec<String>,
    pub warnings: Vec<String>,
}

/// Returns the content of a file or, for `None`, of standard input.
pub(super) fn read(path: Option<&Path>) -> Result<Vec<u8>, Failure> {
    let bytes = match path {
        Some(path) => File::open(path).and_then(read_bounded),
        None => read_bounded(io::stdin().lock()),
    };
    let name = path.unwrap_or(Path::new("standard input"));
    bytes.map_err(|error| Failure::new(format!("cannot read {}: {error}", name.display())))
}

fn read_bounded(reader: impl Read) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    reader.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err(io::Error::other(format!("it is longer than {FILE_BYTES_MAX} bytes")));
    }
    Ok(bytes)
}

/// Parses a file's content. `owner` is `None` for the configs of a mirror topic.
pub(super) fn parse(path: Option<&Path>, bytes: &[u8], owner: Option<Owner>) -> Parsed {
    let text = decode(bytes);
    let place = |line: usize| Place { file: path.map(Path::to_path_buf), line };
    if text.trim_start().starts_with('{') {
        return parse_filters(&text, owner, place);
    }
    let text = continue_json_lines(&text);
    let lines: Vec<&str> = text.split('\n').collect();
    let found = properties::parse_text(&text);
    let mut parsed = Parsed::default();
    if let Some(excess) = found.entries.get(SETTINGS_MAX) {
        parsed.problems.push(format!("{}: the file has more than {SETTINGS_MAX} keys", place(excess.line)));
        return parsed;
    }
    let errors = found.errors.iter().take(SETTINGS_MAX);
    parsed.problems.extend(errors.map(|error| format!("{}: {}", place(error.line), error.message)));
    for Entry { key, value, line, has_separator } in found.entries {
        let (name, value) = (key.trim().to_owned(), value.trim().to_owned());
        let is_bare = name.is_empty() || (!has_separator && value.is_empty());
        let setting = Setting { name, value, place: Some(place(line)) };
        if setting.name.is_empty() && setting.value.is_empty() && !has_separator {
            // The line has only whitespace that Java does not know.
            continue;
        }
        // Java gives a bare key an empty value. A client's file may rely on that, but a link's file must not
        // reset a key by accident.
        if is_bare && owner != Some(Owner::Cluster) {
            parsed.problems.push(format!("{}: expected key=value", place(line)));
            continue;
        }
        let is_unknown = matches!(Owner::Cluster.lookup(&setting.name), Lookup::Unknown);
        if owner == Some(Owner::Cluster) && is_unknown && !has_separator {
            parsed.warnings.push(format!("{}: is not key=value and was ignored", place(line)));
            continue;
        }
        // Only librdkafka has this key, and its tools read a file without escapes.
        if setting.name == SASL_PASSWORD.name && lines[line - 1].replace("\\\\", "").contains('\\') {
            let warning =
                "a backslash starts an escape, as in Java; write \\\\ if it is part of the password";
            parsed.warnings.push(setting.message(warning));
        }
        // Validation reports the quotes in the other keys, but accepts any text in these.
        let is_free_text = takes_path(&setting.name)
            || setting.name.ends_with(".password")
            || setting.name == SASL_USERNAME.name;
        if is_free_text && is_quoted(&setting.value) {
            parsed.warnings.push(setting.message(
                "the quotes are part of the value, as in Java; remove them unless they belong to it",
            ));
        }
        parsed.settings.push(setting);
    }
    parsed
}

/// Parses a file that has only the JSON of filters.
fn parse_filters(text: &str, owner: Option<Owner>, place: impl Fn(usize) -> Place) -> Parsed {
    let mut parsed = Parsed::default();
    if let Err(error) = check(text) {
        parsed.problems.push(format!("{}: {}", place(error.line), error.cause));
        return parsed;
    }
    let fields = match serde_json::from_str::<Map<String, Value>>(text.trim_end()) {
        Ok(fields) => fields,
        Err(error) => {
            parsed.problems.push(format!("{}: the file is not valid JSON: {error}", place(error.line())));
            return parsed;
        }
    };
    let is_complete =
        !fields.is_empty() && fields.keys().all(|field| FILTER_KEYS.iter().any(|(known, _)| known == field));
    if owner != Some(Owner::Link) || !is_complete {
        parsed.problems.push(format!(
            "{}: the file is JSON, but it must have key=value lines; only a link takes a JSON file, whose \
             fields are aclFilters, groupFilters, subjectFilters or topicFilters",
            place(1)
        ));
        return parsed;
    }
    for (field, name) in FILTER_KEYS {
        let Some(filters) = fields.get(field) else { continue };
        let line = text.lines().position(|line| line.contains(field)).unwrap_or_default() + 1;
        let value = json!({ field: filters }).to_string();
        parsed.settings.push(Setting { name: name.to_owned(), value, place: Some(place(line)) });
    }
    parsed
}

/// Adds the backslashes that continue the JSON value of a filter key over several lines. Every line keeps its
/// number. JSON that never ends is left as it is.
fn continue_json_lines(text: &str) -> String {
    let mut lines: Vec<String> = text.split('\n').map(str::to_owned).collect();
    let mut first = 0;
    while first < lines.len() {
        let entries = properties::parse_text(&lines[first]).entries;
        let next = lines.get(first + 1).map_or("", |line| line.trim_start());
        let starts_json = entries.iter().any(|entry| {
            let value = entry.value.trim();
            FILTER_KEYS.iter().any(|(_, name)| *name == entry.key)
                && (value.starts_with('{') || (value.is_empty() && next.starts_with('{')))
        });
        if starts_json {
            let mut nesting = JsonNesting::default();
            let ends = |line: &String| {
                nesting.scan(line);
                nesting.is_closed()
            };
            let Some(count) = lines[first..].iter().position(ends) else { break };
            for line in &mut lines[first..first + count] {
                line.truncate(line.trim_end().len());
                if !is_continued(line) {
                    line.push('\\');
                }
            }
            first += count;
        }
        first += 1;
    }
    lines.join("\n")
}

/// Follows the braces of JSON text that arrives in pieces.
#[derive(Debug, Default)]
pub(super) struct JsonNesting {
    depth: usize,
    has_opened: bool,
    is_in_string: bool,
}

impl JsonNesting {
    pub(super) fn scan(&mut self, piece: &str) {
        let mut chars = piece.chars();
        while let Some(c) = chars.next() {
            match c {
                '\\' => {
                    chars.next();
                }
                '"' => self.is_in_string = !self.is_in_string,
                '{' if !self.is_in_string => (self.depth, self.has_opened) = (self.depth + 1, true),
                '}' if !self.is_in_string => self.depth = self.depth.saturating_sub(1),
                _ => {}
            }
        }
    }

    /// Returns true if an object has begun and ended.
    pub(super) fn is_closed(&self) -> bool {
        self.has_opened && self.depth == 0
    }
}
