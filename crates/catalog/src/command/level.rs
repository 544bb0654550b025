//! The command level that each action needs.

use std::collections::BTreeMap;

use super::client_level::newer_client_config;
use super::{Action, NewLink};
use crate::Feature;
use crate::audit::Change;
use crate::cuts::CutStep;
use crate::fillers::FIRST_COPY;
use crate::link_operation::{OperationRequest, OperationStep};
use crate::model::{Link, is_enabled};
use crate::risks::RiskKind;
use crate::schemas::SchemaStep;

impl Action {
    /// Returns the [`crate::fleet::LEVEL`] that a member needs to apply this action.
    pub fn level(&self) -> u32 {
        let has_newer_config =
            self.configs().into_iter().any(|configs| newer_client_config(configs).is_some());
        self.level_of_kind()
            .max(if has_newer_config { Feature::StoredSecrets.level() } else { 1 })
            .max(self.gap_fill_feature().map_or(1, Feature::level))
    }

    /// An older node would ignore a link's newer `gap.fill`, and would send a mirror's to the destination as a topic
    /// config.
    fn gap_fill_feature(&self) -> Option<Feature> {
        let (all, is_for_mirror) = match self.inner() {
            Self::CreateMirror(mirror) | Self::AdoptTopic { mirror, .. } => {
                (vec![&mirror.configs], mirror.configs.contains_key(Link::GAP_FILL_KEY))
            }
            action => (action.configs(), false),
        };
        let sets = |method| all.iter().any(|configs| Link::fills_gaps_by(configs, method));
        if sets(FIRST_COPY) {
            Some(Feature::FirstCopy)
        } else {
            (is_for_mirror || sets("cleaner")).then_some(Feature::Fillers)
        }
    }

    fn level_of_kind(&self) -> u32 {
        match self {
            Self::UseSecretKey { .. } | Self::ReplaceSecret { .. } => Feature::StoredSecrets.level(),
            Self::CreateLink(NewLink { configs, .. }) | Self::AlterLinkConfigs { configs, .. } => {
                required_level(configs)
            }
            Self::StartNode { .. }
            | Self::CreateCluster { .. }
            | Self::UpdateCluster { .. }
            | Self::DeleteCluster { .. }
            | Self::DeleteLink { .. }
            | Self::CreateMirror(_)
            | Self::MirrorReady { .. }
            | Self::Assign { .. }
            | Self::FailPartition { .. }
            | Self::FailMirror { .. }
            | Self::PauseMirror { .. }
            | Self::ResumeMirror { .. }
            | Self::DeleteMirror { .. }
            | Self::AddPartitions { .. }
            | Self::SetPrefix { .. }
            | Self::SettlePrefix { .. } => 1,
            Self::AddPartitionsAt { .. } => Feature::EmptyLogs.level(),
            Self::CreateFleet { .. }
            | Self::RecordStart { .. }
            | Self::AdmitNode { .. }
            | Self::SetNodeState { .. }
            | Self::RemoveNode { .. }
            | Self::IssueToken { .. }
            | Self::AddAuthority { .. }
            | Self::RemoveAuthority { .. }
            | Self::HandOver { .. }
            | Self::Release { .. } => 2,
            Self::PromoteMirror { .. }
            | Self::CancelPromotion { .. }
            | Self::FailOverMirror { .. }
            | Self::FenceMirror { .. }
            | Self::MirrorStopped { .. } => 3,
            Self::AutoCreateMirror(_) => 4,
            Self::RecordAcls { .. } => 5,
            Self::BeginFill { .. } => 7,
            Self::Failback(_) => 8,
            Self::RestoreWithOffsets { .. } | Self::OffsetsRestored { .. } => {
                Feature::RestoredOffsets.level()
            }
            Self::RecordMissedDeletions { .. } => 9,
            Self::ReportLink { .. }
            | Self::CreateBidirectionalLink { .. }
            | Self::RecordLostOffsets { .. } => 11,
            Self::ClearDivergence { .. } => 13,
            Self::RecordOverriddenConfigs { .. } => 14,
            Self::RecordLags { .. } => 15,
            Self::AdoptTopic { .. } | Self::AdoptionVerified { .. } => 16,
            Self::AbandonMirror { .. } => 17,
            Self::AcknowledgeStops { .. }
            | Self::DecideFence { .. }
            | Self::RecordSourceEnds { .. }
            | Self::SavePositions { .. }
            | Self::RecordEarlyDeletions { .. }
            | Self::SkipKeylessRecords { .. } => 18,
            Self::SetFillers { .. } | Self::RecordReplacedConfigs { .. } => Feature::Fillers.level(),
            Self::Batch { actions } => {
                actions.iter().map(Self::level).fold(Feature::Batches.level(), u32::max)
            }
            Self::RecordCapabilities { .. } => Feature::Capabilities.level(),
            Self::CreateRelay { .. } | Self::DeleteRelay { .. } | Self::SetRelayAddress { .. } => {
                Feature::Relays.level()
            }
            Self::RequestOperation { request: OperationRequest::PreparedFailback { .. }, .. }
            | Self::CreatePreparingLink { .. }
            | Self::RequestPreparation { .. }
            | Self::ReportPreparation { .. } => Feature::Preparation.level(),
            Self::RecordTakeover { .. } | Self::RecoverLink { .. } => Feature::Ownership.level(),
            Self::RequestOperation { request: OperationRequest::PromoteWithin { .. }, .. }
            | Self::AdvanceOperation { step: OperationStep::ExpireBlock, .. } => {
                Feature::BlockTimeout.level()
            }
            Self::RequestOperation { request: OperationRequest::Wave { .. }, .. } => Feature::Waves.level(),
            Self::RequestOperation { request: OperationRequest::Revert { .. }, .. } => {
                Feature::Reverts.level()
            }
            Self::RecordStopOffsets { .. }
            | Self::RequestOperation { request: OperationRequest::Carrying { .. }, .. } => {
                Feature::Routes.level()
            }
            Self::ReplaceCluster { .. } => Feature::RebuiltClusters.level(),
            Self::AdvanceDeletion { .. } | Self::ForgetTopics { .. } => Feature::DeletedTopics.level(),
            Self::RequestOperation { request: OperationRequest::Skipping { .. }, .. } => {
                Feature::SkippedTopics.level()
            }
            Self::RequestOperation { .. }
            | Self::AdvanceOperation { .. }
            | Self::RecordWriteBlocks { .. } => Feature::LinkOperations.level(),
            Self::RecordDenies { .. } | Self::BlockSources { .. } => Feature::ReadOnlyMirrors.level(),
            Self::UpdateMemberships { .. } => Feature::OrderedOffsets.level(),
            Self::AdvanceCuts { step: CutStep::SealWithOutcomes { .. }, .. } => {
                Feature::OpenTransactions.level()
            }
            Self::AdvanceCuts { .. }
            | Self::LandOnCut { .. }
            | Self::MirrorLanded { .. }
            | Self::MirrorReachedCut { .. } => Feature::Cuts.level(),
            Self::AdvanceManager { .. } => Feature::Managers.level(),
            Self::RecordSourceStarts { .. } => Feature::SourceStarts.level(),
            Self::AdvanceSchemas {
                step: SchemaStep::Context { .. } | SchemaStep::SubjectsReleased { .. },
                ..
            } => Feature::SchemaScope.level(),
            Self::AdvanceSchemas { .. } => Feature::Schemas.level(),
            Self::AdvanceFirstCopy { .. } => Feature::FirstCopy.level(),
            Self::RecordUnfinished { .. } | Self::AdvanceUnfinished { .. } | Self::RetryUnfinished { .. } => {
                Feature::UnfinishedStops.level()
            }
            Self::ClearOverrides { .. } => Feature::OverridesCleared.level(),
            Self::RecordRisks { changes, .. }
                if changes.iter().any(|change| change.kind >= RiskKind::FIRST_OF_LEVEL_21) =>
            {
                Feature::Routes.level()
            }
            Self::RecordRisks { changes, .. }
                if changes.iter().any(|change| change.kind == RiskKind::ShareGroupsNotSynced) =>
            {
                Feature::ShareGroupRisks.level()
            }
            Self::RecordRisks { changes, .. }
                if changes.iter().any(|change| change.kind == RiskKind::TopicSkipped) =>
            {
                Feature::SkippedTopics.level()
            }
            Self::RecordRisks { changes, .. }
                if changes.iter().any(|change| change.kind == RiskKind::OutdatedAcls) =>
            {
                Feature::OutdatedAcls.level()
            }
            Self::RecordRisks { changes, .. }
                if changes.iter().any(|change| change.kind == RiskKind::RecoveryRecordNotWritten) =>
            {
                Feature::Ownership.level()
            }
            Self::RecordRisks { .. } => Feature::Risks.level(),
            Self::RecordTopicChecks { .. } | Self::DismissForeignConfig { .. } => Feature::Risks.level(),
            Self::OperatorRequest { action, .. } => action.level().max(Feature::Events.level()),
            Self::AuditedRequest { action, .. } => action.level().max(Feature::AuditTrail.level()),
            Self::RecordChange(Change::TrialRequested { .. }) => Feature::Capabilities.level(),
            Self::RecordChange(Change::LateGroupSynced { .. }) => Feature::Waves.level(),
            Self::RecordChange(_) | Self::RecordRefusals { .. } => Feature::AuditTrail.level(),
        }
    }
}

/// Returns the command level that a link with these configs needs. Some features use commands and state that
/// older builds lack.
fn required_level(configs: &BTreeMap<String, String>) -> u32 {
    let needs = [(Link::GROUP_PREFIX_KEY, 16), (Link::ACL_SYNC_KEY, 5), (Link::AUTO_CREATE_KEY, 4)];
    needs.into_iter().find(|(key, _)| is_enabled(configs, key)).map_or(1, |(_, level)| level)
}
