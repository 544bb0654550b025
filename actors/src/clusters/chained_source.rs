//! Handles a source topic that is itself a mirror in this fleet.
//!
//! While the upstream mirror fills its prefix, its log holds fillers that are trimmed later and must not be
//! mirrored. The upstream topic may also have temporary or held configs that the downstream mirror must not
//! copy.

use std::collections::BTreeMap;

use catalog::{Catalog, Link, MirrorKey, MirrorStatus, MirrorTopic};
use kafka::api::topics::ConfigValue;

use crate::clusters::temporary_cleanup_policy;

/// The time within which a mirror that has become ready records whether it has a prefix to fill.
const PREFIX_KNOWN_WITHIN_MS: i64 = 5_000;

/// Returns the reason to wait if the source topic is a mirror whose prefix may not be settled yet.
pub fn wait_reason(catalog: &Catalog, key: &MirrorKey, mirror: &MirrorTopic, now_ms: i64) -> Option<String> {
    let mut upstream = upstream_mirrors(catalog, catalog.links.get(&key.link)?, &mirror.source_topic);
    let (link, upstream) = upstream.find(|(_, upstream)| !is_prefix_settled(upstream, now_ms))?;
    Some(format!(
        "its source is itself a mirror, of link '{}', that is {}",
        link.name,
        upstream.display_status()
    ))
}

/// Returns the mirrors, including stopped ones, whose destination topic is the given source topic of `link`.
fn upstream_mirrors<'a>(
    catalog: &'a Catalog,
    link: &'a Link,
    topic: &'a str,
) -> impl Iterator<Item = (&'a Link, &'a MirrorTopic)> {
    let upstream_link =
        catalog.links.values().filter(|there| there.destination_cluster_id == link.source_cluster_id);
    upstream_link.filter_map(|there| Some((&**there, &**there.mirrors.get(topic)?)))
}

/// Replaces the temporary cleanup policy and retention in `found` with the original values, if the source
/// topic is a mirror that still has the temporary configs.
pub fn undo_temporary_configs(
    catalog: &Catalog,
    link: &Link,
    topic: &str,
    found: &mut BTreeMap<String, ConfigValue>,
) {
    let temporary = upstream_mirrors(catalog, link, topic)
        .find(|(_, mirror)| temporary_cleanup_policy::is_in_effect(mirror, found));
    let Some((_, mirror)) = temporary.filter(|(_, mirror)| mirror.is_compact_only()) else { return };
    for (key, _) in temporary_cleanup_policy::CONFIGS {
        match (mirror.configs.get(key), found.get_mut(key)) {
            (Some(own), Some(found)) => found.value.clone_from(own),
            _ => drop(found.remove(key)),
        }
    }
}

/// Returns the values that the source topic's held configs will get when it stops. Returns `None` unless the
/// source topic is a mirror that has not stopped.
pub fn held_configs_after_stop(
    catalog: &Catalog,
    link: &Link,
    topic: &str,
) -> Option<BTreeMap<String, String>> {
    let mut upstream = upstream_mirrors(catalog, link, topic);
    let (_, mirror) = upstream.find(|(_, mirror)| mirror.status != MirrorStatus::Stopped)?;
    Some(mirror.overridden_source_configs.clone())
}

fn is_prefix_settled(mirror: &MirrorTopic, now_ms: i64) -> bool {
    let is_fresh = (0..PREFIX_KNOWN_WITHIN_MS).contains(&(now_ms - mirror.status_since_ms));
    match mirror.status {
        MirrorStatus::Stopped => true,
        MirrorStatus::PendingMirror => false,
        _ => mirror.partitions.iter().all(|p| p.prefix.map_or(!is_fresh, |prefix| prefix.settled)),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use catalog::command::{NewLink, NewMirror};
    use catalog::{Action, Command, LinkId, Prefix, ProducerIdentity, TopicId};

    use super::*;

    fn apply(catalog: &mut Catalog, action: Action) {
        catalog.apply(Command { at_ms: 0, action }).expect("taken");
    }

    /// Returns a catalog that mirrors `orders` from east to west and from west to south.
    fn chain() -> (Catalog, [MirrorKey; 2]) {
        let mut catalog = Catalog::default();
        for name in ["east", "west", "south"] {
            let configs = Default::default();
            apply(
                &mut catalog,
                Action::CreateCluster { name: name.into(), cluster_id: name.into(), configs },
            );
        }
        let keys = [("east", "west"), ("west", "south")].map(|(source, destination)| {
            let id = LinkId(destination.into());
            let link = NewLink {
                id: id.clone(),
                name: destination.into(),
                destination: destination.into(),
                source: Some(source.into()),
                source_cluster_id: source.into(),
                configs: Default::default(),
            };
            apply(&mut catalog, Action::CreateLink(link));
            let mirror = MirrorKey { link: id, topic: "orders".into() };
            let new = NewMirror {
                mirror: mirror.clone(),
                source_topic: "orders".into(),
                source_topic_id: TopicId::NONE,
                partitions: 1,
                replication_factor: None,
                configs: Default::default(),
            };
            apply(&mut catalog, Action::CreateMirror(new));
            mirror
        });
        (catalog, keys)
    }

    /// A chained mirror must not record the held values of its source as the values to restore.
    #[test]
    fn a_mirror_of_a_mirror_gets_what_the_first_source_has() {
        let (mut catalog, [first, second]) = chain();
        let link = Arc::make_mut(catalog.links.get_mut(&first.link).expect("a link"));
        let mirror = Arc::make_mut(link.mirrors.get_mut(&first.topic).expect("a mirror"));
        mirror.overridden_source_configs =
            BTreeMap::from([("compression.type".to_owned(), "zstd".to_owned())]);
        let wanted = mirror.overridden_source_configs.clone();
        let found = |catalog: &Catalog, key: &MirrorKey| {
            held_configs_after_stop(catalog, &catalog.links[&key.link], &key.topic)
        };
        assert_eq!(found(&catalog, &second), Some(wanted));
        assert_eq!(found(&catalog, &first), None, "its source is not a mirror");
        let link = Arc::make_mut(catalog.links.get_mut(&first.link).expect("a link"));
        Arc::make_mut(link.mirrors.get_mut(&first.topic).expect("a mirror")).status = MirrorStatus::Stopped;
        assert_eq!(found(&catalog, &second), None, "the stopped source has its own values");
    }

    #[test]
    fn a_chained_mirror_waits_until_its_source_has_trimmed_its_prefix() {
        let (mut catalog, [first, second]) = chain();
        let waits = |catalog: &Catalog, key: &MirrorKey, now_ms| {
            wait_reason(catalog, key, catalog.mirror(key).expect("made"), now_ms)
        };
        assert_eq!(waits(&catalog, &first, 0), None, "east has no mirror");
        assert!(waits(&catalog, &second, 9_000).expect("not ready").ends_with("PENDING_MIRROR"));
        let producer = ProducerIdentity { producer_id: 1, producer_epoch: 0 };
        let mirror = first.clone();
        apply(&mut catalog, Action::MirrorReady { mirror, destination_topic_id: TopicId::NONE, producer });
        assert!(waits(&catalog, &second, 1_000).is_some(), "it may have a prefix");
        assert_eq!(waits(&catalog, &second, PREFIX_KNOWN_WITHIN_MS), None);
        let mut set = |settled| {
            let link = Arc::make_mut(catalog.links.get_mut(&first.link).expect("a link"));
            let mirror = Arc::make_mut(link.mirrors.get_mut(&first.topic).expect("a mirror"));
            mirror.partitions[0].prefix = Some(Prefix { log_start: 7, settled });
            waits(&catalog, &second, 9_000)
        };
        assert!(set(false).expect("fills").ends_with("PENDING_SYNCHRONIZE"));
        assert_eq!(set(true), None);
    }
}
