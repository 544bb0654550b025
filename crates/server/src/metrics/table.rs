//! The metrics that the node computes for each scrape, and the counters of its API.
//!
//! The label `cluster` is the link's destination cluster.

use runtime::declare_metrics;

declare_metrics! {
    LINK_COUNT: Gauge("lockstep_link_count", Count, [state])
        "Links of the fleet in each state.";
    LINK_HEALTH: Gauge("lockstep_link_health", Boolean, [link, cluster, health])
        "1 for the link's current health.";
    LINK_HEALTHY: Gauge("lockstep_link_healthy", Boolean, [link, cluster])
        "1 if the link's health is OK, WAITING or OFF, and 0 otherwise.";
    LINK_PROTECTION: Gauge("lockstep_link_protection", Boolean, [link, cluster, level])
        "1 for the link's current level of protection.";
    LINK_RISK: Gauge("lockstep_link_risk", Boolean, [link, cluster, kind, severity])
        "1 for each kind and severity of risk that the link has.";
    LINK_PROBLEM: Gauge("lockstep_link_problem", Boolean, [link, cluster, kind, code, severity, task, cause])
        "1 for each of the link's risks, with its precise code. The cause is empty unless it follows from another risk.";
    LINK_STANDBY: Gauge("lockstep_link_standby", Boolean, [link, cluster])
        "1 if the opposite link has taken over all topics in a failback or reversal, and 0 otherwise.";
    SOURCE_TOPIC_MISSING: Gauge("lockstep_mirror_source_topic_missing", Boolean, [link, cluster, topic])
        "1 if the source does not have the topic of a mirror. Other mirrors have no series.";
    DELETION_DEADLINE: Gauge("lockstep_deletion_deadline_timestamp_seconds", Seconds, [link, cluster, topic])
        "The time at which the delay of a deletion ends. A topic has a series only during such a delay.";
    LINK_LOSS: Gauge("lockstep_link_failover_loss_offsets", Offsets, [link, cluster])
        "Offsets that a failover of the whole link would lose. A loss that is not exact has no series.";
    LINK_LOSS_MIN: Gauge("lockstep_link_failover_loss_min_offsets", Offsets, [link, cluster])
        "Offsets that a failover of the whole link is known to lose, from current or last known lags.";
    LINK_OFFSETS_AGE: Gauge("lockstep_link_offsets_age_seconds", Seconds, [link, cluster])
        "Age of a link's ordered group offsets. An unknown age has no series, and neither has a link with a consistent cut.";
    LINK_CUT_CONSISTENT: Gauge("lockstep_link_cut_consistent", Boolean, [link, cluster])
        "1 if a failover of the whole link would land on a consistent cut. Only a running transactional link has a series.";
    LINK_CUT_AGE: Gauge("lockstep_link_cut_age_seconds", Seconds, [link, cluster])
        "Age of the cut on which a failover would land. A link without a cut has no series.";
    LINK_SCHEMA_SYNC: Gauge("lockstep_link_schema_sync", Boolean, [link, cluster, state])
        "1 for the current state of the link's schema sync. A link without the sync has no series.";
    LINK_SCHEMAS_SYNCED: Gauge("lockstep_link_schemas_synced", Boolean, [link, cluster])
        "0 while the link has the risk SCHEMAS_NOT_SYNCED, and 1 otherwise. The series ends when the link has stopped.";
    LINK_SCHEMA_VERSIONS: Gauge("lockstep_link_schema_versions", Count, [link, cluster])
        "Schema versions that the destination has under the source's subject, version and id.";
    LINK_SCHEMA_CONFLICTS: Gauge("lockstep_link_schema_conflicts", Count, [link, cluster])
        "Conflicts between the link's schema registries. There is no series before the first pass has ended.";
    LINK_SCHEMAS_AGE: Gauge("lockstep_link_schemas_age_seconds", Seconds, [link, cluster])
        "Time since the last recorded pass of the schema sync began. An unchanged result is recorded every 30 s.";
    LINK_NODE_AVAILABLE: Gauge("lockstep_link_node_available", Boolean, [link, cluster, node])
        "1 if the node can use both of the link's clusters, and 0 otherwise.";
    LINK_TASK_COUNT: Gauge("lockstep_link_task_count", Count, [link, cluster, task, state])
        "1 for the current state of each of the link's tasks.";
    CREDIT_IN_USE: Gauge("lockstep_credit_bytes_in_use", Bytes, [link, cluster])
        "The link's credit that is in use on this node. Credit limits the memory for data that is fetched \
         and not yet appended.";
    MEMORY_IN_USE: Gauge("lockstep_memory_bytes_in_use", Bytes, [])
        "The credit that all links together use on this node. It includes the room reserved for fetches in flight.";

    TOPIC_COUNT: Gauge("lockstep_mirror_topic_count", Count, [link, cluster, state])
        "Mirror topics of the link in each state.";
    TOPIC_HEALTH: Gauge("lockstep_mirror_topic_health", Boolean, [link, cluster, topic, health])
        "1 for the mirror topic's current health. A stopped mirror has no series.";
    TOPIC_HEALTHY: Gauge("lockstep_mirror_topic_healthy", Boolean, [link, cluster, topic])
        "1 if the mirror topic's health is OK, WAITING or OFF, and 0 otherwise. A stopped mirror has no \
         series.";
    PARTITION_COUNT: Gauge("lockstep_mirror_partition_count", Count, [link, cluster, state])
        "Mirror partitions in each state, among those that this node owns and those without an owner.";
    LAG_KNOWN: Gauge("lockstep_mirror_lag_known", Boolean, [link, cluster, topic, partition])
        "1 if the partition's lag is known, and 0 otherwise. A node reports the partitions that it owns \
         and those without an owner. --partition-metrics=false turns this metric off.";
    LAG_RECORDS: Gauge("lockstep_mirror_lag_records", Offsets, [link, cluster, topic, partition])
        "Offsets by which the mirror partition is behind its source. An unknown lag has no series. \
         --partition-metrics=false turns this metric off.";
    TOPIC_PARTITIONS: Gauge("lockstep_mirror_topic_partitions", Count, [link, cluster, topic])
        "Partitions of the mirror topic in the whole fleet. A stopped mirror has no series.";
    TOPIC_LAG_KNOWN_PARTITIONS: Gauge("lockstep_mirror_topic_lag_known_partitions", Count, [link, cluster, topic])
        "This node's partitions of the topic whose lag is known. If the sum over all nodes is below the \
         topic's partitions, the topic's lag is unknown.";
    TOPIC_LAG_RECORDS: Gauge("lockstep_mirror_topic_lag_records", Offsets, [link, cluster, topic])
        "Offsets by which this node's partitions of the topic are behind their source, in total. The topic \
         has no series if the lag of any of those partitions is unknown.";
    LAG_SECONDS: Gauge("lockstep_mirror_lag_seconds", Seconds, [link, cluster, topic])
        "Time by which the topic's slowest partition on this node is behind its source. The topic has no \
         series if the lag of any of those partitions is unknown.";
    DELETED_EARLY: Gauge("lockstep_mirror_deleted_early_offsets", Offsets, [link, cluster, topic])
        "Offsets that the destination deleted while the source still had them, in this node's partitions \
         of the topic. A topic without such offsets has no series.";
    KEYLESS_SKIPPED: Gauge("lockstep_mirror_keyless_records_skipped", Records, [link, cluster, topic])
        "Records without a key that were not mirrored to a compacted topic, in this node's partitions of \
         the topic. A topic without such records has no series.";
    FILLER_PARTITIONS: Gauge("lockstep_mirror_uncleaned_filler_partitions", Count, [link, cluster, topic])
        "This node's partitions of the topic whose leader may hold fillers of gap.fill=cleaner. A topic that \
         never had such fillers has no series.";

    THROTTLE_SECONDS: Counter("lockstep_throttle_seconds_total", Seconds, [link, cluster, reason])
        "Time that this node's requests waited before they were sent. The reason is clients (the \
         destination's clients or capacity), source_clients (the source's clients), cap (the link's limit) or \
         quota (a broker's quota).";
    THROTTLE_BUDGET: Gauge("lockstep_throttle_budget_bytes_per_second", BytesPerSecond, [link, cluster])
        "Rate at which this node may write to the link's destination, over all links to that cluster. An \
         unlimited budget has no series.";
    CLIENT_WRITE_RATE: Gauge("lockstep_destination_client_write_bytes_per_second", BytesPerSecond, [cluster])
        "Rate at which clients write to the destination, without this fleet's mirrors. An unknown rate \
         has no series.";

    ASSIGNMENTS: Gauge("lockstep_assignments", Count, [node])
        "Mirror partitions that are assigned to each node of the fleet.";
    RAFT_LEADER: Gauge("lockstep_raft_leader", Boolean, [node])
        "1 if this node is the Raft leader, and 0 otherwise.";
    RAFT_MAJORITY_REACHABLE: Gauge("lockstep_raft_majority_reachable", Boolean, [node])
        "1 if this node reached a Raft leader that has a majority during the scrape, and 0 otherwise.";
    RAFT_TERM: Gauge("lockstep_raft_term", Count, [node])
        "This node's current Raft term.";
    RAFT_COMMIT_INDEX: Gauge("lockstep_raft_commit_index", Count, [node])
        "Index of the last Raft log entry that this node has applied.";

    RELAY_PROCESSES: Gauge("lockstep_relay_processes", Count, [relay])
        "Processes of the relay that are connected to this node. With 0, the node cannot reach the relay's clusters.";
    RELAY_CONNECTIONS: Gauge("lockstep_relay_connections", Count, [relay])
        "This node's connections to brokers through the relay.";
    RELAY_BYTES: Counter("lockstep_relay_bytes_total", Bytes, [relay, direction])
        "Bytes that this node received from (in) or sent to (out) brokers through the relay.";
    RELAY_FAILED_DIALS: Counter("lockstep_relay_failed_dials_total", Count, [relay])
        "Connections to brokers that this node could not open through the relay.";
    RELAY_REFUSED: Counter("lockstep_relay_refused_connections_total", Count, [])
        "Connections to this node's relay port whose token was invalid. A node without that port has no series.";

    API_REFUSED: Counter("lockstep_api_refused_requests_total", Count, [reason])
        "Requests that this node's API refused. The reason is unauthenticated (status 401), forbidden (403) \
         or rate_limited (429).";
    OIDC_PROVIDER_AVAILABLE: Gauge("lockstep_oidc_provider_available", Boolean, [])
        "1 if this node's last fetch from the identity provider returned a signing key, and 0 otherwise. The node \
         fetches at least every five minutes. A node without --oidc-issuer has no series.";

    API_CERTIFICATE_EXPIRY: Gauge("lockstep_api_certificate_expiry_seconds", Seconds, [])
        "Time until the TLS certificate of this node's API expires. The value is negative if the certificate \
         has expired. An API without TLS has no series.";
    HTTP_CONNECTIONS_DROPPED: Counter("lockstep_http_connections_dropped_total", Count, [listener, reason])
        "Connections that the api or metrics listener closed. The reason is timeout (idle or stalled), \
         evicted (the connection limit) or handshake (TLS failed).";

    LOG_LINES_DROPPED: Counter("lockstep_log_lines_dropped_total", Count, [])
        "Log lines that this node dropped because its standard error was not read in time. A node without any has no \
         series.";

    CPU_SECONDS: Counter("process_cpu_seconds_total", Seconds, [])
        "User and system CPU time of the process.";
    RESIDENT_MEMORY: Gauge("process_resident_memory_bytes", Bytes, [])
        "Resident memory of the process.";
    VIRTUAL_MEMORY: Gauge("process_virtual_memory_bytes", Bytes, [])
        "Virtual memory of the process.";
    START_TIME: Gauge("process_start_time_seconds", Seconds, [])
        "Start time of the process, since the Unix epoch.";
    THREADS: Gauge("process_threads", Count, [])
        "Threads of the process.";
    OPEN_FDS: Gauge("process_open_fds", Count, [])
        "Open file descriptors of the process.";
    MAX_FDS: Gauge("process_max_fds", Count, [])
        "Soft limit on the open file descriptors of the process.";
}
