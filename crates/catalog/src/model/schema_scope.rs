//! The contexts, ids and subjects that a link's schema sync holds at its destination (ADR 27).

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::schemas::SchemaPhase;
use crate::{Catalog, Link, PersistentMap};

pub const RELEASE_KEY: &str = "schema.sync.release";
pub const BY_TOPIC: &str = "topic";
/// The key of the context that the link's configs or the registry's address choose.
pub const MAIN_CONTEXT: &str = "";
/// A link copies at most this many contexts, because every pass lists each of them.
pub const CONTEXTS_MAX: usize = 100;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SchemaScope {
    /// The task records a context before it imports into it, so that a release finds it.
    pub contexts: BTreeMap<String, ContextIds>,
    /// The source topics that have moved to the destination, each with the number of its stop.
    pub stopped_topics: PersistentMap<Arc<str>, u64>,
    pub last_stop: u64,
    /// The subjects of the stops up to this number are writable.
    pub last_released_stop: u64,
    /// True after a failback or a revert, which lets the link take subjects that the destination's clients have changed.
    pub has_returned: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContextIds {
    /// The highest id that the link found at the destination. No id up to this one counts as imported.
    pub found_id_max: i32,
    /// The destination gives out only ids above this one.
    pub reserved_id: Option<i32>,
}

/// The cluster in which a topic's producers write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    Source,
    Destination,
}

/// The facts that decide which subjects follow the source.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SubjectRules {
    /// False if the whole context is in the mode IMPORT.
    pub is_by_topic: bool,
    pub topics: BTreeMap<Arc<str>, Side>,
    /// True while another link imports in the opposite direction.
    pub has_opposite: bool,
    pub has_returned: bool,
}

/// Returns the topic after which the serializers' default strategy names this subject.
pub fn topic_of(subject: &str) -> Option<&str> {
    subject.strip_suffix("-value").or_else(|| subject.strip_suffix("-key"))
}

pub(crate) fn is_by_topic(configs: &BTreeMap<String, String>) -> bool {
    configs.get(RELEASE_KEY).is_some_and(|value| value.trim().eq_ignore_ascii_case(BY_TOPIC))
}

impl SubjectRules {
    pub fn side_of(&self, subject: &str) -> Option<Side> {
        self.topics.get(topic_of(subject)?).copied()
    }
}

impl Link {
    pub fn releases_subjects_by_topic(&self) -> bool {
        is_by_topic(&self.configs)
    }

    /// Returns true while the sync goes on, and the subjects of a stopped topic are not writable yet.
    pub fn is_releasing_subjects(&self) -> bool {
        self.releases_subjects_by_topic()
            && self.schemas.phase == SchemaPhase::Importing
            && self.schema_scope.last_released_stop < self.schema_scope.last_stop
    }

    /// Returns the id above which the destination's clients register while the link imports.
    pub fn reserved_schema_id(&self) -> Option<i32> {
        if !self.releases_subjects_by_topic() {
            return None;
        }
        self.schema_scope.contexts.get(MAIN_CONTEXT)?.reserved_id
    }
}

impl Catalog {
    pub fn subject_rules(&self, link: &Link) -> SubjectRules {
        let has_returned = link.schema_scope.has_returned;
        if !link.releases_subjects_by_topic() {
            return SubjectRules { has_returned, ..SubjectRules::default() };
        }
        let stopped = link.schema_scope.stopped_topics.keys();
        let mut topics: BTreeMap<_, _> = stopped.map(|topic| (topic.clone(), Side::Destination)).collect();
        let served = self.routes().parallel(link).filter(|other| self.schema_provider(other).id == link.id);
        for mirror in served.chain([link]).flat_map(|link| link.mirrors.values()) {
            if mirror.is_fenced() {
                topics.entry(mirror.source_topic.clone()).or_insert(Side::Destination);
            } else {
                topics.insert(mirror.source_topic.clone(), Side::Source);
            }
        }
        let mut has_opposite = false;
        for opposite in self.links.values().filter(|other| other.copies_schemas_back_from(link)) {
            has_opposite |= opposite.schemas.phase.holds_registry();
            for mirror in opposite.mirrors.values().filter(|mirror| !mirror.is_fenced()) {
                topics.entry(mirror.name.clone()).or_insert(Side::Destination);
            }
        }
        SubjectRules { is_by_topic: true, topics, has_opposite, has_returned }
    }
}
