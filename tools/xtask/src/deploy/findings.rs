//! The results of a deployment check, and helpers that read values from parsed documents.

use serde_json::Value;

/// The outcome of one check.
pub enum DeployCheckOutcome {
    Checked(Findings),
    /// The check did not run, for this reason.
    Skipped(String),
}

#[derive(Debug, Default)]
pub struct Findings {
    pub problems: Vec<String>,
    /// Remarks for the reader that are not problems.
    pub notes: Vec<String>,
}

impl Findings {
    pub fn expect(&mut self, condition: bool, problem: impl Into<String>) {
        if !condition {
            self.problems.push(problem.into());
        }
    }

    pub fn note(&mut self, line: impl Into<String>) {
        self.notes.push(line.into());
    }

    /// Adds the findings of `other`, and prefixes its problems with `place`.
    pub fn merge(&mut self, place: &str, other: Findings) {
        self.problems.extend(other.problems.into_iter().map(|problem| format!("{place}: {problem}")));
        self.notes.extend(other.notes);
    }
}

pub fn text<'a>(value: &'a Value, pointer: &str) -> &'a str {
    value.pointer(pointer).and_then(Value::as_str).unwrap_or_default()
}

pub fn list<'a>(value: &'a Value, pointer: &str) -> &'a [Value] {
    value.pointer(pointer).and_then(Value::as_array).map_or(&[], Vec::as_slice)
}

/// The port of `HOST:PORT`.
pub fn port(address: &str) -> Option<u16> {
    address.rsplit_once(':')?.1.parse().ok()
}

pub fn is_loopback(address: &str) -> bool {
    ["127.0.0.1:", "[::1]:"].iter().any(|host| address.starts_with(host))
}

/// Returns true if `part` is a non-empty object whose entries are all in `whole`.
pub fn contains(whole: &Value, part: &Value) -> bool {
    match (whole.as_object(), part.as_object()) {
        (Some(whole), Some(part)) => {
            !part.is_empty() && part.iter().all(|(key, value)| whole.get(key) == Some(value))
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_empty_selector_selects_nothing() {
        assert!(contains(&json!({"a": 1, "b": 2}), &json!({"a": 1})));
        assert!(!contains(&json!({"a": 1}), &json!({"a": 2})));
        assert!(!contains(&json!({"a": 1}), &json!({})));
        assert!(!contains(&json!({"a": 1}), &Value::Null));
    }

    #[test]
    fn ports_are_parsed_from_host_names_and_ip_addresses() {
        assert_eq!(port("a.b:7781"), Some(7781));
        assert_eq!(port("[::]:7782"), Some(7782));
        assert_eq!(port("a"), None);
        assert!(is_loopback("127.0.0.1:7780") && is_loopback("[::1]:7780") && !is_loopback("0.0.0.0:7780"));
    }
}
