//! Writes a selection as name filters that stay within the limits of a config value.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use settings::filters::{FILTERS_MAX, REGEX_FILTERS_MAX};
use settings::name_regex::NameRegex;
use settings::validate::VALUE_BYTES_MAX;

use super::patterns::{ANY, Selection, literal};

/// A joined pattern of this length usually stays below the limit on its compiled size.
const JOINED_BYTES_MAX: usize = 2_000;

/// The patterns that share filters.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Joined {
    Nothing,
    Regexes,
    Everything,
}

/// Returns the most readable value that fits, with the filters under `field`, or `None` if no value fits.
pub fn write(selection: &Selection, field: &str) -> Option<Value> {
    let [included, excluded] = [&selection.included, &selection.excluded].map(|patterns| distinct(patterns));
    if included.iter().chain(&excluded).map(String::len).sum::<usize>() > 2 * VALUE_BYTES_MAX {
        return None;
    }
    [Joined::Nothing, Joined::Regexes, Joined::Everything].into_iter().find_map(|joined| {
        let mut all = filters(&included, "INCLUDE", joined);
        all.extend(filters(&excluded, "EXCLUDE", joined));
        let regexes = all.iter().filter(|filter| filter["patternType"] == "REGEX").count();
        (all.len() <= FILTERS_MAX && regexes <= REGEX_FILTERS_MAX).then(|| json!({ field: all })).filter(fits)
    })
}

pub fn fits(value: &Value) -> bool {
    value.to_string().len() <= VALUE_BYTES_MAX
}

/// Returns the first occurrence of each text.
pub fn distinct(texts: &[String]) -> Vec<String> {
    let mut seen = BTreeSet::new();
    texts.iter().filter(|text| seen.insert(*text)).cloned().collect()
}

fn filters(patterns: &[String], filter_type: &str, joined: Joined) -> Vec<Value> {
    let (mut found, mut shared) = (Vec::new(), Vec::new());
    for pattern in patterns {
        match without_regex(pattern).filter(|_| joined != Joined::Everything) {
            Some(simple) => found.push(simple),
            None if joined == Joined::Nothing => found.push((pattern.clone(), "REGEX")),
            // The group ends the scope of a flag.
            None if pattern.contains("(?") => shared.push(format!("(?:{pattern})")),
            None => shared.push(pattern.clone()),
        }
    }
    found.extend(join(&shared).into_iter().map(|pattern| (pattern, "REGEX")));
    let filter = |(name, pattern_type)| json!({ "name": name, "patternType": pattern_type, "filterType": filter_type });
    found.into_iter().map(filter).collect()
}

/// Joins patterns into few that still compile.
fn join(patterns: &[String]) -> Vec<String> {
    if patterns.len() < 2 {
        return patterns.to_vec();
    }
    let joined = patterns.join("|");
    if joined.len() <= JOINED_BYTES_MAX && NameRegex::new(&joined).is_ok() {
        return vec![joined];
    }
    patterns.chunks(patterns.len().div_ceil(2)).flat_map(join).collect()
}

/// Returns the name and the pattern type of a filter that needs no regular expression.
fn without_regex(pattern: &str) -> Option<(String, &'static str)> {
    match pattern.strip_suffix(ANY) {
        Some("") => Some(("*".to_owned(), "LITERAL")),
        Some(start) => Some((literal(start)?, "PREFIXED")),
        None => Some((literal(pattern)?, "LITERAL")),
    }
}
