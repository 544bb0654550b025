//! A mirror gets nothing of a topic that has taken its source's name: no config, and no group's position. Nor a record: the
//! source's history ends with its deletion, and DP-1 judges by that.

use super::Invariant;
use crate::judge::Seen;
use crate::successor::{CONFIGS, GROUP};

#[derive(Default)]
pub struct NeverMixed;

impl Invariant for NeverMixed {
    fn id(&self) -> &'static str {
        "never mixed"
    }

    fn see(&mut self, seen: Seen<'_>) -> Result<(), String> {
        let Seen::Logs(logs) = seen else { return Ok(()) };
        let orphans = logs.mirrors.iter().filter(|(_, mirror)| logs.struck.is_deleted(&mirror.source_topic));
        for (name, _) in orphans {
            let Some(topic) = logs.destination.topic(name) else { continue };
            if let Some((key, _)) = CONFIGS.iter().find(|(key, value)| topic.configs.get(key) == *value) {
                return Err(format!("{name} has the {key} of its source's successor"));
            }
            let mut positions =
                logs.destination.groups.get(GROUP).into_iter().flat_map(|group| group.offsets.iter());
            if positions.any(|((topic, _), _)| **topic == **name) {
                return Err(format!("{name} has a position of its source's successor"));
            }
        }
        Ok(())
    }
}
