//! Checks, creates and deletes the DENY ACLs with which a promotion blocks writers (ADR 23).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use access_rules::other_links::block_of;
use access_rules::write_block::{
    BlockStep, awaited_deletion, copied_write_grants, future_mirrors, next_step, unsettled,
};
use catalog::write_blocks::{BlockChange, BlockState};
use catalog::{Action, Catalog, LinkId, MirrorKey};
use data_path::config::timeouts::TAKEOVER_WAIT;
use data_path::support::catalog_port::CatalogPort;
use futures_util::future::join_all;
use kafka::api::acls::{self, Acl, AclQuery, Operation, Permission, ResourceType};
use kafka::api::authorized;
use kafka::authorizer::inquiry::{self, Usage};
use kafka::authorizer::{Authorizer, Resource};
use kafka::net::connection::Gate;
use kafka::{Client, Connection, Error, ErrorCode};
use tokio::time::Instant;

use super::attempt::{Attempt, Failure};
use super::patterns::withdraw_for_all_links;
use super::read::connect;
use super::read_only::IAM_IGNORES_ACLS;
use super::writer::rejections;
use super::{ACLS_PER_REQUEST, AclWrite, read_back, read_only};
use crate::sync::context::LinkContext;
use crate::sync::known_rules::KnownRules;

/// The first pause before a broker is asked for a change. It needs some milliseconds to learn of it from the controller.
const READ_BACK_PAUSE: Duration = Duration::from_millis(20);

/// Checks that the source has an authorizer for a block. Returns the topics that may be open to everybody, because
/// their first ACL would lock out their readers and Lockstep.
///
/// # Errors
/// Returns the reason why no topic can be blocked.
pub async fn check(source: &Client, topics: &BTreeSet<Arc<str>>) -> Result<BTreeSet<Arc<str>>, String> {
    if source.config().security.uses_aws_iam() {
        return Err(format!(
            "{IAM_IGNORES_ACLS}; deny kafka-cluster:WriteData in their IAM policies instead"
        ));
    }
    open_topics(source, topics).await.map_err(|error| explain(&error))
}

/// Works like [`check`], and returns the error of the request.
pub(crate) async fn open_topics(
    source: &Client,
    topics: &BTreeSet<Arc<str>>,
) -> Result<BTreeSet<Arc<str>>, Error> {
    let connection = source.any_broker().await?;
    let query = AclQuery { resource_type: Some(ResourceType::Topic), ..AclQuery::default() };
    let found = acls::describe_matching(&connection, &query).await?;
    let rules = inquiry::rules(source, &found.acls, Usage::Reading).await?;
    let authorizer = Authorizer::new(&rules, &found.acls);
    let may_be_open =
        |topic: &&Arc<str>| authorizer.may_be_open(&Resource::literal(ResourceType::Topic, topic));
    Ok(topics.iter().filter(may_be_open).cloned().collect())
}

/// Checks that Lockstep may change the cluster's ACLs, as far as the cluster tells.
///
/// # Errors
/// Returns the reason why it may not.
pub async fn check_permission(cluster: &Client) -> Result<(), String> {
    let connection = cluster.any_broker().await.map_err(|error| explain(&error))?;
    match authorized::on_cluster(&connection).await {
        // A broker that does not fill the field in reports no operation at all.
        Some(found) if found.allows(Operation::Describe) && !found.allows(Operation::Alter) => {
            Err("Lockstep lacks ALTER on that cluster".into())
        }
        _ => Ok(()),
    }
}

/// Checks that the cluster lists its blocks, without which none can be lifted.
///
/// # Errors
/// Returns the reason why it does not.
pub async fn check_listing(cluster: &Client) -> Result<(), String> {
    read_denies(cluster, 0).await.map(drop).map_err(|error| explain(&error))
}

/// Returns true if a broker shows the topic's block, and no broker that responds within `limit` still lacks it.
pub async fn is_applied(cluster: &Client, topic: &Arc<str>, limit: Duration) -> bool {
    let (Some(acl), Ok(metadata)) = (block_of(topic), cluster.metadata(Some(&[])).await) else {
        return false;
    };
    let ask = |broker| tokio::time::timeout(limit, read_back::lists(cluster, broker, &acl));
    let answers = join_all(metadata.brokers.into_keys().map(ask)).await;
    let answers = Vec::from_iter(answers.into_iter().flatten().flatten());
    answers.contains(&true) && !answers.contains(&false)
}

/// Removes the blocks from `ending` whose topics a restore has yet to delete.
async fn keep_until_deleted(
    catalog: &Catalog,
    link: &LinkId,
    (cluster_id, client): (&Arc<str>, &Client),
    ending: &mut Vec<Acl>,
) -> Result<(), Error> {
    let awaited = |acl: &Acl| awaited_deletion(catalog, link, cluster_id, &acl.resource_name);
    let names =
        Vec::from_iter(ending.iter().filter(|acl| awaited(acl).is_some()).map(|acl| &*acl.resource_name));
    if names.is_empty() {
        return Ok(());
    }
    let metadata = client.metadata(Some(&names)).await?;
    ending.retain(|acl| match (awaited(acl), metadata.topics.get(&*acl.resource_name)) {
        (None, _) => true,
        (Some(former), Some(Ok(found))) => *found.topic_id.as_bytes() != former.0,
        (Some(_), found) => matches!(found, Some(Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION))),
    });
    Ok(())
}

/// Waits until the source's brokers apply the blocks of these mirrors. The catalog has the word of only one broker.
pub(crate) async fn prove(context: &LinkContext, mirrors: &[MirrorKey]) -> Result<(), Failure> {
    let applied = context.catalog.applied();
    let link = applied.catalog.links.get(&context.link).ok_or(Failure::NotSent)?;
    let topics = mirrors.iter().filter_map(|key| Some(&applied.catalog.mirror(key)?.source_topic));
    // A topic without a recorded block had the ACL before. The others got theirs in the order of their names.
    let placed = topics.filter(|topic| applied.catalog.block_state(&link.source_cluster_id, topic).is_some());
    let Some(last) = placed.max().and_then(block_of) else { return Ok(()) };
    let topic = last.resource_name.clone();
    let gate = context.permit(move |catalog, link| {
        catalog.block_state(&link.source_cluster_id, &topic) == Some(BlockState::Placed)
    });
    let source = context.clusters.source();
    let limit = source.request_timeout();
    let attempt = Attempt {
        catalog: &*context.catalog,
        link: &link.id,
        destination: source,
        gate: &gate,
        limit,
        broker: 0,
    };
    Box::pin(read_back::wait(context, attempt, &last, AclWrite::Create, &BTreeSet::new())).await
}

/// Reads the topic ACLs that deny something to everybody.
async fn read_denies(client: &Client, index: usize) -> Result<(Connection, BTreeSet<Acl>), Error> {
    let (connection, _) = connect(client, index).await?;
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
            let Some(acl) = block_of(topic) else { continue };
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
        let kept = keep_until_deleted(&applied.catalog, link, (cluster_id, client), &mut delete).await;
        kept.map_err(|error| explain(&error))?;
        // Every broker applies the deletions in order, so none admits a forgotten producer in between.
        let closing = future_mirrors(&applied.catalog, link, cluster_id, &delete);
        let limit = client.request_timeout();
        let attempt = Attempt { catalog, link, destination: client, gate, limit, broker: self.round };
        withdraw_for_all_links(attempt, &closing).await.map_err(|failure| failure.to_string())?;
        let grants = copied_write_grants(&catalog.applied().catalog, link, cluster_id, &closing);
        let writer = attempt.writer();
        let results = writer.delete(&connection, &grants).await.map_err(|error| explain(&error))?;
        if let Some((grant, error)) = rejections(&results).next() {
            return Err(format!("{grant}: {error}"));
        }
        let closed = read_only::close_before_unblocking(attempt, &self.rules, &closing).await;
        closed.map_err(|failure| failure.to_string())?;
        let mut results = writer.delete(&connection, &delete).await.map_err(|error| explain(&error))?;
        results.extend(writer.create(&connection, &create).await.map_err(|error| explain(&error))?);
        let refusal = rejections(&results).next().map(|(acl, error)| format!("{acl}: {error}"));
        refusal.map_or(Ok(self.pause), Err)
    }
}

#[cfg(test)]
mod tests {
    use kafka::ClientConfig;
    use kafka::client::TcpDial;

    use super::*;

    #[tokio::test]
    async fn a_login_with_iam_refuses_the_block_and_names_the_policy() {
        let configs = [
            ("bootstrap.servers", "127.0.0.1:1"),
            ("security.protocol", "SASL_SSL"),
            ("sasl.mechanism", "AWS_MSK_IAM"),
            ("sasl.aws.region", "eu-west-1"),
        ];
        let configs = configs.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        let client = Client::new(ClientConfig::from_configs(&configs).expect("configs"), Arc::new(TcpDial));
        let refusal = check(&client, &["orders".into()].into()).await.expect_err("no block");
        assert!(refusal.contains("deny kafka-cluster:WriteData"), "{refusal}");
    }
}
