//! What a link has learned about the authorizers of its clusters.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kafka::api::acls::{self, Acl, AclQuery, ResourceType};
use kafka::authorizer::inquiry::{self, Usage};
use kafka::authorizer::{Resource, Rules};
use kafka::net::connection::Gate;
use kafka::{Client, Connection, Error};
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::acl_listing::AclListing;

/// The rules change only when the brokers restart or are upgraded.
const RULES_AGE_MAX: Duration = Duration::from_secs(60);
/// A probe waits for at most two seconds until its broker lists the new ACL.
const PROBE_READS_MAX: usize = 40;
const PROBE_READ_PAUSE: Duration = Duration::from_millis(50);

/// The rules of one cluster, which the rounds and the stops of a link share.
#[derive(Default)]
pub struct KnownRules(Mutex<Known>);

#[derive(Default)]
struct Known {
    rules: Rules,
    read_at: Option<Instant>,
    probed_at: Option<Instant>,
}

fn is_recent(time: Option<Instant>) -> bool {
    time.is_some_and(|time| time.elapsed() < RULES_AGE_MAX)
}

impl KnownRules {
    /// Returns the rules, and asks the brokers again if they are old.
    pub async fn current(&self, client: &Client, acls: &BTreeSet<Acl>, usage: Usage) -> Result<Rules, Error> {
        let mut known = self.0.lock().await;
        if !is_recent(known.read_at) {
            let rules = Box::pin(inquiry::rules(client, acls, usage)).await?;
            known.rules = Rules { is_super_user: rules.is_super_user.or(known.rules.is_super_user), ..rules };
            known.read_at = Some(Instant::now());
        }
        Ok(known.rules.clone())
    }

    /// Returns the rules of the last inquiry, without waiting for anything.
    pub fn last(&self) -> Option<Rules> {
        let known = self.0.try_lock().ok()?;
        known.read_at.map(|_| known.rules.clone())
    }

    /// Returns the destination's rules, and asks the brokers only if they were never asked.
    pub async fn last_or_current(&self, destination: &Client) -> Result<Rules, Error> {
        match self.last() {
            Some(rules) => Ok(rules),
            None => self.current(destination, &BTreeSet::new(), Usage::Writing).await,
        }
    }

    /// Finds out whether Lockstep is a super user, if no existing ACL has shown that. The probe closes a topic name
    /// that nobody uses, asks what Lockstep may do with it, and opens it again.
    pub async fn probe(&self, connection: &Connection, probe: &Acl, gate: &Gate) -> Result<Rules, Error> {
        let mut known = self.0.lock().await;
        if known.rules.is_super_user.is_some() || is_recent(known.probed_at) {
            return Ok(known.rules.clone());
        }
        let probes = [probe.clone()];
        if acls::create(connection, &probes, gate.clone()).await?.values().any(Result::is_err) {
            known.probed_at = Some(Instant::now());
            return Ok(known.rules.clone());
        }
        if wait_until_listed(connection, probe).await? {
            known.rules.ask_about(connection, &Resource::of(probe)).await?;
            known.probed_at = Some(Instant::now());
        }
        // A later round deletes a probe that stays behind.
        acls::delete(connection, &probes, gate.clone()).await?;
        Ok(known.rules.clone())
    }
}

async fn wait_until_listed(connection: &Connection, acl: &Acl) -> Result<bool, Error> {
    let query = AclQuery { covering: Some(acl.resource_name.clone()), ..AclQuery::default() };
    for _ in 0..PROBE_READS_MAX {
        if acls::describe_matching(connection, &query).await?.acls.contains(acl) {
            return Ok(true);
        }
        tokio::time::sleep(PROBE_READ_PAUSE).await;
    }
    Ok(false)
}

/// The rules of both clusters of a link.
#[derive(Default)]
pub struct LinkRules {
    pub source: KnownRules,
    pub destination: KnownRules,
}

/// What the probes of the source's lists remember.
#[derive(Default)]
pub struct ProbeMemory {
    /// The ACL sync has its own copy, because it derives the rules from more ACLs.
    pub rules: KnownRules,
    /// The ACLs behind the last refusals. Their names are probed again, even if the ACLs have become unreadable.
    pub hiding: parking_lot::Mutex<BTreeSet<Acl>>,
    pub refusals: parking_lot::Mutex<BTreeMap<ResourceType, Refusal>>,
    pub source_acls: AclListing,
    pub destination_acls: AclListing,
}

/// One refused name for each hidden name or pattern of a list.
pub struct Refusal {
    pub names: BTreeSet<String>,
    /// The time of the first probe that found these names.
    pub since: Instant,
}
