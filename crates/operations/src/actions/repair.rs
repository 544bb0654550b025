//! Empties the partitions of a mirror that differ from their source, so that they continue from their ends (ADR 15).

use std::collections::BTreeMap;
use std::time::Duration;

use actors::lifecycle::preflight::PreflightError;
use actors::lifecycle::preflight::failback::skip::need_for_history;
use api_model::{RepairPartitions, RepairedPartition, RepairedPartitions};
use catalog::transactions::Transactions;
use catalog::{Action, Capability, Catalog, Link, MirrorStatus, MirrorTopic, TopicId};
use data_path::clusters::{partition_leaders, topic_configs};
use data_path::config::topic::{Values, overrides};
use futures_util::future::BoxFuture;
use kafka::Client;
use kafka::api::offsets::LogEnds;
use tokio::time::{sleep, timeout};

use super::needs_check::{NeedsCheck, Work};
use crate::api::preflight::{CHECK_TIMEOUT, destination_of, within};
use crate::api::{Api, find_link};
use crate::error::{ApiError, ApiResult};
use crate::needs::{Step, Topic};

/// A partition with old records waits longer than this for its earlier requests, and is then not reported as emptied.
const DELETION_WAIT: Duration = Duration::from_secs(8);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// One of the two topics.
struct Side {
    logs: BTreeMap<i32, LogEnds>,
    configs: Values,
}

/// Empties each diverged partition whose source has passed its end.
pub fn repair<'a>(
    api: &'a Api,
    cluster: &'a str,
    link: &'a str,
    topic: &'a str,
    body: RepairPartitions,
    validate_only: bool,
) -> BoxFuture<'a, ApiResult<RepairedPartitions>> {
    Box::pin(async move {
        let applied = api.catalog();
        let catalog = &applied.catalog;
        let link = find_link(catalog, cluster, link)?;
        let mirror = link.mirrors.get(topic).ok_or_else(|| ApiError::no_mirror(topic, &link.name))?;
        let refusal =
            |why: String| ApiError::conflict(format!("topic '{topic}' cannot be repaired, because {why}"));
        let diverged = diverged_partitions(link, mirror).map_err(|why| refusal(why.to_owned()))?;
        let producer = mirror.producer.ok_or_else(|| refusal("its mirror was never set up".to_owned()))?;

        let (source, destination) = api.clients.both(catalog, link).map_err(PreflightError::from)?;
        let own = read(&destination, destination_of(link), topic, mirror.destination_topic_id).await?;
        let origin =
            read(&source, "the source".to_owned(), &mirror.source_topic, mirror.source_topic_id).await?;
        let mut partitions = plan(&diverged, &own, &origin).map_err(refusal)?;
        if let Some(why) = obstacle(catalog, link, mirror, [&own, &origin], &partitions) {
            return Err(refusal(format!(
                "{why}; to copy the whole topic again, run 'lockstep mirror delete {topic} --link {0} --delete-topic', \
                 and then 'lockstep mirror create {topic} --link {0}'",
                link.name
            )));
        }
        let mut needs = NeedsCheck::new(api, catalog, link);
        needs.add(link, vec![Work::new(&[Step::Emptying], vec![Topic::of(mirror)])]).await;
        if let Some(lack) = needs.verdict.refusal(topic) {
            return Err(ApiError::conflict(lack));
        }

        let ends = Vec::from_iter(partitions.iter().map(|partition| partition.log_end_offset));
        if !validate_only && body.log_end_offsets != ends {
            return Err(ApiError::conflict(format!(
                "nothing was deleted, because the failed partitions of topic '{topic}' end at {ends:?}, and \
                 log_end_offsets is {:?}; stop any producer of the mirror, and repeat the dry run",
                body.log_end_offsets
            )));
        }
        let ready = partitions.iter().filter(|partition| partition.is_ready());
        let ends =
            BTreeMap::from_iter(ready.map(|partition| (partition.partition, partition.log_end_offset)));
        if !ends.is_empty() {
            let action = Action::RepairPartitions { mirror: link.key(&mirror.name), producer, ends };
            api.submit(action, validate_only).await?;
            if !validate_only {
                let _ = timeout(DELETION_WAIT, observe_deletion(&destination, topic, &mut partitions)).await;
            }
        }
        Ok(RepairedPartitions { partitions })
    })
}

/// Returns the offset from which each failed partition differs.
fn diverged_partitions(link: &Link, mirror: &MirrorTopic) -> Result<BTreeMap<u32, i64>, &'static str> {
    let failed = (0..).zip(mirror.partitions.iter()).filter(|(_, partition)| partition.failure.is_some());
    let diverged = BTreeMap::from_iter(
        failed.filter_map(|(index, partition)| Some((index, partition.first_difference()?))),
    );
    if diverged.is_empty() {
        Err("no partition has failed with records that differ from the source's")
    } else if mirror.status != MirrorStatus::Failed || link.is_paused() {
        Err("it is paused or has begun to stop")
    } else {
        Ok(diverged)
    }
}

async fn read(client: &Client, cluster: String, name: &str, id: TopicId) -> ApiResult<Side> {
    let reading = async {
        let topic = partition_leaders::topic(client, name).await?;
        let logs = partition_leaders::log_ends(client, name, &topic.partitions).await?;
        let configs = topic_configs::source::read(client, name).await?;
        let configs = configs.into_iter().map(|(key, config)| (key, config.value)).collect();
        Ok(id.may_match(topic.topic_id.as_bytes()).then_some(Side { logs, configs }))
    };
    let unreachable = |error: kafka::Error| PreflightError::Unreachable {
        cluster: cluster.clone(),
        message: error.to_string(),
    };
    let side = within(CHECK_TIMEOUT, cluster.clone(), async { reading.await.map_err(unreachable) }).await?;
    side.ok_or_else(|| {
        ApiError::conflict(format!("topic '{name}' on {cluster} was deleted and created again"))
    })
}

fn plan(diverged: &BTreeMap<u32, i64>, own: &Side, source: &Side) -> Result<Vec<RepairedPartition>, String> {
    let plan_one = |(&partition, &diverged_at): (&u32, &i64)| {
        let logs = own.logs.get(&(partition as i32)).zip(source.logs.get(&(partition as i32)));
        let (own, source) =
            logs.ok_or_else(|| format!("one of the two topics has no partition {partition}"))?;
        let end = own
            .known_end()
            .ok_or_else(|| format!("partition {partition} is being written, or a replica lags"))?;
        Ok(RepairedPartition {
            partition,
            log_start_offset: own.start_offset,
            diverged_offset: diverged_at.max(own.start_offset).min(end),
            log_end_offset: end,
            source_start_offset: source.start_offset,
            source_end_offset: source.high_watermark,
            is_emptied: false,
        })
    };
    diverged.iter().map(plan_one).collect()
}

/// Says why the topic must not do without the history of these partitions.
fn obstacle(
    catalog: &Catalog,
    link: &Link,
    mirror: &MirrorTopic,
    sides: [&Side; 2],
    partitions: &[RepairedPartition],
) -> Option<&'static str> {
    let has_older_records = partitions.iter().any(|found| found.log_start_offset < found.source_start_offset);
    let keeps_more = mirror.delayed.since_ms().is_some() || !overrides::shown(&mirror.configs).is_empty();
    let capabilities = catalog.capabilities.get(&link.destination_cluster_id);
    if mirror.cut.staging_topic.is_some() || mirror.transactions != Transactions::Unseen {
        Some("it has transactions, which an emptied partition would split")
    } else if has_older_records && keeps_more {
        Some("a delay or an override keeps records in it that the source has deleted")
    } else if capabilities.is_some_and(|known| known.lacks(Capability::ProducerState)) {
        Some("the destination does not report its producers")
    } else {
        sides.into_iter().find_map(|side| need_for_history(&side.configs))
    }
}

async fn observe_deletion(destination: &Client, topic: &str, partitions: &mut [RepairedPartition]) {
    while partitions.iter().any(|partition| partition.is_ready() && !partition.is_emptied) {
        sleep(POLL_INTERVAL).await;
        let Ok(found) = partition_leaders::topic(destination, topic).await else { continue };
        let Ok(logs) = partition_leaders::log_ends(destination, topic, &found.partitions).await else {
            continue;
        };
        for partition in partitions.iter_mut().filter(|partition| partition.is_ready()) {
            let log = logs.get(&(partition.partition as i32));
            partition.is_emptied = log.is_some_and(|log| log.start_offset >= partition.log_end_offset);
        }
    }
}
