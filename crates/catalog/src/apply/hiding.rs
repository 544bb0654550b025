//! Advances the hiding of mirrors that hold fillers.

use std::sync::Arc;

use super::ApplyResult;
use crate::command::Outcome;
use crate::hiding::Hiding;
use crate::model::{Catalog, LinkId, MirrorKey};

impl Catalog {
    /// Skips the mirrors whose state does not allow the change.
    pub(super) fn advance_hiding(&mut self, id: &LinkId, topics: &[Arc<str>], to: &Hiding) -> ApplyResult {
        let mut outcome = Outcome::Unchanged;
        for topic in topics {
            let key = MirrorKey { link: id.clone(), topic: topic.clone() };
            if self.mirror(&key).is_some_and(|mirror| mirror.may_advance_hiding(to)) {
                self.mirror_mut(&key)?.hiding = Some(to.clone());
                outcome = Outcome::Done;
            }
        }
        Ok(outcome)
    }
}
