//! The last step of a revert, which waits until the syncs protect the groups and ACLs of its topics again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use access_rules::mirrors::awaiting_withdrawal;
use catalog::Link;
use catalog::link_operation::{LinkOperation, ReverseMirror};
use tokio::time::{Instant, sleep, timeout};

use super::{TASK, set_remark};
use crate::lifecycle::preflight::failback::whole_link::submit;
use crate::sync::context::LinkContext;
use crate::sync::group_offsets::stops::revert::AwaitedPositions;

/// The wait is limited, because a write block at the source lasts until its end. It allows for a change of coordinator.
const WAIT_MAX: Duration = Duration::from_secs(60);
/// The time limit for one reading of the groups, which equals that of the plan.
const READ_TIMEOUT: Duration = Duration::from_secs(25);
/// The syncs need a few rounds of at most a second.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

const OPEN_GRANT: &str = "a write grant of the stop is not withdrawn yet; 'lockstep link task list LINK' shows any error of the ACL sync";

/// Fails the topics that are not protected within [`WAIT_MAX`].
pub(super) async fn finish(
    context: &LinkContext,
    link: &Link,
    operation: &LinkOperation,
) -> Result<(), String> {
    let deadline = Instant::now() + WAIT_MAX;
    let mut positions = AwaitedPositions::default();
    loop {
        let now = operated_link(context).ok_or("the link's new manager")?;
        let unprotected = unprotected(context, &now, operation, &mut positions).await;
        let Some((topic, why)) = unprotected.first_key_value() else { return Ok(()) };
        set_remark(
            &context.registry,
            &link.id,
            TASK,
            Some(format!("the protection of topic '{topic}': {why}")),
        );
        if Instant::now() >= deadline {
            let mut failed = Vec::new();
            for (topic, why) in unprotected {
                let why = format!("the topic is mirrored again, but {why}");
                failed.push((topic, ReverseMirror::Impossible(why.into())));
            }
            return submit(&*context.catalog, link, failed).await;
        }
        sleep(CHECK_INTERVAL).await;
    }
}

/// Returns one reason for each reverted topic that is not protected.
async fn unprotected(
    context: &LinkContext,
    link: &Link,
    operation: &LinkOperation,
    positions: &mut AwaitedPositions,
) -> BTreeMap<Arc<str>, String> {
    let mut topics: BTreeSet<Arc<str>> = operation.topics.keys().cloned().collect();
    topics.retain(|name| {
        link.mirrors.get(name).is_some_and(|mirror| mirror.stop.is_none() && mirror.first_failure().is_none())
    });
    let reverted = link.only(&topics);
    let applied = context.catalog.applied();
    let (source, destination) = (context.clusters.group_source(), context.clusters.group_destination());
    let read = positions.check(source, destination, (&applied.catalog, &reverted));
    let read = timeout(READ_TIMEOUT, Box::pin(read)).await;
    let mut reasons = match read.unwrap_or_else(|_| Err(format!("no response within {READ_TIMEOUT:?}"))) {
        Ok(reasons) => reasons,
        Err(why) => topics
            .iter()
            .map(|topic| (topic.clone(), format!("its groups cannot be checked: {why}")))
            .collect(),
    };
    for topic in awaiting_withdrawal(&context.catalog.applied().catalog, link, &topics) {
        reasons.insert(topic, OPEN_GRANT.to_owned());
    }
    reasons
}

/// Returns the link if this node still runs its operations.
fn operated_link(context: &LinkContext) -> Option<Arc<Link>> {
    context.applied_link().filter(|link| context.manages(link))
}
