//! One term: the rounds that stage the source and seal cuts, until anything fails or changes.
//!
//! - `start` checks the last seal against both clusters, and finds the first positions.
//! - `read` fetches and stages the records of a round.
//! - `past` searches the coordinators' logs for what happened before the term.
//! - `seal` turns the planner's cut into a catalog command.
//! - `unstaged` finds the transactions that reach the link's other mirrors.

mod past;
mod read;
mod seal;
mod start;
mod unstaged;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use catalog::cuts::CutStep;
use catalog::{Link, MirrorTopic};
use data_path::clusters::high_watermarks::TopicEnds;
use data_path::clusters::log::topic_partition;
use data_path::staging::leaders::{Ends, Leaders};
use data_path::staging::writer::Writer;
use kafka::Connection;
use kafka::api::fetch::TopicPartition;
use kafka::record::coordinator_logs::{CONSUMER_OFFSETS, TRANSACTION_STATE};
use parking_lot::Mutex;
use settings::filters::Filters;
use settings::link_keys::STAGING_MAX_BYTES;
use tokio::time::{Instant, sleep, sleep_until};

use super::context::{Context, Progress};
use super::plan::Planner;
use super::scan::Scan;

const ROUND_PERIOD: Duration = Duration::from_millis(250);
/// The period after a round without a cut. It is no divisor of usual commit intervals, so that sweeps meet their pauses.
const RETRY_PERIOD: Duration = Duration::from_millis(70);
const TRIM_INTERVAL: Duration = Duration::from_secs(2);
const ROUNDS_WITHOUT_CUT_MAX: usize = 10_000;

/// A partition of a held mirror, in each of its three topics.
struct HeldPartition {
    topic: Arc<MirrorTopic>,
    mirror: TopicPartition,
    staging: TopicPartition,
}

/// The partitions of the held mirrors, by source partition.
type HeldPartitions = BTreeMap<TopicPartition, HeldPartition>;

fn held_partitions(link: &Link) -> HeldPartitions {
    let mut held = BTreeMap::new();
    for topic in link.mirrors.values() {
        let Some(staging_topic) = &topic.cut.staging_topic else { continue };
        for index in 0..topic.partitions.len() as u32 {
            let [source, mirror, staging] =
                [&topic.source_topic, &topic.name, staging_topic].map(|name| topic_partition(name, index));
            held.insert(source, HeldPartition { topic: topic.clone(), mirror, staging });
        }
    }
    held
}

struct Term<'a> {
    context: &'a Context,
    number: u64,
    held: HeldPartitions,
    groups: Filters,
    source: Leaders,
    writer: Writer,
    planner: Mutex<Planner>,
    /// The offsets of `__transaction_state` at which the planner has started.
    first_states: Ends,
    /// The value of `SealedPartition::terms` in this term's seals, by source partition.
    terms: BTreeMap<TopicPartition, BTreeMap<i64, u64>>,
    /// The idle fetch connections, by source broker.
    connections: Mutex<BTreeMap<i32, Vec<Connection>>>,
    /// The log ends that the unstaged mirrors have last passed.
    unstaged_ends: Mutex<TopicEnds>,
}

/// Runs one term. It ends without an error if the catalog has changed under it.
pub async fn run(context: &Context) -> Result<(), String> {
    let before = context.link();
    // The source is asked first, so that an outage causes no Raft entries.
    let source = start::source_leaders(context, &before).await?;
    let number = before.cuts.term + 1;
    context.submit(before.cuts.term, CutStep::Begin).await?;
    context.wait_for(|link| link.cuts.term >= number).await;
    let (link, held) = (context.link(), before.held_mirrors().count());
    let has_changed = |link: &Link| link.cuts.term != number || link.held_mirrors().count() != held;
    let work = async {
        let term = start::start(context, &link, source).await?;
        tokio::try_join!(biased; term.rounds(), term.trims()).map(drop)
    };
    tokio::select! {
        biased;
        () = context.wait_for(has_changed) => Ok(()),
        ended = Box::pin(work) => ended,
    }
}

impl Term<'_> {
    async fn rounds(&self) -> Result<Infallible, String> {
        let mut starts_ms = BTreeMap::new();
        let mut sealed = seal::LastSeal::default();
        while starts_ms.len() < ROUNDS_WITHOUT_CUT_MAX {
            let (round, started) = (self.planner.lock().round(), Instant::now());
            starts_ms.insert(round, self.context.pipeline.clusters().now_ms());
            let found = self.round().await?;
            if self.planner.lock().has_just_warmed_up() {
                Box::pin(self.cover_early_commits()).await?;
            }
            let outside = self.planner.lock().uncovered().topics.clone();
            self.enlist(&outside).await?;
            let Some(complete_round) = found else {
                if let Some(obstacle) = self.planner.lock().obstacle() {
                    self.context.progress.lock().failure = Some(obstacle);
                }
                sleep_until(started + RETRY_PERIOD).await;
                continue;
            };
            starts_ms = starts_ms.split_off(&complete_round);
            let is_first = sealed.at.is_none();
            if let Some(step) = self.seal(round, starts_ms[&complete_round], &mut sealed)? {
                Box::pin(self.publish(step, is_first)).await?;
            }
            sleep_until(started + ROUND_PERIOD).await;
        }
        Err(self.planner.lock().obstacle().unwrap_or_else(|| "the source's transactions do not end".into()))
    }

    async fn publish(&self, seal: CutStep, is_first: bool) -> Result<(), String> {
        if is_first {
            // Without a transaction in these rounds, no count would have exposed a former leader.
            self.source.confirm().await?;
        }
        let link = self.context.link();
        if link.tracks_transactions() {
            let unchecked = self.wait_for_unstaged().await?;
            if unchecked.is_some() != link.transactions.unchecked.is_some() {
                self.context.submit(self.number, CutStep::Unchecked(unchecked)).await?;
            }
            let companions = self.planner.lock().companions.clone();
            if companions != link.transactions.companions {
                self.context.submit(self.number, CutStep::Join(companions)).await?;
            }
        }
        self.context.submit(self.number, seal).await?;
        *self.context.progress.lock() = Progress::new();
        Ok(())
    }

    async fn round(&self) -> Result<Option<u64>, String> {
        let is_state = |at: &TopicPartition| &*at.topic == TRANSACTION_STATE;
        let first_sweep = self.source.sweep(is_state).await?;
        let second_sweep = self.source.sweep(|at| !is_state(at)).await?;
        let third_sweep = self.source.sweep(is_state).await?;
        if [TRANSACTION_STATE, CONSUMER_OFFSETS].iter().any(|name| self.source.topic(name).is_none()) {
            self.source.check_unchanged().await?;
        }
        let (records, offsets): (Ends, Ends) =
            second_sweep.into_iter().partition(|(at, _)| self.held.contains_key(at));
        let scan = Scan { first_sweep: &first_sweep, groups: &self.groups };
        self.read(&scan, third_sweep).await?;
        tokio::try_join!(biased; self.read(&scan, records), self.read(&scan, offsets))?;
        self.rule_out_early_commits().await?;
        self.context.progress.lock().wait = None;
        self.planner.lock().finish_round()
    }

    /// Trims the staging topics as the mirrors advance, and notices changes that no request of a round would meet.
    async fn trims(&self) -> Result<Infallible, String> {
        loop {
            sleep(TRIM_INTERVAL).await;
            self.source.check_unchanged().await?;
            let ends = self.writer.leaders().sweep(|_| true).await?;
            let applied =
                self.context.catalog.read().await.map_err(|error| format!("the catalog: {error}"))?;
            // Until the term's first seal, the cut needs the chunks of earlier terms.
            let link = applied.catalog.links.get(&self.context.link);
            let Some(link) = link.filter(|link| link.cuts.term == self.number && link.cuts.round > 0) else {
                continue;
            };
            start::check_limits(self.context, link, &ends).await?;
            for (at, held) in &self.held {
                self.planner.lock().on_mirrored(at, ends[&held.mirror]);
            }
            let mirrored =
                self.held.values().map(|held| (held.staging.clone(), ends[&held.mirror])).collect();
            self.writer.trim(mirrored, STAGING_MAX_BYTES.number(&link.configs)).await?;
        }
    }
}
