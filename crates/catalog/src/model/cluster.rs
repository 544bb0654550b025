//! A registered Kafka cluster.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// A registered Kafka cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cluster {
    pub name: Arc<str>,
    /// The Kafka cluster id. A bootstrap server that later reports a different id is rejected.
    pub cluster_id: Arc<str>,
    /// The Kafka client configs, as the user gave them. References to secrets are not resolved here.
    pub configs: BTreeMap<String, String>,
}

impl Cluster {
    /// The config key that limits the number of links with this cluster as their destination.
    pub const LINKS_MAX_KEY: &str = "cluster.links.max";
    pub const LINKS_MAX_DEFAULT: usize = 10;

    /// Returns the limit on links to this cluster. The value was validated when it was set.
    pub fn links_max(&self) -> usize {
        let set = self.configs.get(Self::LINKS_MAX_KEY).and_then(|value| value.trim().parse().ok());
        set.unwrap_or(Self::LINKS_MAX_DEFAULT)
    }
}
