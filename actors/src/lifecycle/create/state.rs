//! The state of one mirror's set-up, and the order of its steps. This module does no I/O.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicI64;
use std::time::Duration;

use catalog::preparation::{Preparation, PreparationPhase};
use catalog::{
    Action, Failure, KeylessRecords, MirrorError, MirrorKey, MirrorTopic, ProducerIdentity, TopicId,
};
use data_path::clusters::partition_leaders;
use data_path::clusters::topic_configs::alter::Altered;
use data_path::config::topic::Values;
use kafka::api::offsets::LogEnds;
use kafka::net::connection::Gate;
use kafka::{ErrorCode, Metadata, TopicMetadata};
use parking_lot::Mutex;
use runtime::backoff::ExponentialBackoff;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::error::{SetupError, check_source_id};
use crate::lifecycle::start_offset::{CleanupPolicyMode, SourceLog, StartOffsets};

const RETRY: ExponentialBackoff =
    ExponentialBackoff { first: Duration::from_millis(200), max: Duration::from_secs(10) };
/// How long a step is repeated for brokers that are creating thousands of logs.
const BROKER_WAIT: Duration = Duration::from_secs(10);

/// The way in which a mirror gets its topic. All mirrors of a set have the same kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    New,
    Reversal,
    Restore,
    Adoption,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Step {
    ResolveStarts,
    ReadSource,
    RecordStarts,
    ReadContent,
    FindExisting,
    CheckKept,
    CompareRecords,
    CompareTails,
    PadSource,
    CheckUnchanged,
    CheckFormer,
    Delete,
    ChooseFactors,
    WithdrawPatterns,
    Create,
    FindCreated,
    CheckEmpty,
    RecordEmptyStarts,
    ResetGroups,
    AlterConfigs,
    ReadBack,
    InitProducer,
    Measure,
    HoldLong,
    CheckReplicas,
    FindUnprepared,
    CheckUnused,
    ConfirmDeleted,
    AwaitUnblocked,
}

impl Kind {
    pub fn of(mirror: &MirrorTopic) -> Self {
        match (&mirror.adopted, mirror.existing_topic(), &mirror.former_source) {
            (Some(_), _, _) => Self::Adoption,
            (None, Some(_), _) => Self::Reversal,
            (None, None, Some(_)) => Self::Restore,
            (None, None, None) => Self::New,
        }
    }

    /// The source is read first, so that no topic is created for a source topic that is gone. Write patterns are
    /// withdrawn after the checks, so that a topic that fails them keeps its producers.
    fn steps(self) -> impl Iterator<Item = Step> {
        use Step::*;
        let own: &[Step] = match self {
            Self::New => &[
                ChooseFactors,
                Measure,
                HoldLong,
                WithdrawPatterns,
                Create,
                FindCreated,
                CheckEmpty,
                CheckReplicas,
            ],
            // The padding can take minutes, in which a forgotten producer may write.
            Self::Reversal => {
                &[FindExisting, CheckKept, CompareTails, PadSource, CheckUnchanged, WithdrawPatterns]
            }
            Self::Restore => &[
                ReadContent,
                FindExisting,
                CheckFormer,
                Delete,
                Measure,
                HoldLong,
                WithdrawPatterns,
                Create,
                FindCreated,
                CheckEmpty,
                CheckReplicas,
                AwaitUnblocked,
            ],
            // The comparison can take hours, so everything is read again after it.
            Self::Adoption => &[
                FindExisting,
                CheckKept,
                CompareRecords,
                ReadSource,
                FindExisting,
                CheckKept,
                CompareTails,
                WithdrawPatterns,
            ],
        };
        let first = [ResolveStarts, ReadSource, RecordStarts];
        first.into_iter().chain(own.iter().copied()).chain([
            RecordEmptyStarts,
            AlterConfigs,
            ReadBack,
            ResetGroups,
            InitProducer,
        ])
    }
}

/// What the loop does next with a set-up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Next {
    Step(Step),
    /// The step follows a short pause.
    Repeat(Step),
    /// The attempt has failed, which is final if the source topic is gone.
    CheckSource,
    Submit,
    Retry {
        after: Duration,
    },
}

/// What the steps of one attempt have found so far.
#[derive(Default)]
pub(super) struct Readings {
    pub start_offsets: StartOffsets,
    pub policy_mode: CleanupPolicyMode,
    /// The values without which the topic may get no record.
    pub required_configs: Values,
    pub source: TopicMetadata,
    pub source_logs: BTreeMap<i32, LogEnds>,
    pub topic: TopicMetadata,
    pub logs: BTreeMap<i32, LogEnds>,
    pub is_link_large: bool,
    pub is_registry_storage: bool,
    /// True if the topic that a restore or a second preparation deletes still exists.
    pub has_former_topic: bool,
    pub link_factor: Option<i16>,
    /// True if this attempt has created the topic.
    pub is_created: bool,
    pub altered: Altered,
    pub producer: Option<ProducerIdentity>,
    pub measured_logs: Vec<SourceLog>,
    /// The state with which the attempt ends early.
    pub preparation: Option<Preparation>,
}

/// The progress of an adoption check. It is kept across retries, so a short broker outage loses no work. A
/// new owner starts from the beginning.
pub(super) struct AdoptionProgress {
    /// The offset below which the logs are known to match, indexed by partition.
    pub reached: Vec<AtomicI64>,
    /// The source's records without a key that the topic lacks, by partition.
    pub keyless: Mutex<BTreeMap<i32, Option<KeylessRecords>>>,
}

impl AdoptionProgress {
    pub fn new(mirror: &MirrorTopic) -> Self {
        let reached =
            mirror.adopted.iter().flat_map(|adopted| &adopted.ends).map(|_| AtomicI64::new(0)).collect();
        Self { reached, keyless: Mutex::default() }
    }
}

pub(super) struct SetUp {
    pub key: MirrorKey,
    pub mirror: Arc<MirrorTopic>,
    pub cancellation: CancellationToken,
    pub gate: Gate,
    pub readings: Readings,
    pub adoption: AdoptionProgress,
    pub next: Next,
    /// The error that has ended the attempt.
    pub error: Option<SetupError>,
    completed_steps: usize,
    repeated_since: Option<Instant>,
    backoff: Duration,
    source_missing_since: Option<Instant>,
}

impl SetUp {
    pub fn new(key: MirrorKey, mirror: Arc<MirrorTopic>, cancellation: CancellationToken) -> Self {
        Self {
            key,
            adoption: AdoptionProgress::new(&mirror),
            mirror,
            cancellation,
            gate: Arc::new(|| false),
            readings: Readings::default(),
            next: Next::Retry { after: Duration::ZERO },
            error: None,
            completed_steps: 0,
            repeated_since: None,
            backoff: RETRY.first,
            source_missing_since: None,
        }
    }

    pub fn begin_attempt(&mut self, mirror: Arc<MirrorTopic>, gate: Gate) {
        self.mirror = mirror;
        self.gate = gate;
        self.error = None;
        self.completed_steps = 0;
        self.repeated_since = None;
        self.next = self.step().map_or(Next::Submit, Next::Step);
    }

    fn step(&self) -> Option<Step> {
        use Step::*;
        if self.readings.preparation.is_some() {
            return None;
        }
        let phase = self.mirror.preparation_phase();
        if let Some(PreparationPhase::Deleting { .. }) = phase {
            return [FindUnprepared, CheckUnused, Delete, ConfirmDeleted].get(self.completed_steps).copied();
        }
        let applies = |step: &Step| match step {
            Measure | HoldLong => phase == Some(&PreparationPhase::Measuring),
            ResetGroups => self.mirror.is_reverting,
            PadSource | CheckUnchanged => self.mirror.pending_skip().is_some(),
            CheckReplicas => phase == Some(&PreparationPhase::Creating),
            _ => true,
        };
        Kind::of(&self.mirror).steps().filter(applies).nth(self.completed_steps)
    }

    /// Records the result of the current step.
    pub fn record(&mut self, result: Result<(), SetupError>, now: Instant) {
        match result {
            Ok(()) => {
                if self.step() != Some(Step::FindCreated) {
                    self.repeated_since = None;
                }
                self.completed_steps += 1;
                self.next = self.step().map_or(Next::Submit, Next::Step);
            }
            Err(SetupError::NotYet(wait)) => {
                if now - *self.repeated_since.get_or_insert(now) >= BROKER_WAIT {
                    return self.end_attempt(SetupError::Retriable(wait));
                }
                // The leaders may have changed.
                if self.step() == Some(Step::CheckEmpty) {
                    self.completed_steps -= 1;
                }
                self.next = self.step().map_or(Next::Submit, Next::Repeat);
            }
            Err(error) => self.end_attempt(error),
        }
    }

    fn end_attempt(&mut self, error: SetupError) {
        self.next = if matches!(error, SetupError::Fatal(..)) { Next::Submit } else { Next::CheckSource };
        self.error = Some(error);
        self.readings = Readings::default();
    }

    pub fn pause_before_repeat(&self, now: Instant) -> Duration {
        RETRY.first.max((now - self.repeated_since.unwrap_or(now)) / 3)
    }

    /// Fails the mirror if its source topic was recreated, or has been missing for `missing_max`. Otherwise it
    /// schedules the next attempt. `source` is `None` if the source has not responded.
    pub fn record_source(&mut self, source: Option<&Metadata>, missing_max: Duration, now: Instant) {
        let name = &self.mirror.source_topic;
        let found = source.map(|source| partition_leaders::listed(source, name));
        if let Some(Ok(found)) = found
            && let Err(error) = check_source_id(&self.mirror, found)
        {
            return self.end_attempt(error);
        }
        let is_missing =
            matches!(found, Some(Err(error)) if error.code() == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION));
        self.source_missing_since = is_missing.then_some(self.source_missing_since.unwrap_or(now));
        if self.source_missing_since.is_some_and(|since| now - since >= missing_max) {
            let message = format!("there is no topic '{name}' at the source; it may have been deleted");
            return self.end_attempt(SetupError::Fatal(MirrorError::SourceTopicMayBeDeleted, message));
        }
        self.next = Next::Retry { after: self.backoff };
        self.backoff = RETRY.after(self.backoff);
    }

    /// Returns the command that records where the logs of a kept topic start, if the attempt has set that topic up.
    pub fn kept_starts(&self) -> Option<Action> {
        let round = self.mirror.existing_topic().filter(|_| self.readings.producer.is_some())?.round;
        let logs = self.readings.logs.iter().map(|(index, log)| (*index as u32, log.start_offset));
        let starts = Vec::from_iter(logs.filter(|(index, _)| self.mirror.first_held(*index).is_none()));
        (!starts.is_empty()).then(|| Action::RecordKeptStarts { mirror: self.key.clone(), round, starts })
    }

    /// Returns the command that records the result. Another attempt follows only if the mirror stays pending.
    pub fn take_command(&mut self, at_ms: i64) -> Option<Action> {
        self.next = Next::Retry { after: RETRY.max };
        let readings = std::mem::take(&mut self.readings);
        let mirror = self.key.clone();
        if let Some(SetupError::Fatal(error, message)) = self.error.take() {
            tracing::error!(topic = %mirror.topic, error = error.name(), "{message}");
            return Some(Action::FailMirror {
                mirror,
                failure: Failure { error, offset: 0, message, at_ms },
            });
        }
        if let Some(next) = readings.preparation {
            let assignment_epoch = self.mirror.manager_assignment()?.epoch;
            return Some(Action::ReportPreparation { mirror, assignment_epoch, next });
        }
        let producer = readings.producer?;
        tracing::info!(topic = %mirror.topic, producer_id = producer.producer_id, "mirror topic is ready");
        let destination_topic_id = TopicId(*readings.topic.topic_id.as_bytes());
        Some(match &self.mirror.adopted {
            Some(found) => Action::AdoptionVerified { mirror, round: found.round, producer },
            None => Action::MirrorReady { mirror, destination_topic_id, producer },
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sync::wait::Wait;

    fn set_up_at(step: Step, now: Instant) -> SetUp {
        let mirror = Arc::new(MirrorTopic::default());
        let key = catalog::Link::default().key(&mirror.name);
        let mut set_up = SetUp::new(key, mirror.clone(), CancellationToken::new());
        set_up.begin_attempt(mirror, Arc::new(|| true));
        while set_up.next != Next::Step(step) {
            set_up.record(Ok(()), now);
        }
        set_up
    }

    #[test]
    fn the_leaders_of_a_new_topic_are_polled_for_a_limited_time() {
        let now = Instant::now();
        let mut set_up = set_up_at(Step::CheckEmpty, now);
        set_up.record(Err(SetupError::NotYet(Wait::Gate)), now);
        assert_eq!(set_up.next, Next::Repeat(Step::FindCreated));
        set_up.record(Ok(()), now);
        set_up.record(Err(SetupError::NotYet(Wait::Gate)), now + BROKER_WAIT);
        assert_eq!(set_up.next, Next::CheckSource);
    }

    #[test]
    fn only_a_source_topic_that_stays_missing_fails_the_mirror() {
        let start = Instant::now();
        let limit = Duration::from_secs(60);
        let mut set_up = set_up_at(Step::ReadSource, start);
        let empty = Metadata::default();
        for (minutes, source) in [(0, Some(&empty)), (1, None), (2, Some(&empty))] {
            set_up.record_source(source, limit, start + limit * minutes);
            assert!(matches!(set_up.next, Next::Retry { .. }));
        }
        set_up.record_source(Some(&empty), limit, start + limit * 3);
        assert!(matches!(set_up.take_command(0), Some(Action::FailMirror { .. })));
    }
}
