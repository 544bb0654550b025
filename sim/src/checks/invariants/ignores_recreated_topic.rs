//! Checks that a mirror gets no config and no committed offset from a new topic that reuses its source's
//! name. DP-1 covers records, because the source history ends when the topic is deleted.

use super::Invariant;
use crate::checks::checker::Observation;
use crate::faults::recreated_topic::{CONFIGS, GROUP};

#[derive(Default)]
pub struct IgnoresRecreatedTopic;

impl Invariant for IgnoresRecreatedTopic {
    fn id(&self) -> &'static str {
        "never mixed"
    }

    fn observe(&mut self, observation: Observation<'_>) -> Result<(), String> {
        let Observation::Logs(logs) = observation else { return Ok(()) };
        let orphans =
            logs.mirrors.iter().filter(|(_, mirror)| logs.expected_failures.is_deleted(&mirror.source_topic));
        for (name, _) in orphans {
            let Some(topic) = logs.destination.topic(name) else { continue };
            if let Some((key, _)) = CONFIGS.iter().find(|(key, value)| topic.configs.get(key) == *value) {
                return Err(format!("{name} has the {key} of the recreated source topic"));
            }
            let mut positions =
                logs.destination.groups.get(GROUP).into_iter().flat_map(|group| group.offsets.iter());
            if positions.any(|((topic, _), _)| **topic == **name) {
                return Err(format!("{name} has a committed offset from the recreated source topic"));
            }
        }
        Ok(())
    }
}
