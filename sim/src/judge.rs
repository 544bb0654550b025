//! Hears what happens in a simulation and holds it against the invariants.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use actors::observe::PartitionView;
use broker::{Partition, State as Cluster};
use catalog::NodeId;
use consensus::Applied;

use crate::asked::Asked;
use crate::batches::Stored;
use crate::disk::Life;
use crate::history::{History, Key, Past};
use crate::invariants::{self, Invariant};
use crate::mirrors::{Fills, Mirrors};
use crate::options::Memory;
use crate::positions::TakenBack;
use crate::stops::Stopped;
use crate::struck::Struck;

/// What the simulation sees. Invariants take what concerns them.
#[derive(Clone, Copy, Debug)]
pub enum Seen<'a> {
    /// Nothing is under way any more; the catalog holds all that was acknowledged.
    Settled(&'a Applied),
    /// The applied catalog as it is now.
    Applied(&'a Applied),
    /// The operator is about to ask for something.
    Asking,
    /// For this; one at a time.
    Submitting(&'a Asked),
    /// It was taken; the catalog as applied since by the process that said so, unless that is gone.
    Acknowledged(Option<&'a Applied>),
    /// It wasn't, and can't be: with what code, and why.
    Refused(u64, &'a str),
    /// It wasn't proposed at all.
    NotProposed,
    /// What the API lists of mirrors, as [`crate::asked::mirror`] names them.
    Listed(&'a BTreeSet<String>),
    /// The applied catalog of whichever node is furthest, and nodes that nothing has been in the way of.
    Owners(&'a Applied, &'a BTreeSet<NodeId>),
    /// The product asks for a position below one that isn't its own, and that it was told of.
    TakenBack(&'a TakenBack),
    /// A client of the destination's was answered after so long.
    Served(Duration),
    /// Both clusters' logs as they are now.
    Logs(&'a Logs<'a>),
    /// What the node shows now.
    Shown(&'a Shown<'a>),
    /// After the quiet time.
    End(&'a Logs<'a>, &'a Shown<'a>),
}

#[derive(Clone, Copy, Debug)]
pub struct Logs<'a> {
    pub source: &'a Cluster,
    pub destination: &'a Cluster,
    pub mirrors: &'a Mirrors,
    pub history: &'a History,
    pub struck: &'a Struck,
    pub stopped: &'a Stopped,
    /// Since the simulation began.
    pub at: Duration,
}

/// One partition of a mirror topic at the destination.
pub struct Image<'a> {
    pub key: Key,
    pub partition: &'a Partition,
    pub source: &'a Past,
    /// How it keeps offsets without a record.
    pub fills: Fills,
    /// Below it the source's records are left out.
    pub begins: i64,
    /// That is wherever it was told to, also inside a batch: its log can't be cut.
    pub begins_inside: bool,
    /// Below it the product promises to cut it in the end.
    pub fill_to: i64,
    /// What the source deletes is deleted here.
    pub follows_log_start: bool,
    /// Here it ends as a mirror: where its log does, or its fence begins.
    pub end: i64,
}

/// What a batch of an image holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Holds {
    Records,
    /// Nothing that anybody sees.
    Marker,
    /// Records that say that they are none. Nobody compresses here but the product, and only those.
    Fillers,
}

impl Holds {
    pub fn of(stored: &Stored) -> Self {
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

impl Image<'_> {
    /// Compressed, and below a log start that the source had, or where the mirror is to begin, or all that compaction has
    /// left: of a prefix, which is cut off.
    pub fn may_be_prefix(&self, stored: &Stored) -> bool {
        let is_below = stored.last_offset < self.source.highest_start().max(self.begins);
        let mut offsets = stored.base_offset..stored.next_offset();
        let mut is_compacted =
            || self.source.was_compacted() && offsets.all(|offset| self.source.may_be_gap(offset));
        stored.is_compressed() && (is_below || is_compacted())
    }

    /// Up to where it may have nothing of its source: what the product promises to cut, as far as that was gone, or to be left out.
    pub fn bare_to(&self) -> i64 {
        self.fill_to.min(self.source.highest_start().max(self.begins))
    }

    /// Whether the source shows no record at any of these offsets, whatever it has deleted.
    pub fn are_gaps(&self, mut offsets: Range<i64>) -> bool {
        offsets.all(|offset| self.source.shows_none_at(offset))
    }

    /// Whether this batch may stand where the source has no record.
    ///
    /// # Errors
    /// What is wrong with it.
    pub fn may_fill(&self, stored: &Stored, holds: Holds) -> Result<(), String> {
        let offset = stored.base_offset;
        let wanted = match holds {
            Holds::Records => return Err(format!("records at offset {offset}")),
            Holds::Marker => Fills::Control,
            Holds::Fillers => Fills::Record,
        };
        if wanted != self.fills {
            return Err(format!("{holds:?} at offset {offset}, where gaps are filled by {:?}", self.fills));
        }
        // What is left out of a log that can't be cut is a gap, too.
        match (offset.max(self.begins)..stored.next_offset()).find(|offset| !self.source.may_be_gap(*offset))
        {
            None => Ok(()),
            Some(offset) => {
                let found = self.source.records_at(offset);
                Err(format!("{holds:?} at offset {offset}, where the source had {found:x?}"))
            }
        }
    }
}

impl<'a> Logs<'a> {
    /// All that must be images of their sources: topics that are there, and whose brokers lost nothing.
    pub fn images(&self) -> impl Iterator<Item = Image<'a>> {
        let struck = self.struck;
        self.all_images().filter(move |image| !struck.is_unclean_mirror(&image.key.0, image.key.1))
    }

    /// Returns every mirror partition, including those that a fault may have made wrong.
    pub fn all_images(&self) -> impl Iterator<Item = Image<'a>> + use<'a> {
        let Self { destination, mirrors, history, .. } = *self;
        mirrors.iter().flat_map(move |(name, mirror)| {
            let partitions = destination.topic(name).map(|topic| &topic.partitions).into_iter().flatten();
            (0..).zip(partitions).filter_map(move |(index, partition)| {
                let source = history.of(&mirror.source_topic, index)?;
                let key = (name.to_string(), index);
                let end = mirror.fence(index).unwrap_or(partition.log.end());
                let (fills, begins) = (mirror.fills(), mirror.begins(index));
                let follows_log_start = mirror.follows_log_start();
                let (fill_to, begins_inside) = (mirror.fill_to(index), mirror.cut_at(index) == 0);
                let image = Image {
                    key,
                    partition,
                    source,
                    fills,
                    begins,
                    begins_inside,
                    fill_to,
                    follows_log_start,
                    end,
                };
                Some(image)
            })
        })
    }
}

/// What one node shows; at the end, all of them.
#[derive(Clone, Copy, Debug)]
pub struct Shown<'a> {
    pub applied: &'a Applied,
    pub rows: &'a [Row],
    /// State by link's name.
    pub links: &'a BTreeMap<String, &'static str>,
    /// Bytes between fetch and acknowledgement, by link's name, as the product counts them.
    pub credit_in_use: &'a BTreeMap<String, usize>,
    /// What it may hold.
    pub memory: Memory,
    pub mirrors: &'a Mirrors,
    pub history: &'a History,
    pub struck: &'a Struck,
}

/// What the node shows of one mirror partition.
#[derive(Clone, Debug)]
pub struct Row {
    /// The place of the node that shows it.
    pub node: usize,
    /// That node is the owner.
    pub is_owned: bool,
    pub link: String,
    pub key: Key,
    /// Of its assignment in the catalog.
    pub assignment_epoch: u64,
    pub view: PartitionView,
}

/// Cheap to clone.
#[derive(Clone)]
pub struct Judge(Arc<Mutex<State>>);

/// Speaks for one process: what that says after its end isn't heard.
pub struct Witness {
    pub judge: Judge,
    pub life: Life,
}

impl Witness {
    pub fn see(&self, seen: Seen<'_>) {
        if !self.life.is_over() {
            self.judge.see(seen);
        }
    }
}

struct State {
    invariants: Vec<Box<dyn Invariant>>,
    /// The first violation; nothing is judged after it.
    violation: Option<String>,
}

impl Judge {
    pub fn of_all() -> Self {
        Self(Arc::new(Mutex::new(State { invariants: invariants::all(), violation: None })))
    }

    pub fn see(&self, seen: Seen<'_>) {
        let mut state = self.state();
        let State { invariants, violation } = &mut *state;
        for invariant in invariants {
            if violation.is_some() {
                return;
            }
            if let Err(why) = invariant.see(seen) {
                let id = invariant.id();
                tracing::error!("{id} is violated: {why}");
                *violation = Some(format!("{id} is violated: {why}"));
            }
        }
    }

    /// What was judged elsewhere.
    pub fn violated(&self, why: String) {
        tracing::error!("{why}");
        self.state().violation.get_or_insert(why);
    }

    pub fn violation(&self) -> Option<String> {
        self.state().violation.clone()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
