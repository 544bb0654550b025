//! The regular expression of a REGEX filter.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use regex::bytes::{Regex, RegexBuilder};

/// The maximum compiled size of one expression.
const COMPILED_BYTES_MAX: usize = 128 * 1024;
/// The number of expressions in [`COMPILED`], which is emptied when it is full.
const COMPILED_MAX: usize = 128;

/// Each round of a sync parses its filters again, and would otherwise also build their automata again.
static COMPILED: Mutex<BTreeMap<String, NameRegex>> = Mutex::new(BTreeMap::new());

/// A regular expression that must match a whole name. As in Java, `\w`, `\d` and `(?i)` know only ASCII.
#[derive(Clone, Debug)]
pub struct NameRegex(Arc<Regex>);

impl PartialEq for NameRegex {
    fn eq(&self, other: &Self) -> bool {
        self.0.as_str() == other.0.as_str()
    }
}

impl Eq for NameRegex {}

impl NameRegex {
    /// Compiles `pattern`.
    ///
    /// # Errors
    /// Returns one line that says why the pattern is invalid.
    pub fn new(pattern: &str) -> Result<Self, String> {
        let known = || COMPILED.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(regex) = known().get(pattern) {
            return Ok(regex.clone());
        }
        let regex = Self::compile(pattern)?;
        let mut known = known();
        if known.len() >= COMPILED_MAX {
            known.clear();
        }
        known.insert(pattern.to_owned(), regex.clone());
        Ok(regex)
    }

    fn compile(pattern: &str) -> Result<Self, String> {
        let compile = |pattern: &str| {
            let mut builder = RegexBuilder::new(pattern);
            builder.unicode(false).dot_matches_new_line(true);
            builder.size_limit(COMPILED_BYTES_MAX).dfa_size_limit(COMPILED_BYTES_MAX);
            builder.build().map_err(|error| {
                // A syntax error repeats the pattern, and has its cause on the last line.
                let text = error.to_string();
                let cause = text.lines().next_back().unwrap_or_default();
                cause.trim_start_matches("error: ").trim_end_matches('.').to_owned()
            })
        };
        // A pattern such as `a)|(b` would be valid inside the group, and would escape the anchors.
        compile(pattern)?;
        compile(&format!(r"\A(?:{pattern})\z")).map(|regex| Self(Arc::new(regex)))
    }

    pub fn matches(&self, name: &str) -> bool {
        self.0.is_match(name.as_bytes())
    }
}

/// Translates a glob, in which `*` matches any text and `?` one character.
pub(crate) fn pattern_of_glob(glob: &str) -> String {
    let translate = |c: char| match c {
        '*' => ".*".to_owned(),
        // Without the flag, a dot matches one byte.
        '?' => "(?u:.)".to_owned(),
        '-' => c.to_string(),
        _ => regex::escape(&c.to_string()),
    };
    glob.chars().map(translate).collect()
}

/// Returns text with which every match of `pattern` begins. The text may be empty.
pub fn fixed_start(pattern: &str) -> String {
    let mut start = String::new();
    if may_begin_in_several_ways(pattern) {
        return start;
    }
    let mut chars = pattern.strip_prefix('^').unwrap_or(pattern).chars();
    while let Some(c) = chars.next() {
        match c {
            '\\' => match chars.next() {
                Some(escaped @ ('.' | '-' | '_')) => start.push(escaped),
                _ => break,
            },
            '*' | '?' | '+' | '{' => {
                start.pop();
                break;
            }
            _ if c.is_ascii_alphanumeric() || c == '-' || c == '_' => start.push(c),
            _ => break,
        }
    }
    start
}

/// Returns true unless every `|` is certainly inside a group. A class can hide a parenthesis.
fn may_begin_in_several_ways(pattern: &str) -> bool {
    let (mut depth, mut has_class, mut chars) = (0usize, false, pattern.chars());
    while let Some(c) = chars.next() {
        match c {
            '\\' => {
                chars.next();
            }
            '(' => depth += 1,
            ')' => depth = depth.saturating_sub(1),
            '[' => has_class = true,
            '|' if depth == 0 || has_class => return true,
            _ => {}
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_alternative_must_match_the_whole_name() {
        let regex = NameRegex::new(r"orders|pay\..*").expect("valid");
        let names = ["orders", "pay.eu", "pay.\u{e9}", "orders-2", "my-pay.eu", "orders\n"];
        assert_eq!(names.map(|name| regex.matches(name)), [true, true, true, false, false, false]);
    }

    #[test]
    fn an_invalid_pattern_is_refused_in_one_line() {
        for wrong in ["*", "a)|(b", "(?!temp).*", "(a{1000}){1000}"] {
            let message = NameRegex::new(wrong).expect_err(wrong);
            assert!(!message.is_empty() && !message.contains('\n'), "{message}");
        }
    }

    #[test]
    fn the_fixed_start_is_shared_by_all_matches() {
        for (pattern, start) in [
            (r"^orders\.(eu|us)", "orders."),
            ("orders.*", "orders"),
            ("orders?", "order"),
            (r"app-\d+", "app-"),
            ("orders|payments", ""),
            ("a[(]|b", ""),
            ("(?i)orders", ""),
        ] {
            assert_eq!(fixed_start(pattern), start, "{pattern}");
        }
    }
}
