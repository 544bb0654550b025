//! Finds codes by a name that a person has typed.

use std::collections::BTreeMap;

use api_model::text::suggestions;

use crate::Explanation;

/// More suggestions do not fit on two lines.
const SUGGESTIONS_MAX: usize = 5;
/// A misspelled name has at most this share of its characters wrong.
const EDITS_PERCENT_MAX: usize = 30;
/// A shorter text is a part of too many names.
const PART_LENGTH_MIN: usize = 3;

/// Returns each meaning of `name`. Case and separators do not count.
pub fn find<'a>(table: &'a [Explanation], name: &str) -> Vec<&'a Explanation> {
    let name = normalize(name);
    let is_named = |entry: &&Explanation| {
        entry.aliases.iter().chain([&entry.code]).any(|known| normalize(known) == name)
    };
    table.iter().filter(is_named).collect()
}

/// Returns the codes that resemble or contain `name`, the nearest first.
pub fn suggest<'a>(table: &'a [Explanation], name: &str) -> Vec<&'a str> {
    let name = normalize(name);
    let codes = BTreeMap::from_iter(table.iter().map(|entry| (normalize(&entry.code), entry.code.as_str())));
    let near = suggestions(&name, codes.keys().map(String::as_str), |code, edits| {
        edits * 100 <= code.len().max(name.len()) * EDITS_PERCENT_MAX
            || (name.len() >= PART_LENGTH_MIN && code.contains(&name))
    });
    near.into_iter().take(SUGGESTIONS_MAX).map(|code| codes[code]).collect()
}

fn normalize(name: &str) -> String {
    name.replace(['-', '_', '.', ' '], "").to_lowercase()
}
