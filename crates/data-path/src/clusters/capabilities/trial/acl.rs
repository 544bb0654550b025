//! Tries whether an ACL can be created and deleted, and whether it stops a producer.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use catalog::capabilities::Support;
use kafka::api::acls::{self, Acl, AclQuery, AclResults, Operation, PatternType, Permission, ResourceType};
use kafka::authorizer::inquiry::{self, Usage};
use kafka::record::filler;
use kafka::{Client, Error, ErrorCode};
use tokio::time::{sleep, timeout};

use super::outcome::RETRY_WAIT;
use crate::clusters::capabilities::scratch_topic::ScratchLog;

/// The limit of each request, and the time that a broker gets to apply the ACL.
const STEP_LIMIT: Duration = Duration::from_secs(3);
/// The creation, the two waits, the question about super users, and the deletion.
pub(super) const TIME_MAX: Duration = STEP_LIMIT.saturating_mul(5);

/// Denies everybody WRITE on the scratch topic for a moment. A missing grant, a missing authorizer, a slow broker and a
/// super user prove nothing, so they leave the capability as it is offered.
pub(super) async fn run(client: &Client, log: &ScratchLog, now_ms: i64) -> Support {
    let deny = [Acl {
        resource_type: ResourceType::Topic,
        pattern_type: PatternType::Literal,
        resource_name: log.partition.topic.clone(),
        principal: "User:*".into(),
        host: "*".into(),
        operation: Operation::Write,
        permission: Permission::Deny,
    }];
    let support =
        match timeout(STEP_LIMIT, acls::create(&log.connection, &deny, Arc::new(|| true))).await.map(code_of)
        {
            Ok(Ok(())) => Box::pin(effect(client, log, &deny, now_ms)).await,
            Ok(Err(Some(code))) => return of_refusal("creation", code),
            Ok(Err(None)) | Err(_) => Support::Offered,
        };
    match timeout(STEP_LIMIT, acls::delete(&log.connection, &deny, Arc::new(|| true))).await.map(code_of) {
        Ok(Ok(())) => support,
        failed => {
            tracing::warn!("the trial's ACL may remain, so delete it: {}", deny[0]);
            failed.ok().and_then(Result::err).flatten().map_or(support, |code| of_refusal("deletion", code))
        }
    }
}

/// The error has no code if the broker has not responded.
fn code_of(response: Result<AclResults, Error>) -> Result<(), Option<ErrorCode>> {
    response
        .map_err(|error| error.code())?
        .into_values()
        .try_for_each(|result| result.map_err(|error| Some(error.code)))
}

fn of_refusal(change: &str, code: ErrorCode) -> Support {
    match code {
        ErrorCode::CLUSTER_AUTHORIZATION_FAILED | ErrorCode::SECURITY_DISABLED => Support::Offered,
        _ if code.is_retriable() => Support::Offered,
        _ => Support::FailedTrial(format!("the {change} of an ACL failed with {code}")),
    }
}

async fn effect(client: &Client, log: &ScratchLog, deny: &[Acl], now_ms: i64) -> Support {
    // The partition's leader has applied the ACL once it lists it.
    let query = AclQuery { covering: Some(log.partition.topic.clone()), ..AclQuery::default() };
    let arrival = async {
        while !acls::describe_matching(&log.connection, &query)
            .await
            .is_ok_and(|listed| listed.acls.contains(&deny[0]))
        {
            sleep(RETRY_WAIT).await;
        }
    };
    let is_listed = timeout(STEP_LIMIT, arrival).await.is_ok();
    let batch = filler::gap_filler_batch(0, 1, now_ms, true).rewrite_header(-1, -1, -1);
    let refusal = async {
        while log.append(&batch).await.err().and_then(|error| error.code())
            != Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED)
        {
            sleep(RETRY_WAIT).await;
        }
    };
    if timeout(STEP_LIMIT, refusal).await.is_ok() {
        return Support::Confirmed;
    }
    let acls = BTreeSet::from_iter(deny.iter().cloned());
    match timeout(STEP_LIMIT, inquiry::rules(client, &acls, Usage::Writing)).await {
        Ok(Ok(rules)) if is_listed && rules.is_super_user == Some(false) => {
            Support::FailedTrial("a DENY for everybody was stored, and did not stop a write".into())
        }
        _ => Support::Offered,
    }
}
