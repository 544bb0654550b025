//! Notices a stuck part of this node, and voters that stay behind the Raft leader. It counts its own rounds instead of
//! time, so a pause of the whole process is no stall.

use std::collections::VecDeque;
use std::sync::Arc;

use consensus::Consensus;
use data_path::status::fitness::{Observer, PULSE_INTERVAL};
use data_path::status::registry::StatusRegistry;

/// A saturated runtime polls each task far more often.
const STUCK_AFTER_ROUNDS: u32 = 10;
/// A line of 1 Mbit/s carries the largest ordinary command in about this many seconds.
const BEHIND_AFTER_ROUNDS: usize = 60;

#[derive(Default)]
struct Silence {
    beats: u64,
    rounds: u32,
}

impl Silence {
    /// Returns true if the pulse counts as stuck.
    fn observe(&mut self, beats: u64) -> bool {
        self.rounds = if std::mem::replace(&mut self.beats, beats) == beats {
            self.rounds.saturating_add(1)
        } else {
            0
        };
        self.rounds >= STUCK_AFTER_ROUNDS
    }
}

/// Never returns. It must run on neither the coordinator's runtime nor the data plane's.
pub async fn run(consensus: Consensus, registry: Arc<StatusRegistry>) {
    let fitness = &registry.fitness;
    let mut pulses = [&fitness.coordinator, &fitness.data_plane].map(|pulse| (pulse, Silence::default()));
    let mut applied_indexes = VecDeque::new();
    loop {
        tokio::time::sleep(PULSE_INTERVAL).await;
        for (pulse, silence) in &mut pulses {
            pulse.set_stuck(silence.observe(pulse.beats()));
        }
        let stuck = fitness.stuck_part();
        let mut defects = Vec::from_iter(
            stuck.map(|part| (consensus.node_id(), format!("has a stuck {part}; restart it"))),
        );
        applied_indexes.push_back(consensus.status().last_applied);
        if applied_indexes.len() > BEHIND_AFTER_ROUNDS
            && let Some(index) = applied_indexes.pop_front()
        {
            let why = "is a voter that responds, but is more than a minute behind the Raft leader; check its network line and its disk";
            defects.extend(
                consensus.responding_voters_below(index).into_iter().map(|voter| (voter, why.to_owned())),
            );
        }
        fitness.set_defects(Observer::Watchdog, defects);
        if stuck.is_some()
            && let Some(to) = consensus.yield_leadership().await
        {
            tracing::warn!(%to, "transferred the Raft leadership, because this node is stuck");
        }
    }
}
