//! The changes that a command can request.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};

use super::{LagSamples, Move, NewLink, NewMirror, NodeDescription, ObservedEnd, ReleasedPartition};
use crate::acls::AclChange;
use crate::audit::{Change, RefusedAttempts};
use crate::events::LinkReport;
use crate::failback::Failback;
use crate::fill::FillIdentity;
use crate::fillers::Fillers;
use crate::fleet::{Authority, FleetId, JoinToken, NodeState};
use crate::model::{
    EarlyDeletion, Failure, LinkId, MirrorKey, MissedDeletions, NodeId, ProducerIdentity, TopicId,
};
use crate::replaced_configs::ReplacedConfigs;
use crate::stop::StoppedPartition;
use crate::writers::StopAcknowledgement;

/// The change that a command requests. Add new variants at the end, because the encoding is positional.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// Records that a node's process has started. Its previous process may still have requests in flight, so
    /// the node's assignments get a higher epoch and are marked unclean.
    StartNode {
        node: NodeId,
        name: Arc<str>,
    },
    CreateCluster {
        name: Arc<str>,
        cluster_id: Arc<str>,
        configs: BTreeMap<String, String>,
    },
    /// Replaces all configs of a cluster, like [`Action::AlterLinkConfigs`].
    UpdateCluster {
        name: Arc<str>,
        expected: BTreeMap<String, String>,
        configs: BTreeMap<String, String>,
    },
    DeleteCluster {
        name: Arc<str>,
    },
    CreateLink(NewLink),
    /// Replaces all configs of a link. The proposer has merged its changes into `expected` and validated the
    /// result.
    AlterLinkConfigs {
        link: LinkId,
        expected: BTreeMap<String, String>,
        configs: BTreeMap<String, String>,
    },
    DeleteLink {
        link: LinkId,
    },
    CreateMirror(NewMirror),
    /// Records that the destination topic exists and that the producer identity was obtained.
    MirrorReady {
        mirror: MirrorKey,
        destination_topic_id: TopicId,
        producer: ProducerIdentity,
    },
    /// Assigns partitions that have no owner, or whose owner is lost.
    Assign {
        moves: Vec<Move>,
    },
    /// Records that the owner stopped a partition because of a permanent error.
    FailPartition {
        mirror: MirrorKey,
        partition: u32,
        assignment_epoch: u64,
        failure: Failure,
    },
    /// Fails a whole mirror during setup, for example because the source topic was recreated or the
    /// destination rejected the topic.
    FailMirror {
        mirror: MirrorKey,
        failure: Failure,
    },
    PauseMirror {
        mirror: MirrorKey,
    },
    /// Resumes a PAUSED or FAILED mirror. Every failed partition is checked again.
    ResumeMirror {
        mirror: MirrorKey,
    },
    /// Removes the mirror from the catalog. The destination topic is not deleted.
    DeleteMirror {
        mirror: MirrorKey,
    },
    AddPartitions {
        mirror: MirrorKey,
        partitions: u32,
    },
    /// Records that the mirror partition must start at `log_start`, because the source's log starts there and
    /// the mirror has no source record yet. The owner submits this before it writes the first filler.
    SetPrefix {
        mirror: MirrorKey,
        partition: u32,
        assignment_epoch: u64,
        log_start: i64,
    },
    /// Records that the trim to `log_start` is durable.
    SettlePrefix {
        mirror: MirrorKey,
        partition: u32,
        log_start: i64,
    },
    // Level 2 from here on.
    /// Sets the fleet's id and first certificate authority. The first node submits this once.
    CreateFleet {
        fleet: FleetId,
        authority: Authority,
    },
    /// Records a start like [`Action::StartNode`], and also the node's address, level and version.
    RecordStart {
        node: NodeId,
        description: NodeDescription,
    },
    /// Admits a new member that has proved that it knows the secret of `token`. With `None`, the node used
    /// the shared secret that was configured on all nodes.
    AdmitNode {
        node: NodeId,
        description: NodeDescription,
        token: Option<Arc<str>>,
    },
    SetNodeState {
        node: NodeId,
        state: NodeState,
    },
    /// Removes a node, whose id can never be used again. The command is rejected while the node owns
    /// partitions, unless `lost` is set. Its partitions are then reassigned like those of any lost node.
    RemoveNode {
        node: NodeId,
        lost: bool,
    },
    IssueToken {
        id: Arc<str>,
        token: JoinToken,
    },
    /// Adds a certificate authority. The fleet trusts all authorities, and the newest one signs certificates.
    AddAuthority {
        authority: Authority,
    },
    /// Stops trusting the certificates of an authority. The newest authority cannot be removed.
    RemoveAuthority {
        certificate: Arc<[u8]>,
    },
    /// Instructs the owner of each partition to stop it and release it to [`Move::node`]. A move to the
    /// current owner cancels the handover.
    HandOver {
        moves: Vec<Move>,
    },
    /// Records that the owner has stopped the partitions that it is handing over.
    Release {
        node: NodeId,
        released: Vec<ReleasedPartition>,
    },
    // Level 3 from here on.
    /// Starts a promotion: the mirror catches up with its source and then stops.
    PromoteMirror {
        mirror: MirrorKey,
    },
    /// Restores the status that the mirror had before its promotion. This is allowed only while the promotion
    /// is catching up.
    CancelPromotion {
        mirror: MirrorKey,
    },
    /// Stops the mirror with the records that it has, without waiting for the source.
    FailOverMirror {
        mirror: MirrorKey,
    },
    /// Records that a promotion has caught up. The owners must now stop, and the producer identity can be
    /// fenced.
    FenceMirror {
        mirror: MirrorKey,
        producer: ProducerIdentity,
        /// The request time of the promotion that caught up, which identifies that promotion.
        requested_at_ms: i64,
    },
    /// Completes a stop. Lockstep can no longer write to any partition of the topic.
    MirrorStopped {
        mirror: MirrorKey,
        producer: ProducerIdentity,
        /// The assignment epoch of the manager. A successor repeats the fence, so a former manager must not
        /// complete the stop before it.
        assignment_epoch: u64,
        /// The final offsets, indexed by partition.
        ends: Vec<StoppedPartition>,
        remarks: Vec<Arc<str>>,
    },
    // Level 4 from here on.
    /// Creates a mirror automatically. The command is rejected if auto-creation is disabled, or if the link
    /// has or had a mirror of the source topic.
    AutoCreateMirror(NewMirror),
    // Level 5 from here on.
    /// Records the ACLs that a link's ACL sync is about to write, has written, has deleted or withholds. A
    /// command has at most [`crate::acls::ACL_CHANGES_MAX`] changes, and each change names the state that it
    /// expects.
    RecordAcls {
        link: LinkId,
        /// The time of the complete source read that the record now reflects, in milliseconds since 1970.
        /// `None` keeps the previous time.
        as_of_ms: Option<i64>,
        changes: Vec<AclChange>,
    },
    // Level 6 from here on.
    /// Wraps an action that an operator requested through the API of `via_node`. Operator requests cannot be
    /// nested.
    OperatorRequest {
        via_node: NodeId,
        #[serde(deserialize_with = "unnested")]
        action: Box<Action>,
    },
    // Level 7 from here on.
    /// Reserves an unused producer identity, under which the owner is about to fill gaps with markers.
    BeginFill {
        mirror: MirrorKey,
        partition: u32,
        assignment_epoch: u64,
        identity: FillIdentity,
    },
    // Level 8 from here on.
    /// Swaps the roles of a mirror and its source topic.
    Failback(Failback),
    // Level 9 from here on.
    /// Records that the owner reached a gap so late that compaction may have removed tombstones from it. Only
    /// the first such gap is stored.
    RecordMissedDeletions {
        mirror: MirrorKey,
        partition: u32,
        assignment_epoch: u64,
        missed: MissedDeletions,
    },
    // Level 11 from here on.
    /// Records that the state of a link's clusters has changed since the last report. The node that runs the
    /// link-wide tasks submits this.
    ReportLink {
        node: NodeId,
        link: LinkId,
        report: LinkReport,
    },
    /// Creates two links with the same name between two registered clusters, one in each direction.
    CreateBidirectionalLink {
        forward: NewLink,
        reverse: NewLink,
    },
    /// Records offsets that the source deleted before they were mirrored.
    RecordLostOffsets {
        mirror: MirrorKey,
        partition: u32,
        assignment_epoch: u64,
        offsets: Range<i64>,
    },
    // Level 13 from here on.
    /// Records that the owner has checked a diverged partition again and found that it matches its source.
    ClearDivergence {
        mirror: MirrorKey,
        partition: u32,
        assignment_epoch: u64,
    },
    // Level 14 from here on.
    /// Records the source topic's values of the configs that the mirror overrides. The manager
    /// submits this when the values change.
    RecordOverriddenConfigs {
        mirror: MirrorKey,
        /// The assignment epoch of the manager.
        assignment_epoch: u64,
        at_source: BTreeMap<String, String>,
    },
    // Level 15 from here on.
    /// Records the lag history of at most [`LAGS_MAX`](super::LAGS_MAX) partitions. Partitions that the
    /// node no longer owns are skipped.
    RecordLags {
        node: NodeId,
        lags: Vec<LagSamples>,
    },
    // Level 16 from here on.
    /// Creates a mirror like [`Action::CreateMirror`], from a destination topic that already holds records.
    AdoptTopic {
        mirror: NewMirror,
        topic_id: TopicId,
        /// The topic's log end offsets, indexed by partition.
        ends: Vec<i64>,
    },
    /// Takes the place of [`Action::MirrorReady`] for an adopted topic. The check can take hours, so `round`
    /// ties its result to the adoption that it was started for.
    AdoptionVerified {
        mirror: MirrorKey,
        round: u64,
        producer: ProducerIdentity,
    },

    // Level 17 from here on.
    /// Removes a stopping mirror whose fence can never be written, because its destination is permanently
    /// lost.
    AbandonMirror {
        mirror: MirrorKey,
    },

    // Level 18 from here on.
    /// The node runs no partition of these stopping mirrors. At most [`crate::writers::ACKNOWLEDGEMENTS_MAX`].
    AcknowledgeStops {
        node: NodeId,
        stops: Vec<StopAcknowledgement>,
    },
    /// The node that stops the mirror waits no longer for acknowledgements. A missing one makes the fence necessary.
    DecideFence {
        mirror: MirrorKey,
        producer: ProducerIdentity,
    },
    /// Records an owner's last observations of its source partitions. At most
    /// [`LAGS_MAX`](super::LAGS_MAX).
    RecordSourceEnds {
        ends: Vec<ObservedEnd>,
    },
    /// The owner left out `count` records without a key within `offsets`. A range that was counted before is ignored.
    SkipKeylessRecords {
        mirror: MirrorKey,
        partition: u32,
        assignment_epoch: u64,
        count: u64,
        offsets: Range<i64>,
    },
    /// Saves committed group offsets that count as Lockstep's own commits. At most
    /// [`crate::positions::UPDATES_MAX`].
    SavePositions {
        link: LinkId,
        updates: Vec<crate::positions::PositionUpdate>,
    },
    /// Sets or clears the early deletion of each listed partition.
    RecordEarlyDeletions {
        mirror: MirrorKey,
        producer: ProducerIdentity,
        partitions: Vec<(u32, Option<EarlyDeletion>)>,
    },
    /// Wraps an action like [`Action::OperatorRequest`], with more facts for the audit trail.
    AuditedRequest {
        via_node: NodeId,
        /// The name of the caller's API key.
        key: Option<Arc<str>>,
        /// A change that the request makes and that the catalog cannot derive from `action`. It becomes an
        /// event if `action` is accepted.
        note: Option<Change>,
        #[serde(deserialize_with = "unnested")]
        action: Box<Action>,
    },
    /// Records a change that a request made outside the catalog. It has no effect outside a request.
    RecordChange(Change),
    /// Records the attempts at a change that the API of `node` refused. A command has at most
    /// [`crate::audit::REFUSALS_PER_COMMAND_MAX`] entries.
    RecordRefusals {
        node: NodeId,
        refusals: Vec<RefusedAttempts>,
    },
    /// Makes a key the one that encrypts new secrets. The proposer has stored the key on a majority of the voters.
    /// The command is rejected unless `generation` follows that of the current key.
    UseSecretKey {
        id: u64,
        generation: u64,
    },
    /// Replaces a ciphertext with one of the same secret under the current key, wherever it is stored.
    ReplaceSecret {
        old: Arc<str>,
        new: Arc<str>,
    },
    /// Replaces a partition's fillers and raises their revision. The command is rejected unless `revision` is the
    /// current one, and once the mirror is fenced.
    SetFillers {
        mirror: MirrorKey,
        partition: u32,
        assignment_epoch: u64,
        revision: u64,
        fillers: Option<Fillers>,
    },
    /// Adds or updates entries of a mirror's replaced configs. Their earlier temporary values are kept.
    RecordReplacedConfigs {
        mirror: MirrorKey,
        /// The assignment epoch of the manager.
        assignment_epoch: u64,
        configs: ReplacedConfigs,
    },
    /// Replaces the capabilities of a registered cluster or of a link's source.
    RecordCapabilities {
        cluster_id: Arc<str>,
        capabilities: crate::Capabilities,
    },
    CreateRelay {
        name: Arc<str>,
        keys: crate::relays::RelayKeys,
    },
    DeleteRelay {
        name: Arc<str>,
    },
    /// Publishes or withdraws the address at which a member accepts relays.
    SetRelayAddress {
        node: NodeId,
        address: Option<Arc<str>>,
    },
    /// Sets or clears observed risks. A command has at most [`crate::risks::RISK_CHANGES_MAX`] changes.
    RecordRisks {
        link: LinkId,
        changes: Vec<crate::risks::RiskChange>,
    },
    /// Works like [`Action::Failback`] for a restore, and saves the committed offsets of the topic that it deletes.
    RestoreWithOffsets {
        request: Failback,
        offsets: crate::restored_offsets::RestoredOffsets,
    },
    /// Drops the saved offsets of these groups and partitions, which have an offset in the restored topic.
    OffsetsRestored {
        mirror: MirrorKey,
        producer: ProducerIdentity,
        offsets: Vec<(String, i32)>,
    },
    /// Records what checks of mirror topics have found. An outdated check is skipped.
    RecordTopicChecks {
        link: LinkId,
        checks: Vec<crate::topic_checks::TopicCheck>,
    },
    /// Removes a mirror's risk of a foreign config, at an operator's request.
    DismissForeignConfig {
        mirror: MirrorKey,
    },
    /// Starts or cancels an operation on all mirrors of a link.
    RequestOperation {
        link: LinkId,
        request: crate::link_operation::OperationRequest,
    },
    /// Advances the link's operation with this number, if it is still running.
    AdvanceOperation {
        link: LinkId,
        number: u64,
        step: crate::link_operation::OperationStep,
    },
    RecordWriteBlocks {
        cluster_id: Arc<str>,
        changes: Vec<crate::write_blocks::BlockChange>,
    },
    /// Applies independent actions in order. Each has its own result in [`crate::Outcome::Batch`].
    Batch {
        #[serde(deserialize_with = "super::batch::unnested")]
        actions: Vec<Action>,
    },
    /// Changes the mirrors for which a link's group offsets wait. Outdated updates are skipped.
    UpdateMemberships {
        link: LinkId,
        updates: Vec<crate::ordering::MembershipUpdate>,
    },
    AdvanceCuts {
        link: LinkId,
        term: u64,
        step: crate::cuts::CutStep,
    },
    /// Fails over all mirrors of a link with `failover.consistency=transactional`. It leaves other links unchanged.
    LandOnCut {
        link: LinkId,
    },
    /// Reports that a topic has the cut's records and offsets, or why it does not. The last report fences all mirrors.
    MirrorLanded {
        mirror: MirrorKey,
        producer: ProducerIdentity,
        problem: Option<Arc<str>>,
    },
    /// Reports that a landing topic has the cut's records.
    MirrorReachedCut {
        mirror: MirrorKey,
        producer: ProducerIdentity,
    },
    /// Records a step of the schema sync. The steps of its task are refused unless `term` is current.
    AdvanceSchemas {
        link: LinkId,
        term: u64,
        step: crate::schemas::SchemaStep,
    },
    /// Changes the phase of a partition's first copy. It is refused unless the partition is in the phase `from`.
    AdvanceFirstCopy {
        mirror: MirrorKey,
        partition: u32,
        assignment_epoch: u64,
        from: crate::FirstCopy,
        to: Option<crate::FirstCopy>,
    },
    /// Lets a mirror follow its source in one overridden config, or in all of them.
    ClearOverrides {
        mirror: MirrorKey,
        key: Option<String>,
    },
    /// Replaces what the stop of a PENDING_STOPPED mirror owes its topic.
    RecordUnfinished {
        mirror: MirrorKey,
        producer: ProducerIdentity,
        assignment_epoch: u64,
        steps: crate::unfinished::Unfinished,
    },
    /// Records the steps that remain after an attempt on this revision of a stopped topic's record.
    AdvanceUnfinished {
        mirror: MirrorKey,
        revision: u64,
        steps: crate::unfinished::Unfinished,
        /// The groups that now have every offset that they were owed. The step of any other group ends without that.
        repaired_groups: Vec<String>,
    },
    /// Makes the refused steps of one stopped topic pending again, or those of the whole link.
    RetryUnfinished {
        link: LinkId,
        topic: Option<Arc<str>>,
    },
    /// Changes the manager of a link, if the link's manager epoch is still `epoch`.
    AdvanceManager {
        link: LinkId,
        epoch: u64,
        step: crate::manager::ManagerStep,
    },
    /// Records the source's log start for partitions that do not run and end before it.
    RecordSourceStarts {
        mirror: MirrorKey,
        producer: ProducerIdentity,
        starts: Vec<(u32, i64)>,
    },
    /// Works like `AddPartitions`. The new partitions in `starts` have empty logs that begin at these offsets.
    AddPartitionsAt {
        mirror: MirrorKey,
        partitions: u32,
        starts: BTreeMap<i32, i64>,
    },
    /// Creates a link, or both halves of one, whose mirrors with a long prefix wait for prepared directories.
    CreatePreparingLink {
        forward: NewLink,
        reverse: Option<NewLink>,
    },
    RequestPreparation {
        link: LinkId,
        request: crate::preparation::PreparationRequest,
    },
    /// Records what a mirror's set-up has found. It is refused unless `next` has the next revision.
    ReportPreparation {
        mirror: MirrorKey,
        assignment_epoch: u64,
        next: crate::preparation::Preparation,
    },
    /// Takes a step for a mirror whose source topic was deleted, if it still has this source and this producer.
    AdvanceDeletion {
        mirror: MirrorKey,
        source_topic_id: TopicId,
        producer: Option<ProducerIdentity>,
        step: crate::deleted_topics::DeletionStep,
    },
    /// Forgets the deleted mirrors whose topics no longer exist.
    ForgetTopics {
        link: LinkId,
        /// The source topics that auto-create skips, each with its recorded id.
        excluded: Vec<(Arc<str>, TopicId)>,
        /// The destination topics whose ACLs the sync leaves alone.
        stopped: Vec<Arc<str>>,
    },
    /// Changes the state of ACLs of read-only mirrors. `None` forgets lifted ones.
    RecordDenies {
        link: LinkId,
        writers: Vec<crate::read_only::TopicWriter>,
        state: Option<crate::read_only::DenyState>,
    },
    /// Blocks the writes to the source topics of these stopped mirrors, before their failback.
    BlockSources {
        link: LinkId,
        topics: Vec<Arc<str>>,
    },
    /// Records that another fleet has recovered the link.
    RecordTakeover {
        link: LinkId,
        takeover: crate::ownership::Takeover,
    },
    /// Adds a paused link, and its source's registration, from an encoded [`crate::recovery::LinkRecord`].
    RecoverLink {
        link: crate::events::LinkName,
        record: Vec<u8>,
        ownership: crate::ownership::LinkOwnership,
    },
    /// Gives a registered cluster and its links the id of the Kafka cluster that was built in its place.
    ReplaceCluster {
        name: Arc<str>,
        expected_id: Arc<str>,
        cluster_id: Arc<str>,
    },
    /// Stores the committed offsets that fenced mirrors have.
    RecordStopOffsets {
        link: LinkId,
        topics: Vec<crate::stop_offsets::TopicOffsets>,
    },
    /// Changes the list of what a link's destination has of its own. It does nothing while the link's clients are there.
    RecordOwnResources {
        link: LinkId,
        changes: crate::homes::OwnChanges,
    },
    /// Replaces the keys in which a reverse link does not follow its original. It changes no value.
    SetOwnKeys {
        link: LinkId,
        keys: std::collections::BTreeSet<String>,
    },
    /// Begins and ends the waits after which the sync removes offsets that the source lacks.
    RecordAbandonedOffsets {
        link: LinkId,
        found: Vec<crate::abandoned::GroupInTopic>,
        forgotten: Vec<crate::abandoned::GroupInTopic>,
    },
    /// Replaces the records of these share groups.
    RecordShareGroups {
        link: LinkId,
        records: Vec<(Arc<str>, crate::share_groups::ShareGroupRecord)>,
    },
    /// Replaces the users who would fare differently at a link's destination.
    RecordAccess {
        link: LinkId,
        differences: crate::access::AccessDifferences,
    },
    /// Stores the log starts of the existing topic that became a mirror in this `round`.
    RecordKeptStarts {
        mirror: MirrorKey,
        round: u64,
        starts: Vec<(u32, i64)>,
    },
    /// Stores on which side of a link the clients of its topics were seen.
    RecordSightings {
        link: LinkId,
        sightings: Vec<crate::whereabouts::Sighting>,
    },
    /// Records the markers that a failback writes to the source of the topic that becomes a mirror in this `round`.
    AdvancePadding {
        mirror: MirrorKey,
        round: u64,
        step: crate::history_skip::PaddingStep,
    },
    /// Changes the list of the groups that read a link's mirrors and belong to its destination. `None` removes an entry.
    RecordOwnReaders {
        link: LinkId,
        changes: Vec<(crate::abandoned::GroupInTopic, Option<crate::own_readers::OwnReader>)>,
    },
    /// Works like [`Action::PromoteMirror`], or like the [`Action::Failback`] of `reversal`. The promotion blocks its
    /// source topic once that is quiet.
    PromoteAndBlock {
        mirror: MirrorKey,
        reversal: Option<crate::failback::Failback>,
    },
    /// Requests the blocks that the promotions of these mirrors have deferred.
    BlockQuietSources {
        link: LinkId,
        topics: Vec<Arc<str>>,
    },
    /// Blocks the topics that these stopped mirrors have on one side, before their export and deletion. Without
    /// `is_blocked`, it lifts those blocks.
    SetDeletionBlocks {
        link: LinkId,
        side: crate::whereabouts::Side,
        topics: Vec<Arc<str>>,
        is_blocked: bool,
    },
    /// Works like [`Self::RecordDenies`], also for the ACLs that hide mirrors.
    RecordDenials {
        link: LinkId,
        denied: Vec<crate::read_only::DeniedWriter>,
        state: Option<crate::read_only::DenyState>,
    },
    AdvanceHiding {
        link: LinkId,
        topics: Vec<Arc<str>>,
        to: crate::hiding::Hiding,
    },
    /// Records the leader epochs of the source topics of these mirrors, for the last time after their failover.
    RecordSourceEpochs {
        link: LinkId,
        epochs: Vec<(Arc<str>, Arc<[i32]>)>,
    },
    /// Says for each failed-over mirror whether its source topic is to be blocked.
    EndSourceWatch {
        link: LinkId,
        verdicts: Vec<(Arc<str>, bool)>,
    },
    /// Records the source topics to which the link's `latest` applies, unless the link has that list already.
    RecordLatestTopics {
        link: LinkId,
        topics: crate::latest::LatestTopics,
    },
    /// Remembers ACLs that the link's source has lost, and forgets the expired ones.
    RecordRevocations {
        link: LinkId,
        acls: Vec<crate::acls::AclBinding>,
        expects_own_grant: bool,
    },
    /// Lists the users who keep their access after the upgrade, unless the link has that list already.
    KeepUsers {
        link: LinkId,
        users: std::collections::BTreeSet<Arc<str>>,
    },
    /// Changes the link's [guests](crate::guests), unless its clients are at the destination.
    RecordGuests {
        link: LinkId,
        added: Vec<Arc<str>>,
        removed: Vec<Arc<str>>,
        /// True for the last command of a reading.
        is_complete: bool,
    },
    RecordDelays {
        link: LinkId,
        updates: Vec<crate::delay::DelayUpdate>,
    },
    /// Records an event for each description of a group's jump.
    RecordJumps {
        link: LinkId,
        jumps: Vec<Arc<str>>,
    },
    RequestRescue {
        link: LinkId,
        command: crate::rescue::RescueCommand,
    },
    AdvanceRescue {
        link: LinkId,
        number: u64,
        step: crate::rescue::RescueStep,
    },
    /// Records that a partition has met a transaction. It must not append one before.
    RecordTransactions {
        mirror: MirrorKey,
        producer: ProducerIdentity,
    },
    /// Changes the record of a topic that has one replica for its first copy. A step that does not fit changes nothing.
    AdvanceSingleReplica {
        mirror: MirrorKey,
        step: crate::single_replica::ReplicaStep,
    },
    /// Announces the [stamp](crate::ownership::RecordStamps) that follows the link's next recovery record.
    StampRecord {
        link: LinkId,
        generation: u64,
        stamp_ms: i64,
    },
    /// Gives the link up, unless the commands up to this one explain the evidence.
    RecordOutdated {
        link: LinkId,
        generation: u64,
        evidence: crate::ownership::Outdated,
    },
    /// Works like `RecordStart`, but a repeat changes nothing.
    RecordProcess {
        node: NodeId,
        description: NodeDescription,
        started_at_ms: i64,
    },
    /// Lets a link go on that has stopped at a written mirror. The processes that run now trust their catalog.
    ConfirmLink {
        link: LinkId,
    },
    /// Empties failed partitions below these offsets, from which they are mirrored again.
    RepairPartitions {
        mirror: MirrorKey,
        producer: ProducerIdentity,
        ends: BTreeMap<u32, i64>,
    },
}

impl Action {
    /// Returns the configs that the action gives to clusters or links.
    pub(crate) fn configs(&self) -> Vec<&BTreeMap<String, String>> {
        match self.inner() {
            Self::CreateCluster { configs, .. }
            | Self::UpdateCluster { configs, .. }
            | Self::CreateLink(NewLink { configs, .. })
            | Self::AlterLinkConfigs { configs, .. } => vec![configs],
            Self::CreatePreparingLink { forward, reverse } => {
                reverse.iter().chain([forward]).map(|link| &link.configs).collect()
            }
            Self::CreateBidirectionalLink { forward, reverse } => vec![&forward.configs, &reverse.configs],
            _ => Vec::new(),
        }
    }

    /// Returns the action without its operator request wrapper.
    pub fn inner(&self) -> &Self {
        match self {
            Self::OperatorRequest { action, .. } | Self::AuditedRequest { action, .. } => action,
            action => action,
        }
    }
}

/// Deserializes the action of an operator request and rejects nested requests. Deeply nested input would
/// overflow the stack.
fn unnested<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Box<Action>, D::Error> {
    thread_local! {
        static IS_NESTED: Cell<bool> = const { Cell::new(false) };
    }
    if IS_NESTED.replace(true) {
        return Err(D::Error::custom("an operator request cannot contain another operator request"));
    }
    let action = Box::deserialize(deserializer);
    IS_NESTED.set(false);
    action
}
