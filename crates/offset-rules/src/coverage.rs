//! Decides whether any link syncs a selected group's offsets in a topic. Nothing here does I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use catalog::risks::ObservedRisk;
use catalog::{Catalog, Link, MirrorTopic};
use settings::filters::Filters;
use settings::link_keys::AUTO_CREATE_FILTERS;

use crate::kept::quoted;
use crate::settings::OffsetSettings;

/// What one link selects, and what the other links between its clusters sync.
pub struct Coverage<'a> {
    groups: Filters,
    /// The link's own topics, and the mirrors of opposite links. Other checks report on their offsets.
    checked_elsewhere: BTreeSet<&'a str>,
    /// A selected topic without a mirror has a risk of its own.
    selected_topics: Filters,
    others: Vec<OtherLink<'a>>,
    /// The source topics of the link's running mirrors.
    own_topics: BTreeSet<&'a str>,
}

struct OtherLink<'a> {
    name: &'a Arc<str>,
    groups: Filters,
    by_source_topic: BTreeMap<&'a str, &'a MirrorTopic>,
}

impl OtherLink<'_> {
    /// Returns true if an operator has turned this link's sync off, excluded the group, or stopped the mirror.
    fn leaves_out(&self, group: &str, topic: &str) -> bool {
        self.groups.is_empty() || self.groups.excludes(group) || self.by_source_topic[topic].is_fenced()
    }
}

fn group_filters(link: &Link) -> Filters {
    OffsetSettings::of(&link.configs).map(|settings| settings.filters).unwrap_or_default()
}

impl<'a> Coverage<'a> {
    /// Returns `None` if the link cannot have the risk, whatever the source's groups have committed.
    pub fn of(catalog: &'a Catalog, link: &'a Link) -> Option<Self> {
        let groups = group_filters(link);
        let is_alone = catalog.routes().parallel(link).next().is_none();
        if groups.is_empty() || (is_alone && !groups.has_specific_includes()) {
            return None;
        }
        let others = catalog.routes().parallel(link).map(|other| OtherLink {
            name: &other.name,
            groups: group_filters(other),
            by_source_topic: other
                .mirrors
                .values()
                .map(|mirror| (&*mirror.source_topic, &**mirror))
                .collect(),
        });
        let opposite = catalog.routes().opposite(link);
        let mut checked_elsewhere: BTreeSet<&str> =
            link.mirrors.values().map(|mirror| &*mirror.source_topic).collect();
        checked_elsewhere.extend(opposite.flat_map(|other| other.mirrors.keys()).map(|name| &**name));
        let selected_topics = match AUTO_CREATE_FILTERS.configured(&link.configs) {
            Some(json) if link.auto_creates_mirrors() => Filters::parse_topics(json).unwrap_or_default(),
            _ => Filters::default(),
        };
        let running = link.mirrors.values().filter(|mirror| !mirror.is_fenced());
        let own_topics = running.map(|mirror| &*mirror.source_topic).collect();
        Some(Self { groups, checked_elsewhere, selected_topics, others: others.collect(), own_topics })
    }

    /// Returns true if no filter of any link between the clusters has the group, and this link does not exclude it.
    fn is_overlooked(&self, group: &str) -> bool {
        !self.groups.includes(group)
            && !self.groups.excludes(group)
            && !self.others.iter().any(|other| other.groups.includes(group))
    }

    /// Returns true if [`Self::check`] may report one of the group's offsets.
    pub fn needs_check(&self, group: &str) -> bool {
        self.is_overlooked(group)
            || self.groups.includes_specifically(group)
            || (self.groups.includes(group) && self.others.iter().any(|other| !other.groups.includes(group)))
    }

    /// Adds a group's offsets in a source topic to `found`, if they are a risk.
    pub fn check(&self, group: &str, topic: &str, found: &mut UnsyncedOffsets) {
        if self.is_overlooked(group) {
            if self.own_topics.contains(topic) {
                found.overlooked.add(group, topic);
            }
            return;
        }
        let mirroring = || self.others.iter().filter(|other| other.by_source_topic.contains_key(topic));
        if self.checked_elsewhere.contains(topic) || mirroring().any(|other| other.groups.includes(group)) {
            return;
        }
        // A filter for all groups asks only for the groups of the mirrored topics.
        let is_named = self.groups.includes_specifically(group);
        if let Some(other) = mirroring().find(|other| is_named || !other.leaves_out(group, topic)) {
            found.links.insert(other.name.clone());
            found.between_links.add(group, topic);
        } else if mirroring().next().is_some() || (is_named && !self.selected_topics.includes(topic)) {
            found.left_out.add(group, topic);
        }
    }
}

#[derive(Default)]
pub struct UnsyncedOffsets {
    /// The offsets in topics that `links` mirror without selecting the groups.
    between_links: Offsets,
    links: BTreeSet<Arc<str>>,
    /// The offsets that an operator's settings leave out.
    left_out: Offsets,
    /// The offsets in the link's own topics of groups that no filter mentions.
    overlooked: Offsets,
}

impl UnsyncedOffsets {
    /// Returns the warning, or else the notice.
    pub fn risk(&self) -> Option<ObservedRisk> {
        if let Some(links) = quoted(&self.links) {
            return Some(self.between_links.risk(&format!(
                "no link syncs these offsets, because the topics are on link {links}, which does not select the groups"
            )));
        }
        let notices = [
            (
                &self.overlooked,
                "these groups read the link's topics, but its filters do not select them; include or exclude them in \
                 consumer.offset.group.filters",
            ),
            (
                &self.left_out,
                "no link syncs these offsets of selected groups, because the links' settings leave them out",
            ),
        ];
        let (offsets, detail) = notices.into_iter().find(|(offsets, _)| !offsets.groups.is_empty())?;
        Some(ObservedRisk { is_chosen: true, ..offsets.risk(detail) })
    }
}

#[derive(Default)]
struct Offsets {
    groups: BTreeSet<String>,
    topics: BTreeSet<String>,
}

impl Offsets {
    fn add(&mut self, group: &str, topic: &str) {
        self.groups.insert(group.to_owned());
        self.topics.insert(topic.to_owned());
    }

    fn risk(&self, detail: &str) -> ObservedRisk {
        ObservedRisk {
            groups: self.groups.iter().collect(),
            topics: self.topics.iter().collect(),
            ..ObservedRisk::new(detail)
        }
    }
}

#[cfg(test)]
mod tests;
