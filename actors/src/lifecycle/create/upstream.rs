//! Decides how long the set-up waits for a source topic that is itself a mirror in this fleet.
//!
//! While the upstream mirror fills its prefix, its log holds fillers that are trimmed later and must not be mirrored.
//! A new mirror also waits for the upstream topic's log cleaner to remove the fillers of `gap.fill=cleaner`.

use catalog::routes::Hop;
use catalog::{Catalog, MirrorKey, MirrorStatus, MirrorTopic};

/// The time within which a mirror that has become ready records whether it has a prefix to fill.
const PREFIX_KNOWN_WITHIN_MS: i64 = 5_000;

/// Returns the reason to wait if the source topic is a mirror whose prefix may not be settled yet, or whose
/// fillers are about to be removed.
pub fn wait_reason(catalog: &Catalog, key: &MirrorKey, mirror: &MirrorTopic, now_ms: i64) -> Option<String> {
    let source = &catalog.links.get(&key.link)?.source_cluster_id;
    catalog.routes().mirrors_at(source, &mirror.source_topic).find_map(|Hop { link, mirror: upstream }| {
        let fillers = match awaits_cleaning(upstream, mirror.status_since_ms) {
            true => " and holds fillers that the log cleaner has yet to remove",
            false if is_prefix_settled(upstream, now_ms) => return None,
            false => "",
        };
        let status = upstream.display_status();
        Some(format!("its source is itself a mirror, of link '{}', that is {status}{fillers}", link.name))
    })
}

/// Returns true if a mirror that was created at `created_ms` waits for the fillers of `upstream`.
///
/// A partition that writes fillers all the time is never clean, so one cleaning is enough for it. Later fillers do not
/// count, because many partitions are never all clean at once. The fillers of a stopped mirror are no longer tracked.
/// Not waiting is safe, because a mirror never copies these fillers.
fn awaits_cleaning(upstream: &MirrorTopic, created_ms: i64) -> bool {
    upstream.status != MirrorStatus::Stopped
        && upstream.leader_fillers().any(|(_, fillers)| {
            fillers.since_ms <= created_ms
                && (fillers.to.is_some() || fillers.cleaned_at_ms.is_none_or(|at_ms| at_ms <= created_ms))
        })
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

    #[test]
    fn a_chained_mirror_waits_only_for_fillers_that_will_be_gone() {
        let waits = |status, to, cleaned_at_ms| {
            let fillers =
                Some(catalog::Fillers { to, cleaned_at_ms, ..catalog::Fillers::begin(None, 5, 1, 0) });
            let partitions = vec![catalog::model::MirrorPartition { fillers, ..Default::default() }];
            awaits_cleaning(&MirrorTopic { status, partitions: partitions.into(), ..Default::default() }, 100)
        };
        assert!(waits(MirrorStatus::Active, None, None));
        assert!(waits(MirrorStatus::Active, None, Some(99)));
        assert!(waits(MirrorStatus::Active, Some(9), Some(101)));
        assert!(!waits(MirrorStatus::Active, None, Some(101)), "it writes fillers all the time");
        assert!(!waits(MirrorStatus::Active, Some(5), None), "only followers hold fillers");
        assert!(!waits(MirrorStatus::Stopped, None, None));
        let fillers = Some(catalog::Fillers::begin(None, 5, 1, 101));
        let partitions = vec![catalog::model::MirrorPartition { fillers, ..Default::default() }];
        assert!(
            !awaits_cleaning(&MirrorTopic { partitions: partitions.into(), ..Default::default() }, 100),
            "they are newer"
        );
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
