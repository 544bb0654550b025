//! Records that a closed destination would refuse the clients of a source without an authorizer (ADR 33). The ACL sync
//! cannot run there, so this check runs while the sync is off.

use std::sync::Arc;
use std::time::Duration;

use access_rules::after_move::Verdict;
use access_rules::mirrors::has_new_mirror;
use access_rules::scope::Scope;
use catalog::{Catalog, Link};
use kafka::api::acls::{self, AclQuery, ResourceType};
use kafka::authorizer::inquiry::Usage;
use kafka::{Client, Error, ErrorCode};
use tokio::time::{Instant, timeout};

use super::differences::record;
use super::read::{connect, read};
use crate::sync::acl_listing::AclListing;
use crate::sync::context::LinkContext;

/// The interval of a small link. Clusters rarely gain or lose an authorizer.
const INTERVAL: Duration = Duration::from_secs(30);
/// A silent cluster must not delay the first round of a sync that is turned on.
const LIMIT: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct OpenSourceWatch {
    last: Option<(Instant, Arc<Link>)>,
    /// True if the last check has found that no mirror can make a difference.
    is_needless: bool,
    destination_acls: AclListing,
}

impl OpenSourceWatch {
    /// Returns true if the link has a mirror that no check has seen.
    pub fn is_urgent(&self, link: &Link) -> bool {
        !self.is_needless && self.last.as_ref().is_some_and(|(_, before)| has_new_mirror(link, before))
    }

    pub async fn run(&mut self, context: &LinkContext, catalog: &Catalog, link: &Arc<Link>) {
        if !context.manages(link) || context.clusters.has_outage() {
            *self = Self::default();
            return;
        }
        let interval = INTERVAL * context.clusters.size().factor();
        let is_urgent = self.is_urgent(link);
        if let Some((checked_at, seen)) = &mut self.last
            && checked_at.elapsed() < interval
            && !is_urgent
        {
            // The old link would keep outdated mirrors in memory.
            *seen = link.clone();
            return;
        }
        self.last = Some((Instant::now(), link.clone()));
        let judged = Box::pin(judge(context, catalog, link, &self.destination_acls));
        let verdict = match timeout(LIMIT, judged).await {
            Ok(Ok(verdict)) => verdict,
            // The catalog keeps the last result, and the link reports an outage itself.
            Ok(Err(error)) => {
                return tracing::debug!(%error, "cannot check whether the destination is closed");
            }
            Err(_) => {
                return tracing::debug!("no cluster has said in time whether the destination is closed");
            }
        };
        self.is_needless = verdict.is_none() && link.mirrors.values().any(|mirror| !mirror.is_fenced());
        if let Err(error) = record(context, &verdict.unwrap_or_default()).await {
            self.last = None;
            tracing::debug!(%error, "the clients' access is not recorded yet");
        }
    }
}

/// Returns `None` unless the link has a running mirror, and only its destination has an authorizer whose ACLs can be read.
async fn judge(
    context: &LinkContext,
    catalog: &Catalog,
    link: &Link,
    destination_acls: &AclListing,
) -> Result<Option<Verdict>, Error> {
    let destination = context.clusters.destination();
    if link.mirrors.values().all(|mirror| mirror.is_fenced())
        || !destination_acls.is_due()
        || !lacks_authorizer(context.clusters.source(), &context.locks.probes.source_acls).await?
    {
        return Ok(None);
    }
    let listed = read(destination, &Scope::Topics, 0).await;
    destination_acls.note(&listed);
    let acls = match listed {
        Ok(found) => found.described.acls,
        Err(error) if is_refusal(&error) => return Ok(None),
        Err(error) => return Err(error),
    };
    let rules = context.locks.authorizers.destination.current(destination, &acls, Usage::Writing).await?;
    Ok(Some(Verdict::of_open_source(catalog, link, &acls, &rules)))
}

async fn lacks_authorizer(source: &Client, listing: &AclListing) -> Result<bool, Error> {
    // Only an authorizer refuses.
    if !listing.is_due() {
        return Ok(false);
    }
    let (connection, _) = connect(source, 0).await?;
    // The response has few ACLs, however many the cluster has.
    let query = AclQuery { resource_type: Some(ResourceType::Cluster), ..AclQuery::default() };
    let listed = acls::describe_matching(&connection, &query).await;
    listing.note(&listed);
    match listed {
        Ok(_) => Ok(false),
        Err(error) if is_refusal(&error) => Ok(error.code() == Some(ErrorCode::SECURITY_DISABLED)),
        Err(error) => Err(error),
    }
}

/// The check needs no grant, so a cluster may keep its ACLs to itself. `doctor` says that.
fn is_refusal(error: &Error) -> bool {
    error.is_beyond_limits()
        || matches!(
            error.code(),
            Some(ErrorCode::SECURITY_DISABLED | ErrorCode::CLUSTER_AUTHORIZATION_FAILED)
        )
}
