//! A mirror gets nothing of a topic that has taken its source's name: no config, and no group's position. Nor a record: the
//! source's history ends with its deletion, and DP-1 judges by that.

use super::Invariant;
use crate::judge::Seen;
use crate::successor::{CONFIG, GROUP};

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
            if logs.destination.topic(name).is_some_and(|topic| topic.configs.get(CONFIG.0) == CONFIG.1) {
                return Err(format!("{name} has the {} of its source's successor", CONFIG.0));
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
