//! Minimal options for a scenario to start from, without random topics, commands or faults.

use std::collections::BTreeMap;
use std::time::Duration;

use actors::pipeline::credit::CreditLimits;

use super::{
    BATCH_BYTES_MAX, MemoryLimits, RESPONSE_BYTES_MAX, RecordAge, SimOptions, SourceTopic, VALUE_BYTES_MAX,
};
use crate::workload::promotions::StopPlan;
use crate::workload::transaction_plan::TransactionPlan;

impl SourceTopic {
    /// Of a scene: one partition, one replica, and nothing odd.
    pub fn plain(name: &str, pause: Duration) -> Self {
        Self {
            name: name.to_owned(),
            partitions: 1,
            replication: 1,
            in_sync_min: 1,
            age: RecordAge::Fresh,
            is_idempotent: false,
            pause,
            preloaded_max: 0,
            batch_bytes_max: BATCH_BYTES_MAX[2],
            value_bytes_max: VALUE_BYTES_MAX,
            deleted_prefix: None,
            has_append_time: false,
            compacted: None,
        }
    }
}

impl SimOptions {
    /// For a scene: of all that was drawn only the fleet and its network. No topic, no wish, no fault.
    pub fn minimal(self) -> Self {
        Self {
            commands: 0,
            topics: Vec::new(),
            memory: MemoryLimits {
                credit: CreditLimits::default(),
                response_bytes_max: RESPONSE_BYTES_MAX[0],
            },
            link_configs: BTreeMap::new(),
            pauses_link: false,
            groups: Vec::new(),
            faults: Vec::new(),
            prefix_triggers: Vec::new(),
            handover_triggers: Vec::new(),
            stops: StopPlan::default(),
            transactions: TransactionPlan::default(),
            acls: None,
            failback: None,
            busy_destination: None,
            time_limit: None,
            ..self
        }
    }
}
