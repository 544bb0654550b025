//! One mirror partition: its counters, and the row that is shown of it.

use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use catalog::model::SourceObservation;
use catalog::{MirrorError, SourceStep};

use super::lag::Lag;
use super::lock;
use super::progress::{Progress, ProgressView};
use super::throttle::Throttle;
use super::transactions::{FetchedRange, SourceTransactions};

/// An answer older than this says nothing about now: lag is unknown then.
const HEARD_WITHIN_MS: i64 = 15_000;

/// A lag of 0 expires after this time in a partition that should fetch and does not.
const CAUGHT_UP_WITHIN_MS: i64 = 3_000;

const UNSET: i64 = -1;

/// What a mirror partition is doing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PartitionState {
    /// Looking at both logs, before the first or the next run.
    Checking,
    /// Waiting until no request from before can arrive any more, then checks again.
    Quieting {
        until_ms: i64,
    },
    /// What comes next would not be guarded, and this node holds no lease: it goes on when the fleet's
    /// coordinator is heard again.
    WaitingForLease,
    Running,
    /// Writing filler records below the source's log start.
    Filling {
        to: i64,
    },
    /// Something that time or a grant can cure; tries again by itself.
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

/// What stands where the source shows no record. Names as in `gap_offsets_filled_total`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Filler {
    /// Filler records below the mirror's first offset, which are cut off.
    Prefix,
    /// Control batches.
    Control,
    /// Filler records that stay.
    Record,
}

impl Filler {
    pub fn name(self) -> &'static str {
        match self {
            Self::Prefix => "prefix",
            Self::Control => "control",
            Self::Record => "record",
        }
    }
}

/// Offsets without a record that were filled, by what fills them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Filled {
    pub prefix: u64,
    pub control: u64,
    pub record: u64,
}

/// Counters and state of one mirror partition, shared by its actor and its lanes.
#[derive(Debug)]
pub struct PartitionStats {
    state: Mutex<(PartitionState, i64)>,
    pub mirror_end: AtomicI64,
    pub fetch_offset: AtomicI64,
    pub source_high_watermark: AtomicI64,
    pub source_last_stable_offset: AtomicI64,
    /// When the source last answered for this partition, ms since 1970.
    pub source_heard_ms: AtomicI64,
    /// When it told its high watermark alone, as nothing was fetched for long.
    source_end_heard_ms: AtomicI64,
    lag: Mutex<Lag>,
    progress: Progress,
    pub guarded: AtomicBool,
    /// It was told to stop long ago and hasn't.
    pub stops_late: AtomicBool,
    pub throttle: Throttle,
    /// Bytes between fetch and acknowledgement.
    pub outstanding_bytes: Arc<AtomicUsize>,
    /// Shares between fetch and acknowledgement that take long, for their gaps.
    pub slow_shares: Arc<AtomicUsize>,
    /// Bytes appended since this process began.
    pub appended_bytes: AtomicU64,
    /// Offsets filled since then, by [`Filler`].
    filled: [AtomicU64; 3],
    late_gap: Mutex<Option<LateGap>>,
    transactions: Mutex<SourceTransactions>,
}

/// The mirror came to offsets whose records are gone from the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LateGap {
    pub offset: i64,
    /// Newest timestamp of what stands before them: they were written later. Milliseconds since 1970.
    pub after_ms: i64,
    /// When it came there.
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
            state: Mutex::new((PartitionState::Checking, UNSET)),
            mirror_end: unset(),
            fetch_offset: unset(),
            source_high_watermark: unset(),
            source_last_stable_offset: unset(),
            source_heard_ms: unset(),
            source_end_heard_ms: unset(),
            lag: Mutex::default(),
            progress: Progress::default(),
            guarded: AtomicBool::new(false),
            stops_late: AtomicBool::new(false),
            throttle: Throttle::default(),
            outstanding_bytes: Arc::default(),
            slow_shares: Arc::default(),
            appended_bytes: AtomicU64::new(0),
            filled: Default::default(),
            late_gap: Mutex::default(),
            transactions: Mutex::default(),
        }
    }
}

impl PartitionStats {
    pub fn set_state(&self, state: PartitionState, now_ms: i64) {
        let mut current = lock(&self.state);
        self.progress.state_set(&current.0, &state, self.mirror_end.load(Ordering::Relaxed), now_ms);
        if current.0 != state {
            *current = (state, now_ms);
        }
    }

    pub fn state(&self) -> PartitionState {
        lock(&self.state).0.clone()
    }

    /// In milliseconds since 1970; `None` while it is on its way.
    pub fn stopped_since(&self) -> Option<i64> {
        let state = lock(&self.state);
        (state.0 == PartitionState::Stopped).then_some(state.1)
    }

    /// By what the owner before told, before this one has looked.
    pub fn was_behind(&self, known: &[SourceStep]) {
        if self.source_heard_ms.load(Ordering::Relaxed) == UNSET {
            lock(&self.lag).resume(known);
        }
    }

    /// Since when it has been behind, if the next owner would believe otherwise by what is `known`.
    pub(super) fn long_lag(&self, known: &[SourceStep], now_ms: i64) -> Option<Arc<[SourceStep]>> {
        let mirror_end = self.mirror_end.load(Ordering::Relaxed);
        lock(&self.lag).to_tell(known, mirror_end, now_ms).map(Into::into)
    }

    /// Records the source's log ends from a fetch response.
    pub fn source_heard(&self, high_watermark: i64, last_stable_offset: i64, now_ms: i64) {
        self.set_source_ends(high_watermark, last_stable_offset, now_ms);
        self.progress.set_source_ends(high_watermark, last_stable_offset);
        self.progress.fetched(self.mirror_end.load(Ordering::Relaxed), now_ms);
    }

    /// Records a complete fetch response that left the partition out, which means that its log ends are unchanged.
    pub fn source_unchanged(&self, now_ms: i64) {
        self.source_heard_ms.store(now_ms, Ordering::Relaxed);
        self.progress.fetched(self.mirror_end.load(Ordering::Relaxed), now_ms);
    }

    /// Records a throttled fetch response. Such a response is empty whatever the source holds (KIP-219).
    pub fn source_throttled(&self, throttle_ms: i64, now_ms: i64) {
        self.progress.throttled(throttle_ms, now_ms);
    }

    fn set_source_ends(&self, high_watermark: i64, last_stable_offset: i64, now_ms: i64) {
        self.source_high_watermark.store(high_watermark, Ordering::Relaxed);
        self.source_last_stable_offset.store(last_stable_offset, Ordering::Relaxed);
        self.source_heard_ms.store(now_ms, Ordering::Relaxed);
        self.note_distance(now_ms);
    }

    /// Both logs were looked at. The last stable offset is at most the high watermark; the first
    /// fetch tells.
    pub fn looked(&self, mirror_end: i64, source_high_watermark: i64, now_ms: i64) {
        self.mirror_end.store(mirror_end, Ordering::Relaxed);
        self.set_source_ends(source_high_watermark, source_high_watermark, now_ms);
        self.progress.set_high_watermark(source_high_watermark);
    }

    /// Whether it runs, and nothing has told of its source since then.
    pub fn is_unheard_since(&self, since_ms: i64) -> bool {
        self.runs() && self.heard_ms() < since_ms
    }

    /// The source's high watermark, asked for at `asked_ms` while nothing was fetched. A fetch since then knows better.
    pub fn source_end_heard(&self, high_watermark: i64, asked_ms: i64, now_ms: i64) {
        if self.is_unheard_since(asked_ms) {
            self.source_high_watermark.store(high_watermark, Ordering::Relaxed);
            self.source_end_heard_ms.store(now_ms, Ordering::Relaxed);
            if high_watermark == self.mirror_end.load(Ordering::Relaxed) {
                self.progress.had_no_work(now_ms);
            }
            self.note_distance(now_ms);
        }
    }

    fn heard_ms(&self) -> i64 {
        self.source_heard_ms.load(Ordering::Relaxed).max(self.source_end_heard_ms.load(Ordering::Relaxed))
    }

    pub fn appended_to(&self, end_offset: i64, now_ms: i64) {
        self.mirror_end.store(end_offset, Ordering::Relaxed);
        self.progress.worked(now_ms);
        self.note_distance(now_ms);
    }

    pub fn filled(&self, filler: Filler, offsets: u64) {
        self.filled[filler as usize].fetch_add(offsets, Ordering::Relaxed);
    }

    /// Records the transaction boundaries of a fetch response.
    pub fn fetched(&self, fetched: &FetchedRange<'_>) {
        lock(&self.transactions).note(fetched, self.mirror_end.load(Ordering::Relaxed));
    }

    /// Returns `None` until this process has read both log ends.
    pub(super) fn source_observation(&self) -> Option<SourceObservation> {
        let known = |value: &AtomicI64| Some(value.load(Ordering::Relaxed)).filter(|value| *value != UNSET);
        let (high_watermark, mirror_end) = (known(&self.source_high_watermark)?, known(&self.mirror_end)?);
        let in_transaction = lock(&self.transactions).is_inside(mirror_end);
        Some(SourceObservation { high_watermark, at_ms: self.heard_ms(), mirror_end, in_transaction })
    }

    /// The latest one stays until it is asked for.
    pub fn found_gone(&self, gap: LateGap) {
        let mut latest = lock(&self.late_gap);
        if latest.is_none_or(|known| known.late_ms() < gap.late_ms()) {
            *latest = Some(gap);
        }
    }

    fn note_distance(&self, now_ms: i64) {
        let end = |of: &AtomicI64| of.load(Ordering::Relaxed);
        lock(&self.lag).note(end(&self.source_high_watermark), end(&self.mirror_end), now_ms);
    }

    /// The latest gap since this was last asked.
    pub(super) fn take_late_gap(&self) -> Option<LateGap> {
        lock(&self.late_gap).take()
    }

    pub(super) fn has_late_gap(&self) -> bool {
        lock(&self.late_gap).is_some()
    }

    pub(super) fn runs(&self) -> bool {
        matches!(lock(&self.state).0, PartitionState::Running | PartitionState::Filling { .. })
    }

    /// It runs, and nothing guards what comes next. While it is idle, a lease that ends doesn't end its run:
    /// its next batch would.
    pub(super) fn needs_lease(&self) -> bool {
        self.runs() && !self.guarded.load(Ordering::Relaxed)
    }

    pub(crate) fn view(&self, partition: u32, now_ms: i64) -> PartitionView {
        let known = |value: &AtomicI64| Some(value.load(Ordering::Relaxed)).filter(|v| *v != UNSET);
        let (state, since_ms) = lock(&self.state).clone();
        let last_known_ms = Some(self.heard_ms()).filter(|at| *at != UNSET);
        let heard = last_known_ms.filter(|at| now_ms - at <= HEARD_WITHIN_MS);
        // One of an earlier answer would look like an open transaction.
        let is_stable_known = heard.is_some() && heard == known(&self.source_heard_ms);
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
        let is_current = heard.is_some_and(|at| last_known_lag != Some(0) || !is_outdated(at));
        let source_end = high_watermark.filter(|_| is_current);
        let lag = last_known_lag.filter(|_| is_current);
        let behind_ms = lock(&self.lag).since_ms().map(|since| (now_ms - since).max(0));
        let (error, retry_at_ms) = match &state {
            PartitionState::Parked { error, message, retry_at_ms } => {
                (Some((error.name(), message.clone())), Some(*retry_at_ms))
            }
            PartitionState::Failed { error, message } => (Some((error.name(), message.clone())), None),
            PartitionState::Quieting { until_ms } => (None, Some(*until_ms)),
            _ => (None, None),
        };
        let stuck = self.stops_late.load(Ordering::Relaxed).then(|| {
            let message = "it was told to stop long ago and hasn't: if this lasts, restart its node";
            (MirrorError::Unknown.name(), message.to_owned())
        });
        let waits =
            stuck.is_some() || (error.is_none() && lag != Some(0) && state != PartitionState::Stopped);
        let error = self.throttle.reason(now_ms).filter(|_| waits).or(stuck).or(error);
        let filled = |filler: Filler| self.filled[filler as usize].load(Ordering::Relaxed);
        PartitionView {
            partition,
            state: state.name(),
            lag,
            lag_ms: lag.and_then(|lag| if lag == 0 { Some(0) } else { behind_ms }),
            last_source_fetch_offset: known(&self.fetch_offset).map(|next| next - 1),
            last_known_lag,
            last_known_ms,
            source_end_offset: source_end,
            source_last_stable_offset: known(&self.source_last_stable_offset)
                .filter(|_| is_stable_known && is_current),
            mirror_end_offset: mirror_end,
            guarded: mirror_end.map(|_| self.guarded.load(Ordering::Relaxed)),
            outstanding_bytes: self.outstanding_bytes.load(Ordering::Relaxed),
            fills_to: match state {
                PartitionState::Filling { to } => Some(to),
                _ => None,
            },
            filled: Filled {
                prefix: filled(Filler::Prefix),
                control: filled(Filler::Control),
                record: filled(Filler::Record),
            },
            error,
            since_ms,
            retry_at_ms,
            progress: self.progress.view(mirror_end.unwrap_or(UNSET), now_ms),
        }
    }
}

/// One row of `mirror_lags` (SPEC section 4).
#[derive(Clone, Debug)]
pub struct PartitionView {
    pub partition: u32,
    /// `CHECKING`, `QUIETING`, `WAITING_FOR_LEASE`, `RUNNING`, `FILLING`, `PARKED`, `FAILED`, `STOPPED`.
    pub state: &'static str,
    /// Offsets behind the source's high watermark; `None` when not known.
    pub lag: Option<i64>,
    /// Since when the source is further than the mirror ends; 0 when it isn't. After a restart, or at another node, about that.
    pub lag_ms: Option<i64>,
    /// As the source's end was when it answered last, and when that was, in milliseconds since 1970.
    pub last_known_lag: Option<i64>,
    pub last_known_ms: Option<i64>,
    /// Last offset handed to the destination side; `None` before the first fetch.
    pub last_source_fetch_offset: Option<i64>,
    pub source_end_offset: Option<i64>,
    pub source_last_stable_offset: Option<i64>,
    pub mirror_end_offset: Option<i64>,
    pub guarded: Option<bool>,
    /// Bytes between fetch and acknowledgement.
    pub outstanding_bytes: usize,
    /// Up to which offset a missing prefix is being filled.
    pub fills_to: Option<i64>,
    /// Since this process began.
    pub filled: Filled,
    /// Why it is parked or failed: error name and message.
    pub error: Option<(&'static str, String)>,
    /// Since when it is in this state, milliseconds since 1970.
    pub since_ms: i64,
    /// When a parked partition tries again, milliseconds since 1970.
    pub retry_at_ms: Option<i64>,
    pub progress: ProgressView,
}

impl PartitionView {
    /// What is left when nothing is known of the source.
    pub(super) fn without_source(self) -> Self {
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
