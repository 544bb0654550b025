//! The cases of a run with consistent cuts. CT-12 checks every cut and every verdict. The script checks that cuts keep
//! coming, that each case gets the verdict that it must get, and that no staging topic remains.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use catalog::Link;
use kafka_protocol::messages::ApiKey;
use serde_json::json;
use test_client::batch::Record;
use tokio::time::sleep;

use super::steps::{FOR_GOOD, Script, is_consistent};
use crate::env::clusters::Side;
use crate::faults::interceptor::RequestFault;
use crate::faults::plan::FaultKind;
use crate::model::expected_failures::Excuse;
use crate::model::mirrors::FOLLOW_PURGES;
use crate::model::requests::ApiRequest;
use crate::model::topology::{AUDIT, CHANGELOG, INPUT, OUTPUT, PARTITIONS, REPARTITION, STEPS, keys};
use crate::scenarios::options::SimOptions;
use crate::scenarios::ordered;
use crate::scenarios::ordered::lag::STALLED;
use crate::scenarios::scripted::NODES_MAX;
use crate::scenarios::scripted::stage::{Stage, wait_until};
use crate::scenarios::scripted::steps::{FORWARD, LIMIT, eventually, items};

/// With more latency, too few transactions would overlap.
const LATENCY_MAX: Duration = Duration::from_millis(25);
/// Several transactions commit in this time, and the log cleaner can remove their records.
const A_WHILE: Duration = Duration::from_secs(4);
const PLAIN: &str = "plain";
const OUTAGE: Duration = Duration::from_secs(15);
const STAGING_BYTES_MIN: usize = 1 << 20;
/// The number of times that a case repeats its disturbance.
const REPEATS: usize = 3;
/// The successive runs of a case fill their gaps by this pattern.
const GAP_FILLS: [Option<&str>; 5] = [None, None, None, Some("record"), Some("cleaner")];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Case {
    SourceLost,
    SourceAndNodeLost,
    NodeDiesWhileLanding,
    LeadersChange,
    RecordsRemoved,
    LinkPaused,
    MirrorPaused,
    MirrorsJoin,
    TopicAppears,
    SomeTopics,
    LandingTimesOut,
    StagingOverflows,
    Promotion,
    Failback,
    RandomFaults,
    ForeignRecord,
    StagingTopicDeleted,
    FirstTransaction,
    PlainTopic,
}

/// Consecutive seeds take these in turn.
const CASES: [Case; 19] = [
    Case::SourceLost,
    Case::SourceAndNodeLost,
    Case::NodeDiesWhileLanding,
    Case::LeadersChange,
    Case::RecordsRemoved,
    Case::LinkPaused,
    Case::MirrorPaused,
    Case::MirrorsJoin,
    Case::TopicAppears,
    Case::SomeTopics,
    Case::LandingTimesOut,
    Case::StagingOverflows,
    Case::Promotion,
    Case::Failback,
    Case::RandomFaults,
    Case::ForeignRecord,
    Case::StagingTopicDeleted,
    Case::FirstTransaction,
    Case::PlainTopic,
];

/// The seeds with long transactions take these in turn.
const LONG_CASES: [Case; 7] = [
    Case::SourceLost,
    Case::SourceAndNodeLost,
    Case::LeadersChange,
    Case::RecordsRemoved,
    Case::Promotion,
    Case::Failback,
    Case::RandomFaults,
];

/// Returns a seed's case, and the number of earlier seeds with that case.
fn case_of(seed: u64) -> (Case, u64) {
    let cases: &[Case] = if super::has_long_transactions(seed) { &LONG_CASES } else { &CASES };
    let run = seed % super::SEEDS;
    let count = cases.len() as u64;
    (cases[(run % count) as usize], run / count)
}

pub fn configure(options: &mut SimOptions) {
    ordered::script::configure(options);
    let (case, turn) = case_of(options.seed);
    options.nodes = if case == Case::SourceAndNodeLost { NODES_MAX } else { 1 + turn % NODES_MAX };
    options.latency_max = options.latency_max.min(LATENCY_MAX);
    let limit = match case {
        Case::LandingTimesOut => Some(("failover.cut.timeout.ms", "2000".to_owned())),
        Case::StagingOverflows => Some(("failover.staging.max.bytes", STAGING_BYTES_MIN.to_string())),
        _ => None,
    };
    // These runs have no log cleaner at the destination, for which a promotion or a failback would wait.
    let gap_fill = GAP_FILLS[turn as usize % GAP_FILLS.len()]
        .filter(|_| !matches!(case, Case::Promotion | Case::Failback));
    options.link_configs.extend(gap_fill.map(|method| ("gap.fill".to_owned(), method.to_owned())));
    options.link_configs.remove(Link::CONSISTENCY_KEY);
    options.link_configs.extend(limit.map(|(key, value)| (key.to_owned(), value)));
    // The node sets this key on a new link with cuts, and the model must know every config.
    options.link_configs.insert(FOLLOW_PURGES.to_owned(), "true".to_owned());
}

pub async fn run(stage: &Stage) -> Result<()> {
    let (case, turn) = case_of(stage.producers.options.seed);
    tracing::info!("script: plays the case {case:?}");
    let mut script = Script::prepare(stage).await?;
    if case == Case::FirstTransaction {
        return script.lose_source_at_first_transaction().await.with_context(|| format!("{case:?}"));
    }
    script.start().await?;
    if super::has_long_transactions(stage.producers.options.seed) {
        script.pass_open_transaction().await?;
    }
    if turn % 2 == 1 {
        script.random_fault();
    }
    sleep(A_WHILE).await;
    script.wait_for_new_cut().await?;
    script.play(case).await.with_context(|| format!("{case:?}"))?;
    script.wait_until_staging_is_deleted().await
}

impl Script<'_> {
    async fn play(&mut self, case: Case) -> Result<()> {
        match case {
            Case::SourceLost | Case::FirstTransaction => self.land().await,
            Case::PlainTopic => self.add_plain_topic().await,
            Case::SourceAndNodeLost => {
                self.lose_source(FOR_GOOD).await;
                self.crash_node(FOR_GOOD);
                self.fail_over(Some(true)).await
            }
            Case::NodeDiesWhileLanding => self.crash_while_landing().await,
            Case::LeadersChange => self.disturb_and_land(Self::change_leaders).await,
            Case::RandomFaults => self.disturb_and_land(Self::random_fault).await,
            Case::RecordsRemoved => self.remove_unstaged_records().await,
            Case::LinkPaused => {
                self.wait_for_left_out_records().await;
                self.request(|link| ApiRequest::alter_link(link, "cluster.link.paused", "true".into(), true))
                    .await?;
                sleep(A_WHILE).await;
                self.fail_over(Some(true)).await
            }
            Case::MirrorPaused => {
                self.pause_output().await?;
                self.lose_source(FOR_GOOD).await;
                self.fail_over(Some(false)).await
            }
            Case::MirrorsJoin => {
                self.pause_output().await?;
                self.add(AUDIT).await?;
                self.request(|link| ApiRequest::resume(link, OUTPUT)).await?;
                self.land().await
            }
            // The last cut may be from before the topic's first transaction, so either verdict can be true.
            Case::TopicAppears => {
                self.add(AUDIT).await?;
                sleep(self.milliseconds(0..=4_000)).await;
                self.cut_off_source(FOR_GOOD);
                self.fail_over(None).await
            }
            Case::SomeTopics => {
                self.request(|link| ApiRequest::fail_over(link, &[OUTPUT, CHANGELOG])).await?;
                self.wait_for_forecast(false).await?;
                sleep(A_WHILE).await;
                self.fail_over(Some(false)).await
            }
            Case::LandingTimesOut => self.exceed_time_limit().await,
            Case::StagingOverflows => self.overflow().await,
            Case::Promotion => self.promote().await,
            Case::Failback => self.failback().await,
            Case::ForeignRecord => self.write_to_mirror().await,
            Case::StagingTopicDeleted => self.delete_staging_topic().await,
        }
    }

    /// Loses the source while the link has a recent cut. The failover must be consistent.
    async fn land(&mut self) -> Result<()> {
        self.wait_for_new_cut().await?;
        self.lose_source(FOR_GOOD).await;
        self.fail_over(Some(true)).await
    }

    /// The application starts on a link that has caught up. No moment of its start may leave a split transaction.
    async fn lose_source_at_first_transaction(&mut self) -> Result<()> {
        self.start_when_caught_up().await?;
        // The mirror of one topic learns of its transactions late.
        let (late, lag) = (
            [CHANGELOG, REPARTITION, OUTPUT][self.milliseconds(0..=2).as_millis() as usize],
            self.milliseconds(0..=5_000),
        );
        self.lags.set(late, lag);
        sleep(self.milliseconds(500..=25_000)).await;
        self.cut_off_source(FOR_GOOD);
        let started = self.stage.start_operation(FORWARD, "failover", None).await?;
        let result = self.stage.wait_ended(FORWARD, &started, "DONE").await?;
        ensure!(
            result["protection"]["cut"]["consistent"] != false,
            "the failover is not consistent: {result}"
        );
        self.wait_until_staging_is_deleted().await
    }

    /// A topic without transactions is not staged. It never waits for the cut, and the cut waits for it only a while.
    async fn add_plain_topic(&mut self) -> Result<()> {
        self.application.create_topic(PLAIN).await?;
        let stage = self.stage;
        let mut producer = stage.producers.producer(&ordered::application::topic(PLAIN), 0);
        let mut write = async || producer.send(&[Record::new(stage.producers.time.wall_ms(), "plain")]).await;
        let is_mirrored = || {
            let end = |state: &mut broker::State| Some(state.partition(PLAIN, 0)?.log.end());
            stage.source.with(end) == stage.destination.with(end)
        };
        wait_until("the plain topic's mirror", LIMIT, is_mirrored).await?;
        self.wait_for_new_cut().await?;

        self.lags.set(OUTPUT, STALLED);
        sleep(A_WHILE).await;
        write().await;
        wait_until("the record pass the stalled cut", OUTAGE, is_mirrored).await?;
        self.lags.clear();

        self.lags.set(PLAIN, STALLED);
        write().await;
        let now_ms = stage.producers.time.wall_ms();
        sleep(OUTAGE).await;
        let link = self.link()?;
        ensure!(
            link.cuts.as_of_ms <= now_ms && link.has_consistent_cut(),
            "the cut has not waited: {:?}",
            link.cuts
        );
        let has_advanced = |link: &Link| link.transactions.unchecked.is_some() && link.cuts.as_of_ms > now_ms;
        wait_until("a cut without a promise", LIMIT, || stage.link().is_some_and(|link| has_advanced(&link)))
            .await?;
        self.wait_for_forecast(false).await?;
        self.lags.clear();
        self.land().await?;
        let link = self.link()?;
        ensure!(!link.stages(&link.mirrors[PLAIN]), "the plain topic was staged");
        Ok(())
    }

    async fn disturb_and_land(&mut self, disturb: fn(&mut Self)) -> Result<()> {
        for _ in 0..REPEATS {
            disturb(self);
            sleep(A_WHILE).await;
        }
        self.wait_for_new_cut().await?;
        self.lose_source(FOR_GOOD).await;
        disturb(self);
        self.fail_over(Some(true)).await
    }

    async fn crash_while_landing(&mut self) -> Result<()> {
        self.lose_source(FOR_GOOD).await;
        let (stage, delay) = (self.stage, self.milliseconds(0..=100));
        let crash = async {
            wait_until("the landing", LIMIT, || stage.link().is_some_and(|link| link.is_landing())).await?;
            sleep(delay).await;
            self.crash_node(A_WHILE);
            anyhow::Ok(())
        };
        let (started, ()) = tokio::try_join!(stage.start_operation(FORWARD, "failover", None), crash)?;
        let result = stage.wait_ended(FORWARD, &started, "DONE").await?;
        ensure!(is_consistent(&result)?, "the failover is not consistent: {result}");
        Ok(())
    }

    /// Hides new records from Lockstep until the source has purged or compacted some of them.
    async fn remove_unstaged_records(&mut self) -> Result<()> {
        for topic in [REPARTITION, CHANGELOG, REPARTITION] {
            self.wait_for_new_cut().await?;
            self.lags.set(topic, STALLED);
            sleep(A_WHILE).await;
            self.lags.clear();
        }
        sleep(self.milliseconds(0..=1_000)).await;
        self.cut_off_source(FOR_GOOD);
        self.fail_over(Some(true)).await
    }

    async fn pause_output(&self) -> Result<()> {
        self.request(|link| ApiRequest::pause(link, OUTPUT)).await?;
        self.wait_for_forecast(false).await?;
        sleep(A_WHILE).await;
        Ok(())
    }

    async fn exceed_time_limit(&mut self) -> Result<()> {
        let (side, api, request_fault) = (Side::Destination, ApiKey::OffsetCommit, RequestFault::Drop);
        self.fault(FaultKind::Requests { side, api, request_fault, percent: 100, lasts: 2 * OUTAGE });
        sleep(A_WHILE).await;
        self.cut_off_source(FOR_GOOD);
        self.fail_over(Some(false)).await
    }

    /// Builds up a backlog that exceeds the staging topics. The mirrors must copy it and join a new cut.
    async fn overflow(&mut self) -> Result<()> {
        self.lags.set(INPUT, STALLED);
        let mut producer = self.stage.producers.producer(&ordered::application::topic(INPUT), 0);
        for number in 0..2 * REPEATS {
            let record = Record {
                key: Some(format!("large-{number}").into()),
                value: Some(vec![b'.'; STAGING_BYTES_MIN / REPEATS]),
                ..Record::new(self.stage.producers.time.wall_ms(), "")
            };
            producer.send(&[record]).await;
        }
        self.lags.clear();
        wait_until("the link give up its cut", LIMIT, || {
            self.stage.link().is_some_and(|link| !link.has_cut())
        })
        .await?;
        self.land().await
    }

    async fn write_to_mirror(&self) -> Result<()> {
        let mut producer = self.stage.producers.producer(&ordered::application::topic(OUTPUT), 0);
        producer.side = Side::Destination;
        self.stage.excuse(Excuse::ForeignRecord(producer.key()));
        let record = Record::new(self.stage.producers.time.wall_ms(), "foreign");
        ensure!(producer.send(&[record]).await, "the destination refuses the record");
        let has_failed =
            |link: &Link| link.mirrors.get(OUTPUT).is_some_and(|mirror| mirror.first_failure().is_some());
        wait_until("the mirror fail", LIMIT, || self.stage.link().is_some_and(|link| has_failed(&link)))
            .await?;
        self.wait_for_forecast(false).await?;
        self.cut_off_source(FOR_GOOD);
        self.fail_over(Some(false)).await
    }

    /// The mirror must leave the cut, and join it again with another staging topic.
    async fn delete_staging_topic(&mut self) -> Result<()> {
        let stage = self.stage;
        let staging_topic = || stage.link()?.mirrors.get(OUTPUT)?.cut.staging_topic.clone();
        let deleted = staging_topic().context("the mirror is not held")?;
        stage.excuse(Excuse::DeletedTopic(deleted.to_string()));
        stage.destination.with(|state| state.delete_topic(&deleted));
        wait_until("another staging topic", LIMIT, || staging_topic().is_some_and(|name| name != deleted))
            .await?;
        self.land().await
    }

    async fn promote(&self) -> Result<()> {
        let started = self.stage.start_operation(FORWARD, "promote", Some(json!({}))).await?;
        self.stop_application();
        self.stage.wait_ended(FORWARD, &started, "DONE").await?;
        let [north, south] = [&self.stage.source, &self.stage.destination]
            .map(|cluster| cluster.with(|state| STEPS.map(|step| step.offsets(state))));
        ensure!(north == south, "the promotion left the groups at {south:?} instead of {north:?}");
        Ok(())
    }

    /// A failback must restore each topic with records that the cut has left out, so that north loses them too.
    async fn failback(&mut self) -> Result<()> {
        self.lose_source(OUTAGE).await;
        self.fail_over(Some(true)).await?;
        let incomplete = topics_with_left_out_records(&*self.link()?);
        tracing::info!("script: the cut has left out records of {incomplete:?}");
        let started = self.stage.start_operation(FORWARD, "failback", Some(json!({"discard": true}))).await?;
        let result = self.stage.wait_ended(FORWARD, &started, "DONE").await?;
        let restored = items(&result["outcomes"]).filter(|group| group["outcome"] == "RESTORED");
        let restored: Vec<_> = restored.flat_map(|group| items(&group["topics"])).collect();
        for topic in &incomplete {
            ensure!(restored.contains(&&json!(topic)), "{topic} was not restored: {result}");
            eventually(&format!("both clusters hold the same records of {topic}"), async || {
                let [north, south] = [&self.stage.source, &self.stage.destination].map(|cluster| {
                    cluster.with(|state| {
                        (0..PARTITIONS).map(|index| keys(state, topic, index, 0)).collect::<Vec<_>>()
                    })
                });
                ensure!(north == south, "they differ");
                Ok(())
            })
            .await?;
        }
        Ok(())
    }
}

fn topics_with_left_out_records(link: &Link) -> Vec<String> {
    let mirrors = link.mirrors.values();
    let incomplete =
        mirrors.filter(|mirror| (0..mirror.partitions.len()).any(|index| !mirror.left_out(index).is_empty()));
    incomplete.map(|mirror| mirror.name.to_string()).collect()
}
