//! Turns MirrorMaker 2's lists of regular expressions into name filters.

use actors::sync::filters::Filters;
use serde_json::{Value, json};

/// Splits a list as MirrorMaker 2 does.
pub fn split(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|pattern| !pattern.is_empty())
}

/// Returns the simplest filters that match the same names as `list`.
pub fn filters(list: &str, filter_type: &str) -> Vec<Value> {
    let of_pattern = |pattern: &str| {
        let simple: Option<Vec<_>> = pattern.split('|').map(without_regex).collect();
        simple.unwrap_or_else(|| vec![(pattern.to_owned(), "REGEX")])
    };
    let filter = |(name, pattern_type)| json!({ "name": name, "patternType": pattern_type, "filterType": filter_type });
    split(list).flat_map(of_pattern).map(filter).collect()
}

/// Returns the name and the pattern type of a filter that needs no regular expression.
fn without_regex(pattern: &str) -> Option<(String, &'static str)> {
    let literal = |text: &str| {
        let is_plain =
            text.replace(r"\.", "").chars().all(|c| c.is_ascii_alphanumeric() || c == '-' || c == '_');
        (is_plain && !text.is_empty()).then(|| text.replace('\\', ""))
    };
    match pattern.strip_suffix(".*") {
        Some("") => Some(("*".to_owned(), "LITERAL")),
        Some(start) => Some((literal(start)?, "PREFIXED")),
        None => Some((literal(pattern)?, "LITERAL")),
    }
}

/// Returns the topics that these filters select, or `None` if only the source's list of topics can tell.
pub fn named_topics(filters: &[Value]) -> Option<Vec<String>> {
    let selection = Filters::parse_topics(&json!({ "topicFilters": filters }).to_string()).ok()?;
    let mut names = Vec::new();
    for filter in filters.iter().filter(|filter| filter["filterType"] == "INCLUDE") {
        let name =
            filter["name"].as_str().filter(|name| filter["patternType"] == "LITERAL" && *name != "*")?;
        if selection.includes(name) && !names.iter().any(|known| known == name) {
            names.push(name.to_owned());
        }
    }
    Some(names)
}
