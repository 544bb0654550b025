//! Scenes that follow a script. Most exceed one of the limits in `docs/internals/time-limits.md`. Each script proves that its
//! fault had an effect, checks the documented consequence, and excuses only that consequence from the invariants.
//!
//! - `stage` connects a script to the world and the operator.
//! - `steps` repeats requests and checks until they succeed.
//! - `trap` holds requests until the script releases them.
//! - The other modules hold the scripts.

mod config_propagation;
mod late_batches;
mod late_changes;
mod late_commits;
mod prefix_cut;
pub mod stage;
pub mod steps;
pub mod trap;

use std::ops::RangeInclusive;
use std::time::Duration;

use clap::ValueEnum;

use self::stage::Stage;
use crate::env::rng::SeededRng;
use crate::model::source_topic::SourceTopic;
use crate::scenarios::options::SimOptions;
use crate::scenarios::profiles::{Case, Script};
use crate::scenarios::{
    aimed, company, cuts, leader_restart, ordered, refused_stop, relays, round_trip, splits,
};

/// The host that runs the script.
pub const HOST: &str = "script";

/// The share of seeds that have one of these scenes.
const PERCENT: u64 = 4;
pub const NODES_MAX: u64 = 3;
/// Producers write for this long, unless the scene needs them for longer.
const BUSY: Duration = Duration::from_secs(25);
/// A run also lasts until its script has ended, and no request is in flight then.
const QUIET: RangeInclusive<Duration> = Duration::from_secs(5)..=Duration::from_secs(170);
pub const PRODUCER_PAUSE: Duration = Duration::from_millis(800);

/// The source topics. Most scenes use only the first.
pub const TOPIC: &str = "topic-1";
pub const OTHER_TOPIC: &str = "topic-2";

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum ScriptedScene {
    /// A broker crash undoes prefix cuts that Lockstep no longer watches
    PrefixCutLost,
    /// A batch arrives after the brokers have forgotten the fence
    FenceForgotten,
    /// Batches arrive after a stop that wrote no fence
    UnfencedStop,
    /// Offset commits arrive after consumers have started at the destination
    LateCommits,
    /// Config and ACL changes arrive after later changes, and after the stop
    LateChanges,
    /// A leader still appends with LogAppendTime when the first batch arrives
    SlowConfigPropagation,
    /// An owner with late requests is cut off from its peers as a failover begins
    OwnerCutOffAtFailover,
    /// Only the reserved seeds of the profiles select this.
    #[value(skip)]
    Profile(Case, Script),
    /// Only the reserved seeds with a relay select this.
    #[value(skip)]
    Relay,
    /// Only the reserved seeds of the round trips select this.
    #[value(skip)]
    RoundTrip,
    /// Only the reserved seeds that restart the Raft leader select this.
    #[value(skip)]
    LeaderRestart,
    /// Only the reserved seeds with ordered offsets select this.
    #[value(skip)]
    Ordered,
    /// Only the reserved seeds with consistent cuts select this.
    #[value(skip)]
    Cuts,
    /// Only the reserved seeds with a refused stop select this.
    #[value(skip)]
    RefusedStop,
    /// Only the reserved seeds with an aimed fault select this.
    #[value(skip)]
    Aimed(aimed::Case),
    /// Only the reserved seeds of a company select this.
    #[value(skip)]
    Company,
    /// Only the reserved seeds with failed paths select this.
    #[value(skip)]
    Split,
}

pub fn apply_scenario(options: SimOptions, rng: &mut SeededRng) -> SimOptions {
    if !rng.percent(PERCENT) {
        return options;
    }
    rng.pick(ScriptedScene::value_variants()).apply(options)
}

impl ScriptedScene {
    /// Replaces the random topics, commands and faults with those of this scene.
    pub fn apply(self, options: SimOptions) -> SimOptions {
        let mut options = SimOptions {
            nodes: options.nodes.min(NODES_MAX),
            clock_rates: Vec::new(),
            busy: BUSY,
            quiet: QUIET,
            producer_check_ms: 10,
            request_timeout_ms: 5_000,
            topics: vec![SourceTopic::plain(TOPIC, PRODUCER_PAUSE)],
            script: Some(self),
            ..options.minimal()
        };
        match self {
            Self::PrefixCutLost => prefix_cut::configure(&mut options),
            Self::FenceForgotten => late_batches::configure_forgotten_fence(&mut options),
            Self::UnfencedStop => late_batches::configure_unfenced_stop(&mut options),
            Self::LateCommits => late_commits::configure(&mut options),
            Self::LateChanges => late_changes::configure(&mut options),
            Self::SlowConfigPropagation => config_propagation::configure(&mut options),
            Self::OwnerCutOffAtFailover => late_batches::configure_owner_cut_off(&mut options),
            Self::Profile(case, script) => script.configure(&mut options, case),
            Self::Relay => relays::script::configure(&mut options),
            Self::RoundTrip => round_trip::script::configure(&mut options),
            Self::LeaderRestart => leader_restart::configure(&mut options),
            Self::Ordered => ordered::script::configure(&mut options),
            Self::RefusedStop => refused_stop::configure(&mut options),
            Self::Aimed(case) => case.configure(&mut options),
            Self::Company => company::configure(&mut options),
            Self::Split => splits::script::configure(&mut options),
            Self::Cuts => cuts::script::configure(&mut options),
        }
        options
    }

    /// Returns true if the run ends with the script, which makes its own final checks.
    pub fn ends_run(self) -> bool {
        matches!(
            self,
            Self::RoundTrip | Self::LeaderRestart | Self::Ordered | Self::Cuts | Self::Company | Self::Split
        )
    }

    /// Runs the script on its host and leaves the outcome with the stage.
    pub async fn run(self, stage: Stage) -> turmoil::Result {
        let outcome = match self {
            Self::PrefixCutLost => prefix_cut::run(&stage).await,
            Self::FenceForgotten => late_batches::run_forgotten_fence(&stage).await,
            Self::UnfencedStop => late_batches::run_unfenced_stop(&stage).await,
            Self::LateCommits => late_commits::run(&stage).await,
            Self::LateChanges => late_changes::run(&stage).await,
            Self::SlowConfigPropagation => config_propagation::run(&stage).await,
            Self::OwnerCutOffAtFailover => late_batches::run_owner_cut_off(&stage).await,
            Self::Profile(case, script) => script.run(&stage, case).await,
            Self::Relay => relays::script::run(&stage).await,
            Self::RoundTrip => round_trip::script::run(&stage).await,
            Self::LeaderRestart => leader_restart::run(&stage).await,
            Self::Ordered => ordered::script::run(&stage).await,
            Self::RefusedStop => refused_stop::run(&stage).await,
            Self::Aimed(case) => case.run(&stage).await,
            Self::Company => company::run(&stage).await,
            Self::Split => splits::script::run(&stage).await,
            Self::Cuts => cuts::script::run(&stage).await,
        };
        stage.finish(outcome.map_err(|error| format!("the scene {self:?} failed: {error:#}")));
        std::future::pending().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seeds_select_every_scene() {
        let selected: Vec<_> = (0..300).filter_map(|seed| SimOptions::from_seed(seed).script).collect();
        for scene in ScriptedScene::value_variants() {
            assert!(selected.contains(scene), "{scene:?}");
        }
    }
}
