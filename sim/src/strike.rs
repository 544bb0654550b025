//! How faults of the clusters and of the network begin and end. Whatever lasts is over when the busy time
//! is.

use std::time::Duration;

use broker::{State, Stop};
use turmoil::Sim;

use crate::clusters::{Embedded, Side};
use crate::cut_off::CutOff;
use crate::faults::Kind;
use crate::fleet_faults::{From, Way};
use crate::history::{History, Key};
use crate::mirrors::{Mirror, Mirrors};
use crate::operator;
use crate::oracle::Oracle;
use crate::positions::Positions;
use crate::round_trip;
use crate::stops::Stopped;
use crate::struck::Struck;
use crate::successor::{self, Successor};
use crate::way_back::WayBack;

/// Long enough for mirrors to see that records are gone before the crash which brings them back.
const UNDONE_AFTER: Duration = Duration::from_millis(1_500);
/// How long the broker is down then.
const UNDONE_DOWN_FOR: Duration = Duration::from_millis(500);

/// The clusters with data, and what has happened to them.
pub struct Field {
    pub source: Embedded,
    pub destination: Embedded,
    pub mirrors: Mirrors,
    pub history: History,
    pub struck: Struck,
    pub oracle: Oracle,
    pub stopped: Stopped,
    pub way_back: WayBack,
    /// Of groups at the destination.
    pub positions: Positions,
    /// Of the fleet.
    pub nodes: &'static [&'static str],
    /// Of what lasts.
    endings: Vec<(Duration, Ending)>,
}

#[derive(Debug)]
enum Ending {
    BrokerBack {
        side: Side,
        broker: i32,
    },
    /// Its crash undoes what it deleted; `last` as for [`Field::strike`].
    Undone {
        broker: i32,
        last: Duration,
    },
    FollowersGo {
        side: Side,
        key: Key,
    },
    Requests {
        side: Side,
        number: u64,
    },
    AclsWhole {
        side: Side,
    },
    SameCluster {
        side: Side,
    },
    Cut {
        node: &'static str,
        other: &'static str,
        way: Way,
    },
}

impl Field {
    pub fn new(
        source: Embedded,
        destination: Embedded,
        oracle: Oracle,
        nodes: &'static [&'static str],
    ) -> Self {
        let positions = Positions::of(&destination.cluster);
        Self {
            source,
            destination,
            mirrors: Mirrors::default(),
            history: History::default(),
            struck: Struck::default(),
            oracle,
            stopped: Stopped::default(),
            way_back: WayBack::default(),
            positions,
            nodes,
            endings: Vec::new(),
        }
    }

    pub fn side(&self, side: Side) -> &Embedded {
        match side {
            Side::Source => &self.source,
            Side::Destination => &self.destination,
        }
    }

    /// Begins a fault; `last` is when whatever lasts is over.
    pub fn strike(&mut self, sim: &mut Sim<'_>, kind: &Kind, now: Duration, last: Duration) {
        let until = |lasts: Duration| (now + lasts).min(last);
        match *kind {
            Kind::Node { .. } | Kind::Fleet(_) | Kind::Machine(_) => {}
            Kind::Broker { side, broker, stop, down_for } => {
                if self.side(side).cluster.with(|state| state.is_up(broker)) {
                    self.side(side).cluster.stop_broker(broker, stop);
                    if stop == Stop::Crash {
                        sim.crash(side.host(broker));
                    }
                    self.endings.push((until(down_for), Ending::BrokerBack { side, broker }));
                }
            }
            Kind::CutOff(cut) => self.cut_off(sim, cut, until(cut.lasts)),
            Kind::Lead { side, which } => self.lead(side, which),
            Kind::LeadUnclean { side, which, lost } => self.lead_unclean(side, which, lost),
            Kind::Followers { side, which, further, held_for } => {
                let Some(key) = self.pick(side, which) else { return };
                let further = i64::try_from(further).unwrap_or_default();
                self.on(side, &key, |partition| partition.hold_followers_after(further));
                tracing::info!("cluster {side}: followers of {}[{}] stand still", key.0, key.1);
                self.endings.push((until(held_for), Ending::FollowersGo { side, key }));
            }
            Kind::Requests { side, api, trick, percent, lasts } => {
                let number = self.side(side).mischief.begin(api, trick, percent);
                self.endings.push((until(lasts), Ending::Requests { side, number }));
            }
            Kind::Network { which, side, broker, arrives_later, lasts } => {
                let (node, other) = (self.node(which), side.host(broker));
                let way = if arrives_later { Way::Held } else { Way::Both };
                sever(sim, node, other, way);
                self.endings.push((until(lasts), Ending::Cut { node, other, way }));
            }
            Kind::DeleteRecords { which, percent, may_overtake, is_undone } => {
                self.delete_records(which, percent, may_overtake);
                if let Some(broker) = self.sole_replica(which).filter(|_| is_undone) {
                    self.endings.push((until(UNDONE_AFTER), Ending::Undone { broker, last }));
                }
            }
            Kind::AclsBehind { side, broker, lasts } => {
                self.side(side).mischief.set_acls_behind(Some(broker));
                self.endings.push((until(lasts), Ending::AclsWhole { side }));
            }
            // Before there is a mirror, the operator might register the other one.
            Kind::AnotherCluster { .. } if self.mirrors.iter().next().is_none() => {}
            Kind::AnotherCluster { side, lasts } => {
                self.call(side, "another-cluster-id");
                self.endings.push((until(lasts), Ending::SameCluster { side }));
            }
            Kind::DeleteTopic { which, successor } => self.delete_topic(which, successor),
            Kind::Grow { which } => self.grow(which),
        }
    }

    pub fn node(&self, which: u64) -> &'static str {
        self.nodes[which as usize % self.nodes.len()]
    }

    /// Nothing passes between the node and these hosts, that way, until then.
    pub fn cut(&mut self, sim: &Sim<'_>, node: &'static str, from: From, way: Way, until: Duration) {
        let brokers = |side: Side| side.registered().hosts.iter().copied();
        let peers = self.nodes.iter().copied().filter(|peer| *peer != node);
        let others: Vec<&'static str> = match from {
            From::Node(which) => {
                let peers: Vec<_> = peers.collect();
                vec![peers[which as usize % peers.len()]]
            }
            From::Peers => peers.collect(),
            From::Cluster(side) => brokers(side).collect(),
            From::Everyone => {
                peers.chain(Side::BOTH.into_iter().flat_map(brokers)).chain([operator::HOST]).collect()
            }
        };
        tracing::info!("cut: {node} from {others:?}");
        for other in others {
            sever(sim, node, other, way);
            self.endings.push((until, Ending::Cut { node, other, way }));
        }
    }

    fn cut_off(&mut self, sim: &Sim<'_>, cut: CutOff, until: Duration) {
        let CutOff { side, broker, .. } = cut;
        if !self.side(side).cluster.with(|state| state.is_up(broker)) {
            return;
        }
        let topic = cut.leads.and_then(|which| self.pick(side, which)).map(|(topic, _)| topic);
        cut.begin(&self.side(side).cluster, topic.as_deref());
        self.endings.push((until, Ending::BrokerBack { side, broker }));
        let others =
            side.registered().hosts.iter().filter(|host| cut.with_nodes && **host != side.host(broker));
        for &other in others {
            for &node in self.nodes {
                sever(sim, node, other, Way::Both);
                self.endings.push((until, Ending::Cut { node, other, way: Way::Both }));
            }
        }
    }

    /// Ends what is over.
    pub fn end(&mut self, sim: &mut Sim<'_>, now: Duration) {
        let (over, lasting) = std::mem::take(&mut self.endings).into_iter().partition(|(at, _)| *at <= now);
        self.endings = lasting;
        let over: Vec<(Duration, Ending)> = over;
        for (_, ending) in over {
            tracing::info!("over: {ending:?}");
            match ending {
                Ending::BrokerBack { side, broker } => {
                    let host = side.host(broker);
                    if !sim.is_host_running(host) {
                        sim.bounce(host);
                    }
                    self.side(side).cluster.start_broker(broker);
                }
                Ending::Undone { broker, last } => {
                    let (side, stop, down_for) = (Side::Source, Stop::Crash, UNDONE_DOWN_FOR);
                    self.strike(sim, &Kind::Broker { side, broker, stop, down_for }, now, last);
                }
                Ending::FollowersGo { side, key } => {
                    self.on(side, &key, |partition| partition.release_followers());
                }
                Ending::Requests { side, number } => self.side(side).mischief.end(number),
                Ending::AclsWhole { side } => self.side(side).mischief.set_acls_behind(None),
                Ending::SameCluster { side } => self.call(side, side.registered().id),
                Ending::Cut { node, other, way } => {
                    mend(sim, node, other, way);
                    self.sever_again(sim, [node, other]);
                }
            }
        }
    }

    /// What ends heals the whole way between two hosts; other faults may still be in it.
    fn sever_again(&self, sim: &Sim<'_>, between: [&str; 2]) {
        for (_, ending) in &self.endings {
            if let Ending::Cut { node, other, way } = *ending
                && between.contains(&node)
                && between.contains(&other)
            {
                sever(sim, node, other, way);
            }
        }
    }

    /// Something is in the way of clusters or of the network.
    pub fn is_disturbed(&self) -> bool {
        !self.endings.is_empty()
    }

    /// By which number a fault strikes this partition.
    pub fn place_of(&self, side: Side, key: &Key) -> Option<u64> {
        let place = self.side(side).cluster.with(|state| keys(state).position(|found| found == *key));
        place.and_then(|place| u64::try_from(place).ok())
    }

    fn call(&self, side: Side, cluster_id: &str) {
        self.side(side).cluster.with(|state| cluster_id.clone_into(&mut state.settings.cluster_id));
    }

    fn on(&self, side: Side, key: &Key, act: impl FnOnce(&mut broker::Partition)) {
        self.side(side).cluster.with(|state| state.partition_mut(&key.0, key.1).map(act));
    }

    /// One of the partitions that there are; at the destination of mirrors only.
    fn pick(&self, side: Side, which: u64) -> Option<Key> {
        let keys: Vec<Key> = self.side(side).cluster.with(|state| keys(state).collect());
        let place = which % u64::try_from(keys.len()).ok().filter(|count| *count > 0)?;
        keys.into_iter().nth(usize::try_from(place).ok()?)
    }

    /// For what loses records or adds partitions.
    fn pick_any_but_round_trips(&self, side: Side, which: u64) -> Option<Key> {
        self.pick(side, which)
            .filter(|(topic, _)| !round_trip::is_part(topic) && !self.struck.is_deleted(topic))
    }

    fn lead(&self, side: Side, which: u64) {
        let Some((topic, index)) = self.pick(side, which) else { return };
        self.side(side).cluster.with(|state| {
            let live = state.live();
            let Some(partition) = state.partition_mut(&topic, index) else { return };
            let others = partition.in_sync.iter().filter(|id| live.contains(id));
            let Some(heir) = others.copied().find(|id| Some(*id) != partition.leader) else { return };
            partition.lead(heir);
            tracing::info!("cluster {side}: {topic}[{index}] is led by broker {heir}");
        });
    }

    fn lead_unclean(&mut self, side: Side, which: u64, lost: u64) {
        let Some(key) = self.pick_any_but_round_trips(side, which) else { return };
        let (topic, index) = &key;
        let end = self.side(side).cluster.with(|state| {
            let live = state.live();
            let partition = state.partition_mut(topic, *index)?;
            let heir = partition
                .replicas
                .iter()
                .copied()
                .find(|id| live.contains(id) && Some(*id) != partition.leader)?;
            let (start, end) = (partition.log.start(), partition.log.end());
            // No replica ends inside a batch.
            let wanted = end.saturating_sub_unsigned(lost).max(start);
            let mut kept = partition.log.batches().map(|batch| batch.header.last_offset() + 1);
            let end = kept.rfind(|end| *end <= wanted).unwrap_or(start).max(start);
            drop(kept);
            partition.lead_unclean(heir, end);
            // A log start may lie inside a batch, and no part of that is left.
            let end = partition.log.end();
            tracing::info!("cluster {side}: {topic}[{index}] is led by broker {heir} and ends at {end}");
            Some(end)
        });
        let Some(end) = end else { return };
        match side {
            Side::Source => {
                self.history.cut(&key, end);
                self.oracle.cut(&key, end);
                self.struck.unclean_source(key);
            }
            Side::Destination => self.struck.unclean_mirror(key),
        }
    }

    fn delete_records(&mut self, which: u64, percent: u64, may_overtake: bool) {
        let Some(key) = self.pick_any_but_round_trips(Side::Source, which) else { return };
        let mirrored = self.mirrored(&key);
        let start = self.source.cluster.with(|state| {
            // Of a topic that is only compacted no broker deletes records.
            state.topic(&key.0).filter(|topic| topic.configs.get("cleanup.policy").contains("delete"))?;
            let partition = state.partition_mut(&key.0, key.1)?;
            let (start, end) = (partition.log.start(), partition.high_watermark());
            let wanted = start + (end - start) * percent as i64 / 100;
            let wanted = if may_overtake { wanted } else { wanted.min(mirrored.unwrap_or(wanted)) };
            partition.log.raise_start(wanted);
            Some(partition.log.start())
        });
        let Some(start) = start else { return };
        tracing::info!("cluster north: {}[{}] starts at {start}", key.0, key.1);
        if mirrored.is_some_and(|mirrored| start > mirrored) {
            self.struck.overtaken(key);
        }
    }

    fn sole_replica(&self, which: u64) -> Option<i32> {
        let (topic, index) = self.pick(Side::Source, which)?;
        self.source.cluster.with(|state| match state.partition(&topic, index)?.replicas[..] {
            [broker] => Some(broker),
            _ => None,
        })
    }

    /// Where the furthest behind of a source partition's mirrors ends; None where there are none, and where
    /// a mirror could still be filled up.
    fn mirrored(&self, key: &Key) -> Option<i64> {
        let follows = |mirror: &Mirror| *mirror.source_topic == *key.0 && !mirror.is_fenced();
        let of_it = self.mirrors.iter().filter(|(_, mirror)| follows(mirror));
        let names: Vec<_> = of_it.map(|(name, _)| name.clone()).collect();
        self.destination.cluster.with(|state| {
            // What isn't replicated may be lost with a leader.
            let end = |name: &std::sync::Arc<str>| Some(state.partition(name, key.1)?.high_watermark());
            names.iter().filter_map(end).min()
        })
    }

    fn delete_topic(&mut self, which: u64, successor: Option<Successor>) {
        let Some((topic, _)) = self.pick(Side::Source, which) else { return };
        let successor = self.source.cluster.with(|state| {
            let deleted = state.delete_topic(&topic)?;
            Some(successor::create(state, &topic, &deleted, successor?))
        });
        tracing::info!("cluster north: {topic} is deleted");
        self.mirrors.successor = successor;
        self.struck.deleted(topic, successor.is_some());
    }

    fn grow(&self, which: u64) {
        let Some((topic, _)) = self.pick_any_but_round_trips(Side::Source, which) else { return };
        self.source.cluster.with(|state| state.grow_topic(&topic, 1));
        tracing::info!("cluster north: {topic} has another partition");
    }
}

fn keys(state: &State) -> impl Iterator<Item = Key> {
    state
        .topics()
        .flat_map(|(name, topic)| (0..topic.partitions.len() as i32).map(|index| (name.to_owned(), index)))
}

fn sever(sim: &Sim<'_>, node: &str, other: &str, way: Way) {
    match way {
        Way::Both => sim.partition(node, other),
        Way::Out => sim.partition_oneway(node, other),
        Way::In => sim.partition_oneway(other, node),
        Way::Held => sim.hold(node, other),
    }
}

fn mend(sim: &Sim<'_>, node: &str, other: &str, way: Way) {
    match way {
        Way::Both => sim.repair(node, other),
        Way::Out => sim.repair_oneway(node, other),
        Way::In => sim.repair_oneway(other, node),
        Way::Held => sim.release(node, other),
    }
}
