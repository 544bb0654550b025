//! The evidence of whether a topic's clients have followed the stop of its mirror (ADR 32).

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::model::{Catalog, Link, MirrorStatus, MirrorTopic, ProducerIdentity};
use crate::stop::{StopKind, StoppedPartition};

/// The maximum number of sightings in one command.
pub const SIGHTINGS_MAX: usize = 1_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Side {
    Source,
    Destination,
}

/// The side of a link on which its manager has seen the clients of one mirror's topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sighting {
    pub topic: Arc<str>,
    pub producer: Option<ProducerIdentity>,
    pub side: Side,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Whereabouts {
    /// The last sighting since the mirror has stopped.
    pub seen_at: Option<Side>,
    /// True if the mirror's source was itself a mirror at the stop, and the origin did not respond.
    pub had_silent_origin: bool,
    /// True if the source topic has become a mirror since the stop, so that the stop says nothing about its clients.
    pub is_outdated: bool,
    /// A running mirror has the name of the cluster to which its source's clients have moved, once the stopped mirror
    /// that they followed is deleted.
    pub left_for: Option<Arc<str>>,
}

impl MirrorTopic {
    /// Returns true if the mirror has stopped, and its source topic can still have clients.
    pub fn may_have_taken_clients(&self) -> bool {
        self.status == MirrorStatus::Stopped
            && self.source_deletion.is_none()
            && !self.whereabouts.is_outdated
    }

    /// Returns true if the mirror was promoted, or was failed over during an outage. A failover beside a source that
    /// responds is also the way to make a staging copy and to run a drill.
    pub fn was_stopped_to_move(&self) -> bool {
        self.stop.as_ref().is_some_and(|stop| {
            stop.kind == StopKind::Promote
                || self.whereabouts.had_silent_origin
                || stop.ends.iter().all(|end| end.source_end.is_none())
        })
    }

    /// Returns true if the clients of the source topic use this stopped mirror now. A sighting goes before the stop's kind.
    pub fn has_taken_clients(&self) -> bool {
        self.may_have_taken_clients()
            && self
                .whereabouts
                .seen_at
                .map_or_else(|| self.was_stopped_to_move(), |side| side == Side::Destination)
    }

    /// Returns true if a failover has stopped the mirror, and its clients have stayed at the source.
    pub fn is_drilled(&self) -> bool {
        self.may_have_taken_clients() && !self.has_taken_clients() && !self.is_promoted()
    }
}

impl Catalog {
    /// Returns true if the mirror's source is itself a mirror, and the owners have reported the origin's outage.
    pub(crate) fn has_silent_origin(&self, link: &Link, mirror: &MirrorTopic) -> bool {
        let first = self.routes().to_origin(link, &mirror.source_topic).pop();
        first.is_some_and(|hop| hop.mirror.partitions.iter().all(|found| found.last_seen.is_some()))
    }

    /// Returns true if the stopping mirror [is drilled](MirrorTopic::is_drilled) once it has stopped at these ends.
    pub fn stops_as_drill(&self, link: &Link, mirror: &MirrorTopic, ends: &[StoppedPartition]) -> bool {
        let mut stopped = MirrorTopic { status: MirrorStatus::Stopped, ..mirror.clone() };
        stopped.whereabouts.had_silent_origin = self.has_silent_origin(link, mirror);
        stopped.stop.iter_mut().for_each(|stop| stop.ends = ends.to_vec());
        stopped.is_drilled()
    }
}
