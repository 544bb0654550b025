//! Finds the committed offsets that Kafka would delete with a topic or has kept in an emptied one, and says
//! what becomes of them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use api_model::limits::LISTED_MAX;
use catalog::restored_offsets::RestoredOffsets;
use data_path::status::problem::{Problem, ProblemKind};
use futures_util::future::BoxFuture;
use kafka::Client;
use offset_rules::restored::{ResumeRange, offsets_to_keep};

use super::failback::skip::SkipPlan;
use super::{MirrorPlan, PreflightError};
use crate::sync::group_offsets::rounds::restored_offsets::{Groups, groups_of_topics};

/// The time limit for reading all groups. It is below the API's limit for planning a topic.
const READ_TIMEOUT: Duration = Duration::from_secs(12);
/// A cluster that has just returned needs a few seconds to load its groups.
const READ_ATTEMPTS: u32 = 5;
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// The effect of a restore on the committed offsets of the topic that it deletes.
#[derive(Clone, Debug, Default)]
pub struct OffsetsPlan {
    pub kept: RestoredOffsets,
    /// Names the groups that lose their offsets.
    pub warning: Option<String>,
}

/// A cluster's committed offsets, sorted so that each topic's plan looks only at its own.
#[derive(Default)]
pub(super) struct GroupsByTopic {
    readers: BTreeMap<Arc<str>, Groups>,
    denied: Groups,
}

impl GroupsByTopic {
    fn new(groups: Groups) -> Self {
        let mut sorted = Self::default();
        for (group, offsets) in groups {
            if offsets.is_empty() {
                sorted.denied.insert(group, offsets);
                continue;
            }
            for (at, offset) in offsets {
                let readers = sorted.readers.entry(at.topic.clone()).or_default();
                readers.entry(group.clone()).or_default().insert(at, offset);
            }
        }
        sorted
    }
}

pub(super) async fn read(cluster: &Client, topics: &BTreeSet<Arc<str>>) -> Result<GroupsByTopic, Problem> {
    let attempts = async {
        for _ in 1..READ_ATTEMPTS {
            match groups_of_topics(cluster, topics).await {
                Err(error) if may_pass(&error) => tokio::time::sleep(RETRY_AFTER).await,
                result => return result,
            }
        }
        groups_of_topics(cluster, topics).await
    };
    tokio::time::timeout(READ_TIMEOUT, attempts)
        .await
        .unwrap_or_else(|_| Err(timed_out()))
        .map(GroupsByTopic::new)
}

/// Returns the groups that have offsets in these topics, and the listed groups whose offsets may not be read.
///
/// # Errors
/// Returns the first error that is not the refusal of one group.
pub fn readers<'a>(
    cluster: &'a Client,
    topics: &'a BTreeSet<Arc<str>>,
) -> BoxFuture<'a, Result<Vec<String>, Problem>> {
    Box::pin(async move {
        let groups = groups_of_topics(cluster, topics).await?;
        Ok(groups.into_keys().collect())
    })
}

/// A missing permission only gives a warning, because a restore itself needs none on groups.
fn may_pass(error: &Problem) -> bool {
    !matches!(error.kind, ProblemKind::Misconfigured | ProblemKind::NotAuthorized)
}

fn timed_out() -> Problem {
    let detail = format!("no response within {} s", READ_TIMEOUT.as_secs());
    Problem::of_link(ProblemKind::Failed, detail)
}

/// Plans the offsets of a restore.
///
/// # Errors
/// Fails if the groups could not be read and a later attempt may succeed, unless `must_read` is false.
pub(super) fn plan(
    groups: &Result<GroupsByTopic, Problem>,
    (cluster, topic): (&str, &str),
    ranges: &[ResumeRange],
    must_read: bool,
) -> Result<OffsetsPlan, PreflightError> {
    let named = format!("topic '{topic}'");
    let groups = match groups {
        Ok(groups) => groups,
        Err(error) if must_read && may_pass(error) => {
            let message = format!(
                "the committed offsets of topic '{topic}' cannot be saved: {}. If this persists, run 'lockstep \
                 mirror truncate-and-restore TOPIC --link LINK --skip-comparison', which \
                 restores the topic without them",
                error.detail
            );
            return Err(PreflightError::Unreachable { cluster: cluster.to_owned(), message });
        }
        Err(error) => {
            return Ok(OffsetsPlan { warning: Some(unread(cluster, &named, error)), kept: [].into() });
        }
    };
    let (kept, lost) = offsets_to_keep(groups.readers.get(topic).unwrap_or(&Groups::new()), topic, ranges);
    let warning = loss(cluster, &named, &lost)
        .map(|loss| format!("{loss}. The topic has too many offsets to save them all"));
    Ok(OffsetsPlan { kept, warning: with_denied(warning, cluster, &named, &groups.denied) })
}

/// Plans the offsets of a topic that skips its history.
///
/// # Errors
/// Fails if the groups could not be read and a later attempt may succeed.
pub(super) fn plan_moves(
    groups: &Result<GroupsByTopic, Problem>,
    (cluster, topic): (&str, &str),
    skip: &SkipPlan,
) -> Result<OffsetsPlan, PreflightError> {
    const RESET: &str = "A group whose offset is outside the log starts at its auto.offset.reset";
    let groups = match groups {
        Ok(groups) => groups,
        Err(error) if may_pass(error) => {
            let message =
                format!("the committed offsets of topic '{topic}' cannot be read: {}", error.detail);
            return Err(PreflightError::Unreachable { cluster: cluster.to_owned(), message });
        }
        Err(error) => {
            let warning = format!(
                "the committed offsets on {cluster} cannot be read or moved: {}. {RESET}",
                error.detail
            );
            return Ok(OffsetsPlan { warning: Some(warning), kept: [].into() });
        }
    };
    let (kept, too_many) = skip.moved_offsets(groups.readers.get(topic).unwrap_or(&Groups::new()), topic);
    let mut sentences = Vec::new();
    if !too_many.is_empty() {
        let named = named_groups(too_many.iter());
        sentences.push(format!("there are too many offsets on {cluster} to move those of {named}. {RESET}"));
    }
    if !groups.denied.is_empty() {
        let named = named_groups(groups.denied.keys());
        sentences.push(format!(
            "Lockstep lacks DESCRIBE on {named} on {cluster}, and moves no offset there. {RESET}"
        ));
    }
    Ok(OffsetsPlan { kept, warning: (!sentences.is_empty()).then(|| sentences.join("; ")) })
}

/// Names the groups whose offsets have outlasted the records of an empty topic that a new mirror would use.
pub(super) async fn warn_of_stale(destination: &Client, plans: &mut [Result<MirrorPlan, PreflightError>]) {
    let emptied: Vec<_> = plans.iter_mut().flatten().filter(|plan| plan.continues_empty_topic()).collect();
    if emptied.is_empty() {
        return;
    }
    let topics = emptied.iter().map(|plan| plan.mirror_topic.as_str().into()).collect();
    let groups = read(destination, &topics).await;
    for plan in emptied {
        let topic = plan.mirror_topic.as_str();
        let finding = match groups.as_ref().map(|groups| groups.readers.get(topic)) {
            Ok(None) => continue,
            Ok(Some(readers)) => format!("still has committed offsets of {}", named_groups(readers.keys())),
            Err(error) => format!("its committed offsets could not be read ({})", error.detail),
        };
        plan.warnings.push(format!(
            "topic '{topic}' is empty at the destination, but {finding}. A group can skip mirrored records unless the \
             offset sync replaces its old offset, so reset such offsets before consumers start there"
        ));
    }
}

/// Returns the warning for deleting destination topics, unless no group has an offset in them.
pub async fn deletion_warning(
    destination: &Client,
    cluster: &str,
    topics: &BTreeSet<Arc<str>>,
) -> Option<String> {
    let named = api_model::text::named("topic", topics.iter(), LISTED_MAX);
    let read = tokio::time::timeout(READ_TIMEOUT, groups_of_topics(destination, topics)).await;
    match read.unwrap_or_else(|_| Err(timed_out())) {
        Ok(groups) => {
            let read =
                groups.iter().filter(|(_, offsets)| !offsets.is_empty()).map(|(group, _)| group.clone());
            with_denied(loss(cluster, &named, &read.collect::<Vec<_>>()), cluster, &named, &groups)
        }
        Err(error) => Some(unread(cluster, &named, &error)),
    }
}

/// Adds the groups that Lockstep may not describe to a warning.
fn with_denied(warning: Option<String>, cluster: &str, topics: &str, groups: &Groups) -> Option<String> {
    let denied = || groups.iter().filter(|(_, offsets)| offsets.is_empty()).map(|(group, _)| group);
    let more = denied().next().map(|_| {
        format!(
            "deleting {topics} on {cluster} also deletes any offsets there of {}, on which Lockstep lacks DESCRIBE",
            named_groups(denied())
        )
    });
    warning.into_iter().chain(more).reduce(|first, second| format!("{first}; {second}"))
}

fn loss(cluster: &str, topics: &str, groups: &[String]) -> Option<String> {
    (!groups.is_empty()).then(|| {
        format!(
            "deleting {topics} on {cluster} also deletes the committed offsets of {}. A group that gets no \
             offset from a sync starts at its auto.offset.reset, which by default skips all unread records",
            named_groups(groups.iter())
        )
    })
}

fn unread(cluster: &str, topics: &str, error: &Problem) -> String {
    format!(
        "deleting {topics} on {cluster} also deletes the committed offsets there, and the groups that have any \
         could not be read: {}",
        error.detail
    )
}

/// Returns text such as `groups 'a', 'b' and 7 more`.
pub fn named_groups<'a>(groups: impl Iterator<Item = &'a String>) -> String {
    api_model::text::groups(groups, LISTED_MAX)
}

#[cfg(test)]
mod tests {
    use data_path::clusters::log::topic_partition;
    use kafka::api::groups::GroupOffset;

    use super::*;

    #[test]
    fn offsets_that_cannot_be_saved_are_named_or_refuse_the_restore() {
        let of = |groups, must_read| {
            plan(groups, ("east", "orders"), &[ResumeRange { start: 0, divergence: 9 }], must_read)
        };
        let offsets = [(topic_partition(&"orders".into(), 0), GroupOffset::new(7, ""))].into();
        let (read, failed) = (Ok(GroupsByTopic::new([("app".to_owned(), offsets)].into())), Err(timed_out()));
        let denied = Ok(GroupsByTopic::new([("hidden".to_owned(), [].into())].into()));
        let refused = Err(Problem::of_link(ProblemKind::NotAuthorized, "grant it"));
        for (groups, text) in [(&denied, "group 'hidden'"), (&refused, "grant it")] {
            assert!(of(groups, true).expect("planned").warning.expect("named").contains(text));
        }
        let saved = of(&read, true).expect("planned");
        assert_eq!((saved.kept.len(), saved.warning), (1, None));
        of(&failed, true).expect_err("a failed read must not lose offsets");
        assert!(of(&failed, false).expect("accepted").warning.expect("lost").contains("could not be read"));
    }
}
