//! The fault of a broker that has lost its controller. The nodes still reach it, and it answers their reads from its
//! stale state. Producers and consumers go on with the other brokers.

use std::fmt;
use std::time::Duration;

use kafka::config::CLIENT_ID_DEFAULT;

use crate::env::clusters::Side;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ControllerLoss {
    pub side: Side,
    pub broker: i32,
    /// Selects a partition. The broker first becomes the leader of that partition's whole topic.
    pub leads: Option<u64>,
    /// The nodes are in the broker's zone, and reach no other broker of its cluster.
    pub with_nodes: bool,
    pub lasts: Duration,
}

impl ControllerLoss {
    /// Cuts the broker off from its controller. `topic` is the topic that `leads` selects.
    pub fn begin(&self, cluster: &broker::Cluster, topic: Option<&str>) {
        cluster.with(|state| {
            let Some(topic) = topic else { return };
            let mut index = 0;
            while let Some(partition) = state.partition_mut(topic, index) {
                partition.lead(self.broker);
                index += 1;
            }
        });
        cluster.cut_off_broker(self.broker, CLIENT_ID_DEFAULT);
    }
}

impl fmt::Display for ControllerLoss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let nodes = if self.with_nodes { ", and the nodes reach only that broker" } else { "" };
        write!(f, "{} loses its controller for {:?}{nodes}", self.side.host(self.broker), self.lasts)
    }
}
