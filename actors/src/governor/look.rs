//! Looks at what clients write to a cluster: by the sizes of logs, or, where we may not see those, by high watermarks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use catalog::{Catalog, Link, MirrorStatus, NodeId};
use kafka::fetch::TopicPartition;
use kafka::{Client, Error, Metadata, log_dirs, offsets};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::clients::{Came, Growth, Sizes, Unit};
use super::{Budget, Clients, Shared, capacity};

/// Between two looks while nothing is held back, and while clients are there or may be.
const EVERY: Duration = Duration::from_secs(1);
const EVERY_LIMITED: Duration = Duration::from_millis(500);
/// A look costs brokers something for each partition: beyond so many it comes as much more rarely.
const PARTITIONS_AT_EVERY: usize = 5_000;
const EVERY_MAX: Duration = Duration::from_secs(10);

/// Which topics there are is asked so often, where logs' sizes can't be seen.
const TOPICS_EVERY: Duration = Duration::from_secs(10);
/// After a refusal sizes are asked for again: somebody may have granted it.
const SIZES_AGAIN_AFTER: Duration = Duration::from_secs(60);

/// What is remembered between looks.
#[derive(Default)]
struct Looks {
    growth: Growth,
    /// No sizes are asked for until then.
    offsets_until: Option<Instant>,
    topics: Option<(Instant, Metadata)>,
}

/// Looks again and again.
pub(super) async fn at_clients(shared: &Shared) {
    let mut looks = Looks::default();
    for count in 0u64.. {
        let mut partitions = 0;
        let applied = shared.catalog.watch().borrow().clone();
        let links = || links_to(&applied.catalog, &shared.cluster_id);
        let mut mirrored = None;
        if let Some(client) = shared.client() {
            let (unit, seen) = looks.look(&client).await;
            let came = match seen {
                Ok(sizes) => {
                    partitions = sizes.len();
                    looks.growth.seen(shared.now(), unit, sizes, &mirrors(links()))
                }
                Err(error) => {
                    tracing::debug!(cluster = %shared.cluster_id, %error, "what clients write can't be seen");
                    looks.growth.forget();
                    Some(Came { clients: Clients::Unknown, mirrored: None })
                }
            };
            if let Some(Came { clients, mirrored: bytes }) = came {
                mirrored = bytes;
                let mut state = shared.state();
                (state.clients, state.news) = (clients, Some(clients));
            }
        }
        let shares = shares(links(), shared.catalog.node());
        {
            let mut state = shared.state();
            let sent = std::mem::take(&mut state.sent_since_look);
            let share = shares.of_capacity(sent, mirrored);
            state.share = share.max(shares.even);
            let room =
                capacity::room(capacity::of(&applied.catalog, &shared.cluster_id), state.clients, share);
            state.set_room(shared.now(), room);
        }
        let is_free = shared.state().control.budget() == Budget::Free;
        let every = if is_free { EVERY } else { EVERY_LIMITED };
        // Two tell whether anybody writes, and until then nothing is free.
        let times = if count == 0 { 1 } else { (partitions / PARTITIONS_AT_EVERY) as u32 + 1 };
        tokio::time::sleep((every * times).min(EVERY_MAX)).await;
    }
}

impl Looks {
    /// Each partition's size.
    async fn look(&mut self, client: &Client) -> (Unit, Result<Sizes, Error>) {
        if self.offsets_until.is_none_or(|until| Instant::now() >= until) {
            match sizes(client).await {
                Err(error) if is_refusal(&error) => {
                    tracing::info!(%error, "log sizes can't be read; what clients write is told by high watermarks");
                    self.offsets_until = Some(Instant::now() + SIZES_AGAIN_AFTER);
                }
                seen => return (Unit::Bytes, seen),
            }
        }
        (Unit::Offsets, self.high_watermarks(client).await)
    }

    async fn high_watermarks(&mut self, client: &Client) -> Result<Sizes, Error> {
        let metadata = match self.topics.take().filter(|(at, _)| at.elapsed() < TOPICS_EVERY) {
            Some(known) => known,
            None => (Instant::now(), client.metadata(None).await?),
        };
        let (_, found) = self.topics.insert(metadata);
        let mut by_leader: BTreeMap<i32, Vec<(TopicPartition, i32)>> = BTreeMap::new();
        for (name, topic) in &found.topics {
            let Ok(topic) = topic else { continue };
            let name: Arc<str> = name.as_str().into();
            for (&partition, of) in &topic.partitions {
                if let Some(leader) = of.leader {
                    let key = TopicPartition { topic: name.clone(), partition };
                    by_leader.entry(leader).or_default().push((key, of.leader_epoch));
                }
            }
        }
        let mut asked = JoinSet::new();
        for (leader, partitions) in by_leader {
            let client = client.clone();
            asked.spawn(async move {
                let connection = client.control(leader).await?;
                offsets::high_watermarks(&connection, &partitions).await
            });
        }
        Ok(all_but_silent(asked).await?.into_iter().collect())
    }
}

/// Of every log on any broker; a follower's is no larger than its partition leader's for long.
async fn sizes(client: &Client) -> Result<Sizes, Error> {
    let mut asked = JoinSet::new();
    for broker in client.metadata(Some(&[])).await?.brokers.into_keys() {
        let client = client.clone();
        asked.spawn(async move {
            let sizes = log_dirs::sizes(&client.control(broker).await?).await?;
            Ok(sizes.into_iter().collect())
        });
    }
    let mut largest = Sizes::new();
    for (partition, size) in all_but_silent(asked).await? {
        let known = largest.entry(partition).or_default();
        *known = size.max(*known);
    }
    Ok(largest)
}

/// What brokers answered; an error when none did.
async fn all_but_silent<T: 'static>(mut asked: JoinSet<Result<Vec<T>, Error>>) -> Result<Vec<T>, Error> {
    let (mut told, mut has_told, mut silent) = (Vec::new(), false, None);
    while let Some(answer) = asked.join_next().await {
        match answer {
            Ok(Ok(answer)) => {
                told.extend(answer);
                has_told = true;
            }
            Ok(Err(error)) => {
                tracing::debug!(%error, "a broker's logs can't be seen");
                silent = Some(error);
            }
            Err(_) => {}
        }
    }
    match silent {
        Some(error) if !has_told => Err(error),
        _ => Ok(told),
    }
}

/// No other look at sizes would help: it isn't granted, or not there.
fn is_refusal(error: &Error) -> bool {
    matches!(error, Error::Broker { code, .. } if *code == kafka::ErrorCode::CLUSTER_AUTHORIZATION_FAILED)
        || matches!(error, Error::Unsupported { .. })
}

fn links_to<'a>(catalog: &'a Catalog, cluster_id: &'a Arc<str>) -> impl Iterator<Item = &'a Link> {
    catalog.links.values().map(|link| &**link).filter(|link| link.destination_cluster_id == *cluster_id)
}

/// The fleet's own mirrors, but those that were stopped: to them clients write.
fn mirrors<'a>(links: impl Iterator<Item = &'a Link>) -> BTreeSet<Arc<str>> {
    let mirrors = links.flat_map(|link| link.mirrors.values());
    mirrors
        .filter(|mirror| mirror.status != MirrorStatus::Stopped)
        .map(|mirror| mirror.name.clone())
        .collect()
}

/// What a node may take of what the cluster has to spare. All of it while it has no partition, which harms nobody.
struct Shares {
    /// By how many it has of those that are mirrored there.
    by_partitions: f64,
    /// If all had as many.
    even: f64,
}

impl Shares {
    /// Of a node that has sent so much while so much came to all mirrors. No even part: together they would exceed it.
    fn of_capacity(&self, sent: u64, mirrored: Option<i64>) -> f64 {
        self.by_partitions.max(part(sent, mirrored))
    }
}

fn shares<'a>(links: impl Iterator<Item = &'a Link>, node: NodeId) -> Shares {
    let mut owned: BTreeMap<NodeId, usize> = BTreeMap::new();
    for link in links {
        let mirrors = link.mirrors.values().filter(|mirror| link.mirrors_now(mirror));
        let partitions =
            mirrors.flat_map(|mirror| &mirror.partitions).filter(|partition| partition.failure.is_none());
        for assignment in partitions.filter_map(|partition| partition.assignment.as_ref()) {
            *owned.entry(assignment.node).or_default() += 1;
        }
    }
    let Some(ours) = owned.get(&node) else { return Shares { by_partitions: 1.0, even: 1.0 } };
    let all: usize = owned.values().sum();
    Shares { by_partitions: *ours as f64 / all as f64, even: 1.0 / owned.len() as f64 }
}

/// What of the bytes that came to the fleet's mirrors this node has sent: others that have nothing to mirror now leave it their
/// share.
fn part(sent: u64, mirrored: Option<i64>) -> f64 {
    mirrored.filter(|bytes| *bytes > 0).map_or(0.0, |bytes| (sent as f64 / bytes as f64).min(1.0))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{self, HERE};

    #[test]
    fn a_nodes_share_goes_by_its_partitions() {
        let (other, third) = (NodeId(9), NodeId(8));
        let owned = |node| fixture::owned_by(node, false);
        let one = fixture::link(&[("orders", vec![owned(other), owned(other), owned(other)])]);
        let two = fixture::link(&[("prices", vec![owned(other), owned(HERE)])]);
        let share = |links: &[&Link], node| {
            let Shares { by_partitions, even } = shares(links.iter().copied(), node);
            (by_partitions, even)
        };
        assert_eq!(
            [HERE, other, third].map(|node| share(&[&one, &two], node)),
            [(0.2, 0.5), (0.8, 0.5), (1.0, 1.0)]
        );
        assert_eq!(share(&[&one], other), (1.0, 1.0));
    }

    #[test]
    fn nodes_that_catch_up_side_by_side_have_one_capacity_and_one_alone_has_all_of_it() {
        let other = NodeId(9);
        let owned = [HERE, other, other, other].map(|node| fixture::owned_by(node, false));
        let link = fixture::link(&[("orders", owned.into())]);
        let rooms = |sent: [u64; 2]| {
            [(HERE, sent[0]), (other, sent[1])].map(|(node, own)| {
                let share =
                    shares([&link].into_iter(), node).of_capacity(own, Some((sent[0] + sent[1]) as i64));
                capacity::room(Some(100_000_000), Clients::Write(Some(20_000_000.0)), share)
            })
        };
        let mb = |millions: u64| Budget::Limited { bytes_per_second: millions * 1_000_000 };
        assert_eq!(rooms([1, 3]), [mb(20), mb(60)]);
        assert_eq!(rooms([1, 0])[0], mb(80));
    }

    #[test]
    fn who_sends_all_that_comes_has_all_of_it() {
        let parts = [(900, Some(900)), (300, Some(1_200)), (1_000, Some(900)), (5, Some(0)), (5, None)];
        assert_eq!(parts.map(|(sent, mirrored)| part(sent, mirrored)), [1.0, 0.25, 1.0, 0.0, 0.0]);
    }
}
