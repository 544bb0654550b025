//! One row for each kind of problem: `Kind(severity, effect) in RiskKind: meaning, consequence, fix;`

use api_model::{ProblemKind, RiskSeverity};
use catalog::risks::RiskKind;

use super::{Effect, Row};

const ROUTINE: &[ProblemKind] = &[
    ProblemKind::Stopped,
    ProblemKind::PossibleApplicationState,
    ProblemKind::NewestSchemasNotAwaited,
    ProblemKind::StopNote,
    ProblemKind::Remark,
];

macro_rules! table {
    (@risk) => { None };
    (@risk $risk:ident) => { Some(RiskKind::$risk) };
    ($($kind:ident($severity:ident, $effect:ident) $(in $risk:ident)?:
        $meaning:literal, $consequence:literal, $fix:literal;)*) => {
        pub fn row(kind: ProblemKind) -> Row {
            let is_routine = ROUTINE.contains(&kind);
            match kind {
                $(ProblemKind::$kind => Row {
                    kind,
                    risk: table!(@risk $($risk)?),
                    severity: RiskSeverity::$severity,
                    effect: Effect::$effect,
                    is_routine,
                    meaning: $meaning,
                    consequence: $consequence,
                    fix: $fix,
                },)*
            }
        }
    };
}

table! {
    Stopped(Warning, None) in Stopped:
        "Mirrors were promoted or failed over.",
        "Nothing protects their topics.",
        "To protect these topics again, run 'lockstep link failback LINK'. For single topics, run 'lockstep mirror \
         reverse-and-start TOPIC --link LINK', or truncate-and-restore if the former source has other records.";
    SourceUnavailable(Warning, Incomplete) in NotChecked:
        "The nodes cannot use the source cluster.",
        "Records and offsets do not arrive, and the loss of a failover is unknown.",
        "Run 'lockstep doctor --link LINK' for the cause. If the source is lost, run 'lockstep link failover LINK'.";
    ClusterUnusable(Warning, Incomplete) in NotChecked:
        "The nodes cannot use the destination, or the link has failed.",
        "Nothing is mirrored or checked.",
        "Run 'lockstep doctor --link LINK' for the cause.";
    LinkTaken(Error, HidesLoss) in NotChecked:
        "Another fleet has recovered the link, or this fleet was restored to a state from before the link's last change.",
        "This fleet changes nothing for the link, and shows the mirrors as it last knew them.",
        "After a restore, run 'lockstep link recover LINK --destination CLUSTER'. If another fleet has the link, use that fleet, and run \
         'lockstep link delete LINK' in this one, which leaves both clusters as they are.";
    TopicNotMirrored(Error, HidesLoss) in TopicNotMirrored:
        "The link's filters select a topic that has no mirror.",
        "A failover loses the whole topic.",
        "Run 'lockstep doctor TOPIC --link LINK' for the cause. Mirror the topic, or exclude it in \
         auto.create.mirror.topics.filters.";
    ChainNotMirrored(Warning, HidesLoss) in TopicNotMirrored:
        "A selected topic is itself a mirror of a third cluster.",
        "The link does not copy it.",
        "Set auto.create.mirror.topics.chained=true, or exclude the topic in auto.create.mirror.topics.filters.";
    UpstreamRisk(Warning, Incomplete) in UpstreamRisk:
        "Source topics are mirrors themselves, and their link is not PROTECTED or lacks a sync of this link.",
        "A failover also lacks what that link has not copied.",
        "Run 'lockstep doctor' for the upstream link that the risk names.";
    ClientsMoved(Error, HidesLoss) in UpstreamRisk:
        "The clients of a mirror's topic have moved to another cluster, with another link of the same origin.",
        "The mirror gets none of their new records, and its stop would make a second writable copy.",
        "Do not fail over or promote these topics again. To protect them, delete their mirrors with 'lockstep mirror \
         delete TOPIC --link LINK', which keeps the records, and adopt them on a link from the clients' cluster.";
    MirrorReturns(Warning, Incomplete) in UpstreamRisk:
        "A mirror brings a topic back to a cluster that its records come through. That can follow a move of the clients.",
        "The mirror protects nothing that its destination lacks, and gets none of the grants that are made there. Its stop \
         would make a second writable copy.",
        "Move the mirror's readers to the destination's other topic, and run 'lockstep mirror delete TOPIC --link LINK'.";
    OtherStandbyAhead(Warning, None) in Behind:
        "Another link of the same source has copied records that this link has not.",
        "A failover of this link loses them, although they have survived.",
        "Fail over only one of the links. If the clients can use either cluster, choose the one that lacks less.";
    TopicSkipped(Warning, HidesLoss) in TopicSkipped:
        "The link is older than version 0.6.0, and skips a selected topic whose name starts with two underscores, \
         although that topic belongs to no known tool.",
        "The link does not copy it.",
        "If an application needs the topic, run 'lockstep mirror create TOPIC --link LINK'. Otherwise exclude it in \
         auto.create.mirror.topics.filters.";
    MirrorDeleted(Notice, LeavesOut) in TopicNotMirrored:
        "The mirror of a selected topic was deleted, or was reversed and has stopped since.",
        "Auto-create skips the topic, and the loss does not count it.",
        "If this link should protect the topic again, run 'lockstep mirror create TOPIC --link LINK'.";
    MirrorNotReady(Warning, HidesLoss) in MirrorNotReady:
        "A mirror is not set up yet.",
        "It cannot be failed over.",
        "Wait for the setup. 'lockstep mirror describe TOPIC --link LINK' shows what it waits for.";
    AwaitsPreparation(Error, HidesLoss) in MirrorNotReady:
        "A topic with high offsets waits for prepared directories on the destination's brokers.",
        "The destination has none of its records, so a failover loses the topic.",
        "Run 'lockstep link prepare LINK', which shows the next step.";
    MirrorFailed(Error, HidesLoss) in MirrorFailed:
        "A partition of a mirror has failed.",
        "It gets no more records, and may differ from its source.",
        "Run 'lockstep mirror describe TOPIC --link LINK' for the error and the next step.";
    SourceTopicMissing(Error, HidesLoss) in MirrorFailed:
        "The source does not have the topic of a mirror.",
        "The mirror keeps its records and gets no more. It can hold back the offsets of all groups until the source's \
         brokers confirm the deletion, which takes seconds.",
        "If the topic was deleted by mistake, 'lockstep link rescue LINK --topics TOPIC' brings it back. Otherwise run \
         'lockstep mirror delete TOPIC --link LINK', which keeps the copy. If the \
         same topic returns, resume the mirror.";
    SourceTopicDeleted(Notice, None) in TopicNotMirrored:
        "The source has deleted a topic that auto-create mirrored.",
        "The copy stays at the destination, and holds nothing back.",
        "If the deletion was a mistake, 'lockstep link rescue LINK --topics TOPIC' brings the topic \
         back. If it was intended, 'lockstep mirror delete TOPIC --link LINK --delete-topic' deletes the copy, and \
         deleted.topic.retention.ms deletes all such copies.";
    SourceTopicRecreated(Error, HidesLoss) in TopicNotMirrored:
        "A source topic was deleted and created again, and the copy of the deleted topic has its mirror's name.",
        "A failover loses the new topic, and its clients find the old records.",
        "If the deletion was a mistake, 'lockstep link rescue LINK --topics TOPIC' brings the old topic back. To delete \
         the old copies and mirror the new topics now, run 'lockstep link replace-copies LINK'.";
    DeletionDelayed(Notice, None) in DeletionDelayed:
        "The source deletes records through a shorter retention, another cleanup policy or DeleteRecords.",
        "The mirror keeps those records for deletion.delay.ms. A failover meanwhile keeps them too.",
        "If that was a mistake, put the source's configs back and run 'lockstep link rescue LINK --topics TOPIC'. If it \
         was intended, 'lockstep mirror clear-overrides TOPIC --link LINK --key deletion.delay.ms' lets it follow now.";
    PossibleSuccessor(Warning, HidesLoss) in TopicNotMirrored:
        "The mirror of a selected topic was deleted, and the id that the topic had then is not known.",
        "Auto-create skips the name, although it may belong to a new topic.",
        "To protect the topic, run 'lockstep mirror create TOPIC --link LINK'. Otherwise exclude it in \
         auto.create.mirror.topics.filters.";
    Paused(Warning, None) in Paused:
        "A link or a mirror is paused.",
        "The lag grows.",
        "Run 'lockstep link resume LINK' or 'lockstep mirror resume TOPIC --link LINK'.";
    AutoCreatePaused(Warning, HidesLoss) in Paused:
        "A paused link does not look for new topics.",
        "A new topic may have no mirror.",
        "Run 'lockstep link resume LINK'.";
    LogsDiverged(Error, HidesLoss) in LogsDiverged:
        "Another producer has written to a mirror, or the source has lost records that the mirror holds.",
        "The two topics have different records at the same offsets.",
        "While the source responds, 'lockstep verify TOPIC --link LINK' finds the difference. To keep the mirror's \
         records, fail it over. To empty only its failed partitions, run 'lockstep mirror repair TOPIC --link LINK \
         --dry-run'. For an exact copy, save the records that the source lacks, and then recreate the \
         mirror with its topic.";
    RecordsMissing(Error, Incomplete) in RecordsMissing:
        "A mirror has deleted records that its source still has.",
        "A failover loses them.",
        "'lockstep mirror describe TOPIC --link LINK' names the partitions and the cause. A new mirror copies what \
         the source still has.";
    RecordsSkipped(Warning, Incomplete) in RecordsMissing:
        "The source deleted records before they were mirrored, or records without a key were left out.",
        "The mirror lacks them permanently.",
        "'lockstep mirror describe TOPIC --link LINK' names the partitions and the cause. Keep the source's \
         retention longer than the mirror's lag.";
    ForeignConfig(Error, HidesLoss) in ForeignConfig:
        "A mirror had a config that Lockstep did not set, and that can remove records.",
        "Records may be missing although the log ends are equal.",
        "Stop whatever changes the mirror topic's configs. While the source responds, run 'lockstep verify TOPIC \
         --link LINK --all'. If records are missing, mirror the source under another name, or recreate the mirror. \
         Otherwise run 'lockstep mirror dismiss-foreign-config TOPIC --link LINK' before the mirror stops.";
    MissedDeletions(Warning, Incomplete) in MissedDeletions:
        "The source may have removed tombstones before they were mirrored, and Lockstep could not replace them all.",
        "The mirror may hold keys that were deleted at the source.",
        "For an exact copy, delete only the mirror, and mirror the source under another name. If the source has \
         every record that you need, you can recreate the mirror with its topic instead.";
    ExtraPartitions(Error, Incomplete) in ExtraPartitions:
        "A mirror has more partitions than its source.",
        "Keys move to other partitions after a stop.",
        "Kafka cannot remove partitions. If the extra ones are empty, add as many to the source. Otherwise \
         delete only the mirror, and mirror the source under another name. If the source has every record \
         that you need, you can recreate the mirror with its topic instead.";
    MissingPartitions(Error, HidesLoss) in MissingPartitions:
        "A source topic has partitions that its mirror lacks. A running mirror has ten seconds to add them.",
        "A failover loses their records.",
        "A running mirror adds them if it has ALTER on its topic. Resume it, or see 'lockstep link task list LINK'.";
    FewerReplicas(Error, None) in FewerReplicas:
        "A mirror has fewer replicas than its source or than its min.insync.replicas, or it lacks its source's \
         min.insync.replicas on a link that does not copy that config.",
        "The loss of a broker at the destination can lose records.",
        "Add replicas with kafka-reassign-partitions.sh, unless Lockstep adds them after a first copy. To copy min.insync.replicas, add others to the link's \
         topic.config.sync.include. To accept fewer replicas, set its mirror.replication.factor to their number. \
         Set it to 1 for a destination that keeps its records in shared storage, such as AutoMQ.";
    WritesDenied(Error, Incomplete) in WritesDenied:
        "A DENY at the destination applies to producers.",
        "They cannot write after a stop.",
        "After the stop and before producers move, remove the DENY at the destination with 'kafka-acls --remove', \
         and create any ACL that the stop lists as not written.";
    UnwritableConfig(Error, Incomplete) in UnwritableConfig:
        "A stop leaves the topic with max.message.bytes below 69, or with a bound below 10 ms on the age of \
         records.",
        "Producers cannot write after a stop.",
        "Raise the value at the source before the stop. Or change the config at the destination after the \
         stop, before producers move.";
    NotAuthorized(Error, None) in SyncError:
        "A task lacks a permission.",
        "What it syncs becomes outdated.",
        "Grant the ACLs that 'lockstep link task list LINK' names. The task retries automatically.";
    Misconfigured(Error, None) in SyncError:
        "A task cannot work with the current configs.",
        "What it syncs stays outdated until a config changes.",
        "Change the settings that 'lockstep link task list LINK' names. The task retries automatically.";
    TopicExists(Error, None) in SyncError:
        "The destination has another topic with a mirror's name.",
        "The mirror is not created.",
        "'lockstep link task list LINK' names the topics. Adopt each one, mirror its source under another \
         name, or exclude it.";
    Failed(Error, None) in SyncError:
        "A request of a task has failed.",
        "What the task syncs is outdated until a retry succeeds.",
        "Run 'lockstep link task list LINK' for all errors. The task retries automatically.";
    AutoCreateFailed(Error, HidesLoss) in SyncError:
        "The search for new topics has errors.",
        "A selected topic may have no mirror.",
        "Run 'lockstep link task list LINK' for all errors. The task retries automatically.";
    GroupInUse(Warning, None) in SyncError:
        "A synced group has members at the destination, which is a normal step of a migration.",
        "The sync cannot commit its offsets.",
        "If the group has moved, exclude it in consumer.offset.group.filters. Otherwise stop its members at the \
         destination.";
    SyncWithoutFilters(Error, None) in SyncWithoutFilters:
        "A sync is on and has no filters.",
        "It copies nothing.",
        "Set the filters with 'lockstep link update LINK --config KEY=JSON', or turn the sync off.";
    SyncOff(Warning, None) in SyncOff:
        "Consumer offsets are not synced.",
        "Consumers that move start at their auto.offset.reset.",
        "If consumers will move, set consumer.offset.sync.enable=true. If none will, set it to false, which makes this a \
         notice.";
    GroupActiveAtSource(Warning, Incomplete) in GroupActiveAtSource:
        "A group consumes at the source when the mirror stops.",
        "It repeats that work at the destination.",
        "Stop these consumers before the mirror stops. After a promotion, copy their later commits with \
         'lockstep link sync-offsets LINK --late GROUP'.";
    GroupWithoutOffset(Warning, Incomplete) in GroupWithoutOffset:
        "A group has an offset at the source and cannot get it at the destination, or that offset is before the \
         mirror's start.",
        "It starts at its auto.offset.reset, or at the mirror's start.",
        "Select the group on the link that mirrors the topic, stop its members at the destination, and run \
         'lockstep link sync-offsets' for that link. Let a group read past a mirror's start at the source, or exclude \
         it. After a stop, set the offsets with kafka-consumer-groups.sh.";
    GroupMovedForward(Warning, Incomplete) in GroupMovedForward:
        "The sync moved a group forward over a commit that another client made at the destination.",
        "That client skips records.",
        "If the group runs in both clusters, exclude it or set consumer.offset.sync.policy=keep-destination, and \
         rewind it. To accept the move, run 'lockstep link sync-offsets LINK --reset GROUP'.";
    GroupOffsetObsolete(Warning, Incomplete) in GroupOffsetObsolete:
        "A synced group has an offset on a mirror that is ahead of the source, or that the source does not have. It is \
         only a notice if the whole group is gone.",
        "After a move, the group continues from that offset, and can skip records.",
        "Run 'lockstep link sync-offsets LINK --reset GROUP'. After a stop, delete the offsets with \
         kafka-consumer-groups.sh.";
    GroupOffsetNotReverted(Warning, Incomplete) in GroupOffsetNotReverted:
        "A revert has kept the offsets of groups that the source lacks, because their offsets at the stop are unknown.",
        "If a test has committed them, the group skips records after the next failover.",
        "Run 'lockstep link sync-offsets LINK --reset GROUP' for a test's group. Exclude a group that belongs to the \
         destination in consumer.offset.group.filters.";
    GroupNotSyncedBack(Warning, None) in GroupNotSyncedBack:
        "A group's position on a mirror does not reach the original topic.",
        "The group repeats work if it moves there.",
        "Run 'lockstep link sync-offsets LINK' to see the positions. Sync them back, set them with \
         kafka-consumer-groups.sh, or exclude a group that never moves.";
    ShareGroupsNotSynced(Warning, Incomplete) in ShareGroupsNotSynced:
        "A selected share group does not have the source's start offsets or configs at the destination.",
        "After a move, it can skip the records that were waiting for it.",
        "Remove the cause that the message names, or exclude the group in consumer.offset.group.filters. After a stop, \
         set its offsets with kafka-share-groups.sh.";
    ShareGroupRepeats(Warning, None) in ShareGroupRepeats:
        "A share group has finished records above its start offset, and Kafka lets Lockstep copy only that offset.",
        "After the stop, the group receives those records again.",
        "Let the group's lag reach 0 before a promotion. After a stop, its consumers must tolerate the repeats.";
    StatefulApplication(Warning, None) in StatefulApplication:
        "The topics and offsets of a stateful application stop at different moments.",
        "It can repeat or skip work after a failover.",
        "While the source responds, stop the application and promote. After a failover, rebuild its state from its \
         input, or check its results.";
    PossibleApplicationState(Notice, None) in StatefulApplication:
        "Any topic may hold the state of an application.",
        "Such an application can repeat or skip work after a failover.",
        "While the source responds, stop the application and promote. After a failover, rebuild its state from its \
         input, or check its results.";
    FillersReadable(Warning, None) in FillersReadable:
        "A mirror holds filler records, or the former records of a partition that a failback has emptied.",
        "Consumers can receive them.",
        "Start consumers after those records are gone. Consumers can also skip fillers, which have the header \
         __lockstep.filler. Check the results of a group that may have received some.";
    HeldForReaders(Error, None) in HeldForReaders:
        "A partition does not fill its prefix, because a group or a reader of the open topic would receive the fillers.",
        "The partition gets no records.",
        "Allow markers, for example with a higher gap.fill.markers.max. Or stop the consumers at the destination until the \
         mirror is ACTIVE, and run 'lockstep link update LINK --config gap.fill.prefix=record'.";
    LateStart(Notice, LeavesOut) in LateStart:
        "A setting lets a mirror start after the oldest record of its source, or its topic had deleted records before it \
         became a mirror.",
        "The loss does not count the earlier records.",
        "To keep all records, create a new mirror without such a setting. 'lockstep mirror clear-overrides' gives a \
         mirror its source's retention, even if that is shorter.";
    RepartitionPurged(Notice, None) in RepartitionPurged:
        "Kafka Streams purged consumed records of a repartition topic before they were mirrored.",
        "The mirror has a gap in their place.",
        "Nothing is lost once the application's other topics have caught up.";
    PurgesNotFollowed(Notice, None) in RepartitionPurged:
        "The mirror of a repartition topic keeps the records that Kafka Streams has purged at the source.",
        "The mirror has no retention limit, so it grows until the application moves to the destination.",
        "Run 'lockstep link update LINK --config repartition.purge.sync.enable=true', and grant Lockstep DELETE on \
         the mirror topic.";
    RecoveryRecordNotWritten(Warning, None) in RecoveryRecordNotWritten:
        "The link cannot write its whole recovery record at the destination. Mirroring goes on.",
        "If all nodes are lost, a new node finds no record of the link, or an outdated or incomplete one.",
        "Remove the cause that the message names, for the topics with the prefix __lockstep-recovery-. To do \
         without the record, run 'lockstep link update LINK --config recovery.record.enable=false'.";
    NodeUnfit(Error, None) in SyncError:
        "A node is stuck or lacks disk space or file descriptors, or a voter is far behind the Raft leader.",
        "A failover can hang, or end that node.",
        "Remove the cause that the message names, or replace the node.";
    NotChecked(Warning, Incomplete) in NotChecked:
        "Something that the protection depends on could not be checked. A cluster is unavailable, or a task has \
         not run yet.",
        "The link may have risks that are not listed.",
        "Run 'lockstep doctor --link LINK' if this lasts.";
    LossNotChecked(Warning, HidesLoss) in NotChecked:
        "The source's topics or log starts were not checked.",
        "More may be missing than the loss counts.",
        "Run 'lockstep doctor --link LINK' if this lasts.";
    TopicsHidden(Warning, HidesLoss) in TopicsHidden:
        "The filters select topics that Lockstep may not describe at the source.",
        "The brokers leave such a topic out of their list, so it gets no mirror.",
        "Grant Lockstep DESCRIBE on them and remove any DENY, or narrow auto.create.mirror.topics.filters.";
    GroupsHidden(Warning, Incomplete) in GroupsHidden:
        "The filters select groups that Lockstep may not describe at the source.",
        "The offsets of such a group are not synced, so its consumers can skip or repeat records after a move.",
        "Grant Lockstep DESCRIBE on them and remove any DENY, or narrow consumer.offset.group.filters. After a \
         promotion, also run 'lockstep link sync-offsets LINK --late GROUP' for each group.";
    Behind(Warning, None) in Behind:
        "A mirror is more than a minute behind its source.",
        "A failover loses the records of that time.",
        "Run 'lockstep doctor --link LINK' to see what slows the mirror.";
    CrowdedOut(Warning, None) in Behind:
        "A mirror's lag has grown for two minutes, while it yields to a cluster's own clients.",
        "A failover loses more records with every minute.",
        "Give that cluster more capacity, or mirror fewer topics. To catch up at its clients' expense, run 'lockstep \
         link update LINK --config throttle.client.writes.first=false' for the destination, or set \
         throttle.source.clients.first=false for the source.";
    RefusedConfig(Error, HidesLoss) in RefusedConfig:
        "The destination refuses a config that a mirror needs.",
        "The mirror may lose records that its source keeps.",
        "Allow the config at the destination.";
    StepRefused(Error, Incomplete) in StopProblem:
        "The destination has refused the ACLs, configs or offsets of a stopped topic.",
        "The topic is not ready for its clients.",
        "Remove the cause of a refusal, and repeat the promotion or failover, for the link or for the \
         topic. That finishes the stop, and keeps what has changed since.";
    StepPending(Warning, Incomplete) in StopProblem:
        "The destination has not accepted the ACLs, configs or offsets of a stopped topic yet.",
        "The topic is not ready for its clients.",
        "Lockstep retries automatically. To wait for that, repeat the promotion or failover.";
    UncountedLoss(Warning, HidesLoss) in StopProblem:
        "The log ends of a stop do not prove what the topic holds.",
        "More may be missing than the loss counts.",
        "Keep the source topic until you know that no client needs the records in question.";
    StopRemark(Warning, Incomplete) in StopProblem:
        "A stop could not do or check something.",
        "Clients may not continue as they did at the source.",
        "Check this at the destination before clients move.";
    ActiveAtSource(Warning, None) in ActiveAtSource:
        "The source topic of a stopped mirror grew within the last minute, or a group still consumes it. \
         Lockstep checks every 10 s while the source responds.",
        "Their records and commits do not reach the destination.",
        "Stop these clients, and start them at the destination. A failback can export their records. After a \
         drill, run 'lockstep link revert LINK' instead.";
    OffsetsNotOrdered(Warning, None) in OffsetsNotOrdered:
        "The link orders its offsets, but a mirror may lack results of the work that they cover.",
        "A group can skip work after a failover.",
        "Resume or repair these mirrors, and let the link catch up. After a failover, rewind the groups of the \
         applications that use these topics, or check their results.";
    StoppedWithoutOrder(Warning, Incomplete) in OffsetsNotOrdered:
        "A mirror was failed over while the offsets did not wait for another mirror.",
        "A group can skip work.",
        "Rewind the groups of the applications that use these topics, or check their results.";
    OffsetsOld(Warning, None) in OffsetsOld:
        "The synced group offsets are more than a minute old, or of unknown age.",
        "A failover repeats the work since then.",
        "'lockstep link task list LINK' names the mirror that they wait for. Look for its lag, an offline partition \
         or an open transaction at the source. A paused mirror holds no offsets back.";
    NotConsistent(Warning, Incomplete) in NotConsistent:
        "The link's topics have transactions, but a failover would not land on a consistent cut, or has not.",
        "Consumers can see a part of a transaction.",
        "A new mirror joins the cut by itself once it has caught up. Remove any other cause while the source responds. \
         Only a failover of the whole link lands on the cut. Applications that share \
         a topic need one link together. To accept split transactions, set failover.consistency=ordered. After a \
         failover that is not consistent, rebuild the applications' state from their input, or check their results.";
    CutOld(Error, HidesLoss) in CutOld:
        "The link's consistent cut does not advance, or is more than a minute old.",
        "The mirrors do not advance.",
        "Fix the cause, pause the mirror that it names, or fail over. To mirror without a cut, run 'lockstep link \
         update LINK --config failover.consistency=ordered'.";
    TransactionOpen(Warning, None) in Behind:
        "A mirror or the link's cut has waited for an open source transaction for three minutes.",
        "A failover can lose the records and offsets of that time.",
        "Check that the application still commits. For a Flink job, check its checkpoints.";
    TransactionStuck(Error, None) in Behind:
        "A mirror or the link's cut has waited for an open source transaction for 15 minutes, which is the longest \
         timeout that Kafka allows by default.",
        "A failover can lose the records and offsets of that time.",
        "Restart the application, or run kafka-transactions.sh find-hanging at the source and abort the transaction.";
    RecordsLeftOut(Warning, Incomplete) in RecordsLeftOut:
        "A failover has turned the records of unfinished transactions into gaps.",
        "Only the source has them.",
        "The applications repeat this work. A failback must restore the topic, and can export these records.";
    SchemaSyncFailed(Error, Incomplete) in SchemasNotSynced:
        "The schema sync fails, or has ended while mirrors run.",
        "Records with a new schema cannot be decoded at the destination.",
        "A record cannot be decoded without its schema. 'lockstep doctor --link LINK' checks the sync and both \
         registries.";
    SchemasNotSynced(Warning, Incomplete) in SchemasNotSynced:
        "The destination's registry may lack schemas, or may give out an id of the source.",
        "Records may not be decoded, or may be decoded wrongly.",
        "A record cannot be decoded without its schema. 'lockstep doctor --link LINK' checks the sync and both \
         registries.";
    SchemaSyncAffectsStop(Warning, None) in SchemasNotSynced:
        "A stop waits for the schema sync, or ends a sync that other links need.",
        "The stop is delayed, or those links get no new schemas.",
        "A record cannot be decoded without its schema. 'lockstep doctor --link LINK' checks the sync and both \
         registries.";
    SchemaSyncOff(Notice, None) in SchemasNotSynced:
        "Both clusters have a schema registry, and the sync is off.",
        "The destination gets no schemas.",
        "Unless another tool copies the schemas, run 'lockstep link update LINK --config \
         schema.sync.enable=true'.";
    NewestSchemasNotAwaited(Notice, None) in SchemasNotSynced:
        "A failover does not wait for the schema sync.",
        "The newest records can lack their schemas.",
        "A record cannot be decoded without its schema. 'lockstep doctor --link LINK' checks the sync and both \
         registries.";
    SchemaConflict(Error, Incomplete) in SchemaConflict:
        "A schema could not be copied under its id.",
        "Its records cannot be decoded, or are decoded wrongly.",
        "Lockstep overwrites no schema. For the fixes, run 'lockstep doctor' on the link that has the conflict.";
    SchemaDiffers(Warning, Incomplete) in SchemaConflict:
        "The destination lacks or has altered a schema's version, a topic's association or the registry-wide config.",
        "Clients may not find that schema.",
        "Lockstep overwrites no schema. For the fixes, run 'lockstep doctor' on the link that has the conflict.";
    SchemaMinorConflict(Warning, None) in SchemaConflict:
        "The registries differ in a way that does not affect the ids of mirrored records.",
        "They may treat new schemas differently.",
        "Lockstep overwrites no schema. For the fixes, run 'lockstep doctor' on the link that has the conflict.";
    SchemaReleaseFailed(Error, Incomplete) in SchemaRegistryNotWritable:
        "Lockstep cannot release the destination's registry after a stop.",
        "Producers cannot register new schemas.",
        "Run 'lockstep doctor --link LINK' for the cause. Hold new schemas back until 'lockstep link \
         describe LINK' shows the sync as RELEASED.";
    SchemaRegistryNotWritable(Warning, None) in SchemaRegistryNotWritable:
        "Topics have stopped, but the destination's registry is not released yet.",
        "Producers cannot register new schemas.",
        "Producers can use the schemas that it has. Hold new schemas back until 'lockstep link describe' no \
         longer shows this risk.";
    OutdatedAcls(Notice, None) in OutdatedAcls:
        "ACLs that moved with the clients were since deleted in only one of the two clusters.",
        "Access changes when the clients return.",
        "Delete them in the other cluster too, or create them again, with kafka-acls.sh. While the source \
         responds, 'lockstep doctor --link LINK' prints the commands.";
    AccessNotCopied(Warning, Incomplete) in AccessNotCopied:
        "An ACL is held back, because copying it would do harm at the destination. Or a write pattern stays \
         expanded into single topics.",
        "Clients lack permissions after a move.",
        "Remove the cause that the risk names, or grant the clients their access at the destination with \
         kafka-acls.sh. While a pattern is not granted, each new topic needs its own grant.";
    AccessLost(Warning, Incomplete) in AccessLost:
        "The destination has a DENY for a user of the source topics, or lacks a grant or the SCRAM login of such a \
         user. It is a notice if acl.sync.accepted.differences names the user.",
        "The destination refuses that user's clients after a move.",
        "If the user's access was revoked on purpose, revoke it at the source too. Otherwise remove the DENY, or \
         create the grant or the login at the destination. While the source responds, 'lockstep doctor --link LINK' \
         prints the commands that affect nothing else.";
    MirrorWritable(Warning, None) in MirrorWritable:
        "A user may write to a running mirror, because Lockstep cannot close it or the link has mirror.read.only=false. A \
         user's own grant is a notice if acl.sync.accepted.differences names the user.",
        "One write fails a partition of the mirror.",
        "Remove the cause at the destination. If that cluster cannot close topics, accept that with 'lockstep link update \
         LINK --config mirror.read.only=false'.";
    StopNote(Notice, None):
        "A failover has used the last known ACLs or configs of the source.",
        "A later change at the source has not arrived.",
        "Nothing needs to be done.";
    Remark(Notice, None):
        "A task reports something that is no error.",
        "The task continues.",
        "Read the remark in 'lockstep link task list LINK'.";
}
