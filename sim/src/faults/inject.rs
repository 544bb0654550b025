//! Starts and ends the faults of the clusters and the network. Every fault ends with the busy period at the
//! latest.

use std::time::Duration;

use broker::{State, Stop};
use turmoil::Sim;

use crate::env::clusters::Side;
use crate::env::network::OPERATOR_HOST;
use crate::faults::cluster::SimCluster;
use crate::faults::controller_loss::ControllerLoss;
use crate::faults::fleet::{CutDirection, CutTarget};
use crate::faults::plan::FaultKind;
use crate::faults::recreated_topic::{self, RecreatedLogs};
use crate::faults::relay::{RelayCutTarget, RelayFault};
use crate::model::expected_failures::ExpectedFailures;
use crate::model::failback_topic::is_failback_topic;
use crate::model::group_offsets::OffsetMonitor;
use crate::model::mirrors::{MirrorModel, MirrorModels};
use crate::model::oracle::Oracle;
use crate::model::source_history::{SourceHistory, TopicPartition};
use crate::model::stopped_topics::StoppedTopics;

/// Long enough for mirrors to see that records are gone before the crash which brings them back.
const UNDONE_AFTER: Duration = Duration::from_millis(1_500);
/// The downtime of the broker after that crash.
const UNDONE_DOWN_FOR: Duration = Duration::from_millis(500);

/// Injects faults into the two clusters with data, and holds the models of what has happened to them.
pub struct FaultInjector {
    pub source: SimCluster,
    pub destination: SimCluster,
    pub mirrors: MirrorModels,
    pub history: SourceHistory,
    pub expected_failures: ExpectedFailures,
    pub oracle: Oracle,
    pub stopped: StoppedTopics,
    /// The monitor of committed offsets at the destination.
    pub offset_monitor: OffsetMonitor,
    /// The hosts of the fleet's nodes.
    pub nodes: &'static [&'static str],
    /// The hosts of the relay processes. They lie between the nodes and the source, if there are any.
    pub relays: &'static [&'static str],
    /// The scheduled ends of the active faults.
    endings: Vec<(Duration, FaultEnd)>,
}

#[derive(Debug)]
enum FaultEnd {
    BrokerBack {
        side: Side,
        broker: i32,
    },
    /// The broker crashes, which undoes its record deletion. `last` is the time by which every fault ends.
    UndoDeletion {
        broker: i32,
        last: Duration,
    },
    ResumeFollowers {
        side: Side,
        key: TopicPartition,
    },
    Requests {
        side: Side,
        number: u64,
    },
    RestoreAcls {
        side: Side,
    },
    RestoreClusterId {
        side: Side,
    },
    Cut {
        node: &'static str,
        other: &'static str,
        direction: CutDirection,
    },
}

impl FaultInjector {
    pub fn new(
        source: SimCluster,
        destination: SimCluster,
        oracle: Oracle,
        nodes: &'static [&'static str],
    ) -> Self {
        let positions = OffsetMonitor::install(&destination.cluster);
        Self {
            source,
            destination,
            mirrors: MirrorModels::default(),
            history: SourceHistory::default(),
            expected_failures: ExpectedFailures::default(),
            oracle,
            stopped: StoppedTopics::default(),
            offset_monitor: positions,
            nodes,
            relays: &[],
            endings: Vec::new(),
        }
    }

    pub fn side(&self, side: Side) -> &SimCluster {
        match side {
            Side::Source => &self.source,
            Side::Destination => &self.destination,
        }
    }

    /// Starts a fault, which ends at `last` at the latest.
    pub fn inject(&mut self, sim: &mut Sim<'_>, kind: &FaultKind, now: Duration, last: Duration) {
        let until = |lasts: Duration| (now + lasts).min(last);
        match *kind {
            FaultKind::Node { .. } | FaultKind::Fleet(_) | FaultKind::Machine(_) => {}
            FaultKind::Relay(RelayFault::Kill { .. } | RelayFault::Replace) => {}
            FaultKind::Relay(RelayFault::Cut { processes, from, direction, lasts }) => {
                for relay in processes.select(self.relays) {
                    self.cut_from(sim, relay, self.relay_peers(from), direction, until(lasts));
                }
            }
            FaultKind::Broker { side, broker, stop, down_for } => {
                if self.side(side).cluster.with(|state| state.is_up(broker)) {
                    self.side(side).cluster.stop_broker(broker, stop);
                    if stop == Stop::Crash {
                        sim.crash(side.host(broker));
                    }
                    self.endings.push((until(down_for), FaultEnd::BrokerBack { side, broker }));
                }
            }
            FaultKind::CutOff(cut) => self.cut_off_controller(sim, cut, until(cut.lasts)),
            FaultKind::MoveLeader { side, which } => self.move_leader(side, which),
            FaultKind::UncleanElection { side, which, lost } => self.elect_unclean_leader(side, which, lost),
            FaultKind::StallFollowers { side, which, further, held_for } => {
                let Some(key) = self.pick(side, which) else { return };
                let further = i64::try_from(further).unwrap_or_default();
                self.with_partition(side, &key, |partition| partition.hold_followers_after(further));
                tracing::info!("cluster {side}: followers of {}[{}] stall", key.0, key.1);
                self.endings.push((until(held_for), FaultEnd::ResumeFollowers { side, key }));
            }
            FaultKind::Requests { side, api, request_fault, percent, lasts } => {
                let number = self.side(side).interceptor.begin(api, request_fault, percent);
                self.endings.push((until(lasts), FaultEnd::Requests { side, number }));
            }
            FaultKind::Network { which, side, broker, arrives_later, lasts } => {
                let clients = self.clients_of(side);
                let (node, other) = (clients[which as usize % clients.len()], side.host(broker));
                let direction = if arrives_later { CutDirection::Held } else { CutDirection::Both };
                sever(sim, node, other, direction);
                self.endings.push((until(lasts), FaultEnd::Cut { node, other, direction }));
            }
            FaultKind::DeleteRecords { which, percent, may_overtake, is_undone } => {
                self.delete_records(which, percent, may_overtake);
                if let Some(broker) = self.sole_replica(which).filter(|_| is_undone) {
                    self.endings.push((until(UNDONE_AFTER), FaultEnd::UndoDeletion { broker, last }));
                }
            }
            FaultKind::AclsBehind { side, broker, lasts } => {
                self.side(side).interceptor.set_acls_behind(Some(broker));
                self.endings.push((until(lasts), FaultEnd::RestoreAcls { side }));
            }
            // Before a mirror exists, the operator might register the wrong cluster id.
            FaultKind::WrongClusterId { .. } if self.mirrors.iter().next().is_none() => {}
            FaultKind::WrongClusterId { side, lasts } => {
                self.set_cluster_id(side, "another-cluster-id");
                self.endings.push((until(lasts), FaultEnd::RestoreClusterId { side }));
            }
            FaultKind::DeleteTopic { which, successor } => self.delete_topic(which, successor),
            FaultKind::AddPartitions { which } => self.add_partitions(which),
        }
    }

    pub fn node(&self, which: u64) -> &'static str {
        self.nodes[which as usize % self.nodes.len()]
    }

    /// Returns the hosts that open Lockstep's connections to the brokers of a cluster.
    fn clients_of(&self, side: Side) -> &'static [&'static str] {
        if side == Side::Source && !self.relays.is_empty() { self.relays } else { self.nodes }
    }

    /// Returns the hosts over which a node's connections to a cluster leave the node.
    fn next_hops(&self, side: Side) -> &'static [&'static str] {
        if side == Side::Source && !self.relays.is_empty() { self.relays } else { side.spec().hosts }
    }

    fn relay_peers(&self, target: RelayCutTarget) -> Vec<&'static str> {
        let brokers = Side::Source.spec().hosts;
        match target {
            RelayCutTarget::Node(which) => vec![self.node(which)],
            RelayCutTarget::Nodes => self.nodes.to_vec(),
            RelayCutTarget::Source => brokers.to_vec(),
            RelayCutTarget::Everyone => [self.nodes, brokers].concat(),
        }
    }

    /// Blocks traffic in `direction` between the node and the hosts in `from` until `until`.
    pub fn cut(
        &mut self,
        sim: &Sim<'_>,
        node: &'static str,
        from: CutTarget,
        direction: CutDirection,
        until: Duration,
    ) {
        let brokers = |side: Side| self.next_hops(side).iter().copied();
        let peers = self.nodes.iter().copied().filter(|peer| *peer != node);
        let others: Vec<&'static str> = match from {
            CutTarget::Node(which) => {
                let peers: Vec<_> = peers.collect();
                vec![peers[which as usize % peers.len()]]
            }
            CutTarget::Peers => peers.collect(),
            CutTarget::Cluster(side) => brokers(side).collect(),
            CutTarget::Everyone => {
                peers.chain(Side::BOTH.into_iter().flat_map(brokers)).chain([OPERATOR_HOST]).collect()
            }
        };
        self.cut_from(sim, node, others, direction, until);
    }

    fn cut_from(
        &mut self,
        sim: &Sim<'_>,
        node: &'static str,
        others: Vec<&'static str>,
        direction: CutDirection,
        until: Duration,
    ) {
        tracing::info!("cut: {node} from {others:?}");
        for other in others {
            sever(sim, node, other, direction);
            self.endings.push((until, FaultEnd::Cut { node, other, direction }));
        }
    }

    fn cut_off_controller(&mut self, sim: &Sim<'_>, cut: ControllerLoss, until: Duration) {
        let ControllerLoss { side, broker, .. } = cut;
        if !self.side(side).cluster.with(|state| state.is_up(broker)) {
            return;
        }
        let topic = cut.leads.and_then(|which| self.pick(side, which)).map(|(topic, _)| topic);
        cut.begin(&self.side(side).cluster, topic.as_deref());
        self.endings.push((until, FaultEnd::BrokerBack { side, broker }));
        let others = side.spec().hosts.iter().filter(|host| cut.with_nodes && **host != side.host(broker));
        for &other in others {
            for &node in self.clients_of(side) {
                sever(sim, node, other, CutDirection::Both);
                self.endings.push((until, FaultEnd::Cut { node, other, direction: CutDirection::Both }));
            }
        }
    }

    /// Ends the faults whose time is up.
    pub fn end_due_faults(&mut self, sim: &mut Sim<'_>, now: Duration) {
        let (over, lasting) = std::mem::take(&mut self.endings).into_iter().partition(|(at, _)| *at <= now);
        self.endings = lasting;
        let over: Vec<(Duration, FaultEnd)> = over;
        for (_, ending) in over {
            match ending {
                FaultEnd::BrokerBack { .. } => tracing::trace!(mark = "broker-restarted"),
                FaultEnd::Cut { .. } => tracing::trace!(mark = "network-healed"),
                _ => {}
            }
            tracing::info!("fault ended: {ending:?}");
            match ending {
                FaultEnd::BrokerBack { side, broker } => {
                    let host = side.host(broker);
                    if !sim.is_host_running(host) {
                        sim.bounce(host);
                    }
                    self.side(side).cluster.start_broker(broker);
                }
                FaultEnd::UndoDeletion { broker, last } => {
                    let (side, stop, down_for) = (Side::Source, Stop::Crash, UNDONE_DOWN_FOR);
                    self.inject(sim, &FaultKind::Broker { side, broker, stop, down_for }, now, last);
                }
                FaultEnd::ResumeFollowers { side, key } => {
                    self.with_partition(side, &key, |partition| partition.release_followers());
                }
                FaultEnd::Requests { side, number } => self.side(side).interceptor.end(number),
                FaultEnd::RestoreAcls { side } => self.side(side).interceptor.set_acls_behind(None),
                FaultEnd::RestoreClusterId { side } => self.set_cluster_id(side, side.spec().id),
                FaultEnd::Cut { node, other, direction } => {
                    heal(sim, node, other, direction);
                    self.sever_again(sim, [node, other]);
                }
            }
        }
    }

    /// Reapplies the cuts that are still active between two hosts, because ending a fault repairs the whole path.
    fn sever_again(&self, sim: &Sim<'_>, between: [&str; 2]) {
        for (_, ending) in &self.endings {
            if let FaultEnd::Cut { node, other, direction } = *ending
                && between.contains(&node)
                && between.contains(&other)
            {
                sever(sim, node, other, direction);
            }
        }
    }

    /// Returns true if a cluster or network fault is active.
    pub fn is_disturbed(&self) -> bool {
        !self.endings.is_empty()
    }

    /// Returns the target number with which a fault selects this partition.
    pub fn selector_of(&self, side: Side, key: &TopicPartition) -> Option<u64> {
        let place = self.side(side).cluster.with(|state| keys(state).position(|found| found == *key));
        place.and_then(|place| u64::try_from(place).ok())
    }

    fn set_cluster_id(&self, side: Side, cluster_id: &str) {
        self.side(side).cluster.with(|state| cluster_id.clone_into(&mut state.settings.cluster_id));
    }

    fn with_partition(&self, side: Side, key: &TopicPartition, act: impl FnOnce(&mut broker::Partition)) {
        self.side(side).cluster.with(|state| state.partition_mut(&key.0, key.1).map(act));
    }

    /// Selects an existing partition. At the destination, the partitions are those of mirrors.
    fn pick(&self, side: Side, which: u64) -> Option<TopicPartition> {
        let keys: Vec<TopicPartition> = self.side(side).cluster.with(|state| keys(state).collect());
        let place = which % u64::try_from(keys.len()).ok().filter(|count| *count > 0)?;
        keys.into_iter().nth(usize::try_from(place).ok()?)
    }

    /// Selects a partition for a fault that loses records or adds partitions.
    fn pick_except_failback(&self, side: Side, which: u64) -> Option<TopicPartition> {
        self.pick(side, which)
            .filter(|(topic, _)| !is_failback_topic(topic) && !self.expected_failures.is_deleted(topic))
    }

    fn move_leader(&self, side: Side, which: u64) {
        let Some((topic, index)) = self.pick(side, which) else { return };
        self.side(side).cluster.with(|state| {
            let live = state.live();
            let Some(partition) = state.partition_mut(&topic, index) else { return };
            let others = partition.in_sync.iter().filter(|id| live.contains(id));
            let Some(new_leader) = others.copied().find(|id| Some(*id) != partition.leader) else { return };
            partition.lead(new_leader);
            tracing::info!("cluster {side}: {topic}[{index}] is led by broker {new_leader}");
        });
    }

    fn elect_unclean_leader(&mut self, side: Side, which: u64, lost: u64) {
        let Some(key) = self.pick_except_failback(side, which) else { return };
        let (topic, index) = &key;
        let end = self.side(side).cluster.with(|state| {
            let live = state.live();
            let partition = state.partition_mut(topic, *index)?;
            let new_leader = partition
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
            partition.lead_unclean(new_leader, end);
            // The log start may lie inside a batch, which the truncation then removes entirely.
            let end = partition.log.end();
            tracing::trace!(mark = "unclean-election", ?side);
            tracing::info!(
                "cluster {side}: {topic}[{index}] is led by broker {new_leader} and ends at {end}"
            );
            Some(end)
        });
        let Some(end) = end else { return };
        match side {
            Side::Source => {
                self.history.truncate(&key, end);
                self.oracle.truncate(&key, end);
                self.expected_failures.record_unclean_source(key);
            }
            Side::Destination => self.expected_failures.record_unclean_mirror(key),
        }
    }

    fn delete_records(&mut self, which: u64, percent: u64, may_overtake: bool) {
        let Some(key) = self.pick_except_failback(Side::Source, which) else { return };
        let mirrored = self.lowest_mirror_end(&key);
        let start = self.source.cluster.with(|state| {
            // A broker does not delete records from a topic that is only compacted.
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
            self.expected_failures.record_overtaken(key);
        }
    }

    fn sole_replica(&self, which: u64) -> Option<i32> {
        let (topic, index) = self.pick(Side::Source, which)?;
        self.source.cluster.with(|state| match state.partition(&topic, index)?.replicas[..] {
            [broker] => Some(broker),
            _ => None,
        })
    }

    /// Returns the lowest high watermark among a source partition's unfenced mirrors, or `None` if none has a log yet.
    fn lowest_mirror_end(&self, key: &TopicPartition) -> Option<i64> {
        let follows = |mirror: &MirrorModel| *mirror.source_topic == *key.0 && !mirror.is_fenced();
        let of_it = self.mirrors.iter().filter(|(_, mirror)| follows(mirror));
        let names: Vec<_> = of_it.map(|(name, _)| name.clone()).collect();
        self.destination.cluster.with(|state| {
            // Unreplicated records may be lost with their leader.
            let end = |name: &std::sync::Arc<str>| Some(state.partition(name, key.1)?.high_watermark());
            names.iter().filter_map(end).min()
        })
    }

    fn delete_topic(&mut self, which: u64, successor: Option<RecreatedLogs>) {
        let Some((topic, _)) = self.pick(Side::Source, which) else { return };
        let successor = self.source.cluster.with(|state| {
            let deleted = state.delete_topic(&topic)?;
            Some(recreated_topic::create(state, &topic, &deleted, successor?))
        });
        tracing::info!("cluster north: {topic} is deleted");
        self.mirrors.recreated_topic_id = successor;
        self.expected_failures.record_deleted(topic, successor.is_some());
    }

    fn add_partitions(&self, which: u64) {
        let Some((topic, _)) = self.pick_except_failback(Side::Source, which) else { return };
        self.source.cluster.with(|state| state.grow_topic(&topic, 1));
        tracing::info!("cluster north: {topic} has another partition");
    }
}

fn keys(state: &State) -> impl Iterator<Item = TopicPartition> {
    state
        .topics()
        .flat_map(|(name, topic)| (0..topic.partitions.len() as i32).map(|index| (name.to_owned(), index)))
}

fn sever(sim: &Sim<'_>, node: &str, other: &str, direction: CutDirection) {
    match direction {
        CutDirection::Both => sim.partition(node, other),
        CutDirection::Out => sim.partition_oneway(node, other),
        CutDirection::In => sim.partition_oneway(other, node),
        CutDirection::Held => sim.hold(node, other),
    }
}

fn heal(sim: &Sim<'_>, node: &str, other: &str, direction: CutDirection) {
    match direction {
        CutDirection::Both => sim.repair(node, other),
        CutDirection::Out => sim.repair_oneway(node, other),
        CutDirection::In => sim.repair_oneway(other, node),
        CutDirection::Held => sim.release(node, other),
    }
}
