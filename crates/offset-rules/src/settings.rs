//! The settings of the group offset sync. Each round reads them again, so a change does not restart any
//! mirror.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use catalog::{Catalog, Link, MirrorTopic};
use settings::filters::Filters;
use settings::link_keys;

use crate::plan::{OffsetSyncPolicy, Positions};

/// The policy that leaves the destination's own commits alone.
pub const KEEP_DESTINATION: &str = "keep-destination";

/// A drill is no wave, so the topic's groups go on working at the source.
fn awaits_move(mirror: &Arc<MirrorTopic>) -> bool {
    !mirror.is_fenced() || mirror.is_drilled()
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OffsetSettings {
    pub interval: Duration,
    pub filters: Filters,
    pub policy: OffsetSyncPolicy,
    pub syncs_back: bool,
    /// False under the policy `source`, which would overwrite the commits of the shared groups of a reversed wave.
    pub may_carry: bool,
    /// True if offsets wait for all mirrors of the link.
    pub is_ordered: bool,
    /// The prefix of group ids at the destination. The filters match the ids at the source.
    prefix: String,
}

impl OffsetSettings {
    /// Returns the settings, or `None` if the sync is disabled. The values were validated when they were set.
    pub fn of(configs: &BTreeMap<String, String>) -> Option<Self> {
        link_keys::OFFSET_SYNC_ENABLE.is_enabled(configs).then(|| Self {
            interval: link_keys::OFFSET_SYNC_MS.duration(configs),
            filters: link_keys::OFFSET_GROUP_FILTERS
                .configured(configs)
                .and_then(|json| Filters::parse_groups(json).ok())
                .unwrap_or_default(),
            policy: match link_keys::OFFSET_SYNC_POLICY.keyword(configs) {
                "source" => OffsetSyncPolicy::Source,
                KEEP_DESTINATION => OffsetSyncPolicy::KeepDestination,
                _ => OffsetSyncPolicy::NoRewind,
            },
            syncs_back: link_keys::OFFSET_SYNC_BACK_ENABLE.is_enabled(configs),
            may_carry: link_keys::OFFSET_SYNC_POLICY.keyword(configs) != "source",
            is_ordered: Link::orders_offsets_by(configs),
            prefix: Link::group_prefix(configs).to_owned(),
        })
    }

    pub fn carries_groups(&self, catalog: &Catalog, link: &Link) -> bool {
        // The first condition spares a finished migration the search for each group.
        catalog.routes().opposite(link).flat_map(|other| other.mirrors.values()).any(awaits_move)
            && link.carried_groups.iter().any(|group| self.awaits_wave(catalog, link, group))
    }

    /// Returns true if a reversed wave has left the group on the link's mirrors, and other topics of it have yet to follow.
    pub fn awaits_wave(&self, catalog: &Catalog, link: &Link, group: &str) -> bool {
        let has_awaited = |other: &Link| match link.awaited_topics.get(group) {
            Some(topics) => topics.iter().filter_map(|topic| other.mirrors.get(topic)).any(awaits_move),
            None => other.mirrors.values().any(awaits_move),
        };
        self.may_carry
            && link.carried_groups.contains(group)
            && catalog.routes().opposite(link).any(has_awaited)
    }

    /// Returns true once all topics of such a group have moved. Its carried offsets then follow the source, also backwards.
    pub fn has_arrived(&self, catalog: &Catalog, link: &Link, group: &str) -> bool {
        link.carried_groups.contains(group) && !self.sends_back(catalog, link, group)
    }

    /// Returns true if this group's commits on the mirrors go back to the source.
    pub fn sends_back(&self, catalog: &Catalog, link: &Link, group: &str) -> bool {
        self.syncs_back || self.awaits_wave(catalog, link, group)
    }

    /// Returns the destination id of a source group.
    pub fn at_destination(&self, group: &str) -> String {
        format!("{}{group}", self.prefix)
    }

    /// Gives the source's groups their destination ids.
    pub fn by_destination_group(&self, positions: Positions) -> Positions {
        positions.into_iter().map(|(group, offsets)| (self.at_destination(&group), offsets)).collect()
    }

    /// Returns the source group that a destination group is synced from, if there is one.
    pub fn at_source<'a>(&self, group: &'a str) -> Option<&'a str> {
        group.strip_prefix(&self.prefix).filter(|group| self.filters.includes(group))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sync_is_off_by_default_and_every_policy_is_parsed() {
        let configs =
            |of: &[(&str, &str)]| of.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect();
        assert_eq!(OffsetSettings::of(&configs(&[(link_keys::OFFSET_SYNC_MS.name, "5")])), None);
        assert_eq!(OffsetSettings::of(&configs(&[(link_keys::OFFSET_SYNC_ENABLE.name, "false")])), None);
        let of = |policy| {
            OffsetSettings::of(&configs(&[
                (link_keys::OFFSET_SYNC_ENABLE.name, "TRUE"),
                (link_keys::OFFSET_SYNC_POLICY.name, policy),
            ]))
            .expect("enabled")
        };
        assert_eq!(
            link_keys::OFFSET_SYNC_POLICY
                .keywords()
                .iter()
                .map(|policy| of(*policy).policy)
                .collect::<Vec<_>>(),
            [OffsetSyncPolicy::NoRewind, OffsetSyncPolicy::Source, OffsetSyncPolicy::KeepDestination]
        );
        assert_eq!(of("Source").policy, OffsetSyncPolicy::Source);
        assert_eq!(of("source").interval, Duration::from_secs(1));
    }

    #[test]
    fn groups_get_the_links_prefix_only_if_enabled() {
        let filters = r#"{"groupFilters":[{"name":"app","patternType":"LITERAL","filterType":"INCLUDE"}]}"#;
        let of = |enable| {
            let keys = [
                (link_keys::OFFSET_SYNC_ENABLE.name, "true"),
                (link_keys::OFFSET_GROUP_FILTERS.name, filters),
                (Link::PREFIX_KEY, "east."),
                (Link::GROUP_PREFIX_KEY, enable),
            ];
            OffsetSettings::of(&keys.map(|(k, v)| (k.to_owned(), v.to_owned())).into()).expect("enabled")
        };
        assert_eq!(["false", "true"].map(|enable| of(enable).at_destination("app")), ["app", "east.app"]);
        let followed = ["east.app", "app", "east.other"].map(|group| of("true").at_source(group));
        assert_eq!(followed, [Some("app"), None, None]);
    }
}
