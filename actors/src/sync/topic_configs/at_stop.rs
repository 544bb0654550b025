//! The last rounds of the topic config sync, for a set of stopping mirrors.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use catalog::MirrorTopic;
use data_path::clusters::log_offsets::Unreadable;
use data_path::clusters::log_sizes;
use data_path::clusters::topic_configs::source::assumed;
use data_path::config::topic::left_out::Reason;
use data_path::config::topic::{Changes, Values, delay, values_at_stop};
use data_path::support::concurrency::together;
use tokio::time::timeout;

use super::check::{ReadTopics, TopicChecker, TopicState};
use super::findings::NextStep;
use super::outcome::ConfigSyncOutcome;
use super::read::{self, describe_topics};
use super::{
    ConfigPair, ConfigSyncRound, Configs, TOPICS_PER_REQUEST, extra_partitions_error, unknown_keys_error,
};
use crate::sync::SyncWriter;
use crate::sync::problems;
use crate::sync::side::Side;
use crate::sync::stop_set::{ByTopic, StopSet};
use crate::sync::wait::Wait;

const UNRECORDED: Wait = Wait::Step("the last check of the topic to be recorded");
const PAUSED: &str =
    "the link was paused, so the final sync of topic configs, group offsets and ACLs was skipped";

/// A mirror whose last check is recorded.
pub struct CheckedTopic {
    pub mirror: Arc<MirrorTopic>,
    /// The source's values of the held configs, or `None` if the source topic was not read.
    pub held_at_source: Option<Values>,
    pub destination: Result<Configs, Unreadable>,
    /// The synced configs that lack only a permission.
    pub unauthorized: Changes,
    pub remarks: Vec<String>,
}

struct Topic {
    mirror: Arc<MirrorTopic>,
    source: Option<TopicState>,
    destination: Result<TopicState, Unreadable>,
    /// True if `destination` must be read.
    is_outdated: bool,
    unauthorized: Changes,
    remarks: Vec<String>,
    wait: Option<Wait>,
}

/// Syncs promoted mirrors that still run. The catalog then has the held configs, and the stop needs no source.
/// An error of a single topic does not hold its promotion, because the stop reports it.
pub async fn sync_before_fence(set: &StopSet<'_>) -> ByTopic<()> {
    let context = set.context;
    let Some(link) = context.applied_link() else { return set.all(&Err(UNRECORDED)) };
    let include = settings::topic::synced_topic_configs(&link.configs);
    let writer = SyncWriter::Sync(context.clone());
    let mut results = ByTopic::new();
    for chunk in set.mirrors.chunks(TOPICS_PER_REQUEST) {
        let outcome = round(set, &include, &writer).run(&Vec::from_iter(chunk)).await;
        for mirror in chunk {
            let result = match &outcome.interruption {
                Some(cause) => Err(Wait::Configs(cause.clone())),
                None if outcome.postponed.contains(&mirror.name) => Err(UNRECORDED),
                None => Ok(()),
            };
            results.insert(mirror.name.clone(), result);
        }
    }
    results
}

/// Checks fenced mirrors for the last time. With `follows_source`, it first gives them the source's synced configs.
/// The source is read only if there is a `source_limit`, and only until a request exceeds it.
pub async fn check(
    set: &StopSet<'_>,
    source_limit: Option<Duration>,
    follows_source: bool,
) -> ByTopic<CheckedTopic> {
    match try_check(set, source_limit, follows_source).await {
        Ok(checked) => checked,
        Err(wait) => set.mirrors.iter().map(|mirror| (mirror.name.clone(), Err(wait.clone()))).collect(),
    }
}

async fn try_check(
    set: &StopSet<'_>,
    source_limit: Option<Duration>,
    follows_source: bool,
) -> Result<ByTopic<CheckedTopic>, Wait> {
    // An upstream mirror may stop while the source's configs are read, so this catalog is from before the read.
    let applied = set.context.catalog.applied();
    let link = applied.catalog.links.get(&set.context.link).ok_or(UNRECORDED)?;
    let include = settings::topic::synced_topic_configs(&link.configs);
    let mut keys = BTreeSet::from_iter(read::keys(&include));
    keys.extend(set.mirrors.iter().flat_map(|mirror| mirror.replaced_configs.keys()).map(String::as_str));
    keys.insert(log_sizes::TIERED);
    let keys = Vec::from_iter(keys);
    let mut topics: Vec<Topic> = set.mirrors.iter().map(Topic::unread).collect();
    let (sources, read) =
        tokio::join!(read_sources(set, &keys, source_limit), read_mirrors(set, &keys, &mut topics));
    read?;
    for (topic, source) in topics.iter_mut().zip(sources) {
        if !topic.mirror.may_have_recreated_source() {
            topic.source = source;
        }
    }
    if follows_source && link.is_paused() {
        topics.iter_mut().for_each(|topic| topic.remarks.push(PAUSED.into()));
    } else if follows_source {
        record(set, &include, &mut topics, NextStep::Sync).await;
        for chunk in topics.chunks_mut(TOPICS_PER_REQUEST) {
            sync(set, &include, chunk).await?;
        }
        read_mirrors(set, &keys, &mut topics).await?;
    }
    record(set, &include, &mut topics, NextStep::Stop).await;
    let mut results = ByTopic::new();
    for Topic { mirror, source, destination, unauthorized, mut remarks, wait, .. } in topics {
        remarks.extend(delay::remark_at_stop(&mirror));
        // The configs that stand in for those of a source without DescribeConfigs say nothing about the held configs.
        let held_at_source = source.filter(|(configs, _)| *configs != assumed()).map(|(configs, _)| {
            let upstream = applied
                .catalog
                .routes()
                .holder_of_configs(link, &mirror.source_topic)
                .map(|holder| holder.overridden_source_configs.clone());
            upstream.unwrap_or_else(|| values_at_stop(&configs))
        });
        let destination = destination.map(|(configs, _)| configs);
        let checked = CheckedTopic { mirror, held_at_source, destination, unauthorized, remarks };
        results.insert(checked.mirror.name.clone(), wait.map_or(Ok(checked), Err));
    }
    Ok(results)
}

impl Topic {
    fn unread(mirror: &Arc<MirrorTopic>) -> Self {
        Self {
            mirror: mirror.clone(),
            source: None,
            destination: Err(Unreadable::Unlisted),
            is_outdated: true,
            unauthorized: Changes::new(),
            remarks: Vec::new(),
            wait: None,
        }
    }
}

fn checker<'a>(set: &StopSet<'a>) -> TopicChecker<'a> {
    TopicChecker { clusters: &set.context.clusters, catalog: &*set.context.catalog, link: &set.context.link }
}

fn round<'a>(
    set: &StopSet<'a>,
    include: &'a BTreeSet<String>,
    writer: &'a SyncWriter,
) -> ConfigSyncRound<'a> {
    let TopicChecker { clusters, catalog, link } = checker(set);
    ConfigSyncRound { clusters, locks: &set.context.locks, catalog, link, include, writer }
}

/// Returns the sources in the order of the set, up to the first request that fails.
async fn read_sources(set: &StopSet<'_>, keys: &[&str], limit: Option<Duration>) -> Vec<Option<TopicState>> {
    let mut sources = Vec::new();
    let Some(limit) = limit else { return sources };
    for chunk in set.mirrors.chunks(TOPICS_PER_REQUEST) {
        let Ok(Ok(found)) = timeout(limit, checker(set).read_sources(chunk, keys)).await else { break };
        sources.extend(found.into_iter().map(Result::ok));
    }
    sources
}

async fn read_mirrors(set: &StopSet<'_>, keys: &[&str], topics: &mut [Topic]) -> Result<(), Wait> {
    let mut outdated: Vec<&mut Topic> = topics.iter_mut().filter(|topic| topic.is_outdated).collect();
    for chunk in outdated.chunks_mut(TOPICS_PER_REQUEST) {
        let names: Vec<&str> = chunk.iter().map(|topic| &*topic.mirror.name).collect();
        let described = describe_topics(set.context.clusters.destination(), &names, keys).await;
        let described = described.map_err(|error| Wait::for_cluster(Side::Destination, error))?;
        for topic in chunk {
            topic.destination = described.topic(&topic.mirror.name, topic.mirror.destination_topic_id);
            topic.is_outdated = false;
        }
    }
    Ok(())
}

async fn record(set: &StopSet<'_>, include: &BTreeSet<String>, topics: &mut [Topic], next: NextStep) {
    for chunk in topics.chunks_mut(TOPICS_PER_REQUEST) {
        let mut read = Vec::new();
        for Topic { mirror, source, destination, .. } in chunk.iter().filter(|topic| topic.wait.is_none()) {
            // The release of the held configs reports a topic that cannot be described.
            let Ok(destination) = destination else { continue };
            read.push(ReadTopics { mirror, source: source.as_ref(), destination });
        }
        let unrecorded = checker(set).record(&read, include, next).await;
        for topic in chunk {
            match checker(set).current(&[&topic.mirror]).pop() {
                Some(current) if !unrecorded.contains(&current.name) => topic.mirror = current,
                _ => topic.wait = Some(UNRECORDED),
            }
        }
    }
}

async fn sync(set: &StopSet<'_>, include: &BTreeSet<String>, topics: &mut [Topic]) -> Result<(), Wait> {
    let writer = SyncWriter::Stop(set.gate.clone());
    let round = &round(set, include, &writer);
    let remark = |message: &str| format!("the last sync of topic configs: {message}");
    // The changes start together, so they share their requests.
    let mut changes = Vec::new();
    for topic in topics.iter_mut().filter(|topic| topic.wait.is_none()) {
        let Some(source) = topic.source.clone() else { continue };
        let Ok(destination) = topic.destination.clone() else { continue };
        let pair = ConfigPair::new(include, &topic.mirror.replaced_configs, source, destination);
        let errors = [
            unknown_keys_error(include, &pair.source, &pair.destination),
            extra_partitions_error(pair.partitions()),
        ];
        topic.remarks.extend(errors.iter().flatten().map(|error| remark(&error.detail)));
        changes.push(async move { (round.apply_differences(&topic.mirror, Ok(pair)).await, topic) });
    }
    let mut to_read_back = BTreeMap::new();
    for (result, topic) in together(changes).await {
        match result {
            Err(error) => topic.wait = Some(Wait::Configs(error.detail)),
            Ok(None) => topic.wait = Some(Wait::Gate),
            Ok(Some(altered)) if altered.reasons.values().any(Reason::is_unauthorized) => {
                topic.unauthorized = altered.changes;
                topic.unauthorized.retain(|key, _| !data_path::config::topic::is_held(key));
            }
            Ok(Some(altered)) => {
                let retriable = altered.reasons.values().find(|reason| reason.is_retriable());
                topic.wait = retriable.map(|reason| Wait::Configs(reason.to_string()));
                topic.is_outdated = !altered.accepted().is_empty();
                to_read_back.insert(topic.mirror.name.to_string(), altered);
            }
        }
    }
    let mut outcome = ConfigSyncOutcome::default();
    round.read_back(&to_read_back, BTreeMap::new(), &mut outcome).await;
    let errors = problems::by_topic(&outcome.errors);
    for topic in topics {
        topic.remarks.extend(errors.get(&topic.mirror.name).map(|error| remark(&error.detail)));
    }
    outcome.interruption.map_or(Ok(()), |cause| Err(Wait::Configs(cause)))
}
