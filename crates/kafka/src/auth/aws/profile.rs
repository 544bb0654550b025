//! Parses AWS's shared `config` and `credentials` files.

use std::collections::BTreeMap;

use crate::text::{Undecodable, check_from};

/// The settings of one profile, with lower-case names.
pub(super) type Profile = BTreeMap<String, String>;

/// Returns the profiles by name. A setting in `credentials` replaces the same setting in `config`.
pub(super) fn parse(config: &str, credentials: &str) -> BTreeMap<String, Profile> {
    let mut profiles = BTreeMap::new();
    add_file(&mut profiles, config, true);
    add_file(&mut profiles, credentials, false);
    profiles
}

/// Checks that everything but the comments of a file could be decoded.
pub(super) fn check(text: &str) -> Result<(), Undecodable> {
    (1..).zip(text.lines().map(str::trim)).try_for_each(|(number, line)| match line.chars().next() {
        Some('#' | ';') => Ok(()),
        Some('[') => check_from(number, line.split(']').next().unwrap_or(line)),
        _ => check_from(number, without_comment(line)),
    })
}

fn without_comment(text: &str) -> &str {
    let comment = [" #", " ;", "\t#", "\t;"].into_iter().filter_map(|start| text.find(start)).min();
    &text[..comment.unwrap_or(text.len())]
}

/// Returns the profile that a section holds. The `config` file also has sections that are no profiles.
fn profile_name(section: &str, is_config: bool) -> Option<&str> {
    match section.split_once(char::is_whitespace) {
        Some(("profile", name)) if is_config => Some(name.trim()),
        _ => (!is_config || section == "default").then_some(section),
    }
}

fn add_file(profiles: &mut BTreeMap<String, Profile>, text: &str, is_config: bool) {
    let mut current: Option<&str> = None;
    // A line that is indented further than the last setting belongs to that setting, which is for one
    // service.
    let mut setting_indent = usize::MAX;
    for line in text.lines() {
        let indent = line.len() - line.trim_start().len();
        let line = line.trim();
        if line.is_empty() || line.starts_with(['#', ';']) {
            continue;
        }
        if let Some(section) = line.strip_prefix('[') {
            current = section.split_once(']').and_then(|(name, _)| profile_name(name.trim(), is_config));
            setting_indent = usize::MAX;
        } else if indent <= setting_indent
            && let (Some(profile), Some((name, value))) = (current, line.split_once('='))
        {
            setting_indent = indent;
            let value = without_comment(value).trim();
            if !value.is_empty() {
                let settings = profiles.entry(profile.to_owned()).or_default();
                settings.insert(name.trim().to_ascii_lowercase(), value.to_owned());
            }
        }
    }
}
