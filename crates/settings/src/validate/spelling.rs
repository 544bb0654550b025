//! Remembers how one of Confluent's clients spelled a link setting.
//!
//! Terraform compares the text that it reads with the text that it sent. Lockstep trims values, rewrites filters
//! and treats an empty value as unset, so Terraform would plan the same change forever. A text that differs from
//! the stored value is therefore kept in a second config, which only the API reads.

use std::collections::BTreeMap;

use super::providers::Providers;
use super::{SOURCE_CLUSTER, values};
use crate::key::Key;
use crate::link_keys::{self, SPELLING_PREFIX};

type Configs = BTreeMap<String, String>;

/// Returns the link's own setting with this name. A client key is never one, because it may hold a secret.
fn setting(name: &str) -> Option<&'static Key> {
    link_keys::all().find(|key| key.name == name && name != SOURCE_CLUSTER)
}

/// Returns true if the stored config `name` holds a spelling.
pub fn is_spelling(name: &str) -> bool {
    name.starts_with(SPELLING_PREFIX)
}

/// Adds the spellings of a request to the validated `configs`. A text of `None` stands for a deletion.
pub fn remember<'a>(configs: &mut Configs, sent: impl Iterator<Item = (&'a str, Option<&'a str>)>) {
    for (name, text) in sent.filter(|(name, _)| setting(name).is_some()) {
        let key = format!("{SPELLING_PREFIX}{name}");
        match text.filter(|text| configs.get(name).is_none_or(|stored| stored != text)) {
            Some(text) => configs.insert(key, text.to_owned()),
            None => configs.remove(&key),
        };
    }
}

/// Returns the spelling of a setting, unless the setting has since been changed to another value.
pub fn recall<'a>(configs: &'a Configs, name: &str) -> Option<&'a str> {
    let text = configs.get(&format!("{SPELLING_PREFIX}{name}"))?;
    let providers = Providers::new(std::iter::empty());
    let (meaning, _) = values::normalize(name, setting(name)?, text.trim(), &providers).ok()?;
    (meaning.as_ref() == configs.get(name)).then_some(text.as_str())
}
