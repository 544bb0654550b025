//! Collects the problems of a request's configs, so that one error reports all of them.

use std::collections::BTreeSet;
use std::fmt::Display;

use api_model::error::InvalidRequest;
use api_model::text::{Length, shorten};

/// Longer names are cut in messages.
const NAME_CHARS_MAX: usize = 128;

#[derive(Debug, Default)]
pub struct Problems {
    lines: Vec<String>,
    /// The keys that were given but could not be used. Their absence is not another problem.
    keys: BTreeSet<String>,
    /// The keys whose values are in quotes.
    quoted: BTreeSet<String>,
}

/// Returns true if the value has the quotes that a shell or YAML would need, or those of a word processor.
pub fn is_quoted(value: &str) -> bool {
    const QUOTES: [char; 8] = ['"', '\'', '`', '“', '”', '„', '‘', '’'];
    let inner = value.trim_end_matches([',', ';']).strip_prefix(QUOTES);
    inner.is_some_and(|inner| inner.ends_with(QUOTES))
}

/// Returns one line of an error or a warning. The CLI finds a line's place in a file by the leading `NAME: `.
pub fn line(name: &str, message: impl Display) -> String {
    let name = shorten(name, Length::Chars(NAME_CHARS_MAX), "");
    format!("{name}: {message}").replace(char::is_control, " ")
}

impl Problems {
    /// Adds a problem, unless the key already has one.
    pub fn add(&mut self, name: &str, message: impl Display) {
        if self.keys.insert(name.to_owned()) {
            let hint = if self.quoted.contains(name) { "; remove the quotes around the value" } else { "" };
            self.lines.push(line(name, format!("{message}{hint}")));
        }
    }

    /// Makes a later problem of the key name the quotes around its value.
    pub fn mark_quoted(&mut self, name: &str) {
        self.quoted.insert(name.to_owned());
    }

    /// Suppresses further problems of a key, because a problem that was already added causes them.
    pub fn cover(&mut self, name: &str) {
        self.keys.insert(name.to_owned());
    }

    pub fn covers(&self, name: &str) -> bool {
        self.keys.contains(name)
    }

    /// Returns an error with one line for each problem, if there is any.
    pub fn into_result(self) -> Result<(), InvalidRequest> {
        if self.lines.is_empty() { Ok(()) } else { Err(InvalidRequest { message: self.lines.join("\n") }) }
    }
}
