//! The setup, faults, requests and waits that the cases share.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use catalog::Link;
use catalog::cuts::{STAGING_PREFIX, Verdict};
use catalog::ordering::Membership;
use kafka_protocol::messages::ApiKey;
use serde_json::Value;
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::sleep;

use super::processors::Processors;
use crate::env::clusters::Side;
use crate::env::disk::Crash;
use crate::env::rng::SeededRng;
use crate::faults::fleet::{CutDirection, CutTarget};
use crate::faults::plan::{FaultKind, FleetFault};
use crate::model::requests::ApiRequest;
use crate::model::source_topic::{CompactionPlan, SourceTopic};
use crate::model::topology::{BOOK, CHANGELOG, INPUT, ProcessingStep, SHUFFLE};
use crate::scenarios::ordered::application::{Application, topic};
use crate::scenarios::ordered::lag::Lags;
use crate::scenarios::scripted::NODES_MAX;
use crate::scenarios::scripted::stage::{Effect, Stage, wait_until};
use crate::scenarios::scripted::steps::{FORWARD, LIMIT, eventually};
use crate::workload::promotions::random_trigger;

/// Longer than any run.
pub const FOR_GOOD: Duration = Duration::from_secs(1_800);
/// The choices for the longest pause between two steps in which a coordinator writes markers.
const MARKER_STEP_MS: [u32; 3] = [20, 150, 400];
/// The interval at which the source purges the repartition topic and compacts the changelog.
const CLEANING_INTERVAL: Duration = Duration::from_millis(2_500);
/// The time for which a case waits for a cut that leaves records out.
const LEFT_OUT_WAIT: Duration = Duration::from_secs(30);
const LONG_ROUND: Duration = Duration::from_millis(1_200);
const IDLE_TRANSACTION: Duration = Duration::from_secs(20);
const APIS: [ApiKey; 8] = [
    ApiKey::DeleteRecords,
    ApiKey::Fetch,
    ApiKey::ListOffsets,
    ApiKey::Metadata,
    ApiKey::OffsetCommit,
    ApiKey::OffsetFetch,
    ApiKey::Produce,
    ApiKey::WriteTxnMarkers,
];

pub struct Script<'a> {
    pub stage: &'a Stage,
    pub lags: Lags,
    /// This only feeds the input and purges the repartition topic.
    pub application: Application,
    processors: Processors,
    cleaning: Option<JoinHandle<()>>,
    /// The topics that the application uses so far.
    topics: Vec<&'static str>,
    rng: SeededRng,
}

impl<'a> Script<'a> {
    /// Starts the application's input.
    pub async fn prepare(stage: &'a Stage) -> Result<Self> {
        let mut rng = SeededRng::new(stage.producers.options.seed, "consistent cuts");
        stage.source.with(|state| {
            state.keep_coordinator_logs();
            state.scatter_markers(*rng.pick(&MARKER_STEP_MS));
        });
        let compacted = Some(CompactionPlan { keys: 0, deletes: false, overwritten_batches: 0 });
        stage.consumers.source.create_topics(&[SourceTopic { compacted, ..topic(CHANGELOG) }]);
        // A mirror that falls behind by this retention may miss a tombstone, and is then never consistent again.
        stage
            .source
            .with(|state| state.configure_topic(CHANGELOG, "delete.retention.ms", "86400000"))
            .map_err(anyhow::Error::msg)?;
        Ok(Self {
            stage,
            lags: Lags::install(stage),
            application: Application::start(stage, false).await?,
            processors: Processors::start(stage),
            topics: vec![INPUT, CHANGELOG],
            cleaning: None,
            rng,
        })
    }

    /// Starts the application, and waits for the link's first cut.
    pub async fn start(&mut self) -> Result<()> {
        self.add(SHUFFLE).await?;
        self.add(BOOK).await?;
        self.wait_for_new_cut().await?;
        // An earlier purge would give a mirror a prefix, which takes more than a minute to settle.
        self.start_cleaning();
        Ok(())
    }

    pub async fn start_when_caught_up(&self) -> Result<()> {
        for step in [SHUFFLE, BOOK] {
            self.application.create_topic(step.to).await?;
        }
        let has_caught_up = |link: Arc<Link>| {
            let mut mirrors =
                [INPUT, CHANGELOG, SHUFFLE.to, BOOK.to].into_iter().map(|topic| link.mirrors.get(topic));
            mirrors
                .all(|mirror| mirror.is_some_and(|mirror| mirror.ordering.membership == Membership::Member))
        };
        wait_until("the link catch up", LIMIT, || self.stage.link().is_some_and(has_caught_up)).await?;
        ensure!(
            self.link()?.cuts.staging_topics.is_empty(),
            "a link without transactions has staging topics"
        );
        self.processors.add(SHUFFLE);
        self.processors.add(BOOK);
        Ok(())
    }

    fn start_cleaning(&mut self) {
        let (source, application) = (self.stage.source.clone(), self.application.clone());
        self.cleaning = Some(spawn_local(async move {
            loop {
                application.purge();
                source.with(broker::State::compact);
                sleep(CLEANING_INTERVAL).await;
            }
        }));
    }

    fn stop_cleaning(&self) {
        self.cleaning.iter().for_each(JoinHandle::abort);
    }

    pub async fn add(&mut self, step: ProcessingStep) -> Result<()> {
        self.application.create_topic(step.to).await?;
        self.topics.push(step.to);
        self.processors.add(step);
        Ok(())
    }

    pub fn stop_application(&self) {
        self.application.suspend_writes(INPUT);
        self.processors.stop();
        self.stop_cleaning();
    }

    pub fn link(&self) -> Result<Arc<Link>> {
        self.stage.link().context("the link is gone")
    }

    pub async fn request(&self, request: fn(&Link) -> ApiRequest) -> Result<()> {
        eventually("the request is accepted", async || {
            let (status, body) = self.stage.send(request(&*self.link()?)).await?;
            ensure!((200..300).contains(&status), "the API returned {status}: {body}");
            Ok(())
        })
        .await
    }

    /// Fails the link over. Its result must have the `wanted` verdict, and the one that CT-12 has checked.
    pub async fn fail_over(&self, wanted: Option<bool>) -> Result<()> {
        let started = self.stage.start_operation(FORWARD, "failover", None).await?;
        let result = self.stage.wait_ended(FORWARD, &started, "DONE").await?;
        let (found, link) = (is_consistent(&result)?, self.link()?);
        let is_recorded = link
            .staged_mirrors()
            .filter(|mirror| link.needs_cut(mirror))
            .all(|mirror| matches!(mirror.cut.verdict, Some(Verdict::Consistent { .. })));
        ensure!(found == is_recorded, "the catalog has another verdict: {result}");
        ensure!(wanted.is_none_or(|wanted| wanted == found), "the verdict is wrong: {result}");
        Ok(())
    }

    /// Waits for a cut of all topics that has everything that is committed now.
    pub async fn wait_for_new_cut(&self) -> Result<()> {
        let now_ms = self.stage.producers.time.wall_ms();
        eventually("the link has a new cut", async || {
            let link = self.link()?;
            let has_topics = self.topics.iter().all(|topic| link.mirrors.contains_key(*topic));
            let states: Vec<_> = link
                .mirrors
                .values()
                .map(|mirror| (&mirror.name, mirror.status, mirror.cut.sealed.is_some()))
                .collect();
            ensure!(
                has_topics && link.has_consistent_cut() && link.cuts.as_of_ms >= now_ms,
                "{states:?}, {:?}",
                link.cuts
            );
            Ok(())
        })
        .await?;
        self.wait_for_forecast(true).await
    }

    /// Keeps a transaction open, and then aborts it. Only a new term may wait for it.
    pub async fn pass_open_transaction(&mut self) -> Result<()> {
        // A removal could end the term, and so excuse a cut that waits.
        self.stop_cleaning();
        self.wait_for_new_cut().await?;
        let before = self.link()?;
        let mut producer = self.processors.open_idle_transaction().await.context("no transaction opens")?;
        let opened_ms = self.stage.producers.time.wall_ms();
        sleep(IDLE_TRANSACTION).await;
        let cuts = self.link()?.cuts.clone();
        let is_new_term = before.cuts.round == 0 || cuts.term != before.cuts.term;
        ensure!(
            is_new_term || cuts.as_of_ms > opened_ms,
            "the cut waits for the transaction of {opened_ms}: {cuts:?}"
        );
        ensure!(producer.end(false).await, "the transaction does not abort");
        self.start_cleaning();
        Ok(())
    }

    pub async fn wait_for_forecast(&self, wanted: bool) -> Result<()> {
        eventually(&format!("the forecast has consistent={wanted}"), async || {
            let link = self.stage.get(format!("/kafka/v3/{FORWARD}")).await?;
            ensure!(is_consistent(&link)? == wanted, "{}", link["protection"]);
            Ok(())
        })
        .await
    }

    /// Waits for a cut that leaves records out, if one comes soon. Such a cut gives a landing the most to do.
    pub async fn wait_for_left_out_records(&self) {
        // Transactions overtake each other only within long rounds, and a purge in each round would prevent any cut.
        self.stop_cleaning();
        self.lags.set(INPUT, LONG_ROUND);
        let leaves_out = |link: Arc<Link>| {
            let sealed = link.mirrors.values().filter_map(|mirror| mirror.cut.sealed.as_ref());
            sealed.flat_map(|topic| &topic.partitions).any(|partition| !partition.left_out.is_empty())
        };
        let _ = wait_until("a cut leave records out", LEFT_OUT_WAIT, || {
            self.stage.link().is_some_and(leaves_out)
        })
        .await;
    }

    pub async fn wait_until_staging_is_deleted(&self) -> Result<()> {
        wait_until("the deletion of the staging topics", LIMIT, || {
            self.stage
                .destination
                .with(|state| state.topics().all(|(name, _)| !name.starts_with(STAGING_PREFIX)))
        })
        .await
    }

    pub async fn lose_source(&self, lasts: Duration) {
        self.wait_for_left_out_records().await;
        self.cut_off_source(lasts);
    }

    pub fn cut_off_source(&self, lasts: Duration) {
        for which in 0..NODES_MAX {
            let from = CutTarget::Cluster(Side::Source);
            self.fault(FaultKind::Fleet(FleetFault::Cut {
                which,
                from,
                direction: CutDirection::Both,
                lasts,
            }));
        }
        self.stop_application();
    }

    pub fn crash_node(&mut self, down_for: Duration) {
        let (which, crash) = (self.rng.next(), *self.rng.pick(&[Crash::Kill, Crash::PowerCut]));
        self.fault(FaultKind::Node { which, crash, changes: None, down_for });
    }

    /// Stops a source broker, which moves its coordinators. In each cluster, a leader also loses its unreplicated batches.
    pub fn change_leaders(&mut self) {
        let stop = FaultKind::random_broker_stop(&mut self.rng, Side::Source);
        self.fault(stop);
        for side in Side::BOTH {
            let (which, held_for) = (self.rng.next(), self.milliseconds(100..=3_000));
            self.fault(FaultKind::StallFollowers { side, which, further: 0, held_for });
            self.stage.cause_after(held_for / 2, Effect::Fault(FaultKind::MoveLeader { side, which }));
        }
    }

    /// Causes one fault for each cluster, which hits a node, a broker, the network or requests.
    pub fn random_fault(&mut self) {
        for side in Side::BOTH {
            let mut trigger = random_trigger(&mut self.rng, side, &APIS);
            trigger.kind.set_target_node(self.rng.next());
            self.fault(trigger.kind);
        }
    }

    pub fn fault(&self, kind: FaultKind) {
        self.stage.cause(Effect::Fault(kind));
    }

    pub fn milliseconds(&mut self, range: RangeInclusive<u64>) -> Duration {
        Duration::from_millis(self.rng.between(range))
    }
}

/// Returns the forecast of a link, or the verdict in an operation's result.
pub fn is_consistent(body: &Value) -> Result<bool> {
    body["protection"]["cut"]["consistent"]
        .as_bool()
        .with_context(|| format!("the response has no verdict: {body}"))
}
