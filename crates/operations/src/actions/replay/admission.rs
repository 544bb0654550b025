//! Refuses a replay into a topic that its clients may not write to either.

use catalog::write_blocks::BlockState;
use catalog::{Catalog, Cluster, MirrorStatus};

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
