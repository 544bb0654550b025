//! Passes each observation of a simulation to the invariants and keeps the first violation.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use actors::status::registry::PartitionView;
use broker::{Batch, Partition, State as Cluster};
use catalog::{Link, NodeId};
use consensus::Applied;
use lockstep::protection::Assessment;
use parking_lot::{Mutex, MutexGuard};

use crate::checks::invariants::{self, Invariant};
use crate::env::disk::DiskHandle;
use crate::model::batches::StoredBatch;
use crate::model::cleaned_log::CleanedLog;
use crate::model::expected_failures::ExpectedFailures;
use crate::model::group_offsets::OffsetRewind;
use crate::model::intent::Intent;
use crate::model::memory_limits::MemoryLimits;
use crate::model::mirrors::{FillMethod, MirrorModels};
use crate::model::relay::RelayEvent;
use crate::model::source_history::{PartitionHistory, SourceHistory, TopicPartition};
use crate::model::stopped_topics::StoppedTopics;

/// An event or state that the simulation observed. Each invariant handles the variants that concern it.
#[derive(Clone, Copy, Debug)]
pub enum Observation<'a> {
    /// Nothing is under way any more; the catalog holds all that was acknowledged.
    Settled(&'a Applied),
    /// The applied catalog as it is now.
    Applied(&'a Applied),
    /// The operator is about to ask for something.
    PreparingCommand,
    /// For this; one at a time.
    Submitting(&'a Intent),
    /// It was taken; the catalog as applied since by the process that said so, unless that is gone.
    Acknowledged(Option<&'a Applied>),
    /// It wasn't, and can't be: with what code, and why.
    Rejected(u64, &'a str),
    /// It wasn't proposed at all.
    NotProposed,
    /// The mirrors that the API lists, each formatted by `mirror_label`.
    Listed(&'a BTreeSet<String>),
    /// The applied catalog of whichever node is furthest, and nodes that nothing has been in the way of.
    Owners(&'a Applied, &'a BTreeSet<NodeId>),
    /// The product asks for a position below one that isn't its own, and that it was told of.
    OffsetRewound(&'a OffsetRewind),
    /// A client of the destination's was answered after so long.
    ClientLatency(Duration),
    /// An event of a run with a relay.
    Relay(RelayEvent<'a>),
    /// Both clusters' logs as they are now.
    Logs(&'a ClusterLogs<'a>),
    /// What the node shows now.
    Status(&'a ReportedStatus<'a>),
    /// Lockstep's assessment of a link after the quiet time.
    Assessed(&'a ClusterLogs<'a>, &'a Link, &'a Assessment),
    /// After the quiet time.
    End(&'a ClusterLogs<'a>, &'a ReportedStatus<'a>),
}

#[derive(Clone, Copy, Debug)]
pub struct ClusterLogs<'a> {
    pub source: &'a Cluster,
    pub destination: &'a Cluster,
    pub mirrors: &'a MirrorModels,
    pub history: &'a SourceHistory,
    pub expected_failures: &'a ExpectedFailures,
    pub stopped: &'a StoppedTopics,
    /// Since the simulation began.
    pub at: Duration,
}

/// One partition of a mirror topic, with the history of its source.
pub struct MirrorLog<'a> {
    pub key: TopicPartition,
    pub partition: &'a Partition,
    pub source: &'a PartitionHistory,
    cleaned: &'a CleanedLog,
    /// How it keeps offsets without a record.
    pub fill_method: FillMethod,
    /// Below it the source's records are left out.
    pub start_offset: i64,
    /// That is wherever it was told to, also inside a batch: its log can't be cut.
    pub may_start_inside_batch: bool,
    /// Below it the product promises to cut it in the end.
    pub fill_to: i64,
    /// What the source deletes is deleted here.
    pub follows_log_start: bool,
    /// Here it ends as a mirror: where its log does, or its fence begins.
    pub end: i64,
}

/// The kind of content in a mirror batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BatchContent {
    Records,
    /// Nothing that anybody sees.
    Marker,
    /// Records that say that they are none. Nobody compresses here but the product, and only those.
    Fillers,
}

impl BatchContent {
    pub fn classify(stored: &StoredBatch) -> Self {
        let is_filler = || {
            let read = stored.read_records().unwrap_or_default();
            !read.is_empty() && read.iter().all(|record| record.is_filler)
        };
        match stored {
            stored if stored.is_control() => Self::Marker,
            stored if stored.is_compressed() || is_filler() => Self::Fillers,
            _ => Self::Records,
        }
    }
}

impl MirrorLog<'_> {
    /// Returns the mirror's batches as Lockstep wrote them, whatever the log cleaner has removed since.
    pub fn written(&self) -> impl DoubleEndedIterator<Item = &Batch> {
        self.cleaned.written(&self.partition.log).filter(|batch| batch.header.base_offset < self.end)
    }

    /// Compressed, and below a log start that the source had, or where the mirror is to begin, or all that compaction has
    /// left: of a prefix, which is cut off.
    pub fn may_be_prefix(&self, stored: &StoredBatch) -> bool {
        let is_below = stored.last_offset < self.source.highest_start().max(self.start_offset);
        let mut offsets = stored.base_offset..stored.next_offset();
        let mut is_compacted =
            || self.source.was_compacted() && offsets.all(|offset| self.source.may_be_gap(offset));
        stored.is_compressed() && !stored.has_expired_tombstones() && (is_below || is_compacted())
    }

    /// Up to where it may have nothing of its source: what the product promises to cut, as far as that was gone, or to be left out.
    pub fn empty_to(&self) -> i64 {
        self.fill_to.min(self.source.highest_start().max(self.start_offset))
    }

    /// Whether the source shows no record at any of these offsets, whatever it has deleted.
    pub fn are_gaps(&self, mut offsets: Range<i64>) -> bool {
        offsets.all(|offset| self.source.has_no_record_at(offset))
    }

    /// Whether this batch may stand where the source has no record.
    ///
    /// # Errors
    /// What is wrong with it.
    pub fn check_filler(&self, stored: &StoredBatch, content: BatchContent) -> Result<(), String> {
        let offset = stored.base_offset;
        let wanted = match content {
            BatchContent::Records => return Err(format!("records at offset {offset}")),
            BatchContent::Marker => FillMethod::Control,
            BatchContent::Fillers if self.fill_method == FillMethod::Cleaner => FillMethod::Cleaner,
            BatchContent::Fillers => FillMethod::Record,
        };
        if wanted != self.fill_method {
            return Err(format!(
                "{content:?} at offset {offset}, where gaps are filled by {:?}",
                self.fill_method
            ));
        }
        self.check_gap(offset..stored.next_offset(), content)
    }

    /// # Errors
    /// Names the first of these offsets at which the source has a record.
    pub fn check_gap(&self, offsets: Range<i64>, content: BatchContent) -> Result<(), String> {
        // What is left out of a log that can't be cut is a gap, too.
        match (offsets.start.max(self.start_offset)..offsets.end)
            .find(|offset| !self.source.may_be_gap(*offset))
        {
            None => Ok(()),
            Some(offset) => {
                let found = self.source.records_at(offset);
                Err(format!("{content:?} at offset {offset}, where the source had {found:x?}"))
            }
        }
    }
}

impl<'a> ClusterLogs<'a> {
    /// All that must be images of their sources: topics that are there, and whose brokers lost nothing.
    pub fn checked_mirror_logs(&self) -> impl Iterator<Item = MirrorLog<'a>> {
        let expected_failures = self.expected_failures;
        self.all_mirror_logs().filter(move |mirror_log| {
            !expected_failures.is_unclean_mirror(&mirror_log.key.0, mirror_log.key.1)
        })
    }

    /// Returns every mirror partition, including those that a fault may have made wrong.
    pub fn all_mirror_logs(&self) -> impl Iterator<Item = MirrorLog<'a>> + use<'a> {
        let Self { destination, mirrors, history, .. } = *self;
        mirrors.iter().flat_map(move |(name, mirror)| {
            let partitions = destination.topic(name).map(|topic| &topic.partitions).into_iter().flatten();
            (0..).zip(partitions).filter_map(move |(index, partition)| {
                let source = history.partition(&mirror.source_topic, index)?;
                let key = (name.to_string(), index);
                let end = mirror.fence(index).unwrap_or(partition.log.end());
                let (fills, begins) = (mirror.fill_method(), mirror.start_offset(index));
                let follows_log_start = mirror.follows_log_start();
                let (fill_to, begins_inside) = (mirror.fill_to(index), mirror.trim_offset(index) == 0);
                let mirror_log = MirrorLog {
                    key,
                    partition,
                    source,
                    cleaned: mirrors.cleaned(name, index),
                    fill_method: fills,
                    start_offset: begins,
                    may_start_inside_batch: begins_inside,
                    fill_to,
                    follows_log_start,
                    end,
                };
                Some(mirror_log)
            })
        })
    }
}

/// The status that one node reports or, at the end of a run, that all nodes report.
#[derive(Clone, Copy, Debug)]
pub struct ReportedStatus<'a> {
    pub applied: &'a Applied,
    pub rows: &'a [PartitionRow],
    /// State by link's name.
    pub links: &'a BTreeMap<String, &'static str>,
    /// Bytes between fetch and acknowledgement, by link's name, as the product counts them.
    pub credit_in_use: &'a BTreeMap<String, usize>,
    /// What it may hold.
    pub memory: MemoryLimits,
    pub mirrors: &'a MirrorModels,
    pub history: &'a SourceHistory,
    pub expected_failures: &'a ExpectedFailures,
}

/// The status that a node reports for one mirror partition.
#[derive(Clone, Debug)]
pub struct PartitionRow {
    /// The place of the node that shows it.
    pub node: usize,
    /// That node is the owner.
    pub is_owned: bool,
    pub link: String,
    pub key: TopicPartition,
    /// Of its assignment in the catalog.
    pub assignment_epoch: u64,
    pub view: PartitionView,
}

/// Runs all invariants. Clones share their state.
#[derive(Clone)]
pub struct Checker(Arc<Mutex<CheckerState>>);

/// Reports observations for one process, and drops those made after the process has crashed.
pub struct ProcessObserver {
    pub checker: Checker,
    pub disk_handle: DiskHandle,
}

impl ProcessObserver {
    pub fn observe(&self, observation: Observation<'_>) {
        if !self.disk_handle.has_crashed() {
            self.checker.observe(observation);
        }
    }
}

struct CheckerState {
    invariants: Vec<Box<dyn Invariant>>,
    /// The first violation; nothing is judged after it.
    violation: Option<String>,
}

impl Checker {
    pub fn with_all_invariants() -> Self {
        Self(Arc::new(Mutex::new(CheckerState { invariants: invariants::all(), violation: None })))
    }

    pub fn observe(&self, observation: Observation<'_>) {
        let mut state = self.state();
        let CheckerState { invariants, violation } = &mut *state;
        for invariant in invariants {
            if violation.is_some() {
                return;
            }
            if let Err(why) = invariant.observe(observation) {
                let id = invariant.id();
                tracing::error!("{id} is violated: {why}");
                *violation = Some(format!("{id} is violated: {why}"));
            }
        }
    }

    /// What was judged elsewhere.
    pub fn report_violation(&self, why: String) {
        tracing::error!("{why}");
        self.state().violation.get_or_insert(why);
    }

    pub fn violation(&self) -> Option<String> {
        self.state().violation.clone()
    }

    fn state(&self) -> MutexGuard<'_, CheckerState> {
        self.0.lock()
    }
}
