//! Decides which of a mirror's DENY ACLs its stop deletes.

use api_model::limits::MESSAGE_NAMES_MAX;
use api_model::text;
use catalog::read_only::{Denial, DeniedWriter};
use catalog::{Catalog, Link};

use crate::grants::Topics;
use crate::read_only::placed;

/// The placed ACLs of some mirrors that stop.
pub struct AtStop {
    pub ending: Vec<DeniedWriter>,
    /// These keep the readers whom the source refuses out of a drill.
    pub staying: Vec<DeniedWriter>,
}

impl AtStop {
    /// `drills` has those of the topics whose clients are still at the source.
    pub fn of(catalog: &Catalog, link: &Link, topics: &Topics, drills: &Topics) -> Self {
        let stays = |denied: &DeniedWriter| {
            drills.contains(&denied.topic) && Denial::OF_READERS.contains(&denied.denial)
        };
        let (staying, ending) =
            placed(catalog, link, |topic| topics.contains(topic)).into_iter().partition(stays);
        Self { ending, staying }
    }

    /// Names the readers who stay denied this topic.
    pub fn remark(&self, topic: &str) -> Option<String> {
        let denied =
            self.staying.iter().filter(|denied| &*denied.topic == topic && denied.denial == Denial::Reads);
        let readers = Vec::from_iter(denied.map(|denied| &denied.principal));
        (!readers.is_empty()).then(|| {
            format!(
                "the source still responds, so this may be a drill, and Lockstep keeps denying {} whom the source refuses. \
                 That ends when the clients have moved; to admit them now, delete their DENY ACLs on this topic",
                text::named("principal", readers.into_iter(), MESSAGE_NAMES_MAX)
            )
        })
    }
}
