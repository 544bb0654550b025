//! Which of several fleets may make a link's changes (ADR 31).

use serde::{Deserialize, Serialize};

use crate::model::{Link, is_enabled};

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
    /// The highest stamp of this generation. A stamp is the time of its write, but always above its predecessor.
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
}

impl RecordStamps {
    /// Returns false if this catalog's own history explains the evidence.
    pub fn is_contradicted_by(&self, evidence: Outdated) -> bool {
        match evidence {
            Outdated::NewerRecord { stamp_ms } => stamp_ms > self.last_ms,
            Outdated::RemovedRecord => self.expects_record,
        }
    }
}

impl Outdated {
    pub fn cause(self) -> &'static str {
        match self {
            Self::NewerRecord { .. } => {
                "the recovery record is newer than this fleet's state of the link, as after a restore from a backup"
            }
            Self::RemovedRecord => {
                "the recovery record was removed while this fleet was not running, so the link may have been deleted"
            }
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
            let (cause, advice) = (outdated.cause(), outdated.advice(self));
            return Err(format!("this fleet changes nothing for link '{name}', because {cause}; {advice}"));
        }
        Err(format!(
            "another fleet has recovered link '{name}', so this fleet changes nothing for it; use the other fleet, \
             and run 'lockstep link delete {name} --cluster {destination}' in this one, which leaves both \
             clusters as they are"
        ))
    }
}
