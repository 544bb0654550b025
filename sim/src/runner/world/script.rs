//! Connects a scripted scene to the world. It injects the script's faults and records its excuses.

use std::time::Duration;

use anyhow::{Context as _, Result};

use super::World;
use crate::checks::checker::Observation;
use crate::env::disk::Crash;
use crate::faults::fleet::{CutDirection, CutTarget};
use crate::faults::plan::{FaultKind, FleetFault, ScheduledFault};
use crate::scenarios::scripted::ScriptedScene;
use crate::scenarios::scripted::stage::{Effect, Stage};

impl World<'_> {
    pub(super) fn has_script_ended_run(&self) -> bool {
        self.options.script.is_some_and(ScriptedScene::ends_run) && self.stage.iter().all(Stage::is_complete)
    }

    /// # Errors
    /// Returns an error if the script has failed.
    pub(super) fn advance_script(&mut self) -> Result<()> {
        let Some(stage) = &self.stage else { return Ok(()) };
        let at = self.sim.elapsed();
        for effect in stage.exchange(self.fleet.applied.clone())? {
            match effect {
                Effect::Fault(kind) => self.insert(ScheduledFault { at, kind }),
                Effect::CutOffFromPeers { node, lasts } => {
                    let which = self.fleet.slot_of(node).context("the node to cut off does not run")?;
                    let cut = FleetFault::Cut {
                        which,
                        from: CutTarget::Peers,
                        direction: CutDirection::Both,
                        lasts,
                    };
                    self.insert(ScheduledFault { at, kind: FaultKind::Fleet(cut) });
                }
                Effect::CrashManager { crash, down_for } => {
                    let applied = self.fleet.applied.clone();
                    let mut links = applied.iter().flat_map(|applied| applied.catalog.links.values());
                    let operating = links.find(|link| link.running_operation().is_some());
                    let manager = operating.and_then(|link| self.fleet.slot_of(link.manager.named()?));
                    // During an election, the first node crashes instead of the Raft leader.
                    let which = manager.or(self.fleet.leader_slot()).unwrap_or_default();
                    let kind = FaultKind::Node { which, crash, changes: None, down_for };
                    self.insert(ScheduledFault { at, kind });
                }
                Effect::RestartLeader { read } => {
                    let which = self.fleet.leader_slot().unwrap_or_default();
                    self.fleet.slots[which as usize].node_host.read_at_next_start(read);
                    self.insert(ScheduledFault { at, kind: restart(which) });
                }
                Effect::Restart(node) => {
                    let which = self.fleet.slot_of(node).context("the node to restart does not run")?;
                    self.insert(ScheduledFault { at, kind: restart(which) });
                }
                Effect::Bandwidth(node, bytes_per_second) => {
                    let which = self.fleet.slot_of(node).context("the node to limit does not run")?;
                    let host = &self.fleet.slots[which as usize].node_host;
                    tracing::info!("fault: the bandwidth of {} is {bytes_per_second:?}", host.name);
                    host.bandwidth.set(bytes_per_second);
                    self.checker.observe(Observation::BandwidthChanged(node));
                }
                Effect::Delay([one, other], delay) => self.sim.set_link_latency(one, other, delay),
                Effect::Disturbed(host) => self.fleet.mark_disturbed(&host),
                Effect::StoppedInOrder => self.checker.observe(Observation::StoppedInOrder),
                Effect::Excuse(excuse) => self.injector.expected_failures.excuse(excuse),
            }
        }
        Ok(())
    }
}

fn restart(which: u64) -> FaultKind {
    FaultKind::Node { which, crash: Crash::Kill, changes: None, down_for: Duration::ZERO }
}
