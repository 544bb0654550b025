//! Lists names in messages.

use std::fmt::Display;

/// Returns text such as `groups 'a', 'b' and 7 more`, with at most `named_max` names.
pub fn groups(mut groups: impl Iterator<Item = impl Display>, named_max: usize) -> String {
    let named: Vec<String> = groups.by_ref().take(named_max).map(|group| format!("'{group}'")).collect();
    let noun = if named.len() == 1 { "group" } else { "groups" };
    match groups.count() {
        0 => format!("{noun} {}", named.join(", ")),
        more => format!("{noun} {} and {more} more", named.join(", ")),
    }
}
