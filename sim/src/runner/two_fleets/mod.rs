//! Runs in which a second fleet recovers a link from a fleet that is not dead (ADR 31). They have a world of their own,
//! because the other invariants follow one catalog. The runs of `machines` share it, and use the second fleet's host for
//! a clone.

mod clusters;
mod machines;
mod script;

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, anyhow, bail};
use catalog::NodeId;
use turmoil::Sim;

use crate::checks::checker::Checker;
use crate::env::clusters::Side;
use crate::env::disk::Crash;
use crate::env::network::OPERATOR_HOST;
use crate::env::time::SimTime;
use crate::hosts::fleet::SimFleet;
use crate::hosts::node::{HOSTS, NodeHost, RemovalScheduler, SharedNodeConfig};
use crate::runner::seed::Steps;
use crate::runner::world::network;
use crate::scenarios::options::SimOptions;
use clusters::Clusters;
use machines::Order;
use script::{Script, link_of};

pub const SEEDS: Range<u64> = 21_000_000_000..22_000_000_000;
const RUNS_PER_MODE: u64 = (SEEDS.end - SEEDS.start) / 2;
const OLD_NODES: usize = 3;
/// Every step of the script has a shorter limit of its own.
const RUN_LIMIT: Duration = Duration::from_secs(900);

pub fn seed_of(run: u64) -> u64 {
    SEEDS.start + run % RUNS_PER_MODE
}

pub fn machines_seed_of(run: u64) -> u64 {
    seed_of(run) + RUNS_PER_MODE
}

struct NoRemovals;

impl RemovalScheduler for NoRemovals {
    fn schedule_removal(&self, node: NodeId, _: bool) {
        unreachable!("no fault of a run with two fleets removes node {node}");
    }
}

pub struct TwoFleets {
    sim: Sim<'static>,
    time: SimTime,
    script: Script,
    is_old_fleet_down: bool,
}

impl TwoFleets {
    pub fn new(seed: u64, time: SimTime) -> Self {
        let mut options = SimOptions::without_scene(seed);
        options.busy = RUN_LIMIT;
        let mut sim = network(&options);
        let clusters = Clusters::new(seed, &time);
        for (side, cluster) in [(Side::Source, &clusters.source), (Side::Destination, &clusters.destination)]
        {
            for (broker, host) in (1..).zip(side.spec().hosts) {
                let cluster = cluster.clone();
                sim.host(*host, move || cluster.clone().serve(broker));
            }
        }
        let run = seed - SEEDS.start;
        // The clone of a larger fleet would need a network of its own for its peers.
        let old_nodes = if run >= RUNS_PER_MODE && machines::clones_fleet(run) { 1 } else { OLD_NODES };
        let old = start_fleet(&mut sim, &options, &time, &HOSTS[..old_nodes]);
        let new = start_fleet(&mut sim, &options, &time, &HOSTS[OLD_NODES..=OLD_NODES]).remove(0);
        let script = Script { run, clusters, old, new, orders: Arc::default() };
        let played = script.clone();
        sim.client(OPERATOR_HOST, async move {
            let result =
                if played.run < RUNS_PER_MODE { played.play().await } else { played.disturb_machine().await };
            result.map_err(|error| format!("{error:#}").into())
        });
        Self { sim, time, script, is_old_fleet_down: false }
    }

    fn switch_old_fleet(&mut self) {
        self.is_old_fleet_down = !self.is_old_fleet_down;
        for host in &self.script.old {
            if self.is_old_fleet_down {
                kill(&mut self.sim, host);
            } else {
                self.sim.bounce(host.name);
            }
        }
    }
}

fn kill(sim: &mut Sim<'_>, host: &NodeHost) {
    host.disk.crash(Crash::Kill);
    sim.crash(host.name);
    host.end();
}

fn start_fleet(
    sim: &mut Sim<'_>,
    options: &SimOptions,
    time: &SimTime,
    hosts: &'static [&'static str],
) -> Vec<Arc<NodeHost>> {
    let common = SharedNodeConfig {
        hosts,
        checker: Checker::new(Vec::new()),
        operator: Arc::new(NoRemovals),
        credit: options.memory.credit,
        snapshot_policy: options.snapshot_policy,
        uses_up_fill_ids: false,
        relay: None,
    };
    let fleet = SimFleet::new(options.seed, &common, time, &options.clock_rates);
    let nodes: Vec<_> = fleet.slots.iter().map(|slot| slot.node_host.clone()).collect();
    for node in nodes.clone() {
        sim.host(node.name, move || node.clone().run());
    }
    nodes
}

impl Steps for TwoFleets {
    fn step(&mut self) -> Result<bool> {
        let is_down = self.script.clusters.faults.lock().is_down;
        if is_down != self.is_old_fleet_down {
            self.switch_old_fleet();
        }
        for order in std::mem::take(&mut *self.script.orders.lock()) {
            match order {
                Order::Kill(host) => kill(&mut self.sim, &host),
                Order::StartFrom(host, snapshot) => {
                    kill(&mut self.sim, &host);
                    host.replace(true);
                    host.disk.restore(snapshot);
                    self.sim.bounce(host.name);
                }
                Order::Delay(one, other, delay) => self.sim.set_link_latency(one, other, delay),
            }
        }
        self.time.step_begins();
        let stepped = self.sim.step();
        self.time.step_ends(self.sim.elapsed());
        let mut invariant = self.script.clusters.invariant.lock();
        invariant.is_recovered |= self.script.run < RUNS_PER_MODE && link_of(&self.script.new).is_some();
        if let Some(violation) = invariant.violation.take() {
            bail!(violation);
        }
        stepped.map(|has_ended| !has_ended).map_err(|error| anyhow!("{error}"))
    }

    fn elapsed(&self) -> Duration {
        self.sim.elapsed()
    }
}
