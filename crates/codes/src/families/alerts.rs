//! The alerts of `deploy/monitoring/alerts.yaml`, in the order of that file.

use super::{Code, Family};

pub const ALERTS: Family = Family {
    name: "alert",
    title: "Alerts",
    about: "Replace LINK and TOPIC with the alert's labels. 'lockstep status', 'lockstep doctor --link LINK' \
        and 'lockstep events --link LINK' help with most alerts. To install the rules, see \
        docs/monitor.md#alerts.",
    codes: &[
        Code {
            name: "LockstepLinkUnhealthy",
            meaning: "The link's health has not been OK, WAITING or OFF for 2 minutes. The outage of a \
                cluster raises this alert, and so does a task error of the severity ERROR.",
            consequence: "Records may not be arriving. With DEGRADED they arrive.",
            fix: "Run 'lockstep status' for the health, and apply the fixes that 'lockstep doctor --link \
                LINK' prints. If the source is lost and its applications must move, see docs/emergency.md.",
        },
        Code {
            name: "LockstepLinkAtRisk",
            meaning: "A link has had a risk of the severity ERROR for 2 minutes.",
            consequence: "A failover may lose more than the lag, or clients may be unable to continue.",
            fix: "Run 'lockstep link describe LINK' for each risk, its topics or groups, and its fix.",
        },
        Code {
            name: "LockstepLinkNotProtected",
            meaning: "A link's protection has been AT_RISK, UNKNOWN or UNPROTECTED for an hour. A standby \
                link does not count.",
            consequence: "The loss of the active cluster could lose more than a known lag.",
            fix: "Run 'lockstep status' for the cause. After a failover, it says whether to fail back or to \
                revert, so that the topics have a mirror again. Delete a link that is no longer needed.",
        },
        Code {
            name: "LockstepLinkNotConsistent",
            meaning: "For 15 minutes, a failover of a link with transactions would not have been consistent. The \
                alert is expected during a first copy.",
            consequence: "A failover can split transactions.",
            fix: "Run 'lockstep link describe LINK' for the cause. 'lockstep doctor --link LINK' checks the \
                permissions.",
        },
        Code {
            name: "LockstepRecoveryPointExceeded",
            meaning: "A partition has been more than 60 s behind its source for 5 minutes. The alert is \
                expected during a first copy, and for a paused mirror whose source gets records.",
            consequence: "A failover would lose the records of that time.",
            fix: "Run 'lockstep mirror list --link LINK --watch' to see whether the lag shrinks. 'lockstep \
                mirror describe TOPIC --link LINK' names throttling, an open source transaction and a slow \
                network. Resume a paused mirror, raise a limit or quota, or add nodes. See \
                docs/size-and-tune.md.",
        },
        Code {
            name: "LockstepLagHigh",
            meaning: "A topic has been more than a million offsets behind for 15 minutes.",
            consequence: "A failover would lose those records, and the source may delete them before they \
                are mirrored.",
            fix: "Check that the source's retention is longer than the time that the mirror needs to catch \
                up. Run 'lockstep mirror list --link LINK --watch' to see whether the lag shrinks. 'lockstep \
                mirror describe TOPIC --link LINK' names throttling, an open source transaction and a slow \
                network. Resume a paused mirror, raise a limit or quota, or add nodes. See \
                docs/size-and-tune.md.",
        },
        Code {
            name: "LockstepLagUnknown",
            meaning: "No node has reported the lag of some partitions for 5 minutes.",
            consequence: "The loss of a failover is unknown, and the two lag alerts may stay silent.",
            fix: "Run 'lockstep mirror describe TOPIC --link LINK'. If it shows every lag, Prometheus does \
                not scrape the partitions' owner, so add that node to the job. Otherwise the usual cause is an \
                unavailable source, or a mirror that is still being set up or adopted. See docs/reference/codes.md#unknown-lag.",
        },
        Code {
            name: "LockstepMirrorFailed",
            meaning: "A partition has stopped, and Lockstep will not retry it. Or the source topic of a \
                mirror is missing.",
            consequence: "That partition gets no records. The topic's other partitions continue.",
            fix: "Run 'lockstep mirror describe TOPIC --link LINK', and follow its line \"Next step\". After \
                FOREIGN_WRITE, stop the other producer first.",
        },
        Code {
            name: "LockstepDeletionDelayed",
            meaning: "The source has deleted a topic or records, or has changed a config so that it deletes more.",
            consequence: "The standby keeps those records for deletion.delay.ms. After that, they may be gone from both \
                clusters.",
            fix: "Run 'lockstep link rescue LINK' for the topics and their deadlines. After a mistake, add --topics. If the \
                deletion was intended, wait, or run 'lockstep mirror clear-overrides TOPIC --link LINK --key \
                deletion.delay.ms' for a running mirror and 'lockstep link replace-copies LINK' for recreated topics.",
        },
        Code {
            name: "LockstepMirrorStalled",
            meaning: "A partition has been STALLED or PARKED for 5 minutes.",
            consequence: "Its lag grows while Lockstep keeps retrying.",
            fix: "Read the partition's details in 'lockstep mirror describe TOPIC --link LINK'. PARKED is \
                often a missing permission, a size limit, or a group that would read fillers. For STALLED, \
                check the cluster that the reason names, and see docs/size-and-tune.md#networks.",
        },
        Code {
            name: "LockstepRecordsLostToRetention",
            meaning: "In the last 15 minutes, a node found that the source had deleted records before they \
                were mirrored.",
            consequence: "The mirror will never have those records.",
            fix: "Read the line \"Lost\" of 'lockstep mirror describe TOPIC --link LINK', and inform the \
                owners of the topic's consumers. Raise the source topic's retention, and fix what delays the \
                mirror.",
        },
        Code {
            name: "LockstepRecordsDeletedEarly",
            meaning: "The mirror has deleted records that its source still has, and its retention does not \
                explain that.",
            consequence: "A failover would lose those records.",
            fix: "Remove the cause, and recreate the mirror to get the records back. See \
                docs/reference/codes.md#records-that-the-mirror-deleted-early.",
        },
        Code {
            name: "LockstepFillersNotCleaned",
            meaning: "The fillers of gap.fill=cleaner have stayed for an hour.",
            consequence: "Consumers read them as tombstones, and a promotion waits for them.",
            fix: "The line \"Uncleaned fillers\" of 'lockstep mirror describe TOPIC --link LINK' says what \
                each partition waits for. Check the destination's log cleaner and the topic's \
                min.compaction.lag.ms.",
        },
        Code {
            name: "LockstepTombstonesMissed",
            meaning: "In the last hour, a compacted mirror lagged by more than its source's \
                delete.retention.ms, and could not write all the tombstones that it had missed.",
            consequence: "It may keep keys that the source has deleted.",
            fix: "Find the topic whose missed_deletions is not null in 'lockstep mirror list -o json'. Raise \
                delete.retention.ms at the source, and recreate the mirror. See \
                docs/reference/codes.md#recreate.",
        },
        Code {
            name: "LockstepSyncErrors",
            meaning: "A task has reported errors for 5 minutes, and they do not make the link unhealthy.",
            consequence: "Records are still mirrored, but a failover may find offsets, ACLs, configs or \
                whole topics missing.",
            fix: "Run 'lockstep link task list LINK' for the errors, and 'lockstep doctor --link LINK' for \
                the fixes.",
        },
        Code {
            name: "LockstepOffsetCommitsFailing",
            meaning: "Commits of consumer offsets have been failing at the destination for 10 minutes.",
            consequence: "After a failover, those groups would start from older offsets.",
            fix: "'lockstep link task list LINK' names each group with the reason. Check the permissions on \
                the groups. Then run 'lockstep link sync-offsets LINK' to confirm the fix.",
        },
        Code {
            name: "LockstepSchemaConflicts",
            meaning: "The two registries have had a conflict for 2 minutes.",
            consequence: "With ID_TAKEN, records decode wrongly at the destination, possibly without an \
                error. With NOT_IMPORTED, they do not decode.",
            fix: "'lockstep doctor --link LINK' names each conflict with its fix. Resolve these two kinds \
                before consumers move. On a stopped link, schema.sync.enable=false ends the comparison and \
                the alert.",
        },
        Code {
            name: "LockstepSchemasNotSynced",
            meaning: "For 10 minutes, the schema sync has failed, has not finished a pass, or has ended \
                while mirrors run. A pause or a very large first copy also raises this alert.",
            consequence: "Records are still mirrored, but the destination may lack their schemas. A \
                promotion waits for a failing sync until you set schema.sync.enable=false. A failover does \
                not wait.",
            fix: "Run 'lockstep doctor --link LINK', and repair the registry or its login.",
        },
        Code {
            name: "LockstepNoRaftLeader",
            meaning: "For a minute, no scraped node has reached a Raft leader with a majority.",
            consequence: "The fleet accepts no change, including a failover, and the syncs have stopped. \
                Some partitions continue.",
            fix: "Do not restart a node that is still mirroring, because it would not mirror again until a \
                majority is back. Run 'lockstep node list'. Start the missing nodes, or repair the network \
                between the peer ports. If they are permanently lost, see docs/emergency.md.",
        },
        Code {
            name: "LockstepHalfOfNodesDown",
            meaning: "Prometheus has not reached half or more of the nodes for a minute.",
            consequence: "The fleet may have lost its majority, which a failover needs.",
            fix: "Do not restart a node that is still mirroring, because it would not mirror again until a \
                majority is back. Run 'lockstep node list'. Start the missing nodes, or repair the network \
                between the peer ports. If they are permanently lost, see docs/emergency.md. If all nodes \
                are live, repair the scrape.",
        },
        Code {
            name: "LockstepNodeDown",
            meaning: "Prometheus has not reached a node for 5 minutes.",
            consequence: "While the fleet has a majority, other nodes take over its partitions.",
            fix: "Check the node's process, its log and the free space of its data directory. Restart the \
                node, or see docs/deploy.md#replace-a-node.",
        },
        Code {
            name: "LockstepNotScraped",
            meaning: "Prometheus has had no target in a job whose name contains \"lockstep\" for 5 \
                minutes.",
            consequence: "The other alerts may stay silent.",
            fix: "Check the scrape config and the service discovery. See docs/monitor.md#alerts.",
        },
        Code {
            name: "LockstepNodeCertificateExpiring",
            meaning: "A node's peer certificate expires within 20 days.",
            consequence: "The node then cannot connect to the others.",
            fix: "Renewal has been failing for ten days, so search the node's log for \"cannot renew this \
                node's certificate\". If you use your own certificates, replace the files. See \
                docs/security.md#node-certificates.",
        },
        Code {
            name: "LockstepApiCertificateExpiring",
            meaning: "The certificate in a node's setting tls_cert expires within 14 days.",
            consequence: "Clients then refuse that node's API, but mirroring continues.",
            fix: "Replace the certificate, which needs no restart. See docs/security.md#tls-for-the-api.",
        },
        Code {
            name: "LockstepTaskPanicked",
            meaning: "A task hit a bug.",
            consequence: "Lockstep has restarted the task. The alert ends when the node restarts.",
            fix: "Save the node's log, and check 'lockstep status'. See docs/monitor.md#panics.",
        },
        Code {
            name: "LockstepFileDescriptorsLow",
            meaning: "A node has used more than 80% of its file descriptors for 10 minutes.",
            consequence: "At the limit, the node cannot open connections.",
            fix: "Raise the limit, such as LimitNOFILE under systemd. For the number of connections to \
                expect, see docs/size-and-tune.md.",
        },
        Code {
            name: "LockstepRelayProcessesMissing",
            meaning: "A node has had fewer than two processes of a relay for 5 minutes.",
            consequence: "With none, it cannot reach the relay's clusters.",
            fix: "'lockstep relay list' shows the processes and the nodes that they have not reached. Start \
                another process, or open its way to those nodes.",
        },
        Code {
            name: "LockstepRelayDialsFailing",
            meaning: "Connections to brokers through a relay have been failing for 10 minutes.",
            consequence: "The partitions of those brokers may get no records.",
            fix: "Read the relay process's log. Check that the brokers are up, and that the relay's --allow \
                lists every address that they advertise.",
        },
    ],
};
