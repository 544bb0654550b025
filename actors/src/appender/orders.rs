//! What an appender is told, and whom it tells.

use std::collections::BTreeMap;
use std::sync::Arc;

use kafka::cut::{Path, Piece};
use metrics::Counter;

use crate::credit::ShareCredit;
use crate::fleet::lease::Pass;
use crate::lane::{Appended, Lane, LaneEnd, LaneStop};
use crate::observe::{Filler, PartitionStats};
use crate::partition::Runner;

/// A mirror partition's name within one appender.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LaneKey {
    /// The mirror topic at the destination.
    pub topic: Arc<str>,
    pub partition: i32,
}

/// A lane to open, with whom to tell.
pub struct OpenLane {
    pub key: LaneKey,
    pub lane: Lane,
    pub stats: Arc<PartitionStats>,
    pub owner: LaneOwner,
    pub meters: LaneMeters,
    /// The lease under which the run began, if there was one.
    pub pass: Option<Pass>,
    /// Of the partition leader, as the run found it.
    pub leader_epoch: i32,
}

/// Whom to tell of a lane's end. However the lane goes, even unopened, it is told once.
pub struct LaneOwner {
    runner: Runner,
    pub(super) run: u64,
    told: bool,
}

impl LaneOwner {
    pub fn new(runner: Runner, run: u64) -> Self {
        Self { runner, run, told: false }
    }

    pub(super) fn tell(&mut self, end: LaneEnd) {
        if !std::mem::replace(&mut self.told, true) {
            self.runner.lane_ended(self.run, end);
        }
    }
}

impl Drop for LaneOwner {
    fn drop(&mut self) {
        let stop = LaneStop::Lost { reason: "the appender ended".into() };
        self.tell(LaneEnd { stop, in_doubt: false, others_until: None, unread_until: None });
    }
}

/// Counters of one mirror topic.
#[derive(Clone)]
pub struct LaneMeters {
    /// Of the source's records.
    pub bytes: Counter,
    pub records: Counter,
    pub batches: BTreeMap<Path, Counter>,
    /// Offsets that no record of the source's takes, by what does.
    pub markers: Counter,
    pub fillers: (Filler, Counter),
}

impl LaneMeters {
    pub(super) fn took(&self, appended: &Appended, stats: &PartitionStats) {
        self.batches.get(&appended.path).iter().for_each(|batches| batches.increment(1));
        if appended.path == Path::Filler {
            let (filler, count) = &self.fillers;
            count.increment(appended.records as u64);
            stats.filled(*filler, appended.records as u64);
        } else {
            self.bytes.increment(appended.bytes as u64);
            self.records.increment(appended.records as u64);
        }
    }
}

pub enum Order {
    Open(Box<OpenLane>),
    /// Send nothing more; the lane's end is reported once nothing is under way.
    Close {
        key: LaneKey,
        run: u64,
    },
    /// Send what is queued, then end.
    Finish {
        key: LaneKey,
        run: u64,
    },
    Share {
        key: LaneKey,
        run: u64,
        pieces: Vec<Piece>,
        credit: Arc<ShareCredit>,
    },
}
