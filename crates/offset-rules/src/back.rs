//! Decides which commits on a mirror go back to its source topic.

use catalog::positions::Fingerprint;
use catalog::routes::Hop;
use catalog::{Catalog, Link, MirrorTopic};
use kafka::api::fetch::TopicPartition;
use kafka::api::groups::GroupOffset;

use crate::ledger::fingerprint;
use crate::plan::Author;
use crate::settings::OffsetSettings;

/// Returns true if Lockstep may commit offsets for the mirror's source topic. It may not if that topic is itself a
/// mirror that is stopping or has stopped without taking the clients, or a former source whose link would overwrite the
/// commit instead of passing it on.
pub fn may_write_source(catalog: &Catalog, link: &Link, mirror: &MirrorTopic) -> bool {
    let mut upstream = catalog.routes().mirrors_at(&link.source_cluster_id, &mirror.source_topic);
    let overwrites = |hop: Hop<'_>| {
        catalog.routes().leads_home(hop.link, hop.mirror)
            && OffsetSettings::of(&hop.link.configs).is_some_and(|settings| !settings.syncs_back)
    };
    let is_new_home = |hop: Hop<'_>| {
        !hop.link.is_reverse_of(link) && (hop.mirror.is_promoted() || hop.mirror.has_taken_clients())
    };
    upstream.all(|hop| is_new_home(hop) || (hop.is_copy() && !hop.mirror.is_fenced() && !overwrites(hop)))
}

/// A position on a mirror that is not known to be Lockstep's.
#[derive(Clone)]
pub struct Position {
    pub mirror: TopicPartition,
    pub original: TopicPartition,
    pub found: GroupOffset,
    pub author: Author,
    pub last_synced_back: Option<Fingerprint>,
    /// True for a shared group between two reversed waves. It has never left the topic, so its older commits count too.
    pub awaits_wave: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BackSyncStep {
    Nothing,
    /// The source has the position already.
    Confirm,
    Commit,
    /// The source lacks the position, and must not get it for this reason.
    Refuse(&'static str),
}

impl Position {
    /// Works like [`Self::step`] if the source has only an old copy of the position. The group belongs to the destination, so
    /// its position replaces that copy, also backwards and whenever it was committed.
    pub fn step_over_copy(&self, offsets: (i64, i64)) -> BackSyncStep {
        let is_older = matches!(self.author, Author::Unknown | Author::BeforeMirror);
        let author = if is_older { Author::Other } else { self.author };
        Self { author, ..self.clone() }.step(None, offsets)
    }

    /// `offsets` are the mirror's start offset and high watermark.
    pub fn step(&self, at_source: Option<&GroupOffset>, (start, end): (i64, i64)) -> BackSyncStep {
        let is_equal = at_source.map(fingerprint) == Some(fingerprint(&self.found));
        let is_ahead = at_source.is_none_or(|source| source.offset < self.found.offset);
        let is_source_own = at_source.is_some_and(|source| {
            !source.has_leader_epoch && Some(fingerprint(source)) == self.last_synced_back
        });
        let author =
            if self.awaits_wave && self.author == Author::BeforeMirror { Author::Other } else { self.author };
        match author {
            Author::Other if is_equal => BackSyncStep::Confirm,
            Author::Other if is_ahead && self.found.offset > end => {
                BackSyncStep::Refuse("it is beyond the mirror's end")
            }
            Author::Other if is_ahead || is_source_own => BackSyncStep::Commit,
            // This commit renews Lockstep's own position at the source.
            Author::SyncedBack if is_equal && is_source_own => BackSyncStep::Commit,
            // The group may have been reset at the source since this position was committed.
            Author::Unknown | Author::BeforeMirror if is_ahead && self.found.offset > start => {
                BackSyncStep::Refuse("it is not known to be a client's commit on the mirror")
            }
            _ => BackSyncStep::Nothing,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use catalog::MirrorStatus;
    use data_path::support::fixture;

    use super::*;

    /// The mirror holds the offsets 100 to 1,000, and Lockstep last synced 500 back.
    fn step(author: Author, offset: i64, at_source: Option<i64>) -> BackSyncStep {
        let at = TopicPartition { topic: "orders".into(), partition: 0 };
        let (found, last_synced_back) = (GroupOffset::new(offset, ""), Some(Fingerprint::new(500, "")));
        let position = Position {
            mirror: at.clone(),
            original: at,
            found,
            author,
            last_synced_back,
            awaits_wave: false,
        };
        position.step(at_source.map(|offset| GroupOffset::new(offset, "")).as_ref(), (100, 1_000))
    }

    #[test]
    fn a_clients_commit_moves_the_source_forward_and_rewinds_only_locksteps_commit() {
        let steps = [None, Some(200), Some(300), Some(400), Some(500)].map(|at| step(Author::Other, 300, at));
        assert_eq!(
            steps,
            [
                BackSyncStep::Commit,
                BackSyncStep::Commit,
                BackSyncStep::Confirm,
                BackSyncStep::Nothing,
                BackSyncStep::Commit
            ]
        );
        assert!(matches!(step(Author::Other, 1_001, None), BackSyncStep::Refuse(_)));
    }

    #[test]
    fn a_reset_or_deletion_at_the_source_is_not_undone() {
        for at_source in [None, Some(0)] {
            assert_eq!(step(Author::Lockstep, 500, at_source), BackSyncStep::Nothing);
            assert_eq!(step(Author::SyncedBack, 500, at_source), BackSyncStep::Nothing);
            assert!(matches!(step(Author::Unknown, 500, at_source), BackSyncStep::Refuse(_)));
            assert_eq!(
                step(Author::Unknown, 100, at_source),
                BackSyncStep::Nothing,
                "raised to the mirror's start"
            );
        }
        assert_eq!(step(Author::SyncedBack, 500, Some(500)), BackSyncStep::Commit, "a renewal");
    }

    #[test]
    fn a_source_topic_that_is_a_stopped_mirror_without_clients_gets_no_commit() {
        let link = fixture::link(&[("orders", vec![])]);
        let may_write = |status| {
            let mut upstream =
                Link { destination_cluster_id: link.source_cluster_id.clone(), ..link.clone() };
            upstream.mirrors.values_mut().for_each(|mirror| Arc::make_mut(mirror).status = status);
            let mut catalog = Catalog::default();
            catalog.links.insert(upstream.id.clone(), Arc::new(upstream));
            may_write_source(&catalog, &link, &link.mirrors["orders"])
        };
        assert_eq!([MirrorStatus::Active, MirrorStatus::Stopped].map(may_write), [true, false]);
    }
}
