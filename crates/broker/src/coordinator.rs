//! Chooses the coordinator of a group or transactional id by Kafka's hash of the key. While the chosen broker
//! is down, the next live broker takes over.

use std::collections::BTreeMap;

use kafka_protocol::error::ResponseError as Code;

use crate::coordinator_logs::{TRANSACTIONS_TOPIC, log_partition};
use crate::state::State;

/// `offsets.topic.num.partitions` and `transaction.state.log.num.partitions`.
const COORDINATOR_PARTITIONS: usize = 50;

impl State {
    /// Returns the broker that coordinates `key`, or `None` if all brokers are down.
    pub fn coordinator(&self, key: &str) -> Option<i32> {
        if self.coordinator_logs.is_some() {
            return self.partition(TRANSACTIONS_TOPIC, log_partition(key))?.leader;
        }
        let brokers = &self.settings.brokers;
        let first = coordinator_partition(key);
        let in_turn = (0..brokers.len()).map(|step| brokers[(first + step) % brokers.len()].id);
        in_turn.into_iter().find(|id| self.is_up(*id))
    }

    /// # Errors
    /// `NOT_COORDINATOR`.
    pub(crate) fn check_coordinator(&self, broker: i32, key: &str) -> Result<(), Code> {
        if self.coordinator(key) == Some(broker) { Ok(()) } else { Err(Code::NotCoordinator) }
    }

    pub(crate) fn coordinators(&self) -> BTreeMap<String, Option<i32>> {
        self.groups.iter().map(|(id, _)| (id.to_owned(), self.coordinator(id))).collect()
    }

    /// Reloads every group whose coordinator differs from the one in `before`.
    pub(crate) fn hand_groups_over(&mut self, before: BTreeMap<String, Option<i32>>) {
        for (id, coordinator) in before {
            if self.coordinator(&id) != coordinator {
                self.groups.reload(&id, self.now_ms);
            }
        }
    }
}

pub(crate) fn coordinator_partition(key: &str) -> usize {
    // Java's `String.hashCode`.
    let hash = key.encode_utf16().fold(0_i32, |hash, unit| hash.wrapping_mul(31).wrapping_add(unit.into()));
    // Kafka's `Utils.abs` maps `i32::MIN` to 0.
    let hash = hash.checked_abs().unwrap_or(0);
    usize::try_from(hash).unwrap_or(0) % COORDINATOR_PARTITIONS
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Stop;
    use crate::state::{Endpoint, Settings};

    #[test]
    fn keys_hash_as_in_java() {
        // `"group".hashCode()` is 98629247, and `"polygenelubricants".hashCode()` is `i32::MIN`.
        assert_eq!(coordinator_partition("group"), 98_629_247 % COORDINATOR_PARTITIONS);
        assert_eq!(coordinator_partition("polygenelubricants"), 0);
    }

    #[test]
    fn next_broker_coordinates_while_the_coordinator_is_down() {
        let endpoint = |id| Endpoint { id, host: String::new(), port: 1 };
        let settings = Settings::new("test", (1..=3).map(endpoint).collect(), 1);
        let mut state = State::new(settings, 0);
        let first = state.coordinator("group").unwrap();
        state.stop_broker(first, Stop::Crash);
        let second = state.coordinator("group").unwrap();
        assert_ne!(first, second);
        assert_eq!(state.check_coordinator(first, "group"), Err(Code::NotCoordinator));
        assert_eq!(state.check_coordinator(second, "group"), Ok(()));
        state.start_broker(first);
        assert_eq!(state.coordinator("group"), Some(first));
        (1..=3).for_each(|broker| state.stop_broker(broker, Stop::Clean));
        assert_eq!(state.coordinator("group"), None);
    }
}
