//! Decides what the name of a config key means to Lockstep.

use api_model::text::suggestions;

use super::providers;
use crate::cluster_keys::{self, CLIENT_KEYS, REGISTRY_KEYS};
use crate::key::Key;
use crate::link_keys;
use crate::other_keys::{ALIASES, FOREIGN_PREFIXES, without_effect};

/// The maximum edit distance at which a name counts as a misspelled key. Short names get a lower limit.
const NEAR_EDITS_MAX: usize = 3;
const NAME_BYTES_MAX: usize = 128;

/// The error for a file of MirrorMaker 2.
pub const MIRROR_MAKER: &str = "this is a MirrorMaker 2 configuration, not the configuration of one client; \
     convert it with 'lockstep import mm2', and create its clusters and links with 'lockstep apply'";

/// The kind of object that configs belong to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Owner {
    Cluster,
    Link,
}

/// The meaning of a name.
#[derive(Clone, Copy, Debug)]
pub enum Lookup {
    /// A key that Lockstep stores.
    Declared(&'static Key),
    /// A key that declares config providers. It affects other values and is not stored.
    Provider,
    /// A known key of another program.
    Ignored,
    /// An unknown name that is close to this known name.
    Misspelled(&'static str),
    Unknown,
}

impl Owner {
    fn keys(self) -> Vec<&'static Key> {
        match self {
            Self::Cluster => cluster_keys::all().collect(),
            Self::Link => link_keys::all().chain(cluster_keys::connection_keys()).collect(),
        }
    }

    pub fn lookup(self, name: &str) -> Lookup {
        let (name, keys) = (canonical_name(name), self.keys());
        if let Some(key) = keys.iter().copied().find(|key| key.name == name) {
            return Lookup::Declared(key);
        }
        if providers::is_declaration(name) {
            return Lookup::Provider;
        }
        if providers::is_parameter(name) || without_effect().any(|known| known == name) {
            return Lookup::Ignored;
        }
        let known = keys.iter().map(|key| key.name).chain(ALIASES.iter().map(|(alias, _)| *alias));
        // Earlier versions accepted every name that is close to one of these keys.
        let known = known.filter(|known| !is_tolerated(known));
        match nearest(name, known.chain([providers::LIST_KEY])) {
            Some(known) => Lookup::Misspelled(known),
            None if FOREIGN_PREFIXES.iter().any(|prefix| name.starts_with(prefix)) => Lookup::Ignored,
            None => Lookup::Unknown,
        }
    }

    /// Returns the error for a name that is not a key of this owner.
    pub fn unknown_key(self, suggestion: Option<&str>) -> String {
        let owner = match self {
            Self::Cluster => "a cluster",
            Self::Link => "a link",
        };
        let hint = suggestion.map(|known| format!("; did you mean '{known}'?")).unwrap_or_default();
        format!("is not a configuration key of {owner}{hint}")
    }
}

/// Returns the name under which the key `name` is stored.
pub fn canonical_name(name: &str) -> &str {
    let name = name.trim();
    match ALIASES.iter().find(|(alias, _)| *alias == name) {
        Some((_, stored)) if !CLIENT_KEYS.contains(name) => stored,
        _ => without_registry_prefix(name),
    }
}

/// Removes the prefix that Confluent's Java client also accepts before the keys of its login.
pub(crate) fn without_registry_prefix(name: &str) -> &str {
    name.strip_prefix(kafka::registry::KEY_PREFIX).filter(|rest| REGISTRY_KEYS.contains(rest)).unwrap_or(name)
}

/// Returns true if the value of this key is the path of a file.
pub fn takes_path(name: &str) -> bool {
    [".location", ".file", ".keytab"].iter().any(|end| name.ends_with(end))
}

/// Returns true if `name` is a key of a cluster's schema registry, under any of its names.
pub fn is_registry_key(name: &str) -> bool {
    REGISTRY_KEYS.contains(canonical_name(name))
}

/// Returns true if an unusable value of this key is left out with a warning. Client files have such keys whether or
/// not Lockstep needs them, and earlier versions ignored them.
pub fn is_tolerated(name: &str) -> bool {
    is_registry_key(name) || kafka::config::kerberos::KEYS.contains(&name.trim())
}

/// Returns true if `name` has the form of a config key. Other text in the place of a key may be part of a
/// secret, and is never shown.
pub fn has_key_form(name: &str) -> bool {
    name.len() <= NAME_BYTES_MAX
        && name.contains('.')
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
}

/// Returns true if these names are those of a MirrorMaker 2 file or connector.
pub fn is_mirror_maker(names: &[&str]) -> bool {
    let has_prefixed_servers = names.iter().any(|name| name.ends_with(".bootstrap.servers"));
    let marks = ["clusters", "source.cluster.alias", "target.cluster.alias"];
    has_prefixed_servers && names.iter().any(|name| marks.contains(name) || name.contains("->"))
}

/// Returns the known name that `name` is close to. Letter case, and `_` or `-` for a dot, are not edits.
fn nearest(name: &str, known: impl Iterator<Item = &'static str>) -> Option<&'static str> {
    if name.len() > NAME_BYTES_MAX {
        return None;
    }
    let name = name.to_ascii_lowercase().replace(['_', '-'], ".");
    suggestions(&name, known, |_, edits| edits <= (name.len() / 5).min(NEAR_EDITS_MAX)).first().copied()
}
