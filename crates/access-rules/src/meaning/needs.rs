//! Lists the resources that Lockstep uses at a destination, across all links that have the cluster at either end.
//!
//! Recovery records are left out, because a link must work without a grant on them.

use std::collections::BTreeSet;

use catalog::{Catalog, Link};
use kafka::api::acls::ResourceType;
use kafka::authorizer::Resource;
use offset_rules::settings::OffsetSettings;
use settings::filters::Filters;
use settings::link_keys::AUTO_CREATE_FILTERS;

use super::topic;
use crate::staging;

/// Returns the patterns of the INCLUDE filters, with `prefix` before each. An ACL has no regular expressions,
/// so a REGEX filter gives the prefix that all its matches share.
pub fn included(filters: &Filters, kind: ResourceType, prefix: &str) -> impl Iterator<Item = Resource> {
    let names = filters.literal_names().map(move |name| Resource::literal(kind, &format!("{prefix}{name}")));
    names.chain(
        filters.included_prefixes().map(move |start| Resource::prefixed(kind, &format!("{prefix}{start}"))),
    )
}

/// Returns the literal resources of the set that the pattern covers.
pub fn covered<'a>(
    names: &'a BTreeSet<Resource>,
    pattern: &Resource,
) -> impl Iterator<Item = &'a Resource> + use<'a> {
    let first = Resource::literal(pattern.kind, pattern.prefix().unwrap_or(&pattern.name));
    let pattern = pattern.clone();
    names.range(first..).take_while(move |name| pattern.covers(name))
}

/// The names that one link's filters select.
struct Selection {
    filters: Filters,
    kind: ResourceType,
    prefix: String,
}

impl Selection {
    fn within(&self, pattern: &Resource) -> Vec<Resource> {
        if pattern.prefix().is_none() {
            let name = pattern.name.strip_prefix(&self.prefix);
            let is_selected =
                pattern.kind == self.kind && name.is_some_and(|name| self.filters.includes(name));
            return Vec::from_iter(is_selected.then(|| pattern.clone()));
        }
        let selected = included(&self.filters, self.kind, &self.prefix);
        selected.filter_map(|selected| selected.intersection(pattern).cloned()).collect()
    }
}

pub struct Needs {
    topics: BTreeSet<Resource>,
    patterns: Vec<Resource>,
    selections: Vec<Selection>,
}

impl Needs {
    /// `link` need not be in the catalog yet.
    pub fn of(catalog: &Catalog, link: &Link) -> Self {
        let patterns =
            vec![Resource::cluster(), Resource::prefixed(ResourceType::TransactionalId, "lockstep.")];
        let mut needs = Self { topics: BTreeSet::new(), patterns, selections: Vec::new() };
        let others = catalog.links.values().map(|other| &**other).filter(|other| other.id != link.id);
        for user in others.chain([link]) {
            let mirrors = user.mirrors.values();
            if user.destination_cluster_id == link.destination_cluster_id {
                needs.topics.extend(mirrors.map(|mirror| topic(&mirror.name)));
                needs.patterns.extend(user.expects_staging().then(staging::topics));
                needs.add_selections(user, user.prefix(), Link::group_prefix(&user.configs));
            } else if user.source_cluster_id == link.destination_cluster_id {
                needs.topics.extend(mirrors.map(|mirror| topic(&mirror.source_topic)));
                needs.add_selections(user, "", "");
            }
        }
        needs
    }

    fn add_selections(&mut self, link: &Link, topic_prefix: &str, group_prefix: &str) {
        if link.auto_creates_mirrors()
            && let Some(Ok(filters)) =
                AUTO_CREATE_FILTERS.configured(&link.configs).map(Filters::parse_topics)
        {
            self.selections.push(Selection {
                filters,
                kind: ResourceType::Topic,
                prefix: topic_prefix.into(),
            });
        }
        if let Some(OffsetSettings { filters, .. }) = OffsetSettings::of(&link.configs) {
            self.selections.push(Selection {
                filters,
                kind: ResourceType::Group,
                prefix: group_prefix.into(),
            });
        }
    }

    /// Returns the parts of the pattern that Lockstep uses, or will use when the source has such a name.
    pub fn within<'a>(&'a self, pattern: &'a Resource) -> impl Iterator<Item = Resource> {
        let selected = self.selections.iter().flat_map(|selection| selection.within(pattern));
        let fixed = self.patterns.iter().filter_map(|needed| needed.intersection(pattern));
        selected.chain(fixed.chain(covered(&self.topics, pattern)).cloned())
    }
}
