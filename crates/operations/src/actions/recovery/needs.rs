//! Checks the needs of a recovery, and of the failover that usually follows it. The source gets no request.

use std::time::Duration;

use catalog::{Catalog, Cluster, Link};
use kafka::Client;
use tokio::time::Instant;

use crate::actions::needs_check;
use crate::error::{ApiError, ApiResult};
use crate::needs::probe::{self, Questions};
use crate::needs::verdict::{Answers, Verdict};
use crate::needs::{Needs, Side, Step, Subject, Topic};

/// A failover may be waiting for the recovery.
const CHECK_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns the warnings for the plan. Fails if Lockstep may not claim the link.
pub(super) async fn check(
    client: &Client,
    catalog: &Catalog,
    destination: &Cluster,
    link: &Link,
) -> ApiResult<Vec<String>> {
    let capabilities = catalog.capabilities_of(&destination.cluster_id);
    let mirrors: Vec<_> = link.mirrors.values().map(|mirror| &**mirror).collect();
    let subject = Subject {
        topics: needs_check::running(&mirrors),
        ..Subject::new(link, catalog.capabilities_of(&link.source_cluster_id), capabilities)
    };
    let needs = Needs::of(&[Step::Recovery, Step::Failover], &subject);
    let side = Side::Destination;
    let deadline = Instant::now() + CHECK_TIMEOUT;
    let evidence = &probe::ask(client, capabilities, Questions::of(&needs, side), deadline).await;
    // A recovery is refused as a whole, so the link's name stands for its topics.
    let whole = Topic { source: link.name.clone(), destination: link.name.clone() };
    let mut verdict = Verdict::new("Grant that with kafka-acls".to_owned());
    verdict.add(&needs, &[whole], side, Answers { name: &destination.name, side, capabilities, evidence });
    match verdict.refusal(&link.name) {
        Some(why) => {
            Err(ApiError::conflict(format!("the recovery is refused, and nothing was changed: {why}")))
        }
        None => Ok(verdict.warnings()),
    }
}
