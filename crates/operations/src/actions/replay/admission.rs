//! Refuses a replay into a topic that its clients may not write to either.

use std::sync::Arc;

use catalog::write_blocks::BlockState;
use catalog::{Catalog, Cluster, Link, MirrorStatus};

use crate::caller::Caller;
use crate::error::{ApiError, ApiResult};

const INTERNAL_TOPICS: [&str; 3] = ["__consumer_offsets", "__transaction_state", "__share_group_state"];
/// The beginning of the names of staging topics, recovery records and trial topics.
const OWN_PREFIX: &str = "__lockstep";

/// Lockstep's own principal may write to a read-only mirror, and a super user passes a block, so the brokers would not
/// refuse these replays.
pub(super) fn check(catalog: &Catalog, cluster: &Cluster, topic: &str) -> ApiResult<()> {
    let refuse =
        |why: String| Err(ApiError::conflict(format!("topic '{topic}' on '{}' {why}", cluster.name)));
    if INTERNAL_TOPICS.contains(&topic) || topic.starts_with(OWN_PREFIX) {
        return refuse("is internal; leave its file out".into());
    }
    for link in catalog.links.values().filter(|link| link.destination_cluster_id == cluster.cluster_id) {
        if link.mirror_or_copy(topic).is_some_and(|mirror| mirror.status != MirrorStatus::Stopped) {
            return refuse(format!(
                "is a mirror of link '{}' and has not stopped, so it takes no other records; name the cluster in \
                 which its clients write, or promote it first",
                link.name
            ));
        }
    }
    match catalog.block_state(&cluster.cluster_id, topic) {
        None | Some(BlockState::Lifted) => Ok(()),
        Some(_) => refuse("has a write block; name the cluster in which its clients write".into()),
    }
}

/// An operator manages the topics of links. Any other topic is its cluster's own, so only an administrator may write to it.
pub(super) fn require_role(
    caller: &Caller,
    catalog: &Catalog,
    cluster: &Cluster,
    topic: &str,
) -> ApiResult<()> {
    let has_topic = |link: &Arc<Link>| {
        caller.has_link(catalog, link)
            && ((link.source_cluster_id == cluster.cluster_id && link.copy_of(topic).is_some())
                || (link.destination_cluster_id == cluster.cluster_id && link.mirrors.contains_key(topic)))
    };
    match catalog.links.values().any(has_topic) {
        true => Ok(()),
        false => caller.require_admin(&format!(
            "replay into topic '{topic}', which is neither a mirror nor a mirror's source"
        )),
    }
}
