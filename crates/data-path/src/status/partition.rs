//! The counters of one mirror partition, and the status row that is built from them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, AtomicUsize, Ordering};

use catalog::model::SourceObservation;
use catalog::{MirrorError, WatermarkSample};
use parking_lot::Mutex;

use crate::status::causes::Causes;
use crate::status::copy_work::CopyMeter;
use crate::status::lag::LagHistory;
use crate::status::load::{BrokerPair, LoadReading};
use crate::status::progress::{Progress, ProgressView};
use crate::status::retention_edge::RetentionEdge;
use crate::status::throttle::QuotaWait;
use crate::status::transactions::{FetchedRange, SourceTransactions};
use crate::status::trend::{Sample, TrendHistory};

/// The maximum age of the source's last response. After this time the lag is unknown.
const SOURCE_END_MAX_AGE_MS: i64 = 15_000;

/// A lag of 0 expires after this time in a partition that should be fetching but is not.
const CAUGHT_UP_WITHIN_MS: i64 = 3_000;

const UNSET: i64 = -1;

/// The current activity of a mirror partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PartitionState {
    /// The partition reads both logs to find its resume point before a run.
    Checking,
    /// The partition waits until no earlier request can still arrive, and then checks both logs again.
    Quieting {
        until_ms: i64,
    },
    /// The destination could not deduplicate the next batch, and this node holds no lease. The partition
    /// continues when the coordinator grants one.
    WaitingForLease,
    Running,
    /// The partition writes filler records below the source's log start offset.
    Filling {
        to: i64,
    },
    /// The partition has an error that may pass with time or with a granted permission. It retries
    /// automatically.
    Parked {
        error: MirrorError,
        message: String,
        retry_at_ms: i64,
    },
    Failed {
        error: MirrorError,
        message: String,
    },
    Stopped,
}

impl PartitionState {
    pub fn name(&self) -> &'static str {
        match self {
            Self::Checking => "CHECKING",
            Self::Quieting { .. } => "QUIETING",
            Self::WaitingForLease => "WAITING_FOR_LEASE",
            Self::Running => "RUNNING",
            Self::Filling { .. } => "FILLING",
            Self::Parked { .. } => "PARKED",
            Self::Failed { .. } => "FAILED",
            Self::Stopped => "STOPPED",
        }
    }
}

/// The kind of filler for offsets that have no record at the source. The names are the labels of
/// `gap_offsets_filled_total`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FillerKind {
    /// Filler records below the mirror's first offset, which are deleted afterwards.
    Prefix,
    /// Control batches.
    Control,
    /// Filler records that remain in the log.
    Record,
    /// Tombstones that the destination's log cleaner removes.
    Cleaner,
}

impl FillerKind {
    pub fn name(self) -> &'static str {
        match self {
            Self::Prefix => "prefix",
            Self::Control => "control",
            Self::Record => "record",
            Self::Cleaner => "cleaner",
        }
    }
}

/// The number of filled offsets for each kind of filler.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FilledCounts {
    pub prefix: u64,
    pub control: u64,
    /// The fillers of `gap.fill=record` and of `gap.fill=cleaner`.
    pub record: u64,
}

/// The counters and state of one mirror partition, shared by its actor, its fetcher and its append queue.
#[derive(Debug)]
pub struct PartitionStats {
    state: Mutex<(PartitionState, i64)>,
    pub mirror_end: AtomicI64,
    pub fetch_offset: AtomicI64,
    /// True if the last run has ended before a transaction, until the next resume check.
    pub is_at_transaction: AtomicBool,
    pub source_high_watermark: AtomicI64,
    pub source_last_stable_offset: AtomicI64,
    /// The time of the source's last response for this partition, in milliseconds since the Unix epoch.
    pub source_response_ms: AtomicI64,
    /// The time at which the lag check last read the high watermark, because nothing had been fetched for a
    /// while.
    source_polled_ms: AtomicI64,
    lag: Mutex<LagHistory>,
    trend: Mutex<TrendHistory>,
    copy: Mutex<Option<CopyMeter>>,
    progress: Progress,
    /// The brokers of the latest run, if it fetches from the source.
    pub(crate) brokers: Mutex<Option<BrokerPair>>,
    pub guarded: AtomicBool,
    /// True if the partition was asked to stop and has exceeded the time allowed for that.
    pub is_stop_overdue: AtomicBool,
    /// The offset from which a longer log than expected has not been compared with the source yet. It is kept here so that
    /// it outlasts the partition's actor, which restarts when its mirror joins a cut.
    pub displaced_at: Mutex<Option<i64>>,
    pub throttle: QuotaWait,
    /// The bytes between fetch and acknowledgement.
    pub outstanding_bytes: Arc<AtomicUsize>,
    /// The number of fetched chunks between fetch and acknowledgement that are slow to append because they
    /// contain gaps.
    pub slow_chunks: Arc<AtomicUsize>,
    /// True while the partition keeps up with its source, and so goes before backlogs. Its fetcher decides that.
    pub is_live: AtomicBool,
    pub retention_edge: Mutex<RetentionEdge>,
    /// The bytes appended since this process started.
    pub appended_bytes: AtomicU64,
    /// The offsets filled since this process started, indexed by [`FillerKind`].
    filled: [AtomicU64; 4],
    late_gap: Mutex<Option<LateGap>>,
    /// True once this process has forwarded a batch without a timestamp.
    pub has_undated_records: AtomicBool,
    /// The mirror's log end and the source's leader epoch at which the logs of a paused partition were last compared.
    pub compared_while_paused: Mutex<Option<(i64, i32)>>,
    transactions: Mutex<SourceTransactions>,
}

/// A range of offsets whose records the source had already removed when the mirror reached them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LateGap {
    pub offset: i64,
    /// The newest timestamp before the gap, in milliseconds since the Unix epoch. The missing records were
    /// written after this time.
    pub after_ms: i64,
    /// The time at which the mirror reached the gap.
    pub at_ms: i64,
}

impl LateGap {
    fn late_ms(&self) -> i64 {
        self.at_ms.saturating_sub(self.after_ms)
    }
}

impl Default for PartitionStats {
    fn default() -> Self {
        let unset = || AtomicI64::new(UNSET);
        Self {
            is_at_transaction: AtomicBool::new(false),
            state: Mutex::new((PartitionState::Checking, UNSET)),
            mirror_end: unset(),
            fetch_offset: unset(),
            source_high_watermark: unset(),
            source_last_stable_offset: unset(),
            source_response_ms: unset(),
            source_polled_ms: unset(),
            lag: Mutex::default(),
            trend: Mutex::default(),
            copy: Mutex::default(),
            progress: Progress::default(),
            brokers: Mutex::default(),
            guarded: AtomicBool::new(false),
            is_stop_overdue: AtomicBool::new(false),
            displaced_at: Mutex::default(),
            throttle: QuotaWait::default(),
            outstanding_bytes: Arc::default(),
            slow_chunks: Arc::default(),
            is_live: AtomicBool::default(),
            retention_edge: Mutex::default(),
            appended_bytes: AtomicU64::new(0),
            filled: Default::default(),
            late_gap: Mutex::default(),
            has_undated_records: AtomicBool::new(false),
            compared_while_paused: Mutex::default(),
            transactions: Mutex::default(),
        }
    }
}

impl PartitionStats {
    /// Returns the number of offsets that were filled with this kind of filler since this process started.
    pub fn filled(&self, filler: FillerKind) -> u64 {
        self.filled[filler as usize].load(Ordering::Relaxed)
    }

    pub fn set_state(&self, state: PartitionState, now_ms: i64) {
        let mut current = self.state.lock();
        self.progress.state_set(&current.0, &state, self.mirror_end.load(Ordering::Relaxed), now_ms);
        if current.0 != state {
            *current = (state, now_ms);
        }
    }

    pub fn state(&self) -> PartitionState {
        self.state.lock().0.clone()
    }

    /// Returns the time at which the partition stopped, in milliseconds since the Unix epoch, or `None` if it
    /// is not stopped.
    pub fn stopped_since(&self) -> Option<i64> {
        let state = self.state.lock();
        (state.0 == PartitionState::Stopped).then_some(state.1)
    }

    /// Restores the lag history that the previous owner stored, unless this node has already read the source.
    pub fn restore_lag_history(&self, known: &[WatermarkSample]) {
        if self.source_response_ms.load(Ordering::Relaxed) == UNSET {
            self.lag.lock().resume(known);
        }
    }

    /// Returns the lag history if the stored copy in `known` would mislead the next owner.
    pub(crate) fn long_lag(&self, known: &[WatermarkSample], now_ms: i64) -> Option<Arc<[WatermarkSample]>> {
        let mirror_end = self.mirror_end.load(Ordering::Relaxed);
        self.lag.lock().steps_to_store(known, mirror_end, now_ms).map(Into::into)
    }

    /// Records the source's log ends from a fetch response.
    pub fn record_fetch_response(&self, high_watermark: i64, last_stable_offset: i64, now_ms: i64) {
        self.set_source_ends(high_watermark, last_stable_offset, now_ms);
        self.progress.set_source_ends(high_watermark, last_stable_offset);
        self.progress.fetched(self.mirror_end.load(Ordering::Relaxed), now_ms);
    }

    /// Records a complete fetch response that left the partition out, which means that its log ends are unchanged.
    pub fn source_unchanged(&self, now_ms: i64) {
        self.source_response_ms.store(now_ms, Ordering::Relaxed);
        self.progress.fetched(self.mirror_end.load(Ordering::Relaxed), now_ms);
    }

    /// Records that the source has reached these offsets since its last response, if it has responded at all.
    pub(crate) fn raise_source_ends(&self, end: i64, stable: i64) {
        if self.source_high_watermark.load(Ordering::Relaxed) != UNSET {
            self.source_high_watermark.fetch_max(end, Ordering::Relaxed);
            self.source_last_stable_offset.fetch_max(stable, Ordering::Relaxed);
        }
    }

    /// Records that an open transaction keeps these offsets out of the link's cut.
    pub(crate) fn record_cut_wait(
        &self,
        wait: &std::sync::Arc<str>,
        offsets: std::ops::Range<i64>,
        now_ms: i64,
    ) {
        if offsets.contains(&self.mirror_end.load(Ordering::Relaxed)) {
            self.causes().record_slowness(wait, now_ms);
            self.progress.record_transaction_wait(now_ms);
        }
    }

    /// Records a throttled fetch response. Such a response is empty whatever the source holds (KIP-219).
    pub fn source_throttled(&self, throttle_ms: i64, now_ms: i64) {
        self.progress.throttled(throttle_ms, now_ms);
    }

    /// Returns the offset up to which the source is known to have committed records.
    pub(crate) fn readable_end(&self) -> i64 {
        self.progress.last_stable_offset()
    }

    pub fn causes(&self) -> &Causes {
        &self.progress.causes
    }

    fn set_source_ends(&self, high_watermark: i64, last_stable_offset: i64, now_ms: i64) {
        self.source_high_watermark.store(high_watermark, Ordering::Relaxed);
        self.source_last_stable_offset.store(last_stable_offset, Ordering::Relaxed);
        self.source_response_ms.store(now_ms, Ordering::Relaxed);
        self.update_lag_history(now_ms);
    }

    /// Records the end offsets from a check of both logs. The high watermark stands in for the last stable
    /// offset until the first fetch reports the real value.
    pub fn record_log_ends(&self, mirror_end: i64, source_high_watermark: i64, now_ms: i64) {
        self.mirror_end.store(mirror_end, Ordering::Relaxed);
        self.set_source_ends(source_high_watermark, source_high_watermark, now_ms);
        self.progress.set_high_watermark(source_high_watermark);
    }

    /// Returns true if the partition is running and has had no response from its source since `since_ms`.
    pub fn has_no_response_since(&self, since_ms: i64) -> bool {
        self.is_running() && self.last_response_ms() < since_ms
    }

    /// Records a high watermark that was requested at `requested_ms`, while the partition was not fetching.
    /// The value is ignored if a fetch response has arrived since then.
    pub fn record_polled_high_watermark(&self, high_watermark: i64, requested_ms: i64, now_ms: i64) {
        if self.has_no_response_since(requested_ms) {
            self.source_high_watermark.store(high_watermark, Ordering::Relaxed);
            self.source_polled_ms.store(now_ms, Ordering::Relaxed);
            if high_watermark == self.mirror_end.load(Ordering::Relaxed) {
                self.progress.had_no_work(now_ms);
            }
            self.update_lag_history(now_ms);
        }
    }

    fn last_response_ms(&self) -> i64 {
        self.source_response_ms.load(Ordering::Relaxed).max(self.source_polled_ms.load(Ordering::Relaxed))
    }

    pub fn appended_to(&self, end_offset: i64, now_ms: i64) {
        self.mirror_end.store(end_offset, Ordering::Relaxed);
        self.progress.record_progress(now_ms);
        self.update_lag_history(now_ms);
        self.trend.lock().record(self.sample(now_ms));
    }

    fn sample(&self, at_ms: i64) -> Sample {
        Sample {
            at_ms,
            source_end: self.source_high_watermark.load(Ordering::Relaxed),
            mirror_end: self.mirror_end.load(Ordering::Relaxed),
            filled: self.filled.iter().map(|count| count.load(Ordering::Relaxed) as i64).sum(),
        }
    }

    pub fn record_filled(&self, filler: FillerKind, offsets: u64) {
        self.filled[filler as usize].fetch_add(offsets, Ordering::Relaxed);
    }

    /// Records the transaction boundaries of a fetch response.
    pub fn fetched(&self, fetched: &FetchedRange<'_>) {
        self.transactions.lock().record(fetched, self.mirror_end.load(Ordering::Relaxed));
    }

    /// Returns `None` until this process has read both log ends.
    pub(crate) fn source_observation(&self) -> Option<SourceObservation> {
        let known = |value: &AtomicI64| Some(value.load(Ordering::Relaxed)).filter(|value| *value != UNSET);
        let high_watermark = known(&self.source_high_watermark)?;
        let mirror_end = known(&self.mirror_end)?;
        let in_transaction = self.transactions.lock().is_inside(mirror_end);
        Some(SourceObservation { high_watermark, at_ms: self.last_response_ms(), mirror_end, in_transaction })
    }

    /// Records a gap. Only the gap that the mirror reached with the longest delay is kept, until
    /// `take_late_gap` removes it.
    pub fn record_late_gap(&self, gap: LateGap) {
        let mut latest = self.late_gap.lock();
        if latest.is_none_or(|known| known.late_ms() < gap.late_ms()) {
            *latest = Some(gap);
        }
    }

    fn update_lag_history(&self, now_ms: i64) {
        let end = |of: &AtomicI64| of.load(Ordering::Relaxed);
        self.lag.lock().record(end(&self.source_high_watermark), end(&self.mirror_end), now_ms);
        self.update_copy(now_ms);
    }

    /// Records the start of a run that mirrors records from `first_offset` on. The mirror's end must be set.
    pub fn begin_run(&self, first_offset: i64, now_ms: i64) {
        let meter = CopyMeter::new(self.mirror_end.load(Ordering::Relaxed), now_ms);
        self.copy.lock().get_or_insert(meter).first_offset = first_offset;
        self.update_copy(now_ms);
    }

    fn update_copy(&self, now_ms: i64) {
        let source_end = self.source_high_watermark.load(Ordering::Relaxed);
        if source_end != UNSET
            && let Some(meter) = self.copy.lock().as_mut()
        {
            meter.record(source_end, self.mirror_end.load(Ordering::Relaxed), now_ms);
        }
    }

    /// Removes and returns the gap with the longest delay since the last call.
    pub(crate) fn take_late_gap(&self) -> Option<LateGap> {
        self.late_gap.lock().take()
    }

    pub(crate) fn has_late_gap(&self) -> bool {
        self.late_gap.lock().is_some()
    }

    pub fn is_running(&self) -> bool {
        matches!(self.state.lock().0, PartitionState::Running | PartitionState::Filling { .. })
    }

    /// Returns true if the partition is running and its next batch is unguarded. An expired lease does not
    /// end the run of an idle partition. The run ends only when the next batch arrives.
    pub(crate) fn needs_lease(&self) -> bool {
        self.is_running() && !self.guarded.load(Ordering::Relaxed)
    }

    pub(super) fn load_reading(&self, now_ms: i64) -> LoadReading {
        let state = self.state();
        let is_off = matches!(state, PartitionState::Stopped | PartitionState::Failed { .. });
        // A slow network restarts runs, so their checks are part of the work.
        let is_working = matches!(state, PartitionState::Running | PartitionState::Checking);
        let mirror_end = self.mirror_end.load(Ordering::Relaxed);
        let progress = self.progress.view(mirror_end, now_ms);
        let source_end_at_ms = self.last_response_ms();
        let behind_since_ms = self.lag.lock().since_ms();
        let waits_since_ms = behind_since_ms.map_or(source_end_at_ms, |since_ms| {
            since_ms.min(self.source_response_ms.load(Ordering::Relaxed))
        });
        // A slow network causes timeouts. Only a source that withholds its records reports one cause as both.
        let has_other_fault =
            progress.fault.is_some() && (progress.slowness.is_none() || progress.slowness == progress.fault);
        LoadReading {
            checking_ms: if state == PartitionState::Checking { progress.idle_ms } else { 0 },
            brokers: if is_off { None } else { *self.brokers.lock() },
            appended_bytes: self.appended_bytes.load(Ordering::Relaxed),
            mirror_end,
            source_end: self.source_high_watermark.load(Ordering::Relaxed),
            source_end_at_ms,
            waited_ms: now_ms - waits_since_ms,
            is_held: !is_working
                || progress.is_source_throttled
                || progress.awaits_transaction
                || progress.park_error.is_some()
                || has_other_fault
                || self.slow_chunks.load(Ordering::Relaxed) > 0,
        }
    }

    pub fn view(&self, partition: u32, now_ms: i64) -> PartitionView {
        let known = |value: &AtomicI64| Some(value.load(Ordering::Relaxed)).filter(|v| *v != UNSET);
        let (state, since_ms) = self.state.lock().clone();
        let last_known_ms = Some(self.last_response_ms()).filter(|at| *at != UNSET);
        let recent_response_ms = last_known_ms.filter(|at| now_ms - at <= SOURCE_END_MAX_AGE_MS);
        // A last stable offset that is older than the high watermark would look like an open transaction.
        let is_stable_known =
            recent_response_ms.is_some() && recent_response_ms == known(&self.source_response_ms);
        // The mirror's end is read first, so that an append in between cannot put it above the high watermark.
        let mirror_end = known(&self.mirror_end);
        let high_watermark = known(&self.source_high_watermark);
        // A high watermark below the mirror's end is stale, or the source has lost records. Neither means lag 0.
        let last_known_lag = high_watermark.zip(mirror_end).map(|(s, m)| s - m).filter(|lag| *lag >= 0);
        // An old positive lag is still a lower bound, but an old lag of 0 would claim that nothing is missing.
        let is_interrupted = matches!(
            state,
            PartitionState::Checking
                | PartitionState::Quieting { .. }
                | PartitionState::WaitingForLease
                | PartitionState::Parked { .. }
        );
        let is_outdated = |at: i64| {
            self.progress.is_throttled_after(at) || (is_interrupted && now_ms - at > CAUGHT_UP_WITHIN_MS)
        };
        let is_current = recent_response_ms.is_some_and(|at| last_known_lag != Some(0) || !is_outdated(at));
        let source_end = if is_current { high_watermark } else { None };
        let lag = if is_current { last_known_lag } else { None };
        let behind_ms = self.lag.lock().since_ms().map(|since| (now_ms - since).max(0));
        let (error, retry_at_ms) = match &state {
            PartitionState::Parked { error, message, retry_at_ms } => {
                (Some((error.name(), message.clone())), Some(*retry_at_ms))
            }
            PartitionState::Failed { error, message } => (Some((error.name(), message.clone())), None),
            PartitionState::Quieting { until_ms } => (None, Some(*until_ms)),
            _ => (None, None),
        };
        let stuck = self.is_stop_overdue.load(Ordering::Relaxed).then(|| {
            let message = "the partition has not stopped although the stop is overdue. If this persists, restart its \
                 node";
            (MirrorError::Unknown.name(), message.to_owned())
        });
        let waits =
            stuck.is_some() || (error.is_none() && lag != Some(0) && state != PartitionState::Stopped);
        let throttled = if waits { self.throttle.reason(now_ms) } else { None };
        let error = throttled.or(stuck).or(error);
        let filled = |filler: FillerKind| self.filled(filler);
        let fills_to = if let PartitionState::Filling { to } = state { Some(to) } else { None };
        let sample = self.sample(now_ms);
        let trend = self.trend.lock().trend(sample, fills_to.unwrap_or(sample.source_end));
        let copy = self.copy.lock().as_ref().and_then(|meter| meter.work(now_ms));
        PartitionView {
            partition,
            state: state.name(),
            lag,
            lag_ms: lag.and_then(|lag| if lag == 0 { Some(0) } else { behind_ms }),
            last_source_fetch_offset: known(&self.fetch_offset).map(|next| next - 1),
            last_known_lag,
            last_known_ms,
            source_end_offset: source_end,
            source_last_stable_offset: if is_stable_known && is_current {
                known(&self.source_last_stable_offset)
            } else {
                None
            },
            mirror_end_offset: mirror_end,
            guarded: mirror_end.map(|_| self.guarded.load(Ordering::Relaxed)),
            outstanding_bytes: self.outstanding_bytes.load(Ordering::Relaxed),
            fills_to,
            filled: FilledCounts {
                prefix: filled(FillerKind::Prefix),
                control: filled(FillerKind::Control),
                record: filled(FillerKind::Record) + filled(FillerKind::Cleaner),
            },
            error,
            since_ms,
            retry_at_ms,
            progress: ProgressView { trend, copy, ..self.progress.view(mirror_end.unwrap_or(UNSET), now_ms) },
        }
    }
}

/// The status of one partition, which is one row of `mirror_lags` in the API.
#[derive(Clone, Debug)]
pub struct PartitionView {
    pub partition: u32,
    /// One of `CHECKING`, `QUIETING`, `WAITING_FOR_LEASE`, `RUNNING`, `FILLING`, `PARKED`, `FAILED` and
    /// `STOPPED`.
    pub state: &'static str,
    /// The number of offsets by which the mirror trails the source's high watermark, or `None` if that is
    /// unknown.
    pub lag: Option<i64>,
    /// How long the source has been ahead of the mirror's end offset, or 0 if it is not ahead. The value is
    /// approximate after a restart or a change of owner.
    pub lag_ms: Option<i64>,
    /// The lag according to the source's last response. `last_known_ms` is the time of that response, in
    /// milliseconds since the Unix epoch.
    pub last_known_lag: Option<i64>,
    pub last_known_ms: Option<i64>,
    /// The last offset that was passed to the appender, or `None` before the first fetch.
    pub last_source_fetch_offset: Option<i64>,
    pub source_end_offset: Option<i64>,
    pub source_last_stable_offset: Option<i64>,
    pub mirror_end_offset: Option<i64>,
    pub guarded: Option<bool>,
    /// The bytes between fetch and acknowledgement.
    pub outstanding_bytes: usize,
    /// The offset up to which a missing prefix is being filled.
    pub fills_to: Option<i64>,
    /// The offsets filled since this process started.
    pub filled: FilledCounts,
    /// The error name and message that explain why the partition is parked, failed, throttled or stuck.
    pub error: Option<(&'static str, String)>,
    /// The time at which the partition entered this state, in milliseconds since the Unix epoch.
    pub since_ms: i64,
    /// The time at which a parked or waiting partition retries, in milliseconds since the Unix epoch.
    pub retry_at_ms: Option<i64>,
    pub progress: ProgressView,
}

impl PartitionView {
    /// Clears the fields that depend on current information from the source.
    pub(crate) fn without_source(self) -> Self {
        let unknown = None;
        Self {
            lag: unknown,
            lag_ms: unknown,
            source_end_offset: unknown,
            source_last_stable_offset: unknown,
            ..self
        }
    }
}
