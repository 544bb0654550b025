//! Checks, creates and deletes the DENY ACLs with which a promotion blocks writers (ADR 23).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use catalog::acls::AclState;
use catalog::write_blocks::{BlockChange, BlockState, blocking_acl};
use catalog::{Action, Catalog, Link, LinkId};
use data_path::config::timeouts::TAKEOVER_WAIT;
use data_path::support::catalog_port::CatalogPort;
use kafka::api::acls::{self, Acl, AclQuery, Operation, Permission, ResourceType};
use kafka::api::authorized;
use kafka::authorizer::inquiry::{self, Usage};
use kafka::authorizer::{Authorizer, Resource};
use kafka::net::connection::Gate;
use kafka::{Client, Connection, Error, ErrorCode};
use tokio::time::Instant;

use super::access::facts::KnownRules;
use super::attempt::Attempt;
use super::mirrors::{DestinationMirrors, grants_write, matching};
use super::patterns::withdraw_for_all_links;
use super::record::{from_binding, recorded};
use super::settings::AclSettings;
use super::{AclWrite, log_outcomes, read_only};

/// The number of ACLs in one request. A controller accepts 10,000 records for one request.
const ACLS_PER_REQUEST: usize = 1_000;
/// The first pause before a broker is asked for a change. It needs some milliseconds to learn of it from the controller.
const READ_BACK_PAUSE: Duration = Duration::from_millis(20);

fn deny(topic: &Arc<str>) -> Option<Acl> {
    from_binding(&blocking_acl(topic))
}

/// Returns the DENY ACLs that Lockstep has or may have created at a cluster.
pub(super) fn own_denies<'a>(catalog: &'a Catalog, cluster_id: &'a str) -> impl Iterator<Item = Acl> + 'a {
    catalog
        .blocks_at(cluster_id)
        .filter(|(_, block)| block.state != BlockState::Requested)
        .filter_map(|(topic, _)| deny(topic))
        .chain(read_only::own_acls(catalog, cluster_id, None))
}

/// Works like [`own_denies`] for one topic.
pub(super) fn own_denies_of(catalog: &Catalog, cluster_id: &str, topic: &str) -> BTreeSet<Acl> {
    let mut denies = read_only::own_acls(catalog, cluster_id, Some(topic));
    if catalog.block_state(cluster_id, topic).is_some_and(|state| state != BlockState::Requested) {
        denies.extend(deny(&topic.into()));
    }
    denies
}

/// Checks that Lockstep can block writes at the source. Returns the topics that may be open to everybody, because
/// their first ACL would lock out their readers and Lockstep.
///
/// # Errors
/// Returns the reason why no topic can be blocked.
pub async fn check(source: &Client, topics: &BTreeSet<Arc<str>>) -> Result<BTreeSet<Arc<str>>, String> {
    let connection = source.any_broker().await.map_err(|error| explain(&error))?;
    let query = AclQuery { resource_type: Some(ResourceType::Topic), ..AclQuery::default() };
    let found = acls::describe_matching(&connection, &query).await.map_err(|error| explain(&error))?;
    if authorized::on_cluster(&connection).await.is_some_and(|allowed| !allowed.allows(Operation::Alter)) {
        return Err("Lockstep lacks ALTER on that cluster".into());
    }
    let rules = inquiry::rules(source, &found.acls, Usage::Reading).await.map_err(|error| explain(&error))?;
    let authorizer = Authorizer::new(&rules, &found.acls);
    let may_be_open =
        |topic: &&Arc<str>| authorizer.may_be_open(&Resource::literal(ResourceType::Topic, topic));
    Ok(topics.iter().filter(may_be_open).cloned().collect())
}

/// Connects to the broker at this index, modulo the number of brokers.
async fn connect(client: &Client, index: usize) -> Result<Connection, Error> {
    let brokers = client.metadata(Some(&[])).await?.brokers;
    let broker = brokers.keys().nth(index % brokers.len().max(1)).ok_or(Error::UnknownBroker(-1))?;
    client.acl_connection(*broker).await
}

/// Reads the topic ACLs that deny something to everybody.
async fn read_denies(client: &Client, index: usize) -> Result<(Connection, BTreeSet<Acl>), Error> {
    let connection = connect(client, index).await?;
    let query = AclQuery {
        resource_type: Some(ResourceType::Topic),
        principal: Some("User:*".into()),
        permission: Some(Permission::Deny),
        ..AclQuery::default()
    };
    let described = acls::describe_matching(&connection, &query).await?;
    Ok((connection, described.acls))
}

fn explain(error: &Error) -> String {
    match error.code() {
        Some(ErrorCode::SECURITY_DISABLED) => "its brokers have no authorizer (authorizer.class.name)".into(),
        Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED) => {
            "Lockstep lacks DESCRIBE and ALTER on that cluster".into()
        }
        _ => error.to_string(),
    }
}

/// Returns the link's blocks at a cluster that need a request or a change of state.
fn unsettled<'a>(
    catalog: &'a Catalog,
    link: &'a LinkId,
    cluster_id: &'a str,
) -> impl Iterator<Item = (&'a Arc<str>, BlockState)> {
    let own = catalog.blocks_at(cluster_id).filter(move |(_, block)| block.link == *link);
    own.map(|(topic, block)| (topic, block.state)).filter(|(_, state)| *state != BlockState::Placed)
}

pub(crate) fn has_unsettled(catalog: &Catalog, link: &Link) -> bool {
    [&link.source_cluster_id, &link.destination_cluster_id]
        .iter()
        .any(|id| unsettled(catalog, &link.id, id).next().is_some())
}

/// Returns true if a block needs more than the watch for a late request.
pub(crate) fn has_due_step(catalog: &Catalog, link: &Link) -> bool {
    [&link.source_cluster_id, &link.destination_cluster_id]
        .iter()
        .any(|id| unsettled(catalog, &link.id, id).any(|(_, state)| state != BlockState::Lifted))
}

/// Returns the topics of the ending blocks that become mirrors.
fn future_mirrors(
    catalog: &Catalog,
    link: &LinkId,
    cluster_id: &Arc<str>,
    blocks: &[Acl],
) -> BTreeSet<Arc<str>> {
    let link = catalog.links.get(link).filter(|link| link.destination_cluster_id == *cluster_id);
    let mirrors = blocks.iter().filter_map(|block| link?.mirrors.get(&block.resource_name));
    mirrors.filter(|mirror| mirror.stop.is_none()).map(|mirror| mirror.name.clone()).collect()
}

/// Returns the write grants that Lockstep created for these future mirrors. A pattern
/// stays if it also covers a topic that still takes writes.
fn copied_write_grants(
    catalog: &Catalog,
    link: &LinkId,
    cluster_id: &Arc<str>,
    topics: &BTreeSet<Arc<str>>,
) -> Vec<Acl> {
    let is_to_cluster = |link: &&Arc<Link>| link.destination_cluster_id == *cluster_id;
    let Some(link) = catalog.links.get(link).filter(is_to_cluster) else { return Vec::new() };
    if topics.is_empty() {
        return Vec::new();
    }
    let mut writable = DestinationMirrors::of(catalog, link).stopped;
    writable.retain(|topic| catalog.block_state(cluster_id, topic).is_none());
    // A link that withholds no write grants would not create them again at the next stop.
    let withholds = |link: &&Arc<Link>| {
        AclSettings::of(&link.configs).is_some_and(|settings| settings.withdraws_writes())
    };
    let records = catalog
        .links
        .values()
        .filter(is_to_cluster)
        .filter(withholds)
        .flat_map(|link| recorded(catalog, &link.id));
    let grants =
        records.filter(|(acl, state)| *state == AclState::Written && grants_write(acl)).map(|(acl, _)| acl);
    grants
        .filter(|acl| matching(topics, acl).next().is_some() && matching(&writable, acl).next().is_none())
        .collect()
}

#[derive(Debug, PartialEq, Eq)]
enum BlockStep {
    Create,
    Delete,
    Record(Option<BlockState>),
    Wait,
}

/// Decides the next step of a block. `is_settled` is true once no earlier request can still create the ACL.
fn next_step(state: BlockState, exists: bool, is_settled: bool) -> BlockStep {
    match (state, exists) {
        (BlockState::Requested, true) => BlockStep::Record(None),
        (BlockState::Requested, false) => BlockStep::Record(Some(BlockState::Intended)),
        (BlockState::Intended, false) => BlockStep::Create,
        (BlockState::Intended, true) => BlockStep::Record(Some(BlockState::Placed)),
        (BlockState::Lifting | BlockState::Lifted, true) => BlockStep::Delete,
        (BlockState::Lifting, false) => BlockStep::Record(Some(BlockState::Lifted)),
        (BlockState::Lifted, false) if is_settled => BlockStep::Record(None),
        (BlockState::Lifted, false) | (BlockState::Placed, _) => BlockStep::Wait,
    }
}

/// Brings the ACLs of one cluster into the state that the catalog asks for.
#[derive(Default)]
pub(crate) struct BlockWriter {
    /// Each round reads another broker, so that a stale or unreachable one delays only that round.
    round: usize,
    /// The time since which every block has only waited.
    idle_since: Option<Instant>,
    /// It doubles with each round in a row that has to write.
    pause: Duration,
    rules: KnownRules,
}

impl BlockWriter {
    /// Takes one step for each of the link's blocks at the cluster, and returns the longest pause before the next.
    pub async fn round(
        &mut self,
        catalog: &dyn CatalogPort,
        link: &LinkId,
        (cluster_id, client): (&Arc<str>, &Client),
        gate: &Gate,
    ) -> Result<Duration, String> {
        let applied = catalog.applied();
        let blocks: Vec<_> = unsettled(&applied.catalog, link, cluster_id).collect();
        let idle_since = self.idle_since.take().unwrap_or_else(Instant::now);
        if blocks.is_empty() {
            return Ok(Duration::MAX);
        }
        self.round += 1;
        let is_settled = idle_since.elapsed() >= TAKEOVER_WAIT;
        let denies = read_denies(client, self.round).await;
        // The ACLs are deleted, so an outage only delays the check for a late request.
        if denies.is_err() && blocks.iter().all(|(_, state)| *state == BlockState::Lifted) {
            return Ok(Duration::MAX);
        }
        let (connection, denies) = denies.map_err(|error| explain(&error))?;
        let (mut create, mut delete, mut changes) = (Vec::new(), Vec::new(), Vec::new());
        for (topic, from) in blocks {
            let Some(acl) = deny(topic) else { continue };
            match next_step(from, denies.contains(&acl), is_settled) {
                BlockStep::Create => create.push(acl),
                BlockStep::Delete => delete.push(acl),
                BlockStep::Record(to) => changes.push(BlockChange { topic: topic.clone(), from, to }),
                BlockStep::Wait => {}
            }
        }
        self.pause = match create.is_empty() && delete.is_empty() {
            true => Duration::ZERO,
            false => self.pause.saturating_mul(2).max(READ_BACK_PAUSE),
        };
        if create.is_empty() && delete.is_empty() && changes.is_empty() {
            self.idle_since = Some(idle_since);
            return Ok(Duration::MAX);
        }
        for changes in changes.chunks(ACLS_PER_REQUEST) {
            let action =
                Action::RecordWriteBlocks { cluster_id: cluster_id.clone(), changes: changes.to_vec() };
            catalog.submit(action).await.map_err(|error| error.to_string())?;
        }
        // Every broker applies the deletions in order, so none admits a forgotten producer in between.
        let closing = future_mirrors(&applied.catalog, link, cluster_id, &delete);
        let limit = client.request_timeout();
        let attempt = Attempt { catalog, link, destination: client, gate, limit, broker: self.round };
        withdraw_for_all_links(attempt, &closing).await.map_err(|failure| failure.to_string())?;
        let grants = copied_write_grants(&catalog.applied().catalog, link, cluster_id, &closing);
        for grants in grants.chunks(ACLS_PER_REQUEST) {
            let results =
                acls::delete(&connection, grants, gate.clone()).await.map_err(|error| explain(&error))?;
            if let Some((grant, error)) = log_outcomes(&results, AclWrite::Delete).first() {
                return Err(format!("{grant}: {error}"));
            }
        }
        let closed = read_only::close_before_unblocking(attempt, &self.rules, &closing).await;
        closed.map_err(|failure| failure.to_string())?;
        let mut results = Vec::new();
        for denies in delete.chunks(ACLS_PER_REQUEST) {
            results.extend(
                acls::delete(&connection, denies, gate.clone()).await.map_err(|error| explain(&error))?,
            );
        }
        for denies in create.chunks(ACLS_PER_REQUEST) {
            results.extend(
                acls::create(&connection, denies, gate.clone()).await.map_err(|error| explain(&error))?,
            );
        }
        let refusal = results.into_iter().find_map(|(acl, result)| Some(format!("{acl}: {}", result.err()?)));
        refusal.map_or(Ok(self.pause), Err)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_block_denies_every_writer_of_one_topic() {
        assert_eq!(
            deny(&"orders".into()).unwrap().to_string(),
            "DENY User:* WRITE on TOPIC LITERAL 'orders' from *"
        );
    }

    #[test]
    fn an_acl_that_existed_before_is_forgotten_and_a_late_one_is_deleted() {
        assert_eq!(next_step(BlockState::Requested, true, false), BlockStep::Record(None));
        assert_eq!(next_step(BlockState::Lifted, false, false), BlockStep::Wait);
        assert_eq!(next_step(BlockState::Lifted, true, true), BlockStep::Delete);
        assert_eq!(next_step(BlockState::Lifted, false, true), BlockStep::Record(None));
    }
}
