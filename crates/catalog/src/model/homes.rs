//! What a link's destination has of its own, and through which clusters the link's ACLs have come (ADR 32).
//!
//! Kafka does not record who created a topic or an ACL. A link therefore keeps a list while its clients are at the source.
//! The list stays unchanged while they are at the destination, so it tells what was there before them.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::acls::AclBinding;
use crate::own_readers::OwnReaders;
use crate::{LinkId, PersistentMap, PersistentSet};

/// The maximum number of topics, of ACLs or of readers in one command.
pub const OWN_CHANGES_MAX: usize = 1_000;
/// The maximum number of topics, and of ACLs, in one link's list. They take about 10 MB of a snapshot.
pub const OWN_MAX: usize = 100_000;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkHomes {
    /// `None` until the link has read its destination.
    pub own: Option<OwnResources>,
    /// True if the catalog knows every mirror that the destination has had since the link was created.
    pub knows_all_mirrors: bool,
    /// The destination's topics on which the link has written an ACL, and whose mirrors have left the catalog.
    pub former_mirrors: PersistentSet<Arc<str>>,
    /// Set if the link takes the topics of another link back to their home.
    pub way_back: Option<WayBack>,
    /// The mirrors that the link keeps read-only without `mirror.read.only`. Their clients have got write grants at the
    /// destination before they went home, and those grants are not Lockstep's to delete.
    pub closed_mirrors: PersistentSet<Arc<str>>,
    /// The Kafka cluster ids through which a recorded ACL had come to the link's source, if any. They are stored, because
    /// the upstream links forget a revoked ACL before this link has deleted its copy.
    pub acl_routes: PersistentMap<AclBinding, Arc<BTreeSet<Arc<str>>>>,
    pub own_readers: OwnReaders,
}

/// The topics and ACLs of a destination that no link has put there.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnResources {
    pub topics: PersistentMap<Arc<str>, OwnTopic>,
    pub acls: PersistentMap<AclBinding, OwnAcl>,
    /// True if the destination has the recovery record of a link that this fleet does not know.
    pub has_other_fleet: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OwnTopic {
    Empty,
    Used,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OwnAcl {
    OnlyHere,
    /// Somebody has created the ACL in both clusters.
    InBoth,
}

/// The changes of a link's list. `None` removes an entry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnChanges {
    pub topics: Vec<(Arc<str>, Option<OwnTopic>)>,
    pub acls: Vec<(AclBinding, Option<OwnAcl>)>,
    pub has_other_fleet: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum WayBack {
    /// The clients have left on this link, which has the list.
    Of(LinkId),
    /// That link was deleted or lost with its fleet, and had this list.
    OfDeleted(Option<OwnResources>),
}
