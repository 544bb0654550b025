//! Keeps consumers out of a mirror while it may hold fillers (ADR 36).
//!
//! A partition asks for it before its first filler, and waits. The link's manager creates and deletes the
//! [ACLs](crate::read_only). They cover the whole topic, so only a mirror that has never been open gets them.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{MirrorStatus, MirrorTopic};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Hiding {
    Wanted,
    /// The brokers apply a DENY for every reader.
    Hidden,
    /// The fill goes on in the open. The text says why.
    Impossible(Arc<str>),
    /// The fillers are gone, and the ACLs are being deleted.
    Ending,
    /// The mirror has been ACTIVE, whether or not it was hidden before.
    Over,
}

impl MirrorTopic {
    /// Returns true if a consumer that may read the topic can receive fillers, now or after a broker's crash.
    pub fn may_show_fillers(&self) -> bool {
        self.partitions
            .iter()
            .any(|p| p.prefix.is_some_and(|prefix| !prefix.settled) || p.may_show_first_copy_fillers())
    }

    /// Returns true if the topic may have readers that no request finds, and that a hiding would lock out. A failback
    /// that skips history deletes records beneath such readers anyway, so its plan has them stopped.
    pub fn was_open(&self) -> bool {
        self.hiding == Some(Hiding::Over) || (self.existing_topic().is_some() && self.history_skip.is_none())
    }

    pub fn is_to_be_hidden(&self) -> bool {
        matches!(self.hiding, Some(Hiding::Wanted | Hiding::Hidden)) && self.status != MirrorStatus::Stopped
    }

    /// Returns true if the topic may have ACLs that hide it.
    pub(crate) fn may_be_hidden(&self) -> bool {
        matches!(self.hiding, Some(Hiding::Wanted | Hiding::Hidden | Hiding::Ending))
    }

    /// Returns true if the hiding may change to `to` now.
    pub fn may_advance_hiding(&self, to: &Hiding) -> bool {
        use Hiding::{Ending, Hidden, Impossible, Over, Wanted};
        let is_needed = self.may_show_fillers() && !self.is_fenced();
        match (&self.hiding, to) {
            (None | Some(Ending), Wanted) => is_needed && !self.was_open(),
            (Some(Wanted), Hidden | Impossible(_)) | (Some(Ending), Over) => true,
            (Some(Wanted | Hidden), Ending) | (Some(Impossible(_)), Over) => !is_needed,
            (None, Over) => self.producer.is_some() && !self.may_show_fillers() && !self.is_fenced(),
            _ => false,
        }
    }
}
