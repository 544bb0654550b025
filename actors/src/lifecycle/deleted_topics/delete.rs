//! Deletes kept copies. ADR 30 explains why the intent is recorded first.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use catalog::delay::Delayed;
use catalog::deleted_topics::DeletionStep;
use catalog::{Action, Link, MirrorTopic};
use data_path::clusters::kept_copy::{self, CopyContent};
use data_path::clusters::log::topic_partition;
use data_path::clusters::log_offsets::{self, OffsetKind};
use data_path::status::problem::{Problem, ProblemKind};
use data_path::support::concurrency::together;
use kafka::api::topics::{self, TopicAdminError};
use kafka::net::connection::{Gate, all_open};
use kafka::{Client, ErrorCode};
use tokio::time::Instant;
use uuid::Uuid;

use super::plan::Reason;
use crate::sync::context::LinkContext;
use crate::sync::group_offsets::rounds::restored_offsets::groups_of_topics;

/// No request is sent later than this after the checks began, because a client may have written since.
const CHECK_AGE_MAX: Duration = Duration::from_secs(30);

/// Deletes those of the copies whose content allows it, and returns the problems.
pub async fn copies(context: &LinkContext, link: &Link, due: &BTreeMap<Arc<str>, Reason>) -> Vec<Problem> {
    let destination = context.clusters.destination();
    let gate = gate(context, link);
    let copies: Vec<&MirrorTopic> =
        due.keys().filter_map(|name| Some(&**link.kept_copies.get(name)?)).collect();
    let overdue = Vec::from_iter(copies.iter().copied().filter(|copy| due[&copy.name] == Reason::Overdue));
    let unread = Box::pin(unread_copies(destination, &overdue)).await;
    let reads = copies.iter().map(|copy| Box::pin(kept_copy::read(destination, copy))).collect();
    let contents = together(reads).await;
    let mut problems = Vec::new();
    let mut records = Vec::new();
    let mut allowed = Vec::new();
    for (copy, content) in copies.into_iter().zip(contents) {
        match content {
            Ok(CopyContent::Foreign) => {
                records.push(link.deletion_command(copy, DeletionStep::RecordForeignRecords))
            }
            Ok(CopyContent::Mirrored) if due[&copy.name] == Reason::Superseded => {
                if copy.source_deletion.is_some_and(|deletion| deletion.is_deleting) {
                    records.push(link.deletion_command(copy, DeletionStep::CancelDeleting));
                }
            }
            Ok(CopyContent::Mirrored) if due[&copy.name] == Reason::Overdue => match &unread {
                Ok(unread) if unread.contains(&copy.name) => {
                    let update = copy.delay_update(
                        Delayed { is_unread_copy: true, ..Delayed::clone(&copy.delayed) },
                        None,
                    );
                    records.push(Action::RecordDelays { link: link.id.clone(), updates: vec![update] });
                }
                Ok(_) => allowed.push(copy),
                Err(why) => problems.push(not_deleted(copy, ProblemKind::Failed, why)),
            },
            Ok(_) => allowed.push(copy),
            Err(why) => problems.push(not_deleted(copy, ProblemKind::Failed, &why)),
        }
    }
    // The catalog orders this command and a failover, so only one of them gets the copy.
    let begin = allowed.iter().map(|copy| link.deletion_command(copy, DeletionStep::BeginDeleting)).collect();
    let mut results = context.catalog.submit_all(begin).await.into_iter();
    allowed.retain(|_| results.next().is_some_and(|result| result.is_ok()));
    let ids: Vec<_> =
        allowed.iter().map(|copy| (&*copy.name, Uuid::from_bytes(copy.destination_topic_id.0))).collect();
    let results = match topics::delete_topics(destination, &ids, Some(gate)).await {
        Ok(results) => results,
        Err(error) => ids.iter().map(|_| Err(error.clone().into())).collect(),
    };
    for (copy, result) in allowed.into_iter().zip(results) {
        match result {
            Ok(()) | Err(TopicAdminError::Refused { code: ErrorCode::UNKNOWN_TOPIC_ID, .. }) => {
                tracing::warn!(link = %link.name, topic = %copy.name, reason = ?due[&copy.name], "deleted the copy of a deleted topic");
            }
            Err(TopicAdminError::Refused { code: ErrorCode::TOPIC_AUTHORIZATION_FAILED, .. }) => {
                records.push(link.deletion_command(copy, DeletionStep::CancelDeleting));
                problems.push(not_deleted(
                    copy,
                    ProblemKind::NotAuthorized,
                    "grant DELETE on it, or delete it with Kafka's tools",
                ));
            }
            Err(error) if topics::is_deletion_refused(&error) => {
                records.push(link.deletion_command(copy, DeletionStep::CancelDeleting));
                problems.push(not_deleted(copy, ProblemKind::Failed, &error.to_string()));
            }
            // The request may still take effect, so the copy stays marked.
            Err(error) => problems.push(not_deleted(copy, ProblemKind::Failed, &error.to_string())),
        }
    }
    context.catalog.submit_all(records).await;
    problems
}

/// Returns the copies in which a group has not read to the end of every partition.
async fn unread_copies(destination: &Client, copies: &[&MirrorTopic]) -> Result<BTreeSet<Arc<str>>, String> {
    if copies.is_empty() {
        return Ok(BTreeSet::new());
    }
    let ids = BTreeMap::from_iter(copies.iter().map(|copy| (copy.name.clone(), copy.destination_topic_id)));
    let groups = groups_of_topics(destination, &ids.keys().cloned().collect())
        .await
        .map_err(|error| error.message())?;
    let starts = log_offsets::read(destination, &ids, OffsetKind::LogStart).await;
    let ends = log_offsets::read(destination, &ids, OffsetKind::HighWatermark).await;
    let mut unread = BTreeSet::new();
    for name in ids.keys() {
        let offsets_of = |read: &Result<log_offsets::Readings, kafka::Error>| {
            match log_offsets::why_incomplete(read, name) {
                Some(why) => Err(format!("topic '{name}' cannot be read: {why}")),
                None => Ok(read
                    .iter()
                    .flat_map(|read| &read[name])
                    .flat_map(|topic| topic.offsets.clone())
                    .collect::<BTreeMap<_, _>>()),
            }
        };
        let (starts, ends) = (offsets_of(&starts)?, offsets_of(&ends)?);
        for offsets in groups.values().filter(|offsets| offsets.keys().any(|at| at.topic == *name)) {
            let position =
                |index: u32| offsets.get(&topic_partition(name, index)).map_or(0, |found| found.offset);
            if ends
                .iter()
                .any(|(index, end)| position(*index).max(starts.get(index).copied().unwrap_or(0)) < *end)
            {
                unread.insert(name.clone());
            }
        }
    }
    Ok(unread)
}

fn not_deleted(copy: &MirrorTopic, kind: ProblemKind, why: &str) -> Problem {
    Problem::of_topic(kind, &copy.name, format!("the copy of the deleted topic is not deleted yet: {why}"))
}

/// Returns a gate that is open while the checks are recent, and the link is as it was for the decision.
fn gate(context: &LinkContext, link: &Link) -> Gate {
    let began = Instant::now();
    let is_recent: Gate = Arc::new(move || began.elapsed() < CHECK_AGE_MAX);
    let configs = link.configs.clone();
    let permit = context.permit(move |_, now| now.configs == configs && now.may_delete_copies());
    all_open([permit, is_recent])
}
