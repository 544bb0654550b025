//! The DENY ACLs that keep other writers out of the mirrors of a link with `mirror.read.only` (ADR 23), readers out of a
//! mirror that is [hidden](crate::hiding), and the readers whom a source refuses out of its mirror (ADR 10).
//!
//! Kafka does not record who created an ACL. A DENY is therefore recorded before it is created, and only if it was
//! absent. It is forgotten some time after its deletion.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::acls::{AclBinding, AclState};
use crate::model::{Catalog, Link, LinkId, MirrorStatus, is_enabled};
use crate::write_blocks::blocking_acl;
use crate::{Action, PersistentMap};

const WRITE_ON_MIRRORS_KEY: &str = "acl.sync.write.on.mirrors";

/// The ACLs by Kafka cluster id. No inner map is empty.
pub type ReadOnlyDenies = BTreeMap<Arc<str>, Arc<PersistentMap<DeniedWriter, Deny>>>;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct DeniedWriter {
    pub topic: Arc<str>,
    pub principal: Arc<str>,
    pub denial: Denial,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Denial {
    #[default]
    Writes,
    /// It includes DESCRIBE, because a subscriber of a pattern fails on a topic that it can list but not read.
    Everything,
    /// The source refuses this reader.
    Reads,
    /// The source has revoked the reader's grant, so the DENY outlasts the mirror.
    RevokedReads,
    /// The source also hides the topic from this reader.
    Describes,
}

impl Denial {
    /// The kinds that give a mirror the readers of its source.
    pub const OF_READERS: [Self; 3] = [Self::Reads, Self::RevokedReads, Self::Describes];
}

/// A [`DeniedWriter`] with [`Denial::Writes`], as the released formats and commands have it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TopicWriter {
    pub topic: Arc<str>,
    pub principal: Arc<str>,
}

impl From<TopicWriter> for DeniedWriter {
    fn from(TopicWriter { topic, principal }: TopicWriter) -> Self {
        Self { topic, principal, denial: Denial::Writes }
    }
}

impl Action {
    /// Returns the command that records these ACLs. An older member can apply it if they deny only writes.
    pub fn record_denies(link: LinkId, denied: &[DeniedWriter], state: Option<DenyState>) -> Self {
        match denied.iter().map(DeniedWriter::as_writer).collect() {
            Some(writers) => Self::RecordDenies { link, writers, state },
            None => Self::RecordDenials { link, denied: denied.to_vec(), state },
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deny {
    /// The link whose credentials create and delete the ACL.
    pub link: LinkId,
    pub state: DenyState,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DenyState {
    /// The ACL exists, or is about to be created.
    Placed,
    /// The ACL was deleted, but a late request may still create it, and a sync may still read it.
    Lifted,
}

impl DeniedWriter {
    /// Returns the literal DENY for the principal on every host.
    pub fn acl(&self) -> AclBinding {
        const ALL: i8 = 2;
        const READ: i8 = 3;
        const DESCRIBE: i8 = 8;
        let of_writes = AclBinding { principal: self.principal.clone(), ..blocking_acl(&self.topic) };
        match self.denial {
            Denial::Writes => of_writes,
            Denial::Everything => AclBinding { operation: ALL, ..of_writes },
            Denial::Reads | Denial::RevokedReads => AclBinding { operation: READ, ..of_writes },
            Denial::Describes => AclBinding { operation: DESCRIBE, ..of_writes },
        }
    }

    pub(crate) fn as_writer(&self) -> Option<TopicWriter> {
        let Self { topic, principal, denial } = self.clone();
        (denial == Denial::Writes).then_some(TopicWriter { topic, principal })
    }
}

impl Link {
    pub const READ_ONLY_KEY: &'static str = "mirror.read.only";

    pub fn is_read_only(&self) -> bool {
        is_enabled(&self.configs, Self::READ_ONLY_KEY)
    }

    /// Returns true if only the mirror's stop may open the topic.
    pub fn keeps_closed(&self, topic: &str) -> bool {
        let is_closed =
            self.is_read_only() || (self.homes.closed_mirrors.contains(topic) && self.withholds_writes());
        is_closed
            && (self.has_unstopped_mirror(topic)
                || self.guards_copy(topic)
                || (self.is_rescuing(topic) && self.kept_copies.contains_key(topic)))
    }

    /// Returns true if the topic is a kept copy that a rescue may need, so that it takes no other records. Clients
    /// may already write to the copies of a link of 0.5.0, and nodes of that release refuse a DENY for a copy.
    pub fn guards_copy(&self, topic: &str) -> bool {
        let is_guarded = self.has_always_had_defaults() && !self.operations.has_ended_auto_create;
        is_guarded
            && self.kept_copies.get(topic).is_some_and(|copy| {
                copy.producer.is_some() && copy.stop.is_none() && copy.reason_to_keep().is_none()
            })
    }

    /// Returns true if the topic is or becomes a mirror that has not stopped. After a failed set-up, the topic belongs to
    /// somebody else, unless it is a former source.
    fn has_unstopped_mirror(&self, topic: &str) -> bool {
        let Some(mirror) = self.mirrors.get(topic) else { return false };
        let has_topic =
            mirror.producer.is_some() || mirror.former_source.is_some() || mirror.first_failure().is_none();
        has_topic && mirror.status != MirrorStatus::Stopped
    }

    /// Returns true if the link may have a mirror that it keeps closed.
    pub fn closes_mirrors(&self) -> bool {
        self.is_read_only() || !self.homes.closed_mirrors.is_empty()
    }

    /// Returns true if the link's ACL sync keeps the source's writers away from the mirrors.
    fn withholds_writes(&self) -> bool {
        let copies =
            self.configs.get(WRITE_ON_MIRRORS_KEY).is_some_and(|value| value.eq_ignore_ascii_case("copy"));
        is_enabled(&self.configs, Self::ACL_SYNC_KEY) && !copies
    }

    /// Returns true if a mirror still needs this ACL.
    pub fn needs_deny(&self, denied: &DeniedWriter) -> bool {
        match denied.denial {
            Denial::Writes => self.keeps_closed(&denied.topic),
            Denial::Everything => {
                self.mirrors.get(&denied.topic).is_some_and(|mirror| mirror.is_to_be_hidden())
            }
            // Neither a drill nor the deletion of its source gives anybody the right to read a copy.
            Denial::Reads | Denial::Describes => {
                self.has_unstopped_mirror(&denied.topic)
                    || self.mirrors.get(&denied.topic).is_some_and(|mirror| mirror.is_drilled())
                    || self.kept_copies.get(&denied.topic).is_some_and(|copy| copy.stop.is_none())
            }
            Denial::RevokedReads => true,
        }
    }

    /// Returns true if the topic may get a further DENY of this kind.
    pub fn may_deny(&self, denial: Denial, topic: &str) -> bool {
        match denial {
            Denial::Writes => self.may_close(topic),
            Denial::Everything => {
                self.mirrors.get(topic).is_some_and(|mirror| mirror.is_to_be_hidden() && !mirror.is_fenced())
            }
            Denial::Reads | Denial::RevokedReads | Denial::Describes => {
                self.has_unstopped_mirror(topic) && !self.mirrors[topic].is_fenced()
            }
        }
    }

    /// Returns true if the topic may get a further DENY WRITE.
    pub fn may_close(&self, topic: &str) -> bool {
        self.keeps_closed(topic)
            && (self.guards_copy(topic) || self.mirrors.get(topic).is_some_and(|mirror| !mirror.is_fenced()))
    }
}

impl Catalog {
    pub fn deny(&self, cluster_id: &str, writer: &DeniedWriter) -> Option<&Deny> {
        self.read_only.get(cluster_id)?.get(writer)
    }

    /// Returns what the link has recorded at its destination.
    pub fn denied_writers<'a>(
        &'a self,
        link: &'a Link,
    ) -> impl Iterator<Item = (&'a DeniedWriter, DenyState)> {
        let all =
            self.read_only.get(&link.destination_cluster_id).into_iter().flat_map(|denies| denies.iter());
        all.filter(|(_, deny)| deny.link == link.id).map(|(writer, deny)| (writer, deny.state))
    }

    /// Returns true if the ACL exists only to close or hide a mirror. If an ACL sync has copied the same DENY from a
    /// source, it restricts the principal after the stop too.
    pub fn is_read_only_deny(&self, cluster_id: &str, writer: &DeniedWriter) -> bool {
        let has_copied = |link: &Arc<Link>| {
            let state = self.acls.get(&link.id).and_then(|record| record.acls.get(&writer.acl()));
            &*link.destination_cluster_id == cluster_id
                && state.is_some_and(|state| *state != AclState::Withheld)
        };
        self.deny(cluster_id, writer).is_some() && !self.links.values().any(has_copied)
    }

    /// Returns the ACLs of [`Self::is_read_only_deny`] at a cluster, for one topic or for all.
    pub fn read_only_acls(&self, cluster_id: &str, topic: Option<&str>) -> Vec<AclBinding> {
        let Some(denies) = self.read_only.get(cluster_id) else { return Vec::new() };
        let first = DeniedWriter::from(TopicWriter {
            topic: topic.unwrap_or_default().into(),
            principal: Arc::default(),
        });
        denies
            .range(first..)
            .take_while(|(writer, _)| topic.is_none_or(|topic| &*writer.topic == topic))
            .filter(|(writer, _)| self.is_read_only_deny(cluster_id, writer))
            .map(|(writer, _)| writer.acl())
            .collect()
    }
}
