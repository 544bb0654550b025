//! What a partition asks both logs before a run, and what it has learnt from the runs before.

use std::time::Duration;

use catalog::{Fill, FillIdentity, Parted, Prefix, ProducerIdentity, TopicId};
use kafka::ErrorCode;
use kafka::fetch::TopicPartition;

use crate::lane::{BatchBytes, GapMeans, LaneEnd, LaneStop};
use crate::partition::footing::Footing;
use crate::partition::keyless::Keyless;
use crate::partition::machine::Quiet;
use crate::partition::seam::Author;

/// Kafka's default of `max.message.bytes`.
pub const MESSAGE_BYTES_MAX_DEFAULT: usize = 1_048_588;

/// Under which leader epoch of the source, and up to where. Another owner may have gone further since.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mirrored {
    pub leader_epoch: i32,
    pub end: i64,
}

/// Who is asking, and for what.
#[derive(Clone, Debug)]
pub struct Question {
    pub source: TopicPartition,
    pub source_topic_id: TopicId,
    pub mirror: TopicPartition,
    pub destination_topic_id: TopicId,
    pub producer: ProducerIdentity,
    pub quiet: Quiet,
    /// This node held a lease when the look began.
    pub has_lease: bool,
    /// When that was, by the uptime clock.
    pub looked_at: Duration,
    /// Where the mirror's log is to start, when that is above zero.
    pub prefix: Option<Prefix>,
    /// Its topic was made of one that is only compacted.
    pub keeps_all: bool,
    /// Then: a partition of it is still to be cut where it begins, or its cut may still be lost.
    pub awaits_cut: bool,
    /// Under which identities gaps were filled with markers: then sequences, which count records, lag behind offsets.
    pub fill: Option<Fill>,
    /// What the owner has taken of them, and hasn't lost count of.
    pub identity: Option<FillIdentity>,
    /// A gap has come.
    pub wants_means: bool,
    /// What this owner has mirrored last.
    pub mirrored: Option<Mirrored>,
    /// Where the two logs were found to part, before somebody had this looked at again.
    pub parted: Option<Parted>,
    pub batch_bytes: BatchBytes,
    /// The mirror topic refused a batch at this offset, of so many bytes.
    pub over_limit: Option<(i64, usize)>,
    /// The last run expected the mirror's log to end at this offset and found it longer.
    pub displaced_at: Option<i64>,
    /// Where the log ended when its topic became a mirror.
    pub adopted_end: i64,
    pub keyless: Keyless,
}

impl Question {
    /// What a look has found.
    pub(super) fn footed(&mut self, footing: &Footing) {
        self.prefix = footing.prefix;
        self.over_limit = None;
        self.displaced_at = None;
        let (leader_epoch, end) = (footing.source_leader_epoch, footing.lane.position);
        self.mirrored = Some(Mirrored { leader_epoch, end });
        if let GapMeans::Control(identity) = footing.lane.gaps {
            self.identity = Some(identity);
        }
    }

    /// The size of the batch that the mirror topic refused, if it still comes: the source may have deleted it since.
    pub(super) fn too_large(&self, next_offset: i64) -> Option<usize> {
        self.over_limit.filter(|(offset, _)| next_offset <= *offset).map(|(_, bytes)| bytes)
    }

    /// What a lane has met.
    pub(super) fn ended(&mut self, end: &LaneEnd) {
        // What is in doubt may be markers under it: the next are written under a higher epoch.
        self.identity.take_if(|_| end.in_doubt);
        match end.stop {
            LaneStop::Displaced { expected, given } if given > expected => self.displaced_at = Some(expected),
            LaneStop::WantsMeans => self.wants_means = true,
            LaneStop::OverLimit { offset, bytes } => self.over_limit = Some((offset, bytes)),
            LaneStop::JoinedRefused { bytes, code, .. } => {
                self.batch_bytes.joined_max = bytes / 2;
                if code == ErrorCode::MESSAGE_TOO_LARGE {
                    self.batch_bytes.max = self.batch_bytes.max.min(bytes / 2);
                }
            }
            _ => {}
        }
    }

    pub(super) fn author(&self) -> Author<'_> {
        let Self { producer, fill, adopted_end, .. } = self;
        Author { producer: *producer, fill: fill.as_ref(), adopted_end: *adopted_end }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use tokio::time::Instant;

    use super::*;
    use crate::partition::topic_partition;

    /// Of a mirror called as its source, in which nothing was filled.
    pub fn question() -> Question {
        let partition = topic_partition(&"orders".into(), 0);
        Question {
            source: partition.clone(),
            source_topic_id: TopicId::NONE,
            mirror: partition,
            destination_topic_id: TopicId::NONE,
            producer: ProducerIdentity { producer_id: 7, producer_epoch: 0 },
            quiet: Quiet::From(Instant::now()),
            has_lease: true,
            looked_at: Duration::ZERO,
            prefix: None,
            keeps_all: false,
            awaits_cut: false,
            fill: None,
            identity: None,
            wants_means: false,
            mirrored: None,
            parted: None,
            adopted_end: 0,
            batch_bytes: BatchBytes { max: 1_048_588, joined_max: 512 * 1024 },
            over_limit: None,
            keyless: Keyless::default(),
            displaced_at: None,
        }
    }

    /// Found by reading: a partition stayed parked for a batch that retention had taken.
    #[test]
    fn room_is_made_for_a_refused_batch_only_while_it_still_comes() {
        let mut question = question();
        assert_eq!(question.too_large(0), None);
        let stop = LaneStop::OverLimit { offset: 10, bytes: 2_000 };
        question.ended(&LaneEnd { stop, in_doubt: false, others_until: None, unread_until: None });
        assert_eq!([8, 10, 11].map(|next| question.too_large(next)), [Some(2_000), Some(2_000), None]);
    }
}
