//! Reads MirrorMaker 2's lists of regular expressions as patterns to include and to exclude.

use settings::name_regex::{NameRegex, fixed_start};

use super::java_regex::{alternatives, group, translate};

/// A longer pattern would exceed the compiled size of a filter, and parsing it takes much memory.
const PATTERN_BYTES_MAX: usize = 16 * 1024;
/// Each look-around is compared with every other pattern of its list.
const LOOK_AROUNDS_MAX: usize = 100;
/// The number of enclosing groups that are removed from a pattern.
const UNWRAPPED_GROUPS_MAX: usize = 4;
const IGNORE_CASE: &str = "(?i)";
pub const ANY: &str = ".*";
pub const LOOK_AROUND_ADVICE: &str = "this look-around cannot become a filter; list the wanted names, and put the unwanted ones into the .exclude key";

/// The names that match a pattern of `included` and none of `excluded`. The patterns have the syntax of a filter.
#[derive(Clone, Default)]
pub struct Selection {
    pub included: Vec<String>,
    pub excluded: Vec<String>,
}

/// One alternative of a list, and the patterns that its negative look-arounds take away from it.
struct Alternative {
    pattern: String,
    exceptions: Vec<String>,
}

impl Selection {
    /// Parses a list. As in MirrorMaker 2, every comma stands for `|`, also inside a group.
    pub fn parse(list: &str) -> Result<Self, String> {
        let joined = list.split(',').map(str::trim).collect::<Vec<_>>().join("|");
        let mut found = Vec::new();
        collect(&translate(&joined)?, "", 0, &mut found)?;
        if found.iter().map(|one| one.exceptions.len()).sum::<usize>() > LOOK_AROUNDS_MAX {
            return Err(format!("it has more than {LOOK_AROUNDS_MAX} look-arounds; use the .exclude key"));
        }
        let mut selection = Self::default();
        for Alternative { pattern, exceptions } in &found {
            if dotted_name(pattern).is_none() {
                compile(pattern)?;
            }
            for exception in exceptions {
                // An EXCLUDE filter applies to all patterns, so it must take nothing from the others.
                let (regex, start) = (compile(exception)?, fixed_start(exception));
                let is_unharmed = |other: &Alternative| {
                    let other_start = fixed_start(&other.pattern);
                    other.exceptions.contains(exception)
                        || literal(&other.pattern).is_some_and(|name| !regex.matches(&name))
                        || !(start.starts_with(&other_start) || other_start.starts_with(&start))
                };
                if !found.iter().all(is_unharmed) {
                    return Err(LOOK_AROUND_ADVICE.into());
                }
                selection.excluded.push(exception.clone());
            }
            selection.included.push(pattern.clone());
        }
        Ok(selection)
    }

    /// Removes the names that `other` selects. Returns `None` if filters cannot express the result.
    pub fn without(mut self, other: Self) -> Option<Self> {
        if !other.excluded.is_empty() {
            // To remove everything but some names is to keep only those.
            let removes_all = other.included.iter().any(|pattern| pattern == ANY);
            self.included = (removes_all && self.included == [ANY]).then_some(other.excluded)?;
            return Some(self);
        }
        self.excluded.extend(other.included);
        Some(self)
    }
}

/// Removes the names that match one of `patterns`.
pub fn remove_matches(names: &mut Vec<String>, patterns: &[String]) -> Result<(), String> {
    for pattern in patterns {
        if let Some(excluded) = literal(pattern) {
            names.retain(|name| *name != excluded);
        } else {
            let regex = compile(pattern)?;
            names.retain(|name| !regex.matches(name));
        }
    }
    Ok(())
}

/// Adds the alternatives of a translated pattern to `found`. `flag` is empty or [`IGNORE_CASE`].
fn collect(
    pattern: &str,
    mut flag: &'static str,
    depth: usize,
    found: &mut Vec<Alternative>,
) -> Result<(), String> {
    for text in alternatives(pattern) {
        let mut text = text.trim_start_matches('^');
        if let Some(rest) = text.strip_prefix(IGNORE_CASE) {
            (flag, text) = (IGNORE_CASE, rest.trim_start_matches('^'));
        }
        let text = text.strip_suffix('$').filter(|rest| !rest.ends_with('\\')).unwrap_or(text);
        match leading_group(text) {
            Some((inner, "")) if depth < UNWRAPPED_GROUPS_MAX => collect(inner, flag, depth + 1, found)?,
            _ if text.len() > PATTERN_BYTES_MAX => {
                return Err(format!(
                    "a pattern is longer than {PATTERN_BYTES_MAX} bytes; split it into several"
                ));
            }
            _ if text.is_empty() => {}
            _ => found.push(Alternative::new(text, flag)),
        }
        // A flag lasts to the end of its group, so it also applies to the later alternatives.
        let mut rest = text;
        while let Some((_, flags, after)) = group(rest, "(?") {
            if flags.contains('i') && flags.chars().all(|c| c.is_ascii_alphabetic() || c == '-') {
                let turns_off = flags.split_once('-').is_some_and(|(_, off)| off.contains('i'));
                flag = if turns_off { "" } else { IGNORE_CASE };
            }
            rest = after;
        }
    }
    Ok(())
}

/// Returns the content of an ordinary group at the start of `text`, and the text after it.
fn leading_group(text: &str) -> Option<(&str, &str)> {
    let (before, inner, after) = group(text, "(")?;
    let inner = inner.strip_prefix("?:").unwrap_or(inner);
    (before.is_empty() && !inner.starts_with('?')).then_some((inner, after))
}

impl Alternative {
    /// Turns the negative look-arounds that have a fixed position into exceptions.
    fn new(text: &str, flag: &str) -> Self {
        let (mut pattern, mut exceptions) = (text.to_owned(), Vec::new());
        let mut except = |before: &str, inner: &str, after: &str| {
            // A flag inside the look-around must keep its scope.
            let grouped = format!("(?:{inner})");
            for one in alternatives(if inner.contains("(?") { &grouped } else { inner }) {
                exceptions.push(format!("{flag}{before}{one}{after}"));
            }
        };
        // `((?!x).)*` is the usual way to say that a name does not contain `x`.
        if let Some((repeated, "*" | "+")) = leading_group(text)
            && let Some(("", inner, ".")) = group(repeated, "(?!")
        {
            except(ANY, inner, ANY);
            pattern = ANY.into();
        }
        while let Some((before, inner, after)) = group(&pattern, "(?!")
            && (before.is_empty() || dotted_name(before).is_some())
            && !after.starts_with(['*', '+', '?', '{'])
        {
            except(before, inner, ANY);
            pattern = format!("{before}{after}");
        }
        if let Some((before, inner, "")) = group(&pattern, "(?<!")
            && !before.contains("(?")
        {
            except(ANY, inner, "");
            pattern = before.to_owned();
        }
        // A filter needs a name, and `$` matches only the empty one, as the empty pattern does.
        Self { pattern: if pattern.is_empty() { "$".into() } else { format!("{flag}{pattern}") }, exceptions }
    }
}

fn compile(pattern: &str) -> Result<NameRegex, String> {
    NameRegex::new(pattern).map_err(|cause| match pattern {
        _ if ["(?!", "(?=", "(?<!", "(?<="].iter().any(|opening| pattern.contains(opening)) => {
            LOOK_AROUND_ADVICE.into()
        }
        _ if pattern.starts_with('*') => format!("{cause}; write '.*' for any text"),
        _ => cause,
    })
}

/// Returns the name that a pattern spells, if its only special characters are dots.
pub fn dotted_name(pattern: &str) -> Option<String> {
    let name = pattern.replace(r"\.", ".").replace(r"\-", "-");
    (!name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c))).then_some(name)
}

/// Returns the name that a pattern spells, if it matches no other.
pub fn literal(pattern: &str) -> Option<String> {
    dotted_name(pattern).filter(|_| !pattern.replace(r"\.", "").contains('.'))
}
