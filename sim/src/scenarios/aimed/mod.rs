//! Short runs that each aim one fault at a moment which random faults rarely hit. They exceed no time limit and excuse
//! nothing. A script only sets its situation up, and the invariants judge the result.
//!
//! - `writes` holds the cases about batches, markers and fillers.
//! - `prepared` holds the case of logs that start above offset 0.
//! - `stops` holds the cases in which a mirror is not ready for its stop.
//! - `bandwidth` holds the cases in which nodes cannot carry their load.
//! - `control` holds the cases about the fleet, the API, promotions and the syncs.

mod bandwidth;
mod control;
mod prepared;
mod stops;
mod writes;

use std::ops::Range;

use anyhow::Result;

use crate::scenarios::options::SimOptions;
use crate::scenarios::scripted::ScriptedScene;
use crate::scenarios::scripted::stage::Stage;

/// The reserved seeds. Those with a refused stop lie below them.
const SEEDS: Range<u64> = 16_000_000_000..17_000_000_000;
/// Each case has its own block of seeds, so that a new case changes no other run.
const SEEDS_PER_CASE: u64 = 1_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Case {
    ResponseLost,
    OldBatchBeforeFresh,
    TakeoverInDoubt,
    HandoverInDoubt,
    SharedMarkersLate,
    FillersAgain,
    CoordinatorLost,
    CommandInDoubt,
    StaleSourceLeader,
    AclsBehind,
    OffsetReset,
    SnapshotInHandover,
    FailoverBehind,
    PromotionBehind,
    PromotionWithFillers,
    ConsumersAhead,
    UnguardedRefused,
    PreparedLogs,
    SlowNode,
    ChangingBandwidth,
}

const CASES: [Case; 19] = [
    Case::ResponseLost,
    Case::OldBatchBeforeFresh,
    Case::TakeoverInDoubt,
    Case::HandoverInDoubt,
    Case::SharedMarkersLate,
    Case::FillersAgain,
    Case::CoordinatorLost,
    Case::CommandInDoubt,
    Case::StaleSourceLeader,
    Case::AclsBehind,
    Case::OffsetReset,
    Case::SnapshotInHandover,
    Case::FailoverBehind,
    Case::PromotionBehind,
    Case::PromotionWithFillers,
    Case::ConsumersAhead,
    Case::UnguardedRefused,
    Case::SlowNode,
    Case::ChangingBandwidth,
];

/// Returns the options of a reserved seed, or `None` for any other seed.
pub fn options_of(seed: u64) -> Option<SimOptions> {
    if prepared::SEEDS.contains(&seed) {
        return Some(ScriptedScene::Aimed(Case::PreparedLogs).apply(SimOptions::without_scene(seed)));
    }
    if !SEEDS.contains(&seed) {
        return None;
    }
    let case = CASES.get(((seed - SEEDS.start) / SEEDS_PER_CASE) as usize)?;
    Some(ScriptedScene::Aimed(*case).apply(SimOptions::without_scene(seed)))
}

impl Case {
    pub fn configure(self, options: &mut SimOptions) {
        options.nodes = 1;
        match self {
            Self::ResponseLost | Self::UnguardedRefused => writes::configure_unguarded(options),
            Self::OldBatchBeforeFresh => writes::silence_producers(options),
            Self::TakeoverInDoubt | Self::HandoverInDoubt => writes::configure_new_owner(options),
            Self::SharedMarkersLate => writes::configure_shared_markers(options),
            Self::FillersAgain | Self::PromotionWithFillers => writes::configure_fillers(options),
            Self::CoordinatorLost => control::configure_lost_coordinator(options),
            Self::PreparedLogs => prepared::configure(options),
            Self::SlowNode | Self::ChangingBandwidth => bandwidth::configure(options),
            Self::CommandInDoubt => {}
            Self::StaleSourceLeader => control::configure_stale_leader(options),
            Self::AclsBehind => control::configure_acls(options),
            Self::OffsetReset | Self::ConsumersAhead => options.sync_groups(Vec::new()),
            Self::SnapshotInHandover => control::configure_snapshots(options),
            Self::FailoverBehind | Self::PromotionBehind => stops::configure_lag(options),
        }
    }

    pub async fn run(self, stage: &Stage) -> Result<()> {
        match self {
            Self::ResponseLost => writes::lose_response(stage).await,
            Self::OldBatchBeforeFresh => writes::delay_old_batch(stage).await,
            Self::TakeoverInDoubt => writes::take_over_in_doubt(stage).await,
            Self::HandoverInDoubt => writes::hand_over_in_doubt(stage).await,
            Self::SharedMarkersLate => writes::delay_shared_markers(stage).await,
            Self::FillersAgain => writes::fill_twice(stage).await,
            Self::CoordinatorLost => control::lose_coordinators(stage).await,
            Self::CommandInDoubt => control::delay_command(stage).await,
            Self::StaleSourceLeader => control::promote_with_stale_leader(stage).await,
            Self::PreparedLogs => prepared::run(stage).await,
            Self::SlowNode => bandwidth::slow_one_node(stage).await,
            Self::ChangingBandwidth => bandwidth::change_at_random(stage).await,
            Self::AclsBehind => control::list_some_acls(stage).await,
            Self::OffsetReset => control::reset_offset(stage).await,
            Self::SnapshotInHandover => control::restart_during_handover(stage).await,
            Self::FailoverBehind => stops::fail_over_with_lag(stage).await,
            Self::PromotionBehind => stops::promote_with_lag(stage).await,
            Self::PromotionWithFillers => stops::promote_with_fillers(stage).await,
            Self::ConsumersAhead => control::commit_ahead(stage).await,
            Self::UnguardedRefused => writes::refuse_unguarded(stage).await,
        }
    }
}
