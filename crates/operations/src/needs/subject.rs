//! The link and the names to which the rules apply.

use std::sync::Arc;

use access_rules::meaning::needs::included;
use catalog::{Capabilities, Link, MirrorTopic};
use data_path::clusters::recovery_store;
use data_path::config::link::GapFill;
use data_path::config::topic::is_compacted;
use kafka::api::acls::ResourceType;
use kafka::authorizer::Resource;
use offset_rules::settings::OffsetSettings;
use settings::filters::Filters;

use super::{Necessity, Side, Target};

/// Each group takes a request, so only this many are probed. The offset sync reports a refusal for any group.
const GROUPS_MAX: usize = 500;

/// A topic that is a mirror of the link, or becomes one.
#[derive(Clone, Debug)]
pub struct Topic {
    pub source: Arc<str>,
    pub destination: Arc<str>,
}

impl Topic {
    pub fn of(mirror: &MirrorTopic) -> Self {
        Self { source: mirror.source_topic.clone(), destination: mirror.name.clone() }
    }

    /// Returns the same topic as the reverse link sees it.
    pub fn reversed(self) -> Self {
        Self { source: self.destination, destination: self.source }
    }

    pub fn name(&self, side: Side) -> &Arc<str> {
        match side {
            Side::Source => &self.source,
            Side::Destination => &self.destination,
        }
    }
}

#[derive(Clone)]
pub struct Subject<'a> {
    pub link: &'a Link,
    pub source: &'a Capabilities,
    pub destination: &'a Capabilities,
    pub topics: Vec<Topic>,
    /// The filters that select further source topics.
    pub topic_filters: Filters,
    /// The source's groups that are known to be concerned. Those that the link does not sync are ignored.
    pub groups: Vec<String>,
    /// The selected topics and groups that the source hides. Only a link without a prefix may name any.
    pub hidden: Vec<Resource>,
    /// The destination's groups whose offsets a restore commits again.
    pub restored_groups: Vec<String>,
    /// True if the link is known to have ACLs that the steps must create or delete.
    pub changes_acls: bool,
    /// True if the catalog still has a write block on one of the topics at the destination, even a lifted one.
    pub had_write_block: bool,
    /// True if the needs must also cover transactions that the link has not met yet.
    pub foresees_transactions: bool,
}

impl<'a> Subject<'a> {
    /// Returns a subject without topics.
    pub fn new(link: &'a Link, source: &'a Capabilities, destination: &'a Capabilities) -> Self {
        Self {
            link,
            source,
            destination,
            topics: Vec::new(),
            topic_filters: Filters::default(),
            groups: Vec::new(),
            hidden: Vec::new(),
            restored_groups: Vec::new(),
            changes_acls: false,
            had_write_block: false,
            foresees_transactions: false,
        }
    }

    pub(super) fn uses_staging(&self) -> bool {
        self.link.expects_staging() || (self.foresees_transactions && self.link.is_transactional())
    }

    pub(super) fn uses_markers(&self) -> bool {
        let method = GapFill::from_configs(&self.link.configs);
        let uses_markers = |topic: &Topic| match self.link.mirrors.get(&topic.destination) {
            Some(mirror) => method.for_mirror(mirror).uses_markers(is_compacted(&mirror.configs)),
            None => method.uses_markers(true),
        };
        let has_filters = included(&self.topic_filters, ResourceType::Topic, "").next().is_some();
        let is_for_new_mirrors = has_filters || self.topics.is_empty();
        (is_for_new_mirrors && method.uses_markers(true)) || self.topics.iter().any(uses_markers)
    }

    /// A filter is at most optional, because it may match nothing, or its owner may grant the matching names one by one.
    pub(super) fn resources(
        &self,
        target: Target,
        side: Side,
        necessity: Necessity,
    ) -> Vec<(Resource, Necessity)> {
        let topic = |name: &str| Resource::literal(ResourceType::Topic, name);
        let hidden = |kind| self.hidden.iter().filter(move |resource| resource.kind == kind).cloned();
        let mut of_filters = Vec::new();
        let named = match target {
            Target::Topics => {
                let prefix = if side == Side::Source { "" } else { self.link.prefix() };
                of_filters.extend(included(&self.topic_filters, ResourceType::Topic, prefix));
                of_filters.extend(hidden(ResourceType::Topic));
                self.topics.iter().map(|known| topic(known.name(side))).collect()
            }
            Target::Groups => {
                let Some(OffsetSettings { filters, .. }) = OffsetSettings::of(&self.link.configs) else {
                    return Vec::new();
                };
                let prefix = if side == Side::Source { "" } else { Link::group_prefix(&self.link.configs) };
                of_filters.extend(included(&filters, ResourceType::Group, prefix));
                of_filters.extend(hidden(ResourceType::Group));
                groups(self.groups.iter().filter(|group| filters.includes(group)), prefix)
            }
            Target::RestoredGroups => groups(self.restored_groups.iter(), ""),
            Target::AllGroups => vec![Resource::prefixed(ResourceType::Group, "")],
            Target::Cluster => vec![Resource::cluster()],
            Target::NamedTopics(names) => names.iter().map(|name| topic(name)).collect(),
            Target::TopicPrefix(prefix) => vec![Resource::prefixed(ResourceType::Topic, prefix)],
            Target::TransactionalIdPrefix(prefix) => {
                vec![Resource::prefixed(ResourceType::TransactionalId, prefix)]
            }
            Target::RecoveryTopic => vec![topic(&recovery_store::topic_name(&self.link.id))],
            Target::Described(_) => Vec::new(),
        };
        let named = named.into_iter().map(|resource| (resource, necessity));
        let of_filters =
            of_filters.into_iter().map(|resource| (resource, necessity.min(Necessity::Optional)));
        named.chain(of_filters).collect()
    }
}

fn groups<'a>(names: impl Iterator<Item = &'a String>, prefix: &str) -> Vec<Resource> {
    // An ACL for a group with the name `*` would apply to all groups, and `kafka-acls` trims names.
    let names = names.filter(|group| group.trim_matches(|c| c <= ' ') != "*").take(GROUPS_MAX);
    names.map(|group| Resource::literal(ResourceType::Group, &format!("{prefix}{group}"))).collect()
}
