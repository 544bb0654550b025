//! Applies the command that lets a mirror's overridden configs follow its source again.

use super::ApplyResult;
use crate::command::Outcome;
use crate::model::{Catalog, Link, MirrorKey, MirrorTopic};

impl MirrorTopic {
    /// The entry among a mirror's configs that lists the overridden keys, separated by commas.
    pub const OVERRIDES_KEY: &str = "mirror.overridden.configs";
}

impl Catalog {
    pub(super) fn clear_overrides(&mut self, key: &MirrorKey, config: Option<&str>) -> ApplyResult {
        let mirror = self.mirror_mut(key)?;
        if mirror.is_fenced() {
            return Err(mirror.illegal("no longer follows its source: set the config on the topic itself"));
        }
        let ends_delay =
            config.is_none_or(|config| config == Link::DELETION_DELAY_KEY) && mirror.accept_deletions();
        let list = mirror.configs.get(MirrorTopic::OVERRIDES_KEY).cloned().unwrap_or_default();
        let stays = |overridden: &&str| config.is_some_and(|config| config != *overridden);
        let rest = list.split(',').filter(stays).collect::<Vec<_>>().join(",");
        if rest == list {
            return match config {
                _ if ends_delay => Ok(Outcome::Done),
                Some(Link::DELETION_DELAY_KEY) => Err(mirror.illegal("delays no deletion")),
                Some(_) => {
                    Err(mirror.illegal("has no override of that key: 'lockstep mirror describe' lists them"))
                }
                None => Ok(Outcome::Unchanged),
            };
        }
        match rest.is_empty() {
            true => mirror.configs.remove(MirrorTopic::OVERRIDES_KEY),
            false => mirror.configs.insert(MirrorTopic::OVERRIDES_KEY.into(), rest),
        };
        Ok(Outcome::Done)
    }
}
