//! One row for each diagnosis: `Name { facts } in Check: rating => advice;`
//!
//! A rating is a severity, or the kind of problem whose severity applies.

use api_model::ProblemKind;
use api_model::Severity::{Error, NotChecked, Warning};
use catalog::MirrorError;
use catalog::schemas::ConflictKind;
use settings::link_keys::OFFSET_SYNC_BACK_ENABLE;

use super::advice::{self, MissingPermission};
use super::{Check, Rating};
use crate::problems;

macro_rules! table {
    (@advice) => { None };
    (@advice $advice:expr) => { Some(String::from($advice)) };
    ($($(#[$doc:meta])* $name:ident $({ $($fact:ident: $type:ty),* })? in $check:ident:
        $rating:expr $(=> $advice:expr)?;)*) => {
        /// What a check has found, with the facts on which its severity or its advice depends.
        #[derive(Clone, Copy, Debug)]
        pub enum Diagnosis<'a> {
            $($(#[$doc])* $name $({ $($fact: $type),* })?,)*
        }

        impl Diagnosis<'_> {
            pub(super) fn row(self) -> (Check, Rating, Option<String>) {
                match self {
                    $(Self::$name $({ $($fact),* })? => {
                        (Check::$check, Rating::from($rating), table!(@advice $($advice)?))
                    })*
                }
            }
        }
    };
}

table! {
    RelayDeleted in Relay: Error =>
        "Create it, and run it beside the source with the new token.";
    NodesAcceptNoRelay in Relay: Error =>
        "Add these flags to each of those nodes, with its own public name in place of HOST, and restart it.";
    RelayNotRunning in Relay: Error =>
        "Run the relay beside the source. If it runs, its log says why it cannot connect.";
    RelayMissesNodes in Relay: Error =>
        "The relay's log says why. Check those nodes' --relay-advertise and the firewalls, or name them in --connect.";
    RelayNotRedundant in Relay: Warning =>
        "Mirroring stops while that process is down. Run a second one with the same token on another host.";

    ClientConfigsWrong in Connection: Error =>
        "Correct the files and variables that the client configs refer to on these nodes, or put the right configs \
         into client.properties and apply them.";
    AddressOfOtherCluster in Connection: Error =>
        "The address leads to another cluster. Put an address that stays with this cluster in place of HOST:PORT.";
    UnreachableThroughRelay in Connection: Error =>
        "Check that the relay runs, that its --allow lists every broker, and that it can reach them.";
    BrokerUnreachable in Connection: Error =>
        "Check the broker, its advertised.listeners, DNS and firewalls. Test the route on these nodes.";
    ClusterUnreachable in Connection: Error =>
        "Check the brokers, security.protocol, DNS and firewalls. Test the route on these nodes.";
    FetchFails in Connection: Warning =>
        "Check the broker's log, and any proxy before it. A partition needs a Fetch from both clusters to start.";
    ClusterRebuilt in Connection: Error =>
        "To fill a rebuilt source, fail over, run 'lockstep cluster update NAME --rebuilt' and fail back. Otherwise \
         save the settings with 'lockstep export'. Delete each link from it with --failover-mirrors, each link to it \
         with --abandon-mirrors, and then the cluster. Create the cluster, links and mirrors again.";

    PathsFailed { failovers: &'a str } in Network: Warning =>
        format!("Start any node that has stopped, and check the routes and firewalls of the others.{failovers}");
    NodeSlow in Network: Warning =>
        "Check the network and the CPU of this node. To keep all work off it until it is repaired, drain it.";
    NodeDistant in Network: Warning =>
        "Check whether the network of these nodes is saturated. If they are farther away on purpose, set \
         socket.send.buffer.bytes=-1 on the source's brokers.";
    DestinationDistant in Network: Warning =>
        "Run nodes beside the destination, to which the fleet then moves the partitions with gaps. To keep all work off \
         a distant node, drain it.";
    ReceiveBufferSmall in Network: Warning =>
        "Run nodes beside the destination and drain the distant ones, or set socket.receive.buffer.bytes=-1 on the \
         destination's brokers and restart them.";
    SendBufferUnknown in Network: NotChecked => advice::FOR_SEND_BUFFER;
    SendBufferSmall in Network: Warning => advice::FOR_SEND_BUFFER;

    RequiredPermissionMissing { missing: &'a MissingPermission } in Permissions: Error => missing.advice();
    OptionalPermissionMissing { missing: &'a MissingPermission } in Permissions: Warning => missing.advice();

    RequiredCapabilityMissing in Capabilities: Error =>
        "Upgrade or reconfigure the brokers, and then try them again.";
    OptionalCapabilityMissing in Capabilities: Warning;
    SyncLacksCapability in Capabilities: Error => "Turn this sync off.";
    TopicDeletionDisabled in Capabilities: Warning =>
        "Set it to true on the brokers and controllers before you need that, because the change takes a restart.";
    WeakerGuarantee in Capabilities: Warning;
    DestinationUntried in Capabilities: Warning => "Try it on a scratch topic.";
    TrialFailed in Capabilities: Error => "Fix the cause, and repeat the trial.";

    LinkLimitReached in Limits: Warning => "Raise the limit if you need another link.";
    DryRunWarns in Limits: Warning;
    NeededConfigRefused in Limits: ProblemKind::RefusedConfig;
    ConfigLeftOut in Limits: Warning;
    RequestLimitBelowRecords in Limits: Warning =>
        "If records are that large, raise the limit in each broker's server.properties.";

    PartitionsUnavailable in Partitions: Error => "Find the brokers of the missing replicas, and start them.";
    PartitionsMissing in Partitions: ProblemKind::MissingPartitions =>
        "A running mirror adds them within seconds, if it has ALTER on its topic and the destination has room.";
    FewerPartitionsThanNodes in Partitions: Warning =>
        "Only if the lag keeps growing, add partitions at the source. That moves keys to other partitions, and \
         cannot be undone.";

    NothingSelected { noun: &'a str } in Filters: Warning =>
        format!("Correct the filters. This command includes every {noun}, so narrow it as needed.");
    FilterMatchesNothing in Filters: Warning => "Check the names and their patternType.";
    /// A filter matches nothing, but the source may hide the names that it would match.
    NamesHidden { noun: &'a str } in Filters: Warning =>
        format!("First grant the missing DESCRIBE at the source, without which {noun}s are hidden.");

    TopicOnOtherLink in Mirrors: NotChecked => "Check it on that link.";
    UnmirroredWithoutDryRun in Mirrors: Error =>
        "The dry run could not be made. Repeat it when both clusters respond.";
    UnmirroredButReady in Mirrors: Error => "The dry run passes. Create the mirror.";
    SourceTopicNotFound in Mirrors: Error => "Check the name.";
    MirrorNameTaken in Mirrors: Error => "See whether the existing topic can be adopted.";
    MirrorNotAuthorized in Mirrors: Error => "Grant the missing permissions, then create the mirror.";
    MirrorRefused in Mirrors: Error => "Fix this, then create the mirror.";
    LinkPaused in Mirrors: ProblemKind::Paused => "Resume it.";
    MirrorPaused in Mirrors: ProblemKind::Paused => "Resume mirroring.";
    NoRunningMirror in Mirrors: Warning => "Check a topic that you want to mirror, in place of TOPIC.";
    MirrorStopped in Mirrors: Warning => "See how it stopped.";
    MirrorHeldBack in Mirrors: Warning => "See each partition.";
    MirrorHealthUnknown in Mirrors: Warning => "Check the nodes.";
    MirrorStalled in Mirrors: Error => "See each partition.";
    MirrorWithoutCluster in Mirrors: Error => "Restore the connection. Mirroring then continues automatically.";
    /// A mirror is parked or has failed, and no explained error says why.
    MirrorStuck in Mirrors: Error => "Fix the cause, then retry.";
    /// `topic` is `None` if several mirrors share the finding.
    MirrorParked { error: MirrorError, link: &'a str, topic: Option<&'a str> } in Mirrors:
        match error {
            MirrorError::SourceTopicMayBeDeleted => Rating::Problem(ProblemKind::SourceTopicMissing),
            _ => Rating::Own(Error),
        } => advice::for_mirror_error(error, link, topic);
    MirrorFailed { error: MirrorError, link: &'a str, topic: Option<&'a str> } in Mirrors:
        match error {
            MirrorError::SourceTopicMayBeDeleted => ProblemKind::SourceTopicMissing,
            MirrorError::ForeignWrite => ProblemKind::LogsDiverged,
            _ => ProblemKind::MirrorFailed,
        } => advice::for_mirror_error(error, link, topic);

    OwnPrincipalUnknown in Writers: NotChecked => "Name the principal in place of NAME.";
    /// The link's mirrors are read-only, but a DENY for this writer could stop Lockstep itself.
    WriterMayBeLockstep in Writers: Warning =>
        "Lockstep cannot tell whether that principal is its own, so it denies it nothing. Name its principal as the \
         brokers know it, which is User:ANONYMOUS without a login.";
    NoAuthorizer in Writers: Warning =>
        "Keep producers away from the mirrors, or set authorizer.class.name on the brokers.";
    TopicsWithoutAcl in Writers: Warning =>
        "Grant Lockstep its access (see --print-acls), which closes these topics, and then grant their readers theirs.";
    /// A DENY for everyone would stop Lockstep too.
    EveryoneMayWrite in Writers: Warning =>
        "First give Lockstep (see --print-acls) and the other clients ACLs of their own. Then remove the shared one.";
    /// The ACLs grant nothing but WRITE on the mirrors, so they can be removed.
    WriterWithNarrowAcls in Writers: Warning =>
        "A link with mirror.read.only denies this writer within a minute, if Lockstep has ALTER on the cluster. \
         Otherwise remove the ACL, and add it again after a promotion or failover.";
    WriterWithWideAcls in Writers: Warning =>
        "A link with mirror.read.only denies this writer within a minute, if Lockstep has ALTER on the cluster. \
         Otherwise deny these writes yourself, and remove the DENY after a promotion or failover.";

    NeededRegistryUnusable in Schemas: Error => advice::FOR_REGISTRY;
    /// The sync has finished with this registry.
    FormerRegistryUnusable in Schemas: Warning => advice::FOR_REGISTRY;
    NoSubjectSelected in Schemas: Warning => "Correct the filters.";
    ReleasedRegistryImports in Schemas: Warning => "Unless another link imports into it, set its mode to READWRITE.";
    RegistryLeftImport in Schemas: Error => "Stop whatever changes the mode, and set it to IMPORT with force=true.";
    SubjectsReleasedEarly in Schemas: Error => "Start the sync again.";
    ContextReleasedEarly in Schemas: Error =>
        "Set the destination's context to the mode IMPORT with force=true, and start the sync again.";
    SchemaConflict { kind: ConflictKind } in Schemas:
        problems::kind_of_conflict(kind) => advice::for_schema_conflict(kind);

    OffsetsLeftAlone in Groups: Warning =>
        "That is right for consumers that have moved. Reset only a group that should follow the source again.";
    OffsetsObsolete in Groups: Warning => "Remove the offsets that the source does not have, or exclude the group.";
    OffsetsNotSyncedBack in Groups: Warning =>
        format!("Set {OFFSET_SYNC_BACK_ENABLE}=true on the opposite link, and compare again.");
    OffsetsPending in Groups: Warning =>
        "An active group is usually one round behind. Wait for the sync, and see what remains.";

    AclsPending in Acls: Warning => "If this stays after the next round, see what holds the sync back.";
    AclsRevoked in Acls: api_model::Severity::Ok =>
        "If that was intended, do nothing. If it was an accident, these commands create the ACLs at the source again.";
    ReaderAdmitted in Acls: Warning => "Change the destination's ACLs, or accept the reader.";
    /// `patterns` are the patterns of the link's filters that cover more than the needed grants.
    GrantsNeeded { patterns: &'a [String] } in Acls: Warning => advice::for_grants(patterns);

    /// `advice` comes from [`client_advice`](super::client_advice), which the plans of stops share.
    ClientsDiffer { advice: &'a str } in Clients: Warning => advice;

    NoMajority in Failover: Error =>
        "Find the silent nodes and start them. Do not restart the running ones. If they are lost for good, see \
         'lockstep node recover --help'.";
}
