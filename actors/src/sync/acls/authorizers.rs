//! Asks the brokers what the ACL lists do not show: the rules of their authorizers, and the destination's own topics
//! and groups.

use std::collections::BTreeSet;
use std::time::Duration;

use access_rules::link::AclLists;
use access_rules::mirrors::DestinationMirrors;
use access_rules::placeholder::placeholder;
use access_rules::settings::AclSettings;
use catalog::{Link, NodeId};
use data_path::status::problem::Problem;
use kafka::api::acls::{self, Acl, AclQuery, ResourceType};
use kafka::api::{groups, topics};
use kafka::authorizer::inquiry::{self, Usage};
use kafka::authorizer::{Resource, Rules};
use kafka::net::connection::Gate;
use kafka::{Client, Connection, Error};
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::sync::group_offsets::read::Side;
use crate::sync::problems::{self, Request};

/// The rules change only when the brokers restart or are upgraded.
const RULES_AGE_MAX: Duration = Duration::from_secs(60);
/// The start of the topic names that probes use. No such topic exists.
const PROBE_PREFIX: &str = "__lockstep-acl-probe";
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

/// Returns the ACL with which one node probes for one link. Nobody else deletes it in the middle of the probe.
pub fn probe_acl(link: &Link, node: NodeId) -> Acl {
    let closing = placeholder(&Resource::literal(
        ResourceType::Topic,
        &format!("{PROBE_PREFIX}-{}-{:x}", link.id.0, node.0),
    ));
    // A DENY for every user also overrides a grant that Lockstep has on all topics.
    Acl { principal: kafka::authorizer::EVERY_PRINCIPAL.into(), ..closing }
}

pub fn is_probe(acl: &Acl) -> bool {
    acl.resource_name.starts_with(PROBE_PREFIX)
}

/// The rules of both clusters of a link.
#[derive(Default)]
pub struct LinkRules {
    pub source: KnownRules,
    pub destination: KnownRules,
}

/// The clusters of a link.
#[derive(Clone, Copy)]
pub(super) struct Clusters<'a> {
    pub source: &'a Client,
    pub destination: &'a Client,
}

fn at_source(error: Error) -> Problem {
    problems::of_request(Side::Source, Request::Acls, &error)
}

fn at_destination(error: Error) -> Problem {
    problems::of_request(Side::Destination, Request::Acls, &error)
}

pub async fn knows_ranges(client: &Client) -> Result<bool, Error> {
    inquiry::knows_ranges(&client.any_broker().await?).await
}

impl Clusters<'_> {
    /// Adds the rules of both clusters to the lists.
    pub async fn add_rules(
        self,
        known: &LinkRules,
        settings: &AclSettings,
        lists: &mut AclLists,
    ) -> Result<(), Problem> {
        let source = known.source.current(self.source, &lists.source.acls, Usage::Reading);
        lists.facts.source = source.await.map_err(at_source)?;
        let destination =
            known.destination.current(self.destination, &lists.destination.acls, Usage::Writing);
        lists.facts.destination = destination.await.map_err(at_destination)?;
        if settings.is_destination_closed && lists.facts.destination.is_open().is_none() {
            lists.facts.destination.configured_open = Some(false);
        }
        if inquiry::has_ranges(lists.source.acls.iter().chain(&lists.destination.acls)) {
            lists.facts.source.knows_ranges = knows_ranges(self.source).await.map_err(at_source)?;
            lists.facts.destination.knows_ranges =
                knows_ranges(self.destination).await.map_err(at_destination)?;
        }
        Ok(())
    }

    /// Lists the destination's topics that are no mirrors.
    pub async fn local_topics(self, mirrors: &DestinationMirrors) -> Result<Vec<Resource>, Problem> {
        let names = topics::all_names(self.destination).await.map_err(at_destination)?;
        let own = names.iter().filter(|name| !mirrors.contains(name) && !name.starts_with("__lockstep"));
        Ok(own.map(|name| Resource::literal(ResourceType::Topic, name)).collect())
    }

    /// Lists the destination's groups that the source lacks.
    pub async fn local_groups(self, link: &Link) -> Result<Vec<Resource>, Problem> {
        let mut own = groups::all_ids(self.destination).await.map_err(at_destination)?;
        let prefix = Link::group_prefix(&link.configs);
        for group in groups::all_ids(self.source).await.map_err(at_source)? {
            own.remove(&format!("{prefix}{group}"));
        }
        Ok(own.iter().map(|group| Resource::literal(ResourceType::Group, group)).collect())
    }
}
