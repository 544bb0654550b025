//! What a mirror and its source are now, before they change places.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use catalog::command::NewMirror;
use catalog::fail_back::{FailBack, Way};
use catalog::{Catalog, Link, MirrorStatus, MirrorTopic, TopicId};
use kafka::client::{Client, Dial};
use kafka::offsets::LogEnds;
use kafka::topics::ConfigSource;
use kafka::{ConfigError, TopicMetadata};

use super::parting::{Pair, Side};
use super::{
    MirrorPlan, MirrorRequest, PreflightError, client_configs, configs_of, source_topic, topic_configs,
    unreachable,
};
use crate::partition::topic_partition;
use crate::setup::held_keys;
use crate::{leaders, many, settings, start};

/// A source that grows within it is refused at once. For writers that are slower, the promotion waits its own quiet time.
const QUIET_LOOK: Duration = Duration::from_secs(1);

/// Partitions of one topic: each holds a batch of either end, and topics are looked at by the dozen.
const COMPARED_AT_ONCE: usize = 16;
/// Below what the API allows for all of a topic, so that the way round is told.
const COMPARED_WITHIN: Duration = Duration::from_secs(15);

/// The mirror that has stopped, or is to, and the link that brings its source back.
#[derive(Clone, Copy)]
pub struct Sides<'a> {
    pub link: &'a Link,
    pub stopped: &'a MirrorTopic,
    pub back: &'a Link,
}

/// Links on which the source of the mirror can become one itself: they lead from its destination to its source, and
/// allow the name.
pub fn links_back<'a>(catalog: &'a Catalog, link: &Link, stopped: &MirrorTopic) -> Vec<&'a Arc<Link>> {
    let leads_back = |back: &&Arc<Link>| {
        back.source_cluster_id == link.destination_cluster_id
            && back.destination_cluster_id == link.source_cluster_id
            && stopped.source_topic.starts_with(back.prefix())
    };
    catalog.links.values().filter(leads_back).collect()
}

/// What to do in place of mirroring a topic over the one that it was mirrored from: that may hold the only copy of what its
/// mirror never got.
pub fn instead_of(catalog: &Catalog, link: &Link, plan: &MirrorPlan) -> Option<String> {
    let leads_there = |there: &&Arc<Link>| {
        there.source_cluster_id == link.destination_cluster_id
            && there.destination_cluster_id == link.source_cluster_id
    };
    let there = catalog.links.values().filter(leads_there).find(|there| {
        let mirror = there.mirrors.get(&*plan.source_topic);
        mirror.is_some_and(|mirror| {
            mirror.status == MirrorStatus::Stopped && *mirror.source_topic == *plan.mirror_topic
        })
    })?;
    let (topic, name, on) = (&plan.source_topic, &there.name, &there.destination);
    Some(format!(
        "it was the source of mirror topic '{topic}' of link '{name}', which has stopped, and may have what that never got. \
         'lockstep mirror reverse-and-start {topic} --link {name} --cluster {on}' makes it the mirror if it has no more; \
         'truncate-and-restore' counts what only it has, exports that if wanted, and mirrors it anew"
    ))
}

/// What a link that leads back is between.
pub struct Clusters {
    source: Client,
    destination: Client,
}

impl Clusters {
    /// # Errors
    /// A cluster of `back` isn't registered, or can't be dialled as it is.
    pub fn new(dial: Arc<dyn Dial>, catalog: &Catalog, back: &Link) -> Result<Self, ConfigError> {
        let (source, destination) = client_configs(catalog, back)?;
        let source = Client::of_cluster(source, dial.clone(), back.source_cluster_id.clone());
        let destination = Client::of_cluster(destination, dial, back.destination_cluster_id.clone());
        Ok(Self { source, destination })
    }
}

/// What is asked for.
#[derive(Clone, Copy, Debug)]
pub struct Wish {
    pub way: Way,
    /// Of a restore: whether both logs are read to find where they part. Otherwise that is where mirroring ended.
    pub compares: bool,
}

/// What is to be asked of the catalog, and what would be lost by it.
#[derive(Clone, Debug)]
pub struct Planned {
    pub asked: FailBack,
    /// Of a topic that is to be mirrored anew. Index is the partition.
    pub overlaps: Vec<Overlap>,
}

/// A partition of the topic that was the source, beside the one that it is to be mirrored from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Overlap {
    pub log_start: i64,
    /// Its records below and above these offsets aren't in the other.
    pub mirrored: Range<i64>,
}

/// Looks at both topics; what is asked of the catalog then holds only as long as the former source ends there.
///
/// # Errors
/// [`PreflightError`]: what stands in the way.
pub async fn plan(
    clusters: &Clusters,
    sides: Sides<'_>,
    Wish { way, compares }: Wish,
) -> Result<Planned, PreflightError> {
    let Clusters { source, destination } = clusters;
    let Sides { link, stopped, back } = sides;
    let source_name = format!("cluster '{}'", link.destination);
    let destination_name = format!("cluster '{}'", back.destination);

    let new = source_topic(source, &source_name, &stopped.name).await?;
    check_id(&new, stopped.destination_topic_id, &stopped.name, &source_name)?;
    let old = source_topic(destination, &destination_name, &stopped.source_topic).await?;
    check_id(&old, stopped.source_topic_id, &stopped.source_topic, &destination_name)?;
    let logs = logs(destination, &destination_name, &stopped.source_topic, &old).await?;
    if stopped.status != MirrorStatus::Stopped {
        tokio::time::sleep(QUIET_LOOK).await;
        let later = self::logs(destination, &destination_name, &stopped.source_topic, &old).await?;
        if let Some(message) = growth(&logs, &later) {
            let topic = stopped.source_topic.to_string();
            return Err(PreflightError::NotQuiet { topic, cluster: destination_name, message });
        }
    }
    let ends = known_ends(&logs, &destination_name, &stopped.source_topic)?;
    let configs = match way {
        Way::Reverse => BTreeMap::new(),
        Way::Restore => own_configs(destination, &destination_name, &stopped.source_topic, back).await?,
    };
    let request = MirrorRequest {
        source_topic: stopped.name.to_string(),
        mirror_topic: stopped.source_topic.to_string(),
        replication_factor: old.partitions.values().next().map(|partition| partition.replicas.len() as i16),
        configs,
        adopt: false,
    };
    let include = settings::synced_topic_configs(&back.configs);
    // Until it has stopped, a mirror may have borrowed some; it ends with its source's.
    let found = match stopped.status {
        MirrorStatus::Stopped => configs_of(source, &source_name, &stopped.name).await?,
        _ => configs_of(destination, &destination_name, &stopped.source_topic).await?,
    };
    let mirror = NewMirror {
        mirror: back.key(&stopped.source_topic),
        source_topic: stopped.name.clone(),
        source_topic_id: TopicId(*new.topic_id.as_bytes()),
        partitions: match way {
            // Those that were added to the new source since are followed, as any.
            Way::Reverse => ends.len() as u32,
            Way::Restore => new.partitions.len() as u32,
        },
        replication_factor: request.replication_factor,
        configs: topic_configs(&found, &request, &include)?,
    };
    if way == Way::Reverse {
        super::configs::check_reversal(
            destination,
            &destination_name,
            &stopped.source_topic,
            &mirror.configs,
        )
        .await?;
    }
    let overlaps = match way {
        Way::Reverse => Vec::new(),
        Way::Restore => {
            let new_logs = self::logs(source, &source_name, &stopped.name, &new).await?;
            let found = [(&old, &logs[..]), (&new, &new_logs[..])];
            overlaps(clusters, sides, found, start::is_compacted(&mirror.configs), compares).await?
        }
    };
    let asked = FailBack {
        stopped: link.key(&stopped.name),
        producer: stopped.producer,
        way,
        topic_id: TopicId(*old.topic_id.as_bytes()),
        ends,
        mirror,
        is_paused: false,
    };
    Ok(Planned { asked, overlaps })
}

/// Of each partition of the former source, as it and the new one were found.
async fn overlaps(
    Clusters { source, destination }: &Clusters,
    Sides { stopped, back, .. }: Sides<'_>,
    [(old, old_logs), (new, new_logs)]: [(&TopicMetadata, &[LogEnds]); 2],
    is_compacted: bool,
    compares: bool,
) -> Result<Vec<Overlap>, PreflightError> {
    let overlap = |(index, log): (usize, &LogEnds)| {
        let (log_start, log_end) = (log.start_offset, log.end_offset);
        let ended = stopped.stop.as_ref().and_then(|stop| stop.ends.get(index));
        let mirrored = ended.zip(new_logs.get(index)).map_or(0..0, |(ended, new)| {
            new.start_offset.max(stopped.begins(index))..ended.records_end.min(new.high_watermark)
        });
        let side =
            |name, client, topic, at| Side { name, client, topic, at: topic_partition(at, index as u32) };
        let pair = Pair {
            former: side("former source", destination, old, &stopped.source_topic),
            mirror: side("new source", source, new, &stopped.name),
            shared: mirrored.start.max(log_start)..mirrored.end.min(log_end),
            is_compacted,
        };
        async move {
            let end = if compares && !pair.shared.is_empty() { pair.parts_at().await? } else { mirrored.end };
            Ok(Overlap { log_start, mirrored: mirrored.start..end })
        }
    };
    let found = many::each(COMPARED_AT_ONCE, old_logs.iter().enumerate().map(overlap).collect());
    let found = tokio::time::timeout(COMPARED_WITHIN, found).await;
    let found =
        found.unwrap_or_else(|_| Err(format!("the two logs weren't compared within {COMPARED_WITHIN:?}")));
    found.map_err(|why| PreflightError::Unreachable {
        cluster: format!("source or destination of link '{}'", back.name),
        message: format!(
            "{why}; if that stays so, --skip-comparison counts from where mirroring ended, and misses what the source took in \
             place of records that it lost"
        ),
    })
}

/// Between two looks, in words.
fn growth(before: &[LogEnds], later: &[LogEnds]) -> Option<String> {
    let grown = before.iter().zip(later).map(|(before, later)| later.end_offset - before.end_offset);
    let (partition, offsets) = grown.enumerate().find(|(_, offsets)| *offsets != 0)?;
    Some(format!(
        "partition {partition} grew by {offsets} offsets in {QUIET_LOOK:?}; stop its producers first"
    ))
}

/// Both topics are those that were mirrored.
fn check_id(found: &TopicMetadata, id: TopicId, topic: &str, cluster: &str) -> Result<(), PreflightError> {
    if id.is_none() || found.topic_id.as_bytes() == &id.0 {
        return Ok(());
    }
    Err(PreflightError::TopicExists {
        topic: topic.to_owned(),
        cluster: cluster.to_owned(),
        message: "and is another one than was mirrored: delete the one that is to go, and create a mirror"
            .into(),
    })
}

async fn logs(
    client: &Client,
    cluster: &str,
    topic: &str,
    metadata: &TopicMetadata,
) -> Result<Vec<LogEnds>, PreflightError> {
    let logs = leaders::log_ends(client, topic, &metadata.partitions).await;
    let logs = logs.map_err(|error| unreachable(cluster, &error))?;
    let confirmed = leaders::confirm(client, topic, metadata).await;
    confirmed.map_err(|message| PreflightError::Unreachable { cluster: cluster.to_owned(), message })?;
    Ok(logs.into_values().collect())
}

fn known_ends(logs: &[LogEnds], cluster: &str, topic: &str) -> Result<Vec<i64>, PreflightError> {
    let known = |(index, log): (usize, &LogEnds)| {
        let message = || format!("the followers of {topic}[{index}] don't have all of it yet");
        log.known_end()
            .ok_or_else(|| PreflightError::Unreachable { cluster: cluster.to_owned(), message: message() })
    };
    logs.iter().enumerate().map(known).collect()
}

/// What was set on the topic itself, and neither follows a source nor is held: it is to have that again.
async fn own_configs(
    client: &Client,
    cluster: &str,
    topic: &str,
    back: &Link,
) -> Result<BTreeMap<String, String>, PreflightError> {
    let include = settings::synced_topic_configs(&back.configs);
    let found = configs_of(client, cluster, topic).await?;
    let is_kept = |key: &str| {
        !include.contains(key)
            && !super::ALWAYS.contains(&key)
            && !held_keys().any(|held| held == key)
            && !key.ends_with(".replication.throttled.replicas")
    };
    let kept = found.into_iter().filter(|(key, found)| found.source == ConfigSource::Topic && is_kept(key));
    Ok(kept.map(|(key, found)| (key, found.value)).collect())
}
