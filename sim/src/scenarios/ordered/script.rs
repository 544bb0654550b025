//! The episodes of a run with ordered offsets. CT-11 checks the promise throughout. The script checks that the offsets
//! keep moving, and that the API withdraws the promise and gives it again.

use std::ops::RangeInclusive;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use catalog::ordering::Membership;
use catalog::{Link, MirrorStatus};
use kafka_protocol::messages::ApiKey;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::application::Application;
use super::lag::{Lags, STALLED};
use crate::env::clusters::Side;
use crate::env::disk::Crash;
use crate::env::rng::SeededRng;
use crate::faults::fleet::{CutDirection, CutTarget};
use crate::faults::plan::{FaultKind, FleetFault};
use crate::model::requests::ApiRequest;
use crate::model::topology::{
    AUDIT, BOOK, INPUT, OUTPUT, PARTITIONS, ProcessingStep, REPARTITION, SHUFFLE, STEPS,
};
use crate::scenarios::options::{EVERY_GROUP, EVERY_TOPIC, SimOptions};
use crate::scenarios::scripted::NODES_MAX;
use crate::scenarios::scripted::stage::{Effect, Stage, WATCH_TIME, wait_until};
use crate::scenarios::scripted::steps::{FORWARD, LIMIT, eventually, items};
use crate::workload::promotions::random_trigger;

const RISK: &str = "OFFSETS_NOT_ORDERED";
/// Faults may last for this long. The run ends earlier, with its script.
const BUSY: Duration = Duration::from_secs(1_800);
/// This lag spans several rounds of the offset sync.
const LAG: Duration = Duration::from_secs(3);
/// The longer of these lags span more rounds than a node keeps readings.
const STEADY_LAG_MS: RangeInclusive<u64> = 2_000..=14_000;
const DOWN_MS: RangeInclusive<u64> = 100..=6_000;
const FAULT_DELAY_MS: RangeInclusive<u64> = 0..=8_000;
/// The share of episodes that get a random fault.
const FAULT_PERCENT: u64 = 40;
/// Consecutive seeds write their output in transactions by this pattern.
const HAS_TRANSACTIONS: [bool; 5] = [false, false, true, false, true];
const APIS: [ApiKey; 5] =
    [ApiKey::ListGroups, ApiKey::ListOffsets, ApiKey::Metadata, ApiKey::OffsetFetch, ApiKey::Produce];

#[derive(Clone, Copy, Debug)]
enum Episode {
    SteadyLag,
    Pause,
    Purge,
    NewGroupAndTopic,
    Crashes,
}

#[derive(Clone, Copy, Debug)]
enum Ending {
    Failover,
    FailoverWhilePaused,
    Promotion,
}

/// Twelve consecutive seeds combine each of these endings with each fleet size.
const ENDINGS: [Ending; 4] =
    [Ending::Failover, Ending::Promotion, Ending::Failover, Ending::FailoverWhilePaused];

pub fn configure(options: &mut SimOptions) {
    options.nodes = 1 + (options.seed - super::FIRST_SEED) % NODES_MAX;
    options.busy = BUSY;
    options.producer_check_ms = 1_000;
    options.topics.clear();
    let configs = [
        ("auto.create.mirror.topics.enable", "true"),
        ("auto.create.mirror.topics.filters", EVERY_TOPIC),
        ("consumer.offset.sync.enable", "true"),
        ("consumer.offset.group.filters", EVERY_GROUP),
        ("failover.consistency", "ordered"),
    ];
    options.link_configs = configs.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
}

pub async fn run(stage: &Stage) -> Result<()> {
    let seed = stage.producers.options.seed;
    let mut rng = SeededRng::new(seed, "ordered offsets");
    let mut episodes =
        [Episode::SteadyLag, Episode::Pause, Episode::Purge, Episode::NewGroupAndTopic, Episode::Crashes];
    episodes.sort_by_cached_key(|_| rng.next());
    let application =
        Application::start(stage, HAS_TRANSACTIONS[seed as usize % HAS_TRANSACTIONS.len()]).await?;
    let mut script = Script { stage, application, lags: Lags::install(stage), steps: Vec::new(), rng };
    script.add(SHUFFLE).await?;
    script.add(BOOK).await?;
    script.wait_for_promise().await?;
    for episode in episodes {
        script.play(episode).await.with_context(|| format!("{episode:?}"))?;
    }
    let ending = ENDINGS[seed as usize % ENDINGS.len()];
    script.end(ending).await.with_context(|| format!("{ending:?}"))
}

struct Script<'a> {
    stage: &'a Stage,
    application: Application,
    lags: Lags,
    /// The steps that the application runs so far.
    steps: Vec<ProcessingStep>,
    rng: SeededRng,
}

impl Script<'_> {
    async fn play(&mut self, episode: Episode) -> Result<()> {
        tracing::info!("script: begins the episode {episode:?}");
        self.maybe_schedule_fault();
        match episode {
            Episode::SteadyLag => {
                let lag = self.milliseconds(STEADY_LAG_MS);
                self.lags.set(OUTPUT, lag);
                sleep(lag).await;
            }
            Episode::Pause => {
                self.pause_output().await?;
                self.lags.set(OUTPUT, LAG);
                self.change_output(ApiRequest::resume, MirrorStatus::Active).await?;
            }
            Episode::Purge => self.purge_ahead_of_mirror().await?,
            Episode::NewGroupAndTopic => {
                self.add(AUDIT).await?;
                self.lags.set(AUDIT.to, LAG);
            }
            Episode::Crashes => {
                self.lags.set(OUTPUT, LAG);
                sleep(LAG).await;
                self.crash_node();
                for side in Side::BOTH {
                    self.stage.cause(Effect::Fault(FaultKind::random_broker_stop(&mut self.rng, side)));
                }
            }
        }
        self.wait_for_progress().await?;
        self.wait_for_promise().await?;
        self.lags.clear();
        Ok(())
    }

    /// Leaves readings that wait only for the repartition topic. Its mirror then passes them by skipping purged
    /// records, whose results the destination lacks.
    async fn purge_ahead_of_mirror(&self) -> Result<()> {
        self.application.suspend_writes(OUTPUT);
        self.lags.set(REPARTITION, STALLED);
        sleep(LAG).await;
        self.lags.set(OUTPUT, STALLED);
        self.application.resume_writes();
        self.wait_until_processed(BOOK).await?;
        self.application.purge();
        self.lags.set(REPARTITION, Duration::ZERO);
        let purged_to = self.stage.source.with(|state| BOOK.offsets(state));
        wait_until("the mirror skip the purged records", LIMIT, || {
            self.stage.destination.with(|state| has_reached(&log_ends(state, REPARTITION), &purged_to))
        })
        .await?;
        sleep(LAG).await;
        self.lags.clear();
        Ok(())
    }

    async fn end(&mut self, ending: Ending) -> Result<()> {
        tracing::info!("script: ends with {ending:?}");
        self.lags.set(OUTPUT, LAG);
        let started = match ending {
            Ending::Failover => {
                sleep(LAG).await;
                self.fail_over().await?
            }
            Ending::FailoverWhilePaused => {
                self.pause_output().await?;
                self.fail_over().await?
            }
            Ending::Promotion => {
                self.application.suspend_writes(INPUT);
                self.stage.start_operation(FORWARD, "promote", Some(json!({}))).await?
            }
        };
        self.maybe_schedule_fault();
        let result = self.stage.wait_ended(FORWARD, &started, "DONE").await?;
        let is_promised = promises_order(&result)?;
        if is_promised {
            self.stage.cause(Effect::StoppedInOrder);
        }
        sleep(WATCH_TIME).await;
        ensure!(
            is_promised != matches!(ending, Ending::FailoverWhilePaused),
            "the result is wrong about {RISK}: {result}"
        );
        if matches!(ending, Ending::Promotion) {
            let [north, south] = [&self.stage.source, &self.stage.destination]
                .map(|cluster| cluster.with(|state| STEPS.map(|step| step.offsets(state))));
            ensure!(north == south, "the promotion left the groups at {south:?} instead of {north:?}");
        }
        Ok(())
    }

    /// Cuts the nodes off from the source for good, and starts a failover.
    async fn fail_over(&mut self) -> Result<Value> {
        for which in 0..NODES_MAX {
            let from = CutTarget::Cluster(Side::Source);
            let cut = FleetFault::Cut { which, from, direction: CutDirection::Both, lasts: BUSY };
            self.stage.cause(Effect::Fault(FaultKind::Fleet(cut)));
        }
        if self.rng.percent(FAULT_PERCENT) {
            self.crash_node();
        }
        self.stage.start_operation(FORWARD, "failover", None).await
    }

    async fn add(&mut self, step: ProcessingStep) -> Result<()> {
        self.steps.push(step);
        self.application.add(step).await?;
        self.wait_until_processed(step).await
    }

    /// Pauses the mirror of the output, and waits until the offsets have left it behind.
    async fn pause_output(&self) -> Result<()> {
        self.change_output(ApiRequest::pause, MirrorStatus::Paused).await?;
        self.wait_for_assessment(false).await?;
        sleep(LAG).await;
        self.wait_until_processed(BOOK).await?;
        self.wait_for_progress().await
    }

    async fn change_output(
        &self,
        request: fn(&Link, &str) -> ApiRequest,
        status: MirrorStatus,
    ) -> Result<()> {
        let link = || self.stage.link().context("the link is gone");
        eventually(&format!("the mirror of {OUTPUT} is {status:?}"), async || {
            let response = self.stage.call(request(&*link()?, OUTPUT)).await?;
            ensure!(link()?.mirrors.get(OUTPUT).is_some_and(|mirror| mirror.status == status), "{response}");
            Ok(())
        })
        .await
    }

    /// Waits until a step has committed everything that its input holds now.
    async fn wait_until_processed(&self, step: ProcessingStep) -> Result<()> {
        let ends = self.stage.source.with(|state| log_ends(state, step.from));
        let is_done = || self.stage.source.with(|state| has_reached(&step.offsets(state), &ends));
        wait_until(&format!("{} process {}", step.group, step.from), LIMIT, is_done).await
    }

    /// Waits until the destination has the offsets that the source has now.
    async fn wait_for_progress(&self) -> Result<()> {
        let offsets = |cluster: &broker::Cluster| -> Vec<_> {
            cluster.with(|state| self.steps.iter().flat_map(|step| step.offsets(state)).collect())
        };
        let wanted = offsets(&self.stage.source);
        let has_advanced = || has_reached(&offsets(&self.stage.destination), &wanted);
        wait_until("the offsets advance", LIMIT, has_advanced).await
    }

    async fn wait_for_promise(&self) -> Result<()> {
        let is_member = |topic: &str| {
            let membership =
                self.stage.link().and_then(|link| Some(link.mirrors.get(topic)?.ordering.membership));
            membership == Some(Membership::Member)
        };
        let are_members = || self.steps.iter().all(|step| is_member(step.from) && is_member(step.to));
        wait_until("every mirror become a member", LIMIT, are_members).await?;
        self.wait_for_assessment(true).await
    }

    async fn wait_for_assessment(&self, is_promised: bool) -> Result<()> {
        let verb = if is_promised { "lacks" } else { "names" };
        eventually(&format!("the assessment {verb} {RISK}"), async || {
            let link = self.stage.get(format!("/kafka/v3/{FORWARD}")).await?;
            ensure!(promises_order(&link)? == is_promised, "{}", link["protection"]);
            Ok(())
        })
        .await
    }

    fn crash_node(&mut self) {
        let (which, crash) = (self.rng.next(), *self.rng.pick(&[Crash::Kill, Crash::PowerCut]));
        let down_for = self.milliseconds(DOWN_MS);
        self.stage.cause(Effect::Fault(FaultKind::Node { which, crash, changes: None, down_for }));
    }

    fn maybe_schedule_fault(&mut self) {
        if !self.rng.percent(FAULT_PERCENT) {
            return;
        }
        let side = *self.rng.pick(&Side::BOTH);
        let mut kind = random_trigger(&mut self.rng, side, &APIS).kind;
        kind.set_target_node(self.rng.next());
        self.stage.cause_after(self.milliseconds(FAULT_DELAY_MS), Effect::Fault(kind));
    }

    fn milliseconds(&mut self, range: RangeInclusive<u64>) -> Duration {
        Duration::from_millis(self.rng.between(range))
    }
}

/// Returns true if the assessment in a link or in an operation's result does not name [`RISK`].
fn promises_order(body: &Value) -> Result<bool> {
    let risks = &body["protection"]["risks"];
    ensure!(risks.is_array(), "the response has no assessment: {body}");
    Ok(items(risks).all(|risk| risk["kind"] != RISK))
}

fn log_ends(cluster: &broker::State, topic: &str) -> Vec<Option<i64>> {
    (0..PARTITIONS).map(|index| Some(cluster.partition(topic, index)?.high_watermark())).collect()
}

fn has_reached(offsets: &[Option<i64>], wanted: &[Option<i64>]) -> bool {
    offsets.iter().zip(wanted).all(|(offset, wanted)| offset >= wanted)
}
