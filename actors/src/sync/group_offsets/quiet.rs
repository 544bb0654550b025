//! Ends a round early while no group commits. The rest of a round reads the metadata and log ends of every mirror.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use catalog::MirrorTopic;
use kafka::api::groups::GroupOffsets;
use tokio::time::Instant;

use super::findings::Findings;

/// Rounds for up to this many mirrors are cheap, and always run in full.
const FEW_MIRRORS: usize = 100;
/// The longest time between two full rounds.
const FULL_ROUND_INTERVAL: Duration = Duration::from_secs(10);

type Positions = BTreeMap<String, GroupOffsets>;

/// A full round after which the destination had all of the source's offsets.
pub struct QuietRound {
    mirrors: Vec<Arc<MirrorTopic>>,
    positions: Positions,
    found: Findings,
    at: Instant,
}

impl QuietRound {
    /// Returns `None` if the rounds for these mirrors must run in full. A promotion relies on their errors.
    pub fn begin(mirrors: &[Arc<MirrorTopic>], positions: &Positions) -> Option<Self> {
        (mirrors.len() > FEW_MIRRORS && mirrors.iter().all(|mirror| mirror.stop.is_none())).then(|| Self {
            mirrors: mirrors.to_vec(),
            positions: positions.clone(),
            found: Findings::default(),
            at: Instant::now(),
        })
    }

    pub fn finish(self, found: &Findings) -> Self {
        Self { found: without_risks(found), ..self }
    }

    /// Returns this round's findings if they also hold for a round with these mirrors and source offsets.
    pub fn repeat(&self, mirrors: &[Arc<MirrorTopic>], positions: &Positions) -> Option<Findings> {
        let is_same = mirrors.iter().map(Arc::as_ptr).eq(self.mirrors.iter().map(Arc::as_ptr))
            && *positions == self.positions;
        (is_same && self.at.elapsed() < FULL_ROUND_INTERVAL).then(|| without_risks(&self.found))
    }
}

fn without_risks(found: &Findings) -> Findings {
    let mut copy = Findings { states: found.states.clone(), ..Findings::default() };
    copy.report.remarks.clone_from(&found.report.remarks);
    copy
}
