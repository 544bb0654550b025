//! Rates each kind of problem. Every view takes a problem's severity, effect and fix from here.

mod fix;
mod table;

use api_model::{ProblemKind, RiskSeverity, Severity};
use catalog::risks::RiskKind;
use catalog::schemas::ConflictKind;

pub use self::fix::{fix, fix_of_move, fix_of_symptom};
pub use self::table::row;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Row {
    pub kind: ProblemKind,
    /// The broader kind under which the API lists the problem as a risk. A remark is no risk.
    pub risk: Option<RiskKind>,
    pub severity: RiskSeverity,
    pub effect: Effect,
    /// True if a good failover has this problem too.
    pub is_routine: bool,
    pub meaning: &'static str,
    pub consequence: &'static str,
    /// `LINK` stands for the link's name.
    pub fix: &'static str,
}

/// What a problem means for the stated loss and for the result of a stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// The loss stays exact, and a stop can be complete.
    None,
    /// The loss stays exact, but a stop is not complete.
    Incomplete,
    /// The loss does not count records that an operator chose to leave out. A stop is not complete.
    LeavesOut,
    /// More records may be missing than the loss counts. A stop is not complete.
    HidesLoss,
}

/// The facts that lower the rating of a problem of any kind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Circumstances {
    /// An operator's explicit setting causes the problem, so it is a notice.
    pub is_chosen: bool,
    /// The problem concerns other topics than the assessed ones, so it has no effect on their stop.
    pub is_elsewhere: bool,
    /// Clients write in each cluster of the link's ring. This changes only the fix.
    pub is_active_active: bool,
    /// The mirror has never caught up, and nothing has halted it. This changes only the fix.
    pub is_first_copy: bool,
    pub standbys: Standbys,
}

/// What the other links of the same origin mean for the failover of a link. This changes only the fix.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Standbys {
    #[default]
    Alone,
    /// Another link could be failed over instead.
    Several,
    /// The clients of some topics have moved with another link.
    SomeMoved,
    AllMoved,
}

impl Row {
    /// Returns the `kind` of the risk in the API and in metrics.
    pub fn risk_name(self) -> Option<&'static str> {
        self.risk.map(|risk| kind_of(risk).code())
    }

    pub fn under(mut self, circumstances: Circumstances) -> Self {
        if circumstances.is_chosen {
            self.severity = RiskSeverity::Notice;
        }
        if circumstances.is_elsewhere {
            self.effect = Effect::None;
        }
        self
    }

    /// Returns true if a failover would let clients skip records that the destination has or that they still need, or would
    /// keep them from working. The lag and other losses of records do not count.
    pub fn harms_clients(self) -> bool {
        use ProblemKind::*;
        self.severity > RiskSeverity::Notice
            && matches!(
                self.kind,
                GroupWithoutOffset
                    | GroupMovedForward
                    | GroupOffsetObsolete
                    | GroupOffsetNotReverted
                    | GroupsHidden
                    | ShareGroupsNotSynced
                    | OffsetsNotOrdered
                    | SyncWithoutFilters
                    | AccessLost
                    | AccessNotCopied
                    | WritesDenied
                    | UnwritableConfig
                    | SchemaConflict
                    | ClientsMoved
            )
    }

    /// Returns the severity in the report of `doctor`, which fails only if records or a sync may not arrive. A notice
    /// is no finding.
    pub fn doctor_severity(self) -> Option<Severity> {
        let stops_copying = self.effect == Effect::HidesLoss
            || matches!(
                self.kind,
                ProblemKind::SchemaSyncFailed
                    | ProblemKind::SchemaReleaseFailed
                    | ProblemKind::SchemaConflict
            )
            || matches!(self.risk, Some(RiskKind::SyncError | RiskKind::SyncWithoutFilters));
        match self.severity {
            RiskSeverity::Notice => None,
            _ if self.risk == Some(RiskKind::NotChecked) => Some(Severity::NotChecked),
            RiskSeverity::Error if stops_copying => Some(Severity::Error),
            RiskSeverity::Error | RiskSeverity::Warning => Some(Severity::Warning),
        }
    }
}

/// Returns the kind of problem that has the name of a kind of risk.
pub fn kind_of(risk: RiskKind) -> ProblemKind {
    macro_rules! with_same_names {
        ($($name:ident)*) => {
            match risk {
                RiskKind::SyncError => ProblemKind::Failed,
                RiskKind::StopProblem => ProblemKind::StopRemark,
                $(RiskKind::$name => ProblemKind::$name,)*
            }
        };
    }
    with_same_names! {
        Stopped TopicNotMirrored MirrorNotReady MirrorFailed Paused LogsDiverged RecordsMissing
        ForeignConfig MissedDeletions ExtraPartitions MissingPartitions FewerReplicas WritesDenied
        UnwritableConfig SyncWithoutFilters SyncOff GroupActiveAtSource GroupWithoutOffset GroupMovedForward
        GroupOffsetObsolete GroupNotSyncedBack ShareGroupsNotSynced ShareGroupRepeats StatefulApplication FillersReadable
        HeldForReaders LateStart RepartitionPurged NotChecked Behind RefusedConfig ActiveAtSource
        OffsetsNotOrdered OffsetsOld NotConsistent CutOld RecordsLeftOut SchemasNotSynced SchemaConflict
        SchemaRegistryNotWritable AccessLost MirrorWritable AccessNotCopied OutdatedAcls TopicSkipped RecoveryRecordNotWritten
        GroupOffsetNotReverted UpstreamRisk TopicsHidden GroupsHidden DeletionDelayed
    }
}

pub fn kind_of_conflict(conflict: ConflictKind) -> ProblemKind {
    match conflict {
        ConflictKind::IdTaken | ConflictKind::NotImported => ProblemKind::SchemaConflict,
        // After the release, a version that the destination had refused is only at the source too.
        ConflictKind::OnlyAtSource | ConflictKind::Altered | ConflictKind::VersionTaken => {
            ProblemKind::SchemaDiffers
        }
        ConflictKind::Setting => ProblemKind::SchemaMinorConflict,
    }
}
