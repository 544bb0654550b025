//! Polls a cluster to measure how much its clients write. It uses log sizes, or high watermarks if Lockstep
//! may not read the sizes.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use catalog::{Catalog, Link, MirrorStatus, MirrorTopic};
use futures_util::future::join_all;
use kafka::api::fetch::TopicPartition;
use kafka::api::{log_dirs, offsets};
use kafka::{Client, Error, Metadata};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::accounts::Lane;
use super::log_growth::{LogGrowth, ObservedWrites, PartitionSizes, Replicas, SizeUnit};
use super::logins::{FleetLogins, Member};
use super::shares::Shares;
use super::watch_list::{PARTITIONS_PER_STEP, WatchList, Watched};
use super::{End, GovernorShared, REFRESH_INTERVAL, capacity};
use crate::status::flow::ClientActivity;

/// An unlimited node polls at this interval, or new clients would compete with it for more than a second or two.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A limited node polls at this interval, or its probes and the clients' rate would be too old to steer by.
const LIMITED_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The second poll and the check for a backlog come this soon, or a node would stay limited or unwatched for a whole interval.
const FIRST_POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The interval of a busy node grows only up to this, or a very large cluster's clients would go unnoticed for minutes.
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(10);
/// An idle node still polls a destination at this interval, or the metric of the clients' writes would never change.
const IDLE_POLL_INTERVAL: Duration = Duration::from_secs(60);
/// The topics are refreshed this soon while they lack a new mirror, or the node's shares would ignore its partition leaders.
const NEW_TOPIC_REFRESH_INTERVAL: Duration = Duration::from_secs(2);
/// A refused or oversized request is repeated after this time, or every poll would repeat it or miss a new grant for good.
const SIZES_RETRY_WAIT: Duration = Duration::from_secs(60);
/// One request asks for at most this many high watermarks, or its response could exceed the size limit.
const OFFSETS_PER_REQUEST: usize = 2_000;

/// The state that is kept between polls.
#[derive(Default)]
struct TrafficPoller {
    watch_list: WatchList,
    /// The member whose client last read log sizes, or was last asked for high watermarks.
    working: Option<u64>,
    /// The time until which the poller reads high watermarks instead of log sizes.
    offsets_until: Option<Instant>,
    topics: Option<(Instant, Metadata)>,
    lacks_mirror: bool,
}

/// Polls the cluster forever, and gives the governor the clients' activity and this node's share.
pub(super) async fn poll_forever(shared: &GovernorShared) {
    let mut poller = TrafficPoller::default();
    let mut growth = LogGrowth::new(shared.end);
    // The size of the next poll. A failed poll leaves it unchanged, because it may have cost the brokers as much.
    let mut partitions = 0;
    let mut fleet_logins = FleetLogins::new(shared.end);
    while shared.end == End::Source && shared.state.lock().is_idle() {
        tokio::time::sleep(FIRST_POLL_INTERVAL).await;
    }
    for count in 0..u64::MAX {
        let mut pause_min = Duration::ZERO;
        let applied = shared.catalog.watch().borrow().clone();
        let mut writes = None;
        let links: Vec<&Link> = links(shared, &applied.catalog).collect();
        let members = shared.logins.lock().distinct();
        if let Some(first) = members.first() {
            let is_busy = !shared.state.lock().is_idle();
            if is_busy {
                shared.quotas_wanted.notify_one();
                probe_brokers(shared).await;
            }
            fleet_logins.refresh(&applied.catalog, &links, &first.client).await;
            let watched = poller.watch_list.due(shared.now());
            writes = match poller.poll(&members, &watched).await {
                Ok((unit, sizes, replicas)) => {
                    let now = shared.now();
                    let mirrors = mirrors(applied.catalog.routes().arriving_at(&shared.cluster_id));
                    poller.lacks_mirror = mirrors.iter().any(|topic| poller.leader_of(topic, 0).is_none());
                    if watched.is_none() {
                        poller.watch_list.record_full_poll(now, unit, &sizes, &mirrors);
                    }
                    partitions = poller.watch_list.due(now).map_or(sizes.len(), |next| next.len());
                    growth.record(now, unit, sizes, &replicas, &mirrors)
                }
                Err(error) => {
                    tracing::debug!(cluster = %shared.cluster_id, %error, "cannot measure the client traffic of the cluster");
                    if matches!(error, Error::ListTooLarge { .. }) {
                        tracing::warn!(cluster = %shared.cluster_id, %error, "catch-up throttling assumes that clients write");
                        pause_min = SIZES_RETRY_WAIT;
                    }
                    growth.reset();
                    Some(ObservedWrites { clients: ClientActivity::Unknown, mirrored: None, by_broker: None })
                }
            };
        }
        let configured = configured_capacity(shared, &applied.catalog);
        let leader_of = |mirror: &MirrorTopic, partition| match shared.end {
            End::Source => poller.leader_of(&mirror.source_topic, partition),
            End::Destination => poller.leader_of(&mirror.name, partition),
        };
        let shares_of =
            |links: Vec<&Link>| Shares::by_partitions(links.into_iter(), shared.catalog.node(), leader_of);
        let principals = shared.state.lock().accounts.principals().clone();
        let by_principal = fleet_logins.group(&applied.catalog, &links, &members, &principals);
        let of_principals =
            by_principal.into_iter().map(|(principal, links)| (principal, shares_of(links))).collect();
        let of_fleet = shares_of(links);
        let has_clients = {
            let mut state = shared.state.lock();
            state.record_poll(shared.now(), writes.as_ref(), of_fleet, of_principals, configured);
            state.has_clients(shared.now())
        };
        let every = if has_clients { LIMITED_POLL_INTERVAL } else { POLL_INTERVAL };
        let every = every * ((partitions / PARTITIONS_PER_STEP) as u32 + 1);
        let pause = if count == 0 { FIRST_POLL_INTERVAL } else { every.min(POLL_INTERVAL_MAX) };
        drop(applied);
        let polled_at = Instant::now();
        tokio::time::sleep(pause.max(pause_min)).await;
        // The first measurement lifts the limit of a new governor.
        if count > 1 {
            wait_for_backlog(shared, polled_at, configured, partitions).await;
        }
    }
}

/// Times a request without work at each broker that a principal uses, with that principal's own login and route. The
/// poll that follows reports any failure.
async fn probe_brokers(shared: &GovernorShared) {
    let lanes = shared.state.lock().accounts.lanes_in_use(shared.now());
    let probe = |lane: Lane| async move {
        let Some(client) = shared.logins.lock().client_of(lane.login).cloned() else { return };
        let Ok(connection) = client.control(lane.broker).await else { return };
        let sent_at = Instant::now();
        if connection.muted_until().is_none() && connection.heartbeat().await.is_ok() {
            let latency = sent_at.elapsed();
            let logins = shared.logins.lock();
            // The login's last link may have stopped in the meantime.
            if logins.client_of(lane.login).is_some() {
                shared.state.lock().record_probe(shared.now(), lane, latency);
            }
        }
    };
    join_all(lanes.into_iter().map(probe)).await;
}

/// Returns the links at whose end the governor's cluster is.
fn links<'a>(shared: &'a GovernorShared, catalog: &'a Catalog) -> impl Iterator<Item = &'a Link> {
    catalog.links.values().map(|link| &**link).filter(|link| match shared.end {
        End::Source => link.source_cluster_id == shared.cluster_id,
        End::Destination => link.destination_cluster_id == shared.cluster_id,
    })
}

/// The configured capacity limits only writes.
fn configured_capacity(shared: &GovernorShared, catalog: &Catalog) -> Option<u64> {
    capacity::configured(catalog, &shared.cluster_id).filter(|_| shared.end == End::Destination)
}

/// Waits while this node sends next to nothing, because the budget limits nothing then. The node still polls a destination
/// now and then, for the metric of the clients' writes.
async fn wait_for_backlog(
    shared: &GovernorShared,
    polled_at: Instant,
    configured: Option<u64>,
    partitions: usize,
) {
    let steps = partitions.div_ceil(PARTITIONS_PER_STEP).max(1) as u32;
    let manager_interval = (POLL_INTERVAL_MAX * steps).min(IDLE_POLL_INTERVAL);
    while shared.state.lock().is_idle() {
        let applied = shared.catalog.applied();
        if configured_capacity(shared, &applied.catalog) != configured {
            return;
        }
        let manages = |link: &Link| link.manager.named().is_none_or(|node| node == shared.catalog.node());
        let is_manager = applied.catalog.routes().arriving_at(&shared.cluster_id).any(manages);
        let interval = if is_manager { manager_interval } else { IDLE_POLL_INTERVAL };
        if shared.end == End::Destination && polled_at.elapsed() >= interval {
            return;
        }
        tokio::time::sleep(FIRST_POLL_INTERVAL).await;
    }
}

impl TrafficPoller {
    /// The poller knows the partition leaders only while it reads high watermarks.
    fn leader_of(&self, topic: &str, partition: i32) -> Option<i32> {
        let (_, metadata) = self.topics.as_ref()?;
        metadata.topics.get(topic)?.as_ref().ok()?.partitions.get(&partition)?.leader
    }

    /// Returns the size of each partition from the first client that works, or else the last error. The client of the
    /// last poll goes first, and high watermarks are read only if no client can read log sizes.
    async fn poll(
        &mut self,
        members: &[Member],
        watched: &Watched,
    ) -> Result<(SizeUnit, PartitionSizes, Replicas), Error> {
        let is_refused = self.offsets_until.is_some_and(|until| Instant::now() < until);
        let mut attempts = VecDeque::new();
        for member in members {
            match self.working == Some(member.number) {
                true if is_refused => attempts.push_front((member, SizeUnit::Offsets)),
                true => attempts.push_front((member, SizeUnit::Bytes)),
                false => attempts.push_back((member, SizeUnit::Bytes)),
            }
        }
        let mut last_error = Error::UnknownBroker(-1);
        while let Some((member, unit)) = attempts.pop_front() {
            let result = match unit {
                SizeUnit::Bytes => sizes(&member.client, watched).await,
                SizeUnit::Offsets => {
                    // Each user may describe other topics.
                    if self.working.replace(member.number) != Some(member.number) {
                        self.topics = None;
                    }
                    self.high_watermarks(&member.client, watched).await.map(|sizes| (sizes, Replicas::new()))
                }
            };
            match result {
                Ok((sizes, replicas)) => {
                    if unit == SizeUnit::Bytes {
                        (self.working, self.offsets_until, self.topics) = (Some(member.number), None, None);
                    }
                    return Ok((unit, sizes, replicas));
                }
                Err(error) if unit == SizeUnit::Bytes && is_denied_or_unsupported(&error) => {
                    tracing::info!(%error, "cannot read log sizes; using high watermarks to detect client writes");
                    self.offsets_until = Some(Instant::now() + SIZES_RETRY_WAIT);
                    attempts.push_back((member, SizeUnit::Offsets));
                }
                Err(error) => last_error = error,
            }
        }
        Err(last_error)
    }

    async fn high_watermarks(&mut self, client: &Client, watched: &Watched) -> Result<PartitionSizes, Error> {
        let age_max = if self.lacks_mirror { NEW_TOPIC_REFRESH_INTERVAL } else { REFRESH_INTERVAL };
        let metadata = match self.topics.take().filter(|(at, _)| watched.is_some() || at.elapsed() < age_max)
        {
            Some(known) => known,
            None => (Instant::now(), client.metadata(None).await?),
        };
        let (_, found) = self.topics.insert(metadata);
        let mut by_leader: BTreeMap<i32, Vec<(TopicPartition, i32)>> = BTreeMap::new();
        for (name, topic) in &found.topics {
            let Ok(topic) = topic else { continue };
            let name: Arc<str> = name.as_str().into();
            for (&partition, partition_metadata) in topic.partitions.iter() {
                let key = TopicPartition { topic: name.clone(), partition };
                if let Some(leader) = partition_metadata.leader
                    && watched.as_ref().is_none_or(|watched| watched.contains(&key))
                {
                    by_leader.entry(leader).or_default().push((key, partition_metadata.leader_epoch));
                }
            }
        }
        let mut requests = JoinSet::new();
        for (leader, partitions) in by_leader {
            let client = client.clone();
            requests.spawn(async move {
                let connection = client.control(leader).await?;
                let mut found = Vec::new();
                for chunk in partitions.chunks(OFFSETS_PER_REQUEST) {
                    found.extend(offsets::high_watermarks(&connection, chunk).await?);
                }
                Ok(found)
            });
        }
        Ok(collect_responses(requests).await?.into_iter().collect())
    }
}

/// Returns the size of each partition's largest replica. A follower's log is never larger than the leader's
/// for long.
async fn sizes(client: &Client, watched: &Watched) -> Result<(PartitionSizes, Replicas), Error> {
    let mut requests = JoinSet::new();
    for broker in client.metadata(Some(&[])).await?.brokers.into_keys() {
        let client = client.clone();
        let watched = watched.clone();
        requests.spawn(async move {
            let sizes = log_dirs::sizes_of(&client.control(broker).await?, watched.as_deref()).await?;
            Ok(sizes.into_iter().map(|(partition, size)| (broker, partition, size)).collect())
        });
    }
    let mut largest = PartitionSizes::new();
    let mut replicas = Replicas::new();
    for (broker, partition, size) in collect_responses(requests).await? {
        replicas.entry(partition.clone()).or_default().push(broker);
        let known = largest.entry(partition).or_default();
        *known = size.max(*known);
    }
    Ok((largest, replicas))
}

/// Collects the results of the brokers that responded. Returns an error only if no broker did.
async fn collect_responses<T: 'static>(
    mut requests: JoinSet<Result<Vec<T>, Error>>,
) -> Result<Vec<T>, Error> {
    let mut results = Vec::new();
    let mut has_response = false;
    let mut last_error = None;
    while let Some(response) = requests.join_next().await {
        match response {
            Ok(Ok(reply)) => {
                results.extend(reply);
                has_response = true;
            }
            Ok(Err(error)) => {
                tracing::debug!(%error, "cannot read the log sizes or high watermarks of a broker");
                last_error = Some(error);
            }
            Err(_) => {}
        }
    }
    match last_error {
        Some(error) if !has_response => Err(error),
        _ => Ok(results),
    }
}

/// Returns true if retrying the request for log sizes cannot help, because it is not authorized or not
/// supported.
fn is_denied_or_unsupported(error: &Error) -> bool {
    matches!(error, Error::Broker { code, .. } if *code == kafka::ErrorCode::CLUSTER_AUTHORIZATION_FAILED)
        || matches!(error, Error::Unsupported { .. })
}

/// Returns the names of the fleet's mirror topics. Stopped mirrors are excluded, because clients write to
/// them.
fn mirrors<'a>(links: impl Iterator<Item = &'a Link>) -> BTreeSet<Arc<str>> {
    let mirrors = links.flat_map(|link| link.mirrors.values());
    mirrors
        .filter(|mirror| mirror.status != MirrorStatus::Stopped)
        .map(|mirror| mirror.name.clone())
        .collect()
}
