//! The parts of messages that every crate needs: plurals, bounded lists, shortened texts and suggested names.
//!
//! This crate depends on no other crate of the workspace. Crates above `api-model` take it from `api_model::text`.
//!
//! The catalog stores the results of [`shorten`] and [`capped`]. Nodes of different versions apply the same log, so those
//! results must not change.

use std::fmt::Display;

/// Returns `topic` for a count of 1, and `topics` otherwise.
pub fn plural(count: impl Display, noun: &str) -> String {
    format!("{noun}{}", if count.to_string() == "1" { "" } else { "s" })
}

/// Returns text such as `1 topic` or `2 topics`.
pub fn counted(count: impl Display, noun: &str) -> String {
    format!("{count} {}", plural(&count, noun))
}

/// Returns at most `items_max` items. If there are more, `rest` turns their number into one further item.
pub fn capped<T>(
    items: impl IntoIterator<Item = T>,
    items_max: usize,
    rest: impl FnOnce(usize) -> T,
) -> Vec<T> {
    let mut items = items.into_iter();
    let mut first = Vec::from_iter(items.by_ref().take(items_max));
    if let more @ 1.. = items.count() {
        first.push(rest(more));
    }
    first
}

/// Returns the end of a list that leaves `more` items out, such as ` and 7 more`. It is empty for 0.
pub fn and_more(more: usize) -> String {
    if more == 0 { String::new() } else { format!(" and {more} more") }
}

/// Returns text such as `a, b and 7 more`, with at most `items_max` items.
pub fn list(items: impl IntoIterator<Item = impl Display>, items_max: usize) -> String {
    let mut items = items.into_iter();
    let first = Vec::from_iter(items.by_ref().take(items_max).map(|item| item.to_string()));
    first.join(", ") + &and_more(items.count())
}

/// The longest part of a text that [`shorten`] keeps.
#[derive(Clone, Copy, Debug)]
pub enum Length {
    Bytes(usize),
    Chars(usize),
}

/// Cuts a longer text at a character boundary, and then appends `mark`.
pub fn shorten(text: &str, length_max: Length, mark: &str) -> String {
    let end = match length_max {
        Length::Bytes(bytes) => text.floor_char_boundary(bytes),
        Length::Chars(chars) => text.char_indices().nth(chars).map_or(text.len(), |(index, _)| index),
    };
    [&text[..end], if end < text.len() { mark } else { "" }].concat()
}

/// Returns the known names that `name` may misspell, the nearest first.
///
/// `is_near` gets a known name and its number of edits. A swap of two adjacent characters is one edit.
pub fn suggestions<'a>(
    name: &str,
    known: impl IntoIterator<Item = &'a str>,
    is_near: impl Fn(&str, usize) -> bool,
) -> Vec<&'a str> {
    let edits = known.into_iter().map(|known| (strsim::osa_distance(name, known), known));
    let mut near = Vec::from_iter(edits.filter(|(edits, known)| is_near(known, *edits)));
    near.sort_unstable();
    near.into_iter().map(|(_, known)| known).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_is_singular() {
        assert_eq!([0, 1, 11].map(|count| counted(count, "topic")), ["0 topics", "1 topic", "11 topics"]);
    }

    #[test]
    fn a_list_counts_only_what_it_leaves_out() {
        assert_eq!([0, 2, 3].map(|count| list(0..count, 2)), ["", "0, 1", "0, 1 and 1 more"]);
        assert_eq!([2, 5].map(|count| capped(0..count, 2, |more| 100 + more)), [vec![0, 1], vec![0, 1, 103]]);
    }

    #[test]
    fn a_text_is_cut_between_characters_and_marked_only_if_it_was_cut() {
        let lengths = [Length::Bytes(2), Length::Bytes(4), Length::Chars(2), Length::Chars(3)];
        assert_eq!(lengths.map(|length| shorten("aéb", length, "…")), ["a…", "aéb", "aé…", "aéb"]);
    }

    #[test]
    fn the_nearest_name_comes_first_and_a_swap_is_one_edit() {
        let near = suggestions("lsiten", ["alisten", "listen", "peer"], |_, edits| edits <= 2);
        assert_eq!(near, ["listen", "alisten"]);
    }
}
