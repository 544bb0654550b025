//! Gathers fresh facts for the dry run of a stop and for `doctor`. Tasks and owners need some seconds to notice a
//! change, and a person who is about to stop a mirror should not decide on that older state.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use actors::lifecycle::auto_create::forecast::unseen_topics;
use actors::sync::acls::{denied_writes, patterns};
use actors::sync::group_offsets::stops::ahead::{self, GroupsAhead};
use actors::sync::visibility::List;
use actors::sync::{group_offsets, topic_configs};
use api_model::states::PartitionState;
use assessment::snapshot::FleetSnapshot;
use catalog::risks::{ObservedRisk, RiskChange, RiskKind};
use catalog::stop::StopKind;
use catalog::{Catalog, Link, MirrorKey, MirrorStatus, MirrorTopic};
use data_path::clusters::high_watermarks;
use data_path::clusters::log_offsets::Unreadable;
use data_path::config::link_size::LinkSize;
use kafka::Metadata;
use kafka::api::fetch::TopicPartition;
use tokio::time::{Instant, timeout_at};

use crate::api::Api;

/// A failover is urgent, and its source may be silent.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(3);
const PROMOTION_TIMEOUT: Duration = Duration::from_secs(10);
const NO_RESPONSE: &str = "no response in time";

pub(super) fn time_limit(kind: StopKind) -> Duration {
    if kind == StopKind::FailOver { FAILOVER_TIMEOUT } else { PROMOTION_TIMEOUT }
}

/// What the clusters have just responded.
#[derive(Default)]
pub struct Observations {
    pub risks: Vec<RiskChange>,
    /// The mirrors whose source topic could not be read.
    pub unreadable_sources: Vec<MirrorKey>,
    pub why_unreadable: BTreeMap<MirrorKey, Arc<str>>,
    /// The high watermarks of the sources of paused and failed mirrors, which their owners read only every few seconds.
    pub source_ends: BTreeMap<TopicPartition, i64>,
}

impl Observations {
    /// Adds the observations to the snapshot, and returns a copy of the link that has the observed risks.
    pub fn add_to(self, link: &Link, snapshot: &mut FleetSnapshot, now_ms: i64) -> Link {
        snapshot.unreadable_sources.extend(self.unreadable_sources);
        snapshot.why_unreadable.extend(self.why_unreadable);
        for (key, by_node) in &mut snapshot.mirrors {
            let Some(mirror) = link.mirrors.get(&key.topic) else { continue };
            let rows = by_node.values_mut().flat_map(|report| &mut report.partitions);
            for row in rows.filter(|row| row.state == PartitionState::Stopped) {
                let at =
                    TopicPartition { topic: mirror.source_topic.clone(), partition: row.partition as i32 };
                if let Some((end, known)) =
                    self.source_ends.get(&at).zip(row.source_end_offset).filter(|(end, known)| *end > known)
                {
                    row.lag = row.lag.map(|lag| lag + end - known);
                    row.source_end_offset = Some(*end);
                }
            }
        }
        let mut link = link.clone();
        link.record_risks(self.risks, now_ms);
        link
    }
}

/// Returns the link and the fleet's status, from which a stop of these mirrors is assessed.
pub async fn gather(
    api: &Api,
    catalog: &Catalog,
    link: &Link,
    mirrors: &[&MirrorTopic],
    kind: StopKind,
) -> (Link, FleetSnapshot) {
    let mut pairs: Vec<_> = mirrors.iter().map(|mirror| (link, *mirror)).collect();
    if kind == StopKind::FailOver {
        let rivals = mirrors.iter().flat_map(|mirror| catalog.routes().rivals(link, mirror));
        pairs.extend(rivals.filter(|hop| !hop.mirror.is_fenced()).map(|hop| (hop.link, hop.mirror)));
    }
    // Missing facts can refuse a promotion. A failover needs none, and must not wait for a lost node or source.
    let size = if kind == StopKind::Promote { LinkSize::of(link) } else { LinkSize::SMALL };
    let fleet = api.fleet.with_timeout_factor(size.factor());
    let mut snapshot = fleet.mirrors(catalog, &pairs).await;
    let running: Vec<_> =
        mirrors.iter().copied().filter(|mirror| mirror.status != MirrorStatus::Stopped).collect();
    let has_source = snapshot.link_view(link).is_none_or(|(_, view)| view.source_available);
    // The smaller factor keeps this limit below the minute for which the CLI waits.
    let limit = time_limit(kind) * size.urgent_factor();
    if running.is_empty() {
        // A promotion ends auto-create, which may not have seen the source's topics yet.
        let mut observed = Observations::default();
        if let (StopKind::Promote, true, Ok((source, destination))) =
            (kind, has_source, api.clients.both(catalog, link))
        {
            let unseen = unseen_topics((&source, &destination), (catalog, link), Instant::now() + limit);
            observed.risks.extend(Box::pin(unseen).await);
        }
        return (observed.add_to(link, &mut snapshot, api.clock.now_ms()), snapshot);
    }
    let observed = async {
        match has_source {
            true => Box::pin(observe(api, catalog, link, &running, Some(kind), Instant::now() + limit)).await,
            false => Observations::default(),
        }
    };
    let asks_source = has_source && kind == StopKind::Promote;
    let expanded = Box::pin(expanded_patterns(api, catalog, link, &running, asks_source, limit));
    let ahead = async {
        // A promotion compares the groups itself.
        let (StopKind::FailOver, Ok((source, destination))) = (kind, api.clients.both(catalog, link)) else {
            return GroupsAhead::default();
        };
        let source = has_source.then_some(&source);
        Box::pin(ahead::forecast(source, &destination, catalog, link, &running, Instant::now() + limit)).await
    };
    let (mut observed, expanded, ahead) = tokio::join!(biased; observed, expanded, ahead);
    if let Some(seen) = snapshot.links.get_mut(&link.id) {
        seen.group_states.get_or_insert_default().skipping.extend(ahead.skipping);
    }
    observed.risks.extend(ahead.risks);
    observed.risks.extend(expanded);
    (observed.add_to(link, &mut snapshot, api.clock.now_ms()), snapshot)
}

/// Returns the risks of the prefixed and wildcard grants that the stop would not create as patterns.
async fn expanded_patterns(
    api: &Api,
    catalog: &Catalog,
    link: &Link,
    mirrors: &[&MirrorTopic],
    asks_source: bool,
    limit: Duration,
) -> Vec<RiskChange> {
    // The link reports a config that is invalid.
    let Ok((source, destination)) = api.clients.both(catalog, link) else { return Vec::new() };
    let source = asks_source.then_some(source);
    let risks = patterns::forecast(source.as_ref(), &destination, catalog, link, mirrors, limit).await;
    risks.unwrap_or_else(|why| not_checked(mirrors, "ACLs", &why))
}

/// Asks the clusters about these running mirrors, and changes nothing. `stop` is `None` for `doctor`.
pub async fn observe(
    api: &Api,
    catalog: &Catalog,
    link: &Link,
    mirrors: &[&MirrorTopic],
    stop: Option<StopKind>,
    deadline: Instant,
) -> Observations {
    let unanswered = |why: &str| {
        let mut observed = compare_topics(link, mirrors, &Metadata::default());
        let why: Arc<str> = why.into();
        observed.why_unreadable.values_mut().for_each(|cause| cause.clone_from(&why));
        observed
    };
    let (source, destination) = match api.clients.both(catalog, link) {
        Ok(clients) => clients,
        Err(error) => return unanswered(&error.to_string()),
    };
    let names: Vec<&str> = mirrors.iter().map(|mirror| &*mirror.source_topic).collect();
    let metadata = match within(deadline - Instant::now(), source.metadata(Some(&names))).await {
        Ok(metadata) => metadata,
        Err(why) => return unanswered(&why),
    };
    let mut observed = compare_topics(link, mirrors, &metadata);
    let mut idle = Vec::new();
    for mirror in
        mirrors.iter().filter(|mirror| !link.is_mirroring(mirror) || mirror.first_failure().is_some())
    {
        for partition in 0..mirror.partitions.len() as i32 {
            idle.push((
                TopicPartition { topic: mirror.source_topic.clone(), partition },
                mirror.source_topic_id,
            ));
        }
    }
    match timeout_at(deadline, high_watermarks::of_partitions(&source, &metadata, idle.iter())).await {
        Ok(ends) => observed.source_ends = ends,
        Err(_) => return unanswered(NO_RESPONSE),
    }
    // Each of the next two checks leaves half of the time to those that follow.
    let topics =
        topic_configs::forecast((&source, &destination), (catalog, link), mirrors, stop, api.clock.now_ms());
    let topics = within((deadline - Instant::now()) / 2, Box::pin(topics)).await;
    observed.risks.extend(topics.unwrap_or_else(|why| not_checked(mirrors, "topic configs", &why)));
    let denies = denied_writes::forecast((&source, &destination), catalog, link, mirrors, stop.is_some());
    let denies = within((deadline - Instant::now()) / 2, Box::pin(denies)).await;
    observed.risks.extend(denies.unwrap_or_else(|why| not_checked(mirrors, "ACLs", &why)));
    observed.risks.extend(unseen_topics((&source, &destination), (catalog, link), deadline).await);
    if let Some(kind) = stop {
        observed.risks.extend(
            group_offsets::stops::forecast((&source, &destination), link, mirrors, kind, deadline).await,
        );
    }
    for list in [List::Groups, List::Topics] {
        observed.risks.extend(list.forecast(&source, link, deadline).await);
    }
    observed
}

async fn within<T, E: Display>(
    limit: Duration,
    read: impl Future<Output = Result<T, E>>,
) -> Result<T, String> {
    tokio::time::timeout(limit, read).await.map_err(|_| NO_RESPONSE)?.map_err(|error| error.to_string())
}

fn not_checked(mirrors: &[&MirrorTopic], subject: &str, why: &str) -> Vec<RiskChange> {
    let risk = ObservedRisk::new(format!(
        "the {subject} could not be read just now, so their risks are the last known: {why}"
    ));
    mirrors
        .iter()
        .map(|mirror| RiskChange::of_mirror(mirror, RiskKind::NotChecked, Some(risk.clone())))
        .collect()
}

/// Compares the mirrors with the source's metadata.
pub fn compare_topics(link: &Link, mirrors: &[&MirrorTopic], source: &Metadata) -> Observations {
    let mut observed = Observations::default();
    for mirror in mirrors {
        let (topic, why) = match source.topics.get(&*mirror.source_topic) {
            Some(Ok(topic)) if mirror.source_topic_id.may_match(topic.topic_id.as_bytes()) => {
                let lacks_leader = topic.partitions.values().any(|partition| partition.leader.is_none());
                (Some(topic), lacks_leader.then(|| "a partition has no leader".to_owned()))
            }
            Some(Ok(_)) => (None, Some(Unreadable::Recreated.to_string())),
            Some(Err(code)) => (None, Some(code.to_string())),
            None => (None, Some(Unreadable::Unlisted.to_string())),
        };
        if let Some(why) = why {
            observed.unreadable_sources.push(link.key(&mirror.name));
            observed.why_unreadable.insert(link.key(&mirror.name), why.into());
        }
        let at_source = topic.map_or(0, |topic| topic.partitions.len());
        let mirrored = mirror.partitions.len();
        if at_source > mirrored {
            let risk = ObservedRisk::new(format!(
                "the source has {at_source} partitions, and the mirror has {mirrored}"
            ));
            observed.risks.push(RiskChange::of_mirror(mirror, RiskKind::MissingPartitions, Some(risk)));
        }
    }
    observed
}
