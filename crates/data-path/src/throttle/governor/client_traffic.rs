//! Polls a cluster to measure how much its clients write. It uses log sizes, or high watermarks if Lockstep
//! may not read the sizes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use catalog::{Link, MirrorStatus, NodeId};
use kafka::api::fetch::TopicPartition;
use kafka::api::{log_dirs, offsets};
use kafka::{Client, Error, Metadata};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::log_growth::{LogGrowth, ObservedWrites, PartitionSizes, SizeUnit};
use super::watch_list::{WatchList, Watched};
use super::{GovernorShared, capacity};
use crate::status::flow::{Budget, ClientActivity};

/// The poll intervals: `POLL_INTERVAL` while mirroring is unlimited, and `POLL_INTERVAL_LIMITED` while
/// clients write or may write.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const POLL_INTERVAL_LIMITED: Duration = Duration::from_millis(500);
/// The first measurement needs two polls, and mirroring is limited until then.
const FIRST_POLL_INTERVAL: Duration = Duration::from_millis(200);
/// A poll costs the brokers work for each partition, so the interval grows by its base value for every this
/// many partitions.
const PARTITIONS_PER_INTERVAL: usize = 5_000;
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(10);
/// The poll interval of an idle node that manages no link to the cluster.
const IDLE_POLL_INTERVAL: Duration = Duration::from_secs(60);

/// A node that has sent less than this since its last poll counts as idle.
const IDLE_BYTES_MAX: u64 = 1024 * 1024;
/// The interval at which the list of topics is refreshed while log sizes are unavailable.
const TOPIC_REFRESH_INTERVAL: Duration = Duration::from_secs(10);
/// The delay before log sizes are requested again after a rejection. The permission may have been granted in
/// the meantime.
const SIZES_RETRY_WAIT: Duration = Duration::from_secs(60);

/// The maximum number of high watermarks in one request, which keeps the response within its size limit.
const OFFSETS_PER_REQUEST: usize = 2_000;

/// The state that is kept between polls.
#[derive(Default)]
struct TrafficPoller {
    growth: LogGrowth,
    watch_list: WatchList,
    /// The time until which the poller reads high watermarks instead of log sizes.
    offsets_until: Option<Instant>,
    topics: Option<(Instant, Metadata)>,
}

/// Polls the cluster forever, and updates the governor's client activity, share and spare capacity.
pub(super) async fn poll_forever(shared: &GovernorShared) {
    let mut poller = TrafficPoller::default();
    // The size of the next poll. A failed poll leaves it unchanged, because it may have cost the brokers as much.
    let mut partitions = 0;
    for count in 0u64.. {
        let mut pause_min = Duration::ZERO;
        let applied = shared.catalog.watch().borrow().clone();
        let links = || applied.catalog.routes().arriving_at(&shared.cluster_id);
        let mut mirrored = None;
        if let Some(client) = shared.client() {
            let watched = poller.watch_list.due(shared.now());
            let (unit, result) = poller.poll(&client, &watched).await;
            let writes = match result {
                Ok(sizes) => {
                    let now = shared.now();
                    let mirrors = mirrors(links());
                    if watched.is_none() {
                        poller.watch_list.record_full_poll(now, unit, &sizes, &mirrors);
                    }
                    partitions = poller.watch_list.due(now).map_or(sizes.len(), |next| next.len());
                    poller.growth.record(now, unit, sizes, &mirrors)
                }
                Err(error) => {
                    tracing::debug!(cluster = %shared.cluster_id, %error, "cannot measure the client traffic of the cluster");
                    if matches!(error, Error::ListTooLarge { .. }) {
                        tracing::warn!(cluster = %shared.cluster_id, %error, "catch-up throttling assumes that clients write");
                        pause_min = SIZES_RETRY_WAIT;
                    }
                    poller.growth.reset();
                    Some(ObservedWrites { clients: ClientActivity::Unknown, mirrored: None })
                }
            };
            if let Some(ObservedWrites { clients, mirrored: bytes }) = writes {
                mirrored = bytes;
                let mut state = shared.state.lock();
                state.clients = clients;
                state.pending_activity = Some(clients);
            }
        }
        let configured = capacity::configured(&applied.catalog, &shared.cluster_id);
        let shares = node_share(links(), shared.catalog.node());
        {
            let mut state = shared.state.lock();
            state.has_sent_markers = false;
            let sent = std::mem::take(&mut state.sent_since_poll);
            let share = shares.of_capacity(sent, mirrored);
            state.share = share.max(shares.even);
            let spare = capacity::spare_budget(configured, state.clients, share);
            state.set_spare_capacity(shared.now(), spare);
        }
        let is_unlimited = shared.state.lock().controller.budget() == Budget::Unlimited;
        let every = if is_unlimited { POLL_INTERVAL } else { POLL_INTERVAL_LIMITED };
        let every = every * ((partitions / PARTITIONS_PER_INTERVAL) as u32 + 1);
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

/// Waits while this node sends next to nothing, because the budget limits nothing then. The node still polls
/// now and then, for the metric of the clients' writes.
async fn wait_for_backlog(
    shared: &GovernorShared,
    polled_at: Instant,
    configured: Option<u64>,
    partitions: usize,
) {
    let steps = partitions.div_ceil(PARTITIONS_PER_INTERVAL).max(1) as u32;
    let manager_interval = (POLL_INTERVAL_MAX * steps).min(IDLE_POLL_INTERVAL);
    while is_idle(shared) {
        let applied = shared.catalog.applied();
        if capacity::configured(&applied.catalog, &shared.cluster_id) != configured {
            return;
        }
        let manages = |link: &Link| link.manager.named().is_none_or(|node| node == shared.catalog.node());
        let is_manager = applied.catalog.routes().arriving_at(&shared.cluster_id).any(manages);
        let interval = if is_manager { manager_interval } else { IDLE_POLL_INTERVAL };
        if polled_at.elapsed() >= interval {
            return;
        }
        tokio::time::sleep(FIRST_POLL_INTERVAL).await;
    }
}

fn is_idle(shared: &GovernorShared) -> bool {
    let state = shared.state.lock();
    state.sent_since_poll < IDLE_BYTES_MAX && !state.has_sent_markers
}

impl TrafficPoller {
    /// Returns the size of each partition, and the unit of the sizes.
    async fn poll(
        &mut self,
        client: &Client,
        watched: &Watched,
    ) -> (SizeUnit, Result<PartitionSizes, Error>) {
        if self.offsets_until.is_none_or(|until| Instant::now() >= until) {
            match sizes(client, watched).await {
                Err(error) if is_denied_or_unsupported(&error) => {
                    tracing::info!(%error, "cannot read log sizes; using high watermarks to detect client writes");
                    self.offsets_until = Some(Instant::now() + SIZES_RETRY_WAIT);
                }
                result => return (SizeUnit::Bytes, result),
            }
        }
        (SizeUnit::Offsets, self.high_watermarks(client, watched).await)
    }

    async fn high_watermarks(&mut self, client: &Client, watched: &Watched) -> Result<PartitionSizes, Error> {
        let metadata = match self
            .topics
            .take()
            .filter(|(at, _)| watched.is_some() || at.elapsed() < TOPIC_REFRESH_INTERVAL)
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
async fn sizes(client: &Client, watched: &Watched) -> Result<PartitionSizes, Error> {
    let mut requests = JoinSet::new();
    for broker in client.metadata(Some(&[])).await?.brokers.into_keys() {
        let client = client.clone();
        let watched = watched.clone();
        requests.spawn(async move {
            let sizes = log_dirs::sizes_of(&client.control(broker).await?, watched.as_deref()).await?;
            Ok(sizes.into_iter().collect())
        });
    }
    let mut largest = PartitionSizes::new();
    for (partition, size) in collect_responses(requests).await? {
        let known = largest.entry(partition).or_default();
        *known = size.max(*known);
    }
    Ok(largest)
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

/// A node's fraction of the cluster's spare throughput. A node without partitions gets all of it, which is
/// harmless because it sends nothing.
struct NodeShare {
    /// The node's fraction of the partitions that are mirrored to the cluster.
    by_partitions: f64,
    /// The fraction that the node would have if all owners had the same number of partitions.
    even: f64,
}

impl NodeShare {
    /// Returns the share of the configured capacity for a node that wrote `sent` of the `mirrored` bytes. The
    /// even share is not used here, because the nodes together would then exceed the capacity.
    fn of_capacity(&self, sent: u64, mirrored: Option<i64>) -> f64 {
        self.by_partitions.max(sent_fraction(sent, mirrored))
    }
}

fn node_share<'a>(links: impl Iterator<Item = &'a Link>, node: NodeId) -> NodeShare {
    let mut owned: BTreeMap<NodeId, usize> = BTreeMap::new();
    for link in links {
        let mirrors = link.mirrors.values().filter(|mirror| link.is_mirroring(mirror));
        let partitions =
            mirrors.flat_map(|mirror| &mirror.partitions).filter(|partition| partition.failure.is_none());
        for assignment in partitions.filter_map(|partition| partition.assignment.as_ref()) {
            *owned.entry(assignment.node).or_default() += 1;
        }
    }
    let Some(own_count) = owned.get(&node) else { return NodeShare { by_partitions: 1.0, even: 1.0 } };
    let all: usize = owned.values().sum();
    NodeShare { by_partitions: *own_count as f64 / all as f64, even: 1.0 / owned.len() as f64 }
}

/// Returns this node's fraction of the bytes written to the fleet's mirror topics. This lets a busy node use
/// the share of nodes that have nothing to mirror.
fn sent_fraction(sent: u64, mirrored: Option<i64>) -> f64 {
    mirrored.filter(|bytes| *bytes > 0).map_or(0.0, |bytes| (sent as f64 / bytes as f64).min(1.0))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::support::fixture::{self, HERE};

    #[test]
    fn a_nodes_share_follows_its_partition_count() {
        let (other, third) = (NodeId(9), NodeId(8));
        let owned = |node| fixture::owned_by(node, false);
        let one = fixture::link(&[("orders", vec![owned(other), owned(other), owned(other)])]);
        let two = fixture::link(&[("prices", vec![owned(other), owned(HERE)])]);
        let share = |links: &[&Link], node| {
            let NodeShare { by_partitions, even } = node_share(links.iter().copied(), node);
            (by_partitions, even)
        };
        assert_eq!(
            [HERE, other, third].map(|node| share(&[&one, &two], node)),
            [(0.2, 0.5), (0.8, 0.5), (1.0, 1.0)]
        );
        assert_eq!(share(&[&one], other), (1.0, 1.0));
    }

    #[test]
    fn busy_nodes_split_the_capacity_and_a_single_busy_node_gets_all_of_it() {
        let other = NodeId(9);
        let owned = [HERE, other, other, other].map(|node| fixture::owned_by(node, false));
        let link = fixture::link(&[("orders", owned.into())]);
        let budgets = |sent: [u64; 2]| {
            [(HERE, sent[0]), (other, sent[1])].map(|(node, own)| {
                let share =
                    node_share([&link].into_iter(), node).of_capacity(own, Some((sent[0] + sent[1]) as i64));
                capacity::spare_budget(Some(100_000_000), ClientActivity::Writing(Some(20_000_000.0)), share)
            })
        };
        let mb = |millions: u64| Budget::Limited { bytes_per_second: millions * 1_000_000 };
        assert_eq!(budgets([1, 3]), [mb(20), mb(60)]);
        assert_eq!(budgets([1, 0])[0], mb(80));
    }

    #[test]
    fn the_sent_fraction_is_between_zero_and_one() {
        let parts = [(900, Some(900)), (300, Some(1_200)), (1_000, Some(900)), (5, Some(0)), (5, None)];
        assert_eq!(parts.map(|(sent, mirrored)| sent_fraction(sent, mirrored)), [1.0, 0.25, 1.0, 0.0, 0.0]);
    }
}
