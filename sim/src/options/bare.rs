//! What a scene begins with: nothing that was drawn is in its way.

use std::collections::BTreeMap;
use std::time::Duration;

use actors::credit::CreditLimits;

use super::{Age, BATCH_BYTES_MAX, Memory, Options, RESPONSE_BYTES_MAX, SourceTopic, VALUE_BYTES_MAX};
use crate::stops::Stops;
use crate::transactions::Transactions;

impl SourceTopic {
    /// Of a scene: one partition, one replica, and nothing odd.
    pub fn plain(name: &str, pause: Duration) -> Self {
        Self {
            name: name.to_owned(),
            partitions: 1,
            replication: 1,
            in_sync_min: 1,
            age: Age::Fresh,
            is_idempotent: false,
            pause,
            preloaded_max: 0,
            batch_bytes_max: BATCH_BYTES_MAX[2],
            value_bytes_max: VALUE_BYTES_MAX,
            lost: None,
            has_append_time: false,
            compacted: None,
        }
    }
}

impl Options {
    /// For a scene: of all that was drawn only the fleet and its network. No topic, no wish, no fault.
    pub fn bare(self) -> Self {
        Self {
            commands: 0,
            topics: Vec::new(),
            memory: Memory { credit: CreditLimits::default(), response_bytes_max: RESPONSE_BYTES_MAX[0] },
            link_configs: BTreeMap::new(),
            pauses_link: false,
            groups: Vec::new(),
            faults: Vec::new(),
            ambushes: Vec::new(),
            hand_overs: Vec::new(),
            stops: Stops::default(),
            transactions: Transactions::default(),
            acls: None,
            round_trip: None,
            crowd: None,
            late: None,
            ..self
        }
    }
}
