//! A log that is only compacted can't be cut, and markers take up some ten thousand offsets a second. So where many are
//! missing before the first record, the mirror topic borrows `delete` for its `cleanup.policy`: it is filled with records
//! and cut like others, and has its own policy back before anything of the source comes.
//!
//! Nothing else is deleted meanwhile: the topic has no retention for as long, and gets its own in the same change as
//! its policy, so that no broker ever sees a retention that isn't to be obeyed.

use std::collections::BTreeMap;

use catalog::{Catalog, LinkId, MirrorTopic};
use kafka::topics::ConfigValue;

/// Of a link: offsets before the first record of a mirror that is only compacted, of one partition, that are taken up by
/// markers. Where there are more, the mirror is cut.
pub const MARKERS_MAX: &str = "gap.fill.markers.max";

/// Members of a build below it would go on with records before the topic has its policy back.
const KNOWN_FROM_LEVEL: u32 = 12;

const POLICY: &str = "cleanup.policy";
const RETENTIONS: [&str; 2] = ["retention.ms", "retention.bytes"];
const UNLIMITED: &str = "-1";

/// What a topic has while it borrows, in place of its own.
pub const CONFIGS: [(&str, &str); 3] =
    [(POLICY, "compact,delete"), (RETENTIONS[0], UNLIMITED), (RETENTIONS[1], UNLIMITED)];

/// Whether a new mirror of a topic that is only compacted is to be cut where it begins.
pub fn is_worth_it(catalog: &Catalog, link: &LinkId, mut begins: impl Iterator<Item = i64>) -> bool {
    let Some(link) = catalog.links.get(link) else { return false };
    let markers_max = markers_max(&link.configs);
    catalog.level() >= KNOWN_FROM_LEVEL && begins.any(|first| first > markers_max)
}

/// The mirror as its topic is made then.
pub fn lend(mirror: &MirrorTopic) -> MirrorTopic {
    let mut lent = mirror.clone();
    lent.configs.extend(CONFIGS.map(|(key, value)| (key.to_owned(), value.to_owned())));
    lent
}

/// Of a link's configs. Values were checked when they were set.
pub fn markers_max(configs: &BTreeMap<String, String>) -> i64 {
    configs
        .get(MARKERS_MAX)
        .and_then(|value| value.trim().parse().ok())
        .unwrap_or(crate::defaults::PREFIX_MARKERS_MAX)
}

/// Fillers are to be cut off, or their cut may still be lost: for as long the topic needs `delete`. A partition that has
/// failed holds up no other.
pub fn needs_delete(mirror: &MirrorTopic) -> bool {
    let runs = mirror.partitions.iter().filter(|partition| partition.failure.is_none());
    runs.filter_map(|partition| partition.prefix).any(|prefix| !prefix.settled)
}

/// Whether a mirror topic still has what it was given to be cut.
pub fn has_borrowed(mirror: &MirrorTopic, ours: &BTreeMap<String, ConfigValue>) -> bool {
    let has = |(key, value): &(&str, &str)| ours.get(*key).is_some_and(|found| found.value == *value);
    mirror.partitions.iter().any(|partition| partition.prefix.is_some()) && CONFIGS.iter().all(has)
}

/// What it gets back with its policy: the retention it was made with, or its brokers'.
pub fn own_retention(mirror: &MirrorTopic) -> BTreeMap<String, Option<String>> {
    RETENTIONS.map(|key| (key.to_owned(), mirror.configs.get(key).cloned())).into()
}

/// The same with its policy, where the source doesn't tell; none where it was made to be cut anyway.
pub fn own(mirror: &MirrorTopic, ours: &BTreeMap<String, ConfigValue>) -> BTreeMap<String, Option<String>> {
    if !mirror.keeps_all() || !has_borrowed(mirror, ours) {
        return BTreeMap::new();
    }
    let mut own = own_retention(mirror);
    own.insert(POLICY.to_owned(), mirror.configs.get(POLICY).cloned());
    own
}

#[cfg(test)]
mod tests {
    use catalog::model::MirrorPartition;
    use catalog::{Node, NodeId, Prefix};

    use super::*;
    use crate::fixture;

    /// A mirror of a topic that is only compacted, with such a beginning.
    pub fn begun(prefix: Option<Prefix>) -> MirrorTopic {
        let partitions = vec![MirrorPartition::default(), MirrorPartition { prefix, ..Default::default() }];
        let mut mirror = MirrorTopic::clone(&fixture::link(&[("state", partitions)]).mirrors["state"]);
        mirror.configs = [("cleanup.policy", "compact"), ("retention.ms", "7000")]
            .map(|(key, value)| (key.to_owned(), value.to_owned()))
            .into();
        mirror
    }

    fn shown(configs: &BTreeMap<String, String>) -> BTreeMap<String, ConfigValue> {
        let value =
            |value: &String| ConfigValue { value: value.clone(), source: kafka::topics::ConfigSource::Topic };
        configs.iter().map(|(key, text)| (key.clone(), value(text))).collect()
    }

    #[test]
    fn delete_is_borrowed_where_markers_take_long_and_every_member_knows_of_it() {
        let mut catalog = Catalog::default();
        let mut link = fixture::link(&[]);
        let id = link.id.clone();
        catalog.links.insert(id.clone(), link.clone().into());
        let is_worth_it = |catalog: &Catalog, most| is_worth_it(catalog, &id, [0, most].into_iter());
        assert_eq!([1_000_000, 1_000_001].map(|most| is_worth_it(&catalog, most)), [false, true]);
        link.configs.insert(MARKERS_MAX.into(), "5".into());
        catalog.links.insert(id.clone(), link.into());
        assert_eq!([5, 6].map(|most| is_worth_it(&catalog, most)), [false, true]);
        catalog.nodes.insert(NodeId(1), Node::of_level_1("n".into(), 1));
        assert!(!is_worth_it(&catalog, 6), "an older build is a member");
    }

    #[test]
    fn a_mirror_gets_back_what_it_was_made_with() {
        let mirror = begun(Some(Prefix { log_start: 9, settled: true }));
        let lent = shown(&lend(&mirror).configs);
        let own = own(&mirror, &lent);
        let own = |key: &str| own.get(key).cloned();
        assert_eq!(own("cleanup.policy"), Some(Some("compact".into())));
        assert_eq!((own("retention.ms"), own("retention.bytes")), (Some(Some("7000".into())), Some(None)));
        assert!(super::own(&mirror, &shown(&mirror.configs)).is_empty(), "it has its own already");
        assert!(super::own(&begun(None), &lent).is_empty(), "somebody else made it so");
    }

    /// Found by reading: it took what its source had borrowed for its source's own.
    #[test]
    fn a_mirror_of_a_mirror_is_made_as_that_will_be() {
        let mut link = fixture::link(&[]);
        let upstream = begun(Some(Prefix { log_start: 9, settled: false }));
        let mut found = shown(&lend(&upstream).configs);
        link.mirrors.insert(upstream.name.clone(), upstream.into());
        let onwards =
            catalog::Link { source_cluster_id: link.destination_cluster_id.clone(), ..link.clone() };
        let mut catalog = Catalog::default();
        catalog.links.insert(link.id.clone(), link.into());
        let value =
            |found: &BTreeMap<String, ConfigValue>, key: &str| found.get(key).map(|of| of.value.clone());
        let mut elsewhere = found.clone();
        crate::start::upstream::with_its_own(&catalog, &onwards, "other", &mut elsewhere);
        assert_eq!(value(&elsewhere, "cleanup.policy"), Some("compact,delete".into()));
        crate::start::upstream::with_its_own(&catalog, &onwards, "state", &mut found);
        let keys = ["cleanup.policy", "retention.ms", "retention.bytes"];
        assert_eq!(keys.map(|key| value(&found, key)), [Some("compact".into()), Some("7000".into()), None]);
    }

    #[test]
    fn a_partition_that_has_failed_holds_up_no_other() {
        let mut mirror = begun(Some(Prefix { log_start: 9, settled: false }));
        assert!(needs_delete(&mirror));
        let error = catalog::MirrorError::ForeignWrite;
        let failure = catalog::Failure { error, offset: 3, message: String::new(), at_ms: 1 };
        mirror.partitions[1].failure = Some(failure);
        assert!(!needs_delete(&mirror));
    }
}
