//! Parses Java properties files in the same way as `java.util.Properties.load`.
//!
//! Any line may hold a secret, so errors and `Debug` output never include a value.

use std::fmt;
use std::iter::Peekable;
use std::str::Chars;

use crate::text::{check_from, decode};

/// The characters that Java treats as whitespace in a properties file.
const BLANK: [char; 3] = [' ', '\t', '\u{c}'];
const SEPARATORS: [char; 2] = ['=', ':'];

/// The content of a properties file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Properties {
    /// The entries in file order. A key may occur more than once.
    pub entries: Vec<Entry>,
    /// The lines that cannot be decoded, or have an invalid `\u` escape. These lines have no entry.
    pub errors: Vec<SyntaxError>,
}

/// One logical line of a properties file.
#[derive(Clone, PartialEq, Eq)]
pub struct Entry {
    pub key: String,
    /// The value with its trailing whitespace, as Java returns it.
    pub value: String,
    /// The number of the line on which the entry starts. The first line is 1.
    pub line: usize,
    /// True if `=` or `:` follows the key. Java also accepts whitespace or nothing after a key.
    pub has_separator: bool,
}

impl fmt::Debug for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Entry").field("key", &self.key).field("line", &self.line).finish_non_exhaustive()
    }
}

/// An error for a line that cannot be parsed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {message}")]
pub struct SyntaxError {
    /// The key of the line, unless its escapes are invalid.
    key: Option<String>,
    pub line: usize,
    pub message: &'static str,
}

impl Properties {
    /// Returns the last value of `key`. An error in the line of another key does not matter.
    ///
    /// # Errors
    /// Fails if the last line of `key` is invalid. If no line has the key, any invalid line may be meant for it.
    pub fn get(&self, key: &str) -> Result<Option<&str>, &SyntaxError> {
        let entry = self.entries.iter().rfind(|entry| entry.key == key);
        let own_error = self.errors.iter().rfind(|error| error.key.as_deref() == Some(key));
        match (entry, own_error) {
            (Some(entry), Some(error)) if error.line > entry.line => Err(error),
            (Some(entry), _) => Ok(Some(&entry.value)),
            (None, _) => own_error.or(self.errors.first()).map_or(Ok(None), Err),
        }
    }
}

/// Decodes and parses a properties file.
pub fn parse(bytes: &[u8]) -> Properties {
    parse_text(&decode(bytes))
}

/// Parses text that [`decode`] returned.
pub fn parse_text(text: &str) -> Properties {
    let mut properties = Properties::default();
    let mut lines = (1usize..).zip(text.split('\n'));
    while let Some((number, line)) = lines.next() {
        let mut line = line.trim_start_matches(BLANK);
        if line.is_empty() || line == "\\" || line.starts_with(['#', '!']) {
            continue;
        }
        let mut logical = String::new();
        let mut decoded = check_from(number, line);
        while is_continued(line) {
            logical.push_str(&line[..line.len() - 1]);
            let (next_number, next) = lines.next().unwrap_or_default();
            line = next.trim_start_matches(BLANK);
            decoded = decoded.and(check_from(next_number, line));
        }
        logical.push_str(line);
        let (line, message) = match (decoded, parse_entry(&logical, number)) {
            (Ok(()), Ok(entry)) => {
                properties.entries.push(entry);
                continue;
            }
            (Err(error), _) => (error.line, error.cause),
            (_, Err(message)) => (number, message),
        };
        let key = parse_key(&mut logical.chars().peekable()).ok();
        properties.errors.push(SyntaxError { key, line, message });
    }
    properties
}

/// Returns true if the line ends with an unescaped backslash.
pub fn is_continued(line: &str) -> bool {
    line.chars().rev().take_while(|c| *c == '\\').count() % 2 == 1
}

/// Splits a logical line. The key ends at the first `=`, `:` or whitespace. Whitespace and at most one `=` or
/// `:` precede the value.
fn parse_entry(text: &str, line: usize) -> Result<Entry, &'static str> {
    let mut rest = text.chars().peekable();
    let key = parse_key(&mut rest)?;
    while rest.next_if(|c| BLANK.contains(c)).is_some() {}
    let has_separator = rest.next_if(|c| SEPARATORS.contains(c)).is_some();
    while rest.next_if(|c| BLANK.contains(c)).is_some() {}
    let mut value = String::new();
    while let Some(c) = rest.next() {
        value.push(unescape(c, &mut rest)?);
    }
    Ok(Entry { key, value, line, has_separator })
}

fn parse_key(rest: &mut Peekable<Chars<'_>>) -> Result<String, &'static str> {
    let mut key = String::new();
    while let Some(c) = rest.next_if(|c| !BLANK.contains(c) && !SEPARATORS.contains(c)) {
        key.push(unescape(c, rest)?);
    }
    Ok(key)
}

/// Returns `c` or, if `c` is a backslash, the character that the escape sequence encodes.
fn unescape(c: char, rest: &mut Peekable<Chars<'_>>) -> Result<char, &'static str> {
    if c != '\\' {
        return Ok(c);
    }
    match rest.next() {
        Some('t') => Ok('\t'),
        Some('n') => Ok('\n'),
        Some('r') => Ok('\r'),
        Some('f') => Ok('\u{c}'),
        Some('u') => unescape_unicode(rest),
        Some(other) => Ok(other),
        None => Err("unexpected backslash at the end"),
    }
}

fn unescape_unicode(rest: &mut Peekable<Chars<'_>>) -> Result<char, &'static str> {
    let high = hex_unit(rest)?;
    let decoded = match high {
        0xd800..0xdc00 if rest.next_if_eq(&'\\').is_some() && rest.next_if_eq(&'u').is_some() => {
            char::decode_utf16([high, hex_unit(rest)?]).next()
        }
        unit => char::decode_utf16([unit]).next(),
    };
    decoded.and_then(Result::ok).ok_or("a \\u escape has an unpaired surrogate")
}

fn hex_unit(rest: &mut Peekable<Chars<'_>>) -> Result<u16, &'static str> {
    let mut unit = 0;
    for _ in 0..4 {
        let digit = rest.next().and_then(|c| c.to_digit(16)).ok_or("a \\u escape needs four hex digits")?;
        unit = unit * 16 + digit as u16;
    }
    Ok(unit)
}

#[cfg(test)]
mod tests;
