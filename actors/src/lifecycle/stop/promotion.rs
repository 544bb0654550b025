//! The state of one mirror's promotion until it is final. The module does no I/O.

use std::sync::Arc;
use std::time::Duration;

use catalog::{Action, Link, MirrorTopic};
use data_path::config::topic::is_compacted;
use data_path::status::fillers;
use tokio::time::Instant;

use super::catch_up::{CatchUp, CatchUpProgress, QUIET};
use super::log_ends::LogEndReading;
use super::schema_pass::WantedPass;
use super::source_producers::SourceProducers;
use crate::sync::wait::Wait;

pub(super) const PASS_INTERVAL: Duration = Duration::from_millis(500);
/// A pass that waits for groups reads all groups that have members.
const GROUP_INTERVAL: Duration = Duration::from_secs(1);
/// A write during the quiet time is noticed this much later at most, which only delays the promotion.
const QUIET_INTERVAL_MAX: Duration = Duration::from_secs(3);

#[derive(Default)]
pub(super) struct Promotion {
    pub mirror: Arc<MirrorTopic>,
    /// True while the mirror may stop only together with the rest of its link.
    pub is_held: bool,
    pub catch_up: CatchUp,
    pub schema_pass: Option<WantedPass>,
    /// The number of attempts at the last syncs that did not complete.
    pub failed_syncs: usize,
    /// True once a confirmation has failed. The link's cached metadata may then name a former leader.
    pub doubts_leaders: bool,
    /// True once the source's brokers have shown the [late block](super::late_block).
    pub is_block_proved: bool,
    pub source_producers: SourceProducers,
    /// The latest reading, if it shows that the mirror has caught up with a quiet source.
    pub reading: Option<LogEndReading>,
    /// What the current pass has found to wait for.
    pub waits: Vec<Wait>,
}

impl Promotion {
    /// Starts a pass. The readings of an earlier promotion, mirror or assignment of this name do not count.
    pub fn begin_pass(earlier: Option<Self>, link: &Link, mirror: &Arc<MirrorTopic>) -> Self {
        let identity = |mirror: &MirrorTopic| {
            let requested_at_ms = mirror.stop.as_ref().map(|stop| stop.requested_at_ms);
            (mirror.producer, requested_at_ms, mirror.manager_assignment().map(|assignment| assignment.epoch))
        };
        let earlier = earlier.filter(|earlier| identity(&earlier.mirror) == identity(mirror));
        let mut promotion =
            Self { mirror: mirror.clone(), reading: None, waits: Vec::new(), ..earlier.unwrap_or_default() };
        promotion.is_held = link.holds_promotion(&mirror.name);
        promotion.catch_up.is_source_closed = link.rescues.is_some();
        if link.is_paused() {
            promotion.observe(Err(Wait::PausedLink));
        } else if mirror
            .partitions
            .iter()
            .filter_map(|partition| partition.prefix)
            .any(|prefix| !prefix.settled)
        {
            promotion.observe(Err(Wait::Prefix));
        }
        promotion
    }

    pub fn is_ready(&self) -> bool {
        self.waits.is_empty()
    }

    /// Returns the first wait that is neither for other mirrors nor for the quiet time.
    pub fn obstacle(&self) -> Option<&Wait> {
        self.waits.iter().find(|wait| match wait {
            Wait::RestOfLink => false,
            Wait::CatchUp { .. } => self.catch_up.quiet_at().is_none(),
            _ => true,
        })
    }

    /// Returns the time of the next reading. The pauses grow during the quiet time, and the last one ends with it.
    pub fn next_pass(&self, now: Instant) -> Instant {
        match (self.catch_up.quiet_at(), self.waits.first()) {
            (Some(quiet_at), _) => {
                let quiet_for = QUIET.saturating_sub(quiet_at - now);
                quiet_at.min(now + quiet_for.clamp(PASS_INTERVAL, QUIET_INTERVAL_MAX))
            }
            (None, Some(Wait::RestOfLink)) => now + QUIET_INTERVAL_MAX,
            (None, Some(Wait::UnfinishedGroups(_))) => now + GROUP_INTERVAL,
            (None, _) => now + PASS_INTERVAL,
        }
    }

    pub fn observe(&mut self, reading: Result<LogEndReading, Wait>) {
        self.reading = None;
        let reading = match reading {
            Ok(reading) => reading,
            Err(wait) => {
                // The source may have received records in the meantime, so the quiet time restarts.
                self.catch_up = CatchUp::default();
                return self.waits.push(wait);
            }
        };
        match self.catch_up.update(reading.requested_at, reading.received_at, &reading.ends) {
            CatchUpProgress::Done => self.reading = Some(reading),
            CatchUpProgress::Waiting { message, partition } => {
                let advice =
                    self.catch_up.stall_advice(reading.received_at, is_compacted(&self.mirror.configs));
                self.waits.push(Wait::CatchUp {
                    message: message + &self.source_producers.description() + &advice,
                    partition,
                });
            }
        }
    }

    /// Returns the number of the schema pass that covers the source's current records, if one was requested.
    pub fn schema_pass_of(&self, provider: &Link) -> Option<u64> {
        let wanted = self.schema_pass.as_ref()?;
        let is_current =
            wanted.provider == provider.id && wanted.source_ends == self.catch_up.source_ends_sum();
        is_current.then_some(wanted.number)
    }

    /// Adds the waits that the catalog shows. This copy may be stale, so the catalog checks the fence too.
    pub fn check_catalog(&mut self, link: &Link, now_ms: i64) {
        let mirror = &self.mirror;
        self.waits.extend(fillers::wait_reason(mirror, now_ms).map(Wait::Fillers));
        self.waits.extend(link.single_replicas.contains_key(&mirror.name).then_some(Wait::Replicas));
        let has_current_cut = link.cuts.obstacle.is_none()
            && mirror.cut.sealed.is_some()
            && mirror.stop.as_ref().is_some_and(|stop| link.cuts.as_of_ms >= stop.requested_at_ms);
        // A mirror that reads a staging topic relies on the cuts to compare it with its source.
        if mirror.cut.staging_topic.is_some() && !has_current_cut {
            self.waits.push(Wait::Cut { obstacle: link.cuts.obstacle.clone() });
        }
    }

    /// Returns the command that makes the promotion final, if it waits for nothing.
    pub fn fence(&self, link: &Link) -> Option<Action> {
        let producer = self.mirror.producer?;
        let requested_at_ms = self.mirror.stop.as_ref()?.requested_at_ms;
        let mirror = link.key(&self.mirror.name);
        (self.is_ready() && self.reading.is_some()).then_some(Action::FenceMirror {
            mirror,
            producer,
            requested_at_ms,
        })
    }
}
