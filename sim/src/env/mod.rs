//! The deterministic environment of the nodes: randomness, time, disks, networking and the addresses of the
//! Kafka clusters. All other folders use it.

pub(crate) mod clusters;
pub(crate) mod disk;
pub(crate) mod network;
pub(crate) mod peer_network;
pub(crate) mod relays;
pub(crate) mod rng;
pub(crate) mod stall;
pub(crate) mod tap;
pub(crate) mod time;
