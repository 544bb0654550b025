//! The metrics that this crate records. `node` declares the metrics that it computes for each scrape.
//!
//! The label `cluster` is the link's destination cluster.

use runtime::declare_metrics;

declare_metrics! {
    MIRROR_BYTES: Counter("lockstep_mirror_bytes_total", Bytes, [link, cluster, topic])
        "Bytes of record batches that this node appended to the mirror topic, without fillers.";
    MIRROR_RECORDS: Counter("lockstep_mirror_records_total", Records, [link, cluster, topic])
        "Source records that this node appended to the mirror topic.";
    MIRROR_BATCHES: Counter("lockstep_mirror_batches_total", Count, [link, cluster, topic, path])
        "Record batches that this node appended to the mirror topic. The path is raw, coalesced, \
         reencoded or filler.";
    GAP_OFFSETS_FILLED:
        Counter("lockstep_gap_offsets_filled_total", Offsets, [link, cluster, topic, strategy])
        "Offsets without a source record that this node filled in the mirror topic. The strategy is \
         control, record, cleaner or prefix.";
    RETENTION_GAP_RECORDS: Counter("lockstep_retention_gap_records_total", Offsets, [link, cluster, topic])
        "Offsets that retention deleted at the source before they were mirrored.";
    FOREIGN_WRITES: Counter("lockstep_foreign_write_total", Count, [link, cluster, topic])
        "Mirror partitions that failed because another producer wrote to them.";
    MEMORY_MAX: Gauge("lockstep_memory_max_bytes", Bytes, [])
        "The limit for the credit of all links together on this node, which --memory-max sets.";
    MISSED_DELETIONS: Counter("lockstep_missed_deletions_total", Count, [])
        "Times that a partition of a compacted mirror topic lagged by more than the source topic's \
         delete.retention.ms and could not write all missed tombstones, so that deleted keys may remain.";

    FETCH_SECONDS: Histogram("lockstep_fetch_seconds", Seconds, [link])
        "Time from a Fetch request to its response, including the time that the source broker waited for \
         data.";
    PRODUCE_SECONDS: Histogram("lockstep_produce_seconds", Seconds, [link])
        "Time from a Produce request to its response from the destination.";
    END_TO_END_SECONDS: Histogram("lockstep_end_to_end_seconds", Seconds, [link])
        "Time from a batch's newest record timestamp to its acknowledgement, for the slowest batch of \
         each Produce request. For a backlog, this is the age of the records.";
    SOURCE_RESPONSE_BYTES: Counter("lockstep_source_response_bytes_total", Bytes, [link])
        "Bytes of Fetch responses from the source.";
    DESTINATION_RESPONSE_BYTES: Counter("lockstep_destination_response_bytes_total", Bytes, [link])
        "Bytes of Produce responses from the destination.";

    OFFSET_COMMITS: Counter("lockstep_consumer_offset_commits_total", Count, [link, result])
        "Commits of consumer group offsets at the destination. The result is committed or failed.";
    ACL_CHANGES: Counter("lockstep_acl_changes_total", Count, [])
        "ACLs that ACL sync created or deleted at a destination.";
    TOPIC_CONFIG_UPDATES: Counter("lockstep_topic_config_updates_total", Count, [])
        "Config keys of mirror topics that config sync changed.";
    TASK_ROUNDS: Counter("lockstep_link_task_rounds_total", Count, [link, task, result])
        "Rounds of a link's background task on this node. The result is completed, with or without \
         errors, or skipped if the task is disabled or paused or another node runs it.";

    REASSIGNMENTS: Counter("lockstep_reassignments_total", Count, [reason])
        "Changes to partition assignments that this node committed as the Raft leader.";
    PANICS: Counter("lockstep_panics_total", Count, [])
        "Panics in this process.";
    TASK_RESTARTS: Counter("lockstep_task_restarts_total", Count, [task, link])
        "Restarts of supervised tasks after a panic. The link is empty for a task of the whole node.";
}
