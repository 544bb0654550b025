//! A link, and the config keys that the catalog interprets.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{LinkId, MirrorKey, MirrorTopic, TopicId};
use crate::PersistentMap;

/// A named connection from a source cluster to a destination cluster. Its name is unique per destination.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Link {
    pub id: LinkId,
    pub name: Arc<str>,
    /// The registered name of the destination cluster.
    pub destination: Arc<str>,
    /// The registered name of the source cluster. `None` if `configs` holds the source's client configs.
    pub source: Option<Arc<str>>,
    pub source_cluster_id: Arc<str>,
    pub destination_cluster_id: Arc<str>,
    /// The [own configs](Self::own_configs), and the defaults of the keys in `defaulted`.
    pub configs: BTreeMap<String, String>,
    /// The mirror topics, by their name at the destination.
    pub mirrors: PersistentMap<Arc<str>, Arc<MirrorTopic>>,
    /// True if an earlier value of `gap.fill` wrote filler records. It says nothing about the current value.
    pub has_used_filler_records: bool,
    /// The observed risks that concern no single mirror topic.
    pub risks: crate::risks::Risks,
    pub operations: crate::link_operation::Operations,
    pub cuts: crate::cuts::LinkCuts,
    pub schemas: crate::schemas::SchemaSync,
    pub schema_scope: crate::schema_scope::SchemaScope,
    pub manager: crate::manager::LinkManager,
    /// The retired mirrors of deleted source topics, by their name at the destination.
    pub kept_copies: PersistentMap<Arc<str>, Arc<MirrorTopic>>,
    /// The ids of the source topics in [`crate::Catalog::deleted_mirrors`], as far as they are known.
    pub deleted_mirror_ids: PersistentMap<Arc<str>, TopicId>,
    /// True while new mirrors with a long prefix wait for prepared directories.
    pub is_preparing: bool,
    pub ownership: crate::ownership::LinkOwnership,
    /// The groups that reversed waves share with other topics. They still read this link's mirrors, so their commits go
    /// back to its source.
    pub carried_groups: crate::PersistentSet<Arc<str>>,
    pub access: crate::access::RecordedAccess,
    pub homes: crate::homes::LinkHomes,
    /// The stored relation of a reverse link to its original.
    pub following: Option<crate::following::Following>,
    pub abandoned_offsets: crate::abandoned::AbandonedOffsets,
    pub share_groups: crate::share_groups::ShareGroupRecords,
    /// The keys in `configs` that nobody has set. `None` until the link has the [defaults](crate::defaults).
    pub defaulted: Option<BTreeSet<String>>,
    /// True if patterns skip the topics of known tools, instead of all names that start with `__`. This default has no
    /// key, and only a new link gets it.
    pub skips_only_tools: bool,
    /// Set while the link starts its mirrors at `latest`, once the source's topics have been listed.
    pub latest_topics: Option<crate::latest::LatestTopics>,
    pub revocations: crate::revocations::Revocations,
    /// The users who keep the access that a link of version 0.5.0 had given them. `None` stands for all, until they are
    /// listed.
    pub kept_users: Option<BTreeSet<Arc<str>>>,
    pub guests: crate::guests::Guests,
    /// The running or the latest rescue.
    pub rescue: Option<Arc<crate::rescue::Rescue>>,
    /// Set on a rescue link, to the link whose copies it reads.
    pub rescues: Option<LinkId>,
    /// The opposite link's mirrors that a carried group waits for. A group without an entry waits for all of them.
    pub awaited_topics: crate::link_operation::AwaitedTopics,
    pub transactions: crate::transactions::LinkTransactions,
    pub single_replicas: crate::single_replica::SingleReplicas,
    pub stamps: crate::ownership::RecordStamps,
}

impl Link {
    /// The config key that pauses a whole link.
    pub const PAUSED_KEY: &str = "cluster.link.paused";

    /// The config key that enables the automatic creation of mirrors.
    pub const AUTO_CREATE_KEY: &str = "auto.create.mirror.topics.enable";
    /// The config key that selects the topics to mirror automatically.
    pub const AUTO_CREATE_FILTERS_KEY: &str = "auto.create.mirror.topics.filters";
    /// The config key that enables the ACL sync.
    pub const ACL_SYNC_KEY: &str = "acl.sync.enable";
    /// The config key that marks a link as one half of a bidirectional pair.
    pub const MODE_KEY: &str = "link.mode";
    pub const MODES: [&str; 2] = ["DESTINATION", "BIDIRECTIONAL"];
    /// The config key for the prefix of the link's mirror topic names.
    pub const PREFIX_KEY: &str = "cluster.link.prefix";
    /// The config key that applies the same prefix to consumer group ids.
    pub const GROUP_PREFIX_KEY: &str = "consumer.group.prefix.enable";
    /// The config key for the method that fills gaps. A mirror's configs may hold it too.
    pub const GAP_FILL_KEY: &str = "gap.fill";

    /// Returns true if these configs set `gap.fill` to `method`.
    pub fn fills_gaps_by(configs: &BTreeMap<String, String>, method: &str) -> bool {
        configs.get(Self::GAP_FILL_KEY).is_some_and(|value| value.trim().eq_ignore_ascii_case(method))
    }

    /// Returns the prefix that a link with these configs adds to group ids at the destination.
    pub fn group_prefix(configs: &BTreeMap<String, String>) -> &str {
        if !is_enabled(configs, Self::GROUP_PREFIX_KEY) {
            return "";
        }
        configs.get(Self::PREFIX_KEY).map_or("", |value| value.trim())
    }

    pub fn auto_creates_mirrors(&self) -> bool {
        is_enabled(&self.configs, Self::AUTO_CREATE_KEY) && !self.operations.has_ended_auto_create
    }

    /// Returns true if this link leads from the destination of `other` to its source.
    pub fn is_reverse_of(&self, other: &Link) -> bool {
        self.source_cluster_id == other.destination_cluster_id
            && self.destination_cluster_id == other.source_cluster_id
    }

    /// Returns the default name for the mirror of a source topic.
    pub fn mirror_name(&self, source_topic: &str) -> String {
        format!("{}{source_topic}", self.prefix())
    }

    pub fn prefix(&self) -> &str {
        self.configs.get(Self::PREFIX_KEY).map_or("", |value| value.trim())
    }

    /// Returns true if the link is paused. A paused link mirrors and syncs nothing, whatever the status of
    /// its mirrors.
    pub fn is_paused(&self) -> bool {
        Self::is_paused_by(&self.configs)
    }

    pub(crate) fn is_paused_by(configs: &BTreeMap<String, String>) -> bool {
        is_enabled(configs, Self::PAUSED_KEY)
    }

    /// Returns true if the mirror's healthy partitions should be running now.
    pub fn is_mirroring(&self, mirror: &MirrorTopic) -> bool {
        (!self.is_paused() && mirror.is_mirrored()) || mirror.is_landing()
    }

    /// Returns the id that the source topic had when its mirror was deleted, or [`TopicId::NONE`].
    pub fn deleted_mirror_id(&self, source_topic: &str) -> TopicId {
        self.deleted_mirror_ids.get(source_topic).copied().unwrap_or(TopicId::NONE)
    }

    pub fn key(&self, topic: &Arc<str>) -> MirrorKey {
        MirrorKey { link: self.id.clone(), topic: topic.clone() }
    }
}

pub(crate) fn is_enabled(configs: &BTreeMap<String, String>, key: &str) -> bool {
    configs.get(key).is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
}
