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

impl Link {
    /// The config key that keeps a recovery record at the destination.
    pub const RECOVERY_RECORD_KEY: &str = "recovery.record.enable";

    pub fn keeps_record(&self) -> bool {
        is_enabled(&self.configs, Self::RECOVERY_RECORD_KEY)
    }

    pub fn is_taken(&self) -> bool {
        self.ownership.taken.is_some()
    }

    /// Checks that no other fleet is known to have taken the link.
    ///
    /// # Errors
    /// Returns the message for the operator.
    pub fn check_owned(&self) -> Result<(), String> {
        if !self.is_taken() {
            return Ok(());
        }
        let Self { name, destination, .. } = self;
        Err(format!(
            "another fleet has recovered link '{name}', so this fleet changes nothing for it; use the other fleet, \
             and run 'lockstep link delete {name} --cluster {destination}' in this one, which leaves both \
             clusters as they are"
        ))
    }
}
