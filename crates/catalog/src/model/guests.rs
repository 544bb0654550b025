//! The topics of a link's destination that are no mirrors, and that belong to the source's clients all the same (ADR 32).
//!
//! The ACL sync treats them like stopped mirrors, so that it never locks their users out.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::PersistentSet;
use crate::homes::OWN_MAX;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Guests {
    /// The topics that appeared under a copied pattern while the clients were at the destination, and those that have moved
    /// on a parallel link which is deleted now.
    pub topics: PersistentSet<Arc<str>>,
    /// True from a move of clients until the link has read its destination after their return.
    pub are_unlisted: bool,
}

impl Guests {
    /// A full list takes no new topic.
    pub(crate) fn add(&mut self, topics: impl IntoIterator<Item = Arc<str>>) {
        for topic in topics {
            if self.topics.len() < OWN_MAX {
                self.topics.insert(topic);
            }
        }
    }
}
