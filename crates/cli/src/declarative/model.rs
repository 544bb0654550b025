//! Clusters, links and mirrors in the form in which `apply` compares a file with the fleet.

use std::collections::{BTreeMap, BTreeSet};

use catalog::Link as StoredLink;
use settings::filters::Filters;
use settings::link_keys::AUTO_CREATE_FILTERS;
use settings::validate;

use super::file::MirrorState;
use crate::client::LinkName;

pub type Configs = BTreeMap<String, String>;

/// Replaces the value of a `from_env` whose variable is not set. The variable's name follows. The text has the
/// form of a reference, so that the other keys can be validated.
pub const UNSET: &str = "env:UNSET_IN_APPLY_";

#[derive(Clone, Default)]
pub struct State {
    pub clusters: BTreeMap<String, Configs>,
    pub links: BTreeMap<LinkName, Link>,
}

#[derive(Clone, Default)]
pub struct Link {
    pub source: Option<String>,
    /// The Kafka cluster ids of the source and the destination. Only a link of the fleet has them.
    pub cluster_ids: Option<(String, String)>,
    /// True if a failover or promotion of the whole link has ended the creation of mirrors.
    pub auto_create_ended: bool,
    /// The reverse link of the link's latest operation.
    pub back_link: Option<String>,
    pub configs: Configs,
    /// The keys in `configs` that a reverse link has from its original.
    pub inherited: BTreeSet<String>,
    /// The name of that original, unless it was deleted.
    pub original: Option<String>,
    /// The mirrors, by the name of the mirror topic.
    pub mirrors: BTreeMap<String, Mirror>,
}

#[derive(Clone, Default)]
pub struct Mirror {
    pub source_topic: String,
    pub replication_factor: Option<i16>,
    pub configs: Configs,
    /// In a file, `None` keeps the state. In the fleet, it stands for a FAILED mirror, `Promoted` for a promotion
    /// that still waits, and `FailedOver` for any stop that no longer does.
    pub state: Option<MirrorState>,
    /// The status from a newer node, if this version does not know it. `state` is then `None`.
    pub unknown_status: Option<String>,
}

impl Link {
    /// Returns the default name of the mirror of `topic`.
    pub fn mirror_name(&self, topic: &str) -> String {
        format!("{}{topic}", self.configs.get(StoredLink::PREFIX_KEY).map_or("", String::as_str))
    }

    /// Returns the other direction of a bidirectional link.
    pub fn opposite(&self, own: &LinkName) -> Option<LinkName> {
        let source = self.source.clone().filter(|_| validate::is_bidirectional(&self.configs))?;
        Some(LinkName { name: own.name.clone(), destination: source })
    }

    pub fn topic_filters(&self) -> Filters {
        let json = self.configs.get(AUTO_CREATE_FILTERS.name);
        json.and_then(|json| Filters::parse_topics(json).ok()).unwrap_or_default()
    }
}

impl Mirror {
    pub fn has_ended(&self) -> bool {
        matches!(self.state, Some(MirrorState::Promoted | MirrorState::FailedOver | MirrorState::Stopped))
    }
}
