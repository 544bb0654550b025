//! Which of several fleets may make a link's changes (ADR 31).

use serde::{Deserialize, Serialize};

use crate::model::{Link, MirrorStatus, MirrorTopic, ProducerIdentity, is_enabled};

/// The start of the names of the topics that hold recovery records.
pub const RECORD_PREFIX: &str = "__lockstep-recovery-";
/// The history of a link's group positions has the name of its recovery topic, followed by this.
pub const POSITIONS_SUFFIX: &str = ".positions";

/// Returns the link whose recovery record a topic of this name holds.
pub fn recorded_link(topic: &str) -> Option<crate::LinkId> {
    let id = topic.strip_prefix(RECORD_PREFIX).filter(|id| !id.ends_with(POSITIONS_SUFFIX))?;
    Some(crate::LinkId(id.into()))
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkOwnership {
    /// This is 0 in the fleet that created the link. Each recovery claims a higher generation.
    pub generation: u64,
    /// The claim with which another fleet has taken the link. It is never cleared.
    pub taken: Option<Takeover>,
}

/// A recovery's claim to a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Takeover {
    pub generation: u64,
    /// The time of the claim, by the clock of the node that made it.
    pub at_ms: i64,
}

/// What the catalog knows of the stamps that follow a link's recovery records. A stamp is committed here before it is
/// written there, so only a catalog that has lost later changes finds a higher one at the destination.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordStamps {
    /// The highest stamp of this generation. A stamp is the time of its write, but always above its predecessor. An
    /// operator who confirms the catalog raises it too.
    pub last_ms: i64,
    /// True from the first stamp until the operator turns the record off.
    pub expects_record: bool,
    pub outdated: Option<Outdated>,
}

/// The evidence that a link has moved on since the state that this catalog has of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outdated {
    NewerRecord {
        stamp_ms: i64,
    },
    /// The record was removed while the link's manager was not running, as by the deletion of the link.
    RemovedRecord,
    /// No stamp has vouched for the catalog, and a mirror looks as if it has been stopped.
    WrittenMirror(LastBatch),
}

/// The last batch of a mirror partition, as a process has found it before its first change for the link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastBatch {
    /// The mirror's own producer id, which identifies the mirror.
    pub mirror: i64,
    pub partition: u32,
    pub offset: i64,
    pub writer: ProducerIdentity,
    pub process_started_ms: i64,
    /// The time at which the process took up the link. A later failure of the partition has the same cause as the doubt.
    pub link_started_ms: i64,
}

impl MirrorTopic {
    /// Returns true if the mirror may have been stopped in a state that the catalog of such a process has lost.
    pub fn may_have_moved_on(&self, process_started_ms: i64) -> bool {
        let is_new = self.status == MirrorStatus::Active && self.status_since_ms > process_started_ms;
        self.producer.is_some() && !is_new && !self.is_fenced() && self.status != MirrorStatus::Stopped
    }

    /// Returns true if the batch is a fence or another client's, and this catalog had not known of it.
    pub fn is_surprised_by(&self, batch: &LastBatch) -> bool {
        let Some((own, partition)) = self.producer.zip(self.partitions.get(batch.partition as usize)) else {
            return false;
        };
        let ProducerIdentity { producer_id, producer_epoch } = batch.writer;
        let is_own = (producer_id == own.producer_id && producer_epoch <= own.producer_epoch)
            || partition.fill.as_ref().is_some_and(|fill| fill.has_used(producer_id))
            || batch.offset < self.adopted_end(batch.partition);
        let was_known =
            partition.failure.as_ref().is_some_and(|failure| failure.at_ms < batch.link_started_ms);
        !is_own && !was_known && self.may_have_moved_on(batch.process_started_ms)
    }
}

impl RecordStamps {
    /// Returns false if this catalog's own history explains the evidence.
    pub fn is_contradicted_by(&self, evidence: Outdated) -> bool {
        match evidence {
            Outdated::NewerRecord { stamp_ms } => stamp_ms > self.last_ms,
            Outdated::RemovedRecord => self.expects_record,
            Outdated::WrittenMirror(batch) => batch.process_started_ms > self.last_ms,
        }
    }
}

impl Outdated {
    pub fn cause(self, link: &Link) -> String {
        match self {
            Self::NewerRecord { .. } => {
                "the recovery record is newer than this fleet's state of the link, as after a restore from a backup".into()
            }
            Self::RemovedRecord => {
                "the recovery record was removed while this fleet was not running, so the link may have been deleted".into()
            }
            Self::WrittenMirror(batch @ LastBatch { partition, offset, .. }) => format!(
                "somebody else has written to {}[{partition}] at offset {offset}, and no recovery record rules out a \
                 failover or a promotion that this fleet has forgotten, as after a restore from a backup",
                link.mirror_of(&batch).map_or("a mirror", |mirror| &mirror.name)
            ),
        }
    }

    pub fn advice(self, Link { name, destination, .. }: &Link) -> String {
        match self {
            Self::NewerRecord { .. } => {
                format!(
                    "to continue from the record, run 'lockstep link recover {name} --destination {destination}'"
                )
            }
            Self::RemovedRecord => format!(
                "if the link has ended, run 'lockstep link delete {name} --cluster {destination}', which leaves both \
                 clusters as they are; if no mirror has been promoted or failed over, run 'lockstep link update {name} \
                 --cluster {destination} --config {}=false', and then turn that key on again",
                Link::RECOVERY_RECORD_KEY
            ),
            Self::WrittenMirror(_) => format!(
                "if clients have moved to {destination}, run 'lockstep link delete {name} --cluster {destination}', \
                 which leaves both clusters as they are; if the write was an accident, run 'lockstep link resume {name} \
                 --cluster {destination}'"
            ),
        }
    }
}

impl Link {
    /// The config key that keeps a recovery record at the destination.
    pub const RECOVERY_RECORD_KEY: &str = "recovery.record.enable";

    pub fn keeps_record(&self) -> bool {
        is_enabled(&self.configs, Self::RECOVERY_RECORD_KEY)
    }

    /// Returns true if the link has gone on without this catalog, in another fleet or in a state that this one has lost.
    pub fn is_taken(&self) -> bool {
        self.ownership.taken.is_some() || self.stamps.outdated.is_some()
    }

    /// Says why the link [is taken](Self::is_taken).
    pub fn why_taken(&self) -> String {
        let recovered = || "another fleet has recovered the link".to_owned();
        self.stamps.outdated.map_or_else(recovered, |outdated| outdated.cause(self))
    }

    /// Returns true if the link has stopped on evidence that an operator may overrule.
    pub fn awaits_confirmation(&self) -> bool {
        matches!(self.stamps.outdated, Some(Outdated::WrittenMirror(_)))
    }

    /// Returns false if this catalog's own history explains the evidence.
    pub fn is_contradicted_by(&self, evidence: Outdated) -> bool {
        self.stamps.is_contradicted_by(evidence)
            && match evidence {
                Outdated::WrittenMirror(batch) => {
                    self.mirror_of(&batch).is_some_and(|mirror| mirror.is_surprised_by(&batch))
                }
                Outdated::NewerRecord { .. } | Outdated::RemovedRecord => self.keeps_record(),
            }
    }

    fn mirror_of(&self, batch: &LastBatch) -> Option<&MirrorTopic> {
        let mut mirrors = self.mirrors.values().map(|mirror| &**mirror);
        mirrors.find(|mirror| mirror.producer.is_some_and(|own| own.producer_id == batch.mirror))
    }

    /// Checks that the link is not known to have gone on without this catalog.
    ///
    /// # Errors
    /// Returns the message for the operator.
    pub fn check_owned(&self) -> Result<(), String> {
        if !self.is_taken() {
            return Ok(());
        }
        let Self { name, destination, .. } = self;
        if let Some(outdated) = self.stamps.outdated {
            let (cause, advice) = (outdated.cause(self), outdated.advice(self));
            return Err(format!("this fleet changes nothing for link '{name}', because {cause}; {advice}"));
        }
        Err(format!(
            "another fleet has recovered link '{name}', so this fleet changes nothing for it; use the other fleet, \
             and run 'lockstep link delete {name} --cluster {destination}' in this one, which leaves both \
             clusters as they are"
        ))
    }
}
