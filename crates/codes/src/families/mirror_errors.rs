//! The errors that stop a partition.

use super::{Code, Family, NO_ACTION};

const RECREATED_SOURCE: &str = "If that was a mistake, run 'lockstep link rescue LINK'. To keep the \
    mirrored records as an ordinary topic, run 'lockstep mirror failover TOPIC --link LINK'. If no other link mirrors \
    the topic, you can delete them and copy the source again with 'lockstep mirror delete TOPIC --link LINK \
    --delete-topic' and then 'lockstep mirror create TOPIC --link LINK'.";

pub const MIRROR_ERRORS: Family = Family {
    name: "mirror error",
    title: "Mirror errors",
    about: "Lockstep stops a partition when it cannot keep that partition identical to its source. The other \
        partitions continue, and consumers can still read the mirrored records. A FAILED partition waits for \
        you. A PARKED partition retries automatically, and its mirror stays ACTIVE. 'lockstep mirror \
        describe TOPIC --link LINK' shows the partition, the offset and the error.",
    codes: &[
        Code {
            name: "NO_ERROR",
            meaning: "The mirror has not failed.",
            consequence: "A partition can still be parked or behind, which the mirror's health shows.",
            fix: NO_ACTION,
        },
        Code {
            name: "SOURCE_TOPIC_MAY_BE_DELETED",
            meaning: "The source does not have the topic. The partition is parked at first, and fails once the \
                brokers confirm the deletion, or after cluster.link.retry.timeout.ms.",
            consequence: "The mirror keeps its records and gets no more. On a link that orders its offsets, it \
                holds back the synced offsets of all groups until it fails.",
            fix: "If the topic was deleted by mistake, run 'lockstep link rescue LINK'. \
                Otherwise run 'lockstep mirror delete TOPIC --link LINK', which keeps the copy. If the same \
                topic returns, run 'lockstep mirror resume TOPIC --link LINK'.",
        },
        Code {
            name: "SOURCE_TOPIC_ID_CHANGED",
            meaning: "The source topic was deleted and created again, so it is a different log.",
            consequence: "The mirror keeps the old topic's records, and gets none of the new topic.",
            fix: RECREATED_SOURCE,
        },
        Code {
            name: "SOURCE_PARTITIONS_DECREASED",
            meaning: "The source topic was deleted and created again with fewer partitions.",
            consequence: "The mirror keeps the old topic's records, and gets none of the new topic.",
            fix: RECREATED_SOURCE,
        },
        Code {
            name: "UNEXPECTED_TRUNCATION",
            meaning: "The source lost records that the mirror has, through an unclean leader election or a \
                truncation. The logs diverge at the offset in the message.",
            consequence: "The partition has stopped. The mirror may hold the only copy of those records.",
            fix: "To empty only the failed partitions and mirror on, run 'lockstep mirror repair TOPIC --link LINK \
                --export FILE'. \
                To keep the mirrored records as an ordinary topic, run 'lockstep mirror failover TOPIC --link LINK'. \
                If no other link mirrors the topic, you can delete them and copy the source again with 'lockstep \
                mirror delete TOPIC --link LINK --delete-topic' and then 'lockstep mirror create TOPIC --link LINK'.",
        },
        Code {
            name: "DESTINATION_LOG_DIVERGED",
            meaning: "The mirror's records differ from the source's, starting at the offset in the message. \
                Either one cluster lost records, or someone set message.timestamp.type=LogAppendTime on the \
                mirror topic. If the message starts with \"Lockstep's own\", the destination executed a \
                request after every time limit had passed.",
            consequence: "The partition has stopped, and its last records are no exact copy.",
            fix: "Compare the topics with 'lockstep verify TOPIC --link LINK'. \
                To empty only the failed partitions and mirror on, run 'lockstep mirror repair TOPIC --link LINK \
                --export FILE'. \
                To keep the mirrored records as an ordinary topic, run 'lockstep mirror failover TOPIC --link LINK'. \
                If no other link mirrors the topic, you can delete them and copy the source again with 'lockstep \
                mirror delete TOPIC --link LINK --delete-topic' and then 'lockstep mirror create TOPIC --link LINK'.",
        },
        Code {
            name: "FOREIGN_WRITE",
            meaning: "Another producer wrote to the mirror topic, starting at the offset in the message.",
            consequence: "The partition has stopped, because the source's records can no longer get their \
                offsets.",
            fix: "Stop that producer, and check which principals have WRITE on the topic. Save its records \
                with 'lockstep mirror export TOPIC --link LINK --file FILE'. \
                To empty only the failed partitions and mirror on, run 'lockstep mirror repair TOPIC --link LINK \
                --export FILE'. \
                To keep the mirrored records as an ordinary topic, run 'lockstep mirror failover TOPIC --link LINK'. \
                If no other link mirrors the topic, you can delete them and copy the source again with 'lockstep \
                mirror delete TOPIC --link LINK --delete-topic' and then 'lockstep mirror create TOPIC --link LINK'.",
        },
        Code {
            name: "DESTINATION_TOPIC_CHANGED",
            meaning: "The mirror topic was deleted, or deleted and created again.",
            consequence: "The mirrored records are gone, and Lockstep writes nothing to a new topic of that \
                name.",
            fix: "Run 'lockstep mirror delete TOPIC --link LINK', which keeps any new topic, and then \
                'lockstep mirror create TOPIC --link LINK'. If the new topic has records, give the mirror \
                another name.",
        },
        Code {
            name: "UNSUPPORTED_MESSAGE_FORMAT",
            meaning: "The source has records that cannot be decoded. A parked partition has met records without a \
                key, which its compacted topic rejects.",
            consequence: "The partition stops before those records.",
            fix: "Check whether a Kafka consumer can read those records. To keep the mirrored records as an \
                ordinary topic, run 'lockstep mirror failover TOPIC --link LINK'. For a parked partition, \
                see docs/reference/codes.md#records-without-a-key-in-a-compacted-topic.",
        },
        Code {
            name: "RETENTION_GAP",
            meaning: "The source deleted records before they were mirrored, and the link has \
                gap.fill=fail.",
            consequence: "Neither cluster has those records, and the partition has stopped before them.",
            fix: "To accept the loss, run 'lockstep link update LINK --config gap.fill=auto' and then \
                'lockstep mirror resume TOPIC --link LINK'. A mirror that was created with its own gap.fill \
                must be recreated to change the method.",
        },
        Code {
            name: "MISSING_CAPABILITY",
            meaning: "A broker does not offer a request that the partition needs.",
            consequence: "The partition is parked, and its lag grows.",
            fix: "Run 'lockstep doctor --cluster CLUSTER --trial', so that Lockstep uses the cluster's \
                current capabilities. Lockstep retries automatically. To retry now, run 'lockstep mirror \
                resume TOPIC --link LINK'.",
        },
        Code {
            name: "GAP_FILL_REFUSED",
            meaning: "Lockstep cannot fill offsets that have no record, because an ACL or a capability is \
                missing or the link has gap.fill=fail.",
            consequence: "The partition stops before the gap.",
            fix: "Grant the ACL in the message, or run 'lockstep link update LINK --config gap.fill=auto'. \
                Without that ACL, set gap.fill=cleaner for a compacted topic, or gap.fill=record. Both write \
                fillers that consumers see. Then run 'lockstep mirror resume TOPIC --link LINK'. A mirror \
                that was created with its own gap.fill must be recreated to change the method.",
        },
        Code {
            name: "HELD_FOR_READERS",
            meaning: "A group, or a reader of a topic that has been open, would receive the fillers before the first record.",
            consequence: "The partition is parked, and its lag grows.",
            fix: "Allow markers, for example with a higher gap.fill.markers.max. Or stop the consumers until the mirror \
                is ACTIVE, and run 'lockstep link update LINK --config gap.fill.prefix=record'. Lockstep retries \
                automatically.",
        },
        Code {
            name: "RECORD_TOO_LARGE",
            meaning: "A record exceeds a size limit of the destination.",
            consequence: "The partition is parked, and its lag grows.",
            fix: "Raise the limit in the message. Lockstep retries automatically. To retry now, run \
                'lockstep mirror resume TOPIC --link LINK'.",
        },
        Code {
            name: "AUTHORIZATION_ERROR",
            meaning: "Lockstep lacks an ACL that the partition needs.",
            consequence: "The partition is parked, and its lag grows.",
            fix: "Grant the ACL in the message. Lockstep retries automatically. To retry now, run 'lockstep \
                mirror resume TOPIC --link LINK'.",
        },
        Code {
            name: "ILLEGAL_STATE",
            meaning: "The destination rejects something that mirroring needs.",
            consequence: "The partition has stopped.",
            fix: "Fix the cause in the message, and then run 'lockstep mirror resume TOPIC --link LINK'.",
        },
        Code {
            name: "UNKNOWN",
            meaning: "A broker returned an error that Lockstep has no rule for, or a batch is corrupt on a \
                source broker's disk.",
            consequence: "The partition gets no further records.",
            fix: "Fix the cause in the message, and then run 'lockstep mirror resume TOPIC --link LINK'. For \
                a corrupt batch, make another replica the leader with kafka-leader-election.sh. Lockstep \
                then retries automatically.",
        },
    ],
};
