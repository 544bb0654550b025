# Unit tests of alerts.yaml. Run them with `promtool test rules alerts.test.yaml`.
#
# The series have one sample a minute, and each fault starts in minute 10. Each alert must be silent in the minute
# before its delay has passed, and must fire in the next.
rule_files: [alerts.yaml]
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - series: lockstep_link_healthy{job="lockstep",instance="a",link="east-west",cluster="west"}
        values: 1x9 0x90
      - series: lockstep_link_healthy{job="lockstep",instance="b",link="east-west",cluster="west"}
        values: 1x100
      - series: lockstep_link_health{job="lockstep",instance="a",link="east-west",cluster="west",health="DEGRADED"}
        values: _x10 1x90
      - series: lockstep_link_problem{job="lockstep",instance="a",link="east-west",cluster="west",code="FOREIGN_CONFIG",severity="ERROR"}
        values: _x10 1x90
    alert_rule_test:
      - {alertname: LockstepLinkUnhealthy, eval_time: 11m}
      - alertname: LockstepLinkUnhealthy
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: critical, job: lockstep, link: east-west, cluster: west}
            exp_annotations:
              summary: Link east-west to west is unhealthy. Its health is DEGRADED. A cause is FOREIGN_CONFIG.
              runbook_url: docs/operations/runbook.md#locksteplinkunhealthy

  - interval: 1m
    input_series:
      - series: lockstep_link_risk{job="lockstep",instance="a",link="east-west",cluster="west",kind="SYNC_OFF",severity="NOTICE"}
        values: 1x100
      - series: lockstep_link_risk{job="lockstep",instance="a",link="east-west",cluster="west",kind="FOREIGN_CONFIG",severity="ERROR"}
        values: _x10 1x90
      - series: lockstep_link_protection{job="lockstep",instance="a",link="east-west",cluster="west",level="PARTIAL"}
        values: 1x9 stale
      - series: lockstep_link_protection{job="lockstep",instance="a",link="east-west",cluster="west",level="UNPROTECTED"}
        values: _x10 1x90
    alert_rule_test:
      - {alertname: LockstepLinkAtRisk, eval_time: 11m}
      - alertname: LockstepLinkAtRisk
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: warning, job: lockstep, link: east-west, cluster: west, kind: FOREIGN_CONFIG}
            exp_annotations:
              summary: Link east-west to west has the risk FOREIGN_CONFIG.
              runbook_url: docs/operations/runbook.md#locksteplinkatrisk
      - {alertname: LockstepLinkNotProtected, eval_time: 69m}
      - alertname: LockstepLinkNotProtected
        eval_time: 70m
        exp_alerts:
          - exp_labels: {severity: warning, job: lockstep, link: east-west, cluster: west}
            exp_annotations:
              summary: Link east-west to west has not been protected for an hour.
              runbook_url: docs/operations/runbook.md#locksteplinknotprotected

  - interval: 1m
    input_series:
      - series: lockstep_mirror_lag_seconds{job="lockstep",instance="a",link="east-west",cluster="west",topic="orders"}
        values: 60x9 90x90
      - series: lockstep_mirror_lag_seconds{job="lockstep",instance="b",link="east-west",cluster="west",topic="orders"}
        values: 1x100
    alert_rule_test:
      - {alertname: LockstepRecoveryPointExceeded, eval_time: 14m}
      - alertname: LockstepRecoveryPointExceeded
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: critical, job: lockstep, link: east-west, cluster: west, topic: orders}
            exp_annotations:
              summary: A failover of orders on link east-west to west would lose 1m 30s of records.
              runbook_url: docs/operations/runbook.md#locksteprecoverypointexceeded

  - interval: 1m
    input_series:
      - series: lockstep_mirror_topic_lag_records{job="lockstep",instance="a",link="east-west",cluster="west",topic="orders"}
        values: 0x9 600000x90
      - series: lockstep_mirror_topic_lag_records{job="lockstep",instance="b",link="east-west",cluster="west",topic="orders"}
        values: 600000x100
    alert_rule_test:
      - {alertname: LockstepLagHigh, eval_time: 24m}
      - alertname: LockstepLagHigh
        eval_time: 25m
        exp_alerts:
          - exp_labels: {severity: warning, job: lockstep, link: east-west, cluster: west, topic: orders}
            exp_annotations:
              summary: Mirror orders on link east-west to west is 1.2M offsets behind.
              runbook_url: docs/operations/runbook.md#locksteplaghigh

  - interval: 1m
    input_series:
      - series: lockstep_mirror_topic_partitions{job="lockstep",instance="a",link="east-west",cluster="west",topic="orders"}
        values: 3x100
      - series: lockstep_mirror_topic_partitions{job="lockstep",instance="b",link="east-west",cluster="west",topic="orders"}
        values: 3x9 stale
      - series: lockstep_mirror_topic_lag_known_partitions{job="lockstep",instance="a",link="east-west",cluster="west",topic="orders"}
        values: 1x100
      - series: lockstep_mirror_topic_lag_known_partitions{job="lockstep",instance="b",link="east-west",cluster="west",topic="orders"}
        values: 2x9 stale
    alert_rule_test:
      - {alertname: LockstepLagUnknown, eval_time: 14m}
      - alertname: LockstepLagUnknown
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: critical, job: lockstep, link: east-west, cluster: west, topic: orders}
            exp_annotations:
              summary: The lag of orders on link east-west to west is unknown in 2 of its partitions.
              runbook_url: docs/operations/runbook.md#locksteplagunknown

  - interval: 1m
    input_series:
      - series: lockstep_mirror_topic_health{job="lockstep",instance="a",link="east-west",cluster="west",topic="orders",health="OK"}
        values: 1x9 stale
      - series: lockstep_mirror_topic_health{job="lockstep",instance="a",link="east-west",cluster="west",topic="orders",health="FAILED"}
        values: _x10 1x90
    alert_rule_test:
      - {alertname: LockstepMirrorFailed, eval_time: 9m}
      - alertname: LockstepMirrorFailed
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, job: lockstep, link: east-west, cluster: west, topic: orders}
            exp_annotations:
              summary: Mirror orders on link east-west to west has failed and needs a person.
              runbook_url: docs/operations/runbook.md#lockstepmirrorfailed

  - interval: 1m
    input_series:
      - series: lockstep_mirror_topic_health{job="lockstep",instance="a",link="east-west",cluster="west",topic="orders",health="WAITING"}
        values: 1x9 stale
      - series: lockstep_mirror_topic_health{job="lockstep",instance="a",link="east-west",cluster="west",topic="orders",health="STALLED"}
        values: _x10 1x1 stale
      - series: lockstep_mirror_topic_health{job="lockstep",instance="a",link="east-west",cluster="west",topic="orders",health="PARKED"}
        values: _x12 1x90
    alert_rule_test:
      - {alertname: LockstepMirrorStalled, eval_time: 14m}
      - alertname: LockstepMirrorStalled
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: critical, job: lockstep, link: east-west, cluster: west, topic: orders}
            exp_annotations:
              summary: A partition of orders on link east-west to west makes no progress. Its health is PARKED.
              runbook_url: docs/operations/runbook.md#lockstepmirrorstalled

  - interval: 1m
    input_series:
      - series: lockstep_retention_gap_records_total{job="lockstep",instance="a",link="east-west",cluster="west",topic="orders"}
        values: _x10 7x90
    alert_rule_test:
      - {alertname: LockstepRecordsLostToRetention, eval_time: 9m}
      - alertname: LockstepRecordsLostToRetention
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, job: lockstep, link: east-west, cluster: west, topic: orders}
            exp_annotations:
              summary: The source of orders on link east-west to west deleted records before they were mirrored.
              runbook_url: docs/operations/runbook.md#locksteprecordslosttoretention
      - {alertname: LockstepRecordsLostToRetention, eval_time: 26m}

  # A target with an old loss gets other labels after 30 minutes. After 60, a new node reports a smaller, new loss.
  - interval: 1m
    input_series:
      - series: lockstep_retention_gap_records_total{job="old",instance="a",link="east-west",cluster="west",topic="orders"}
        values: 7x29
      - series: lockstep_retention_gap_records_total{job="lockstep",instance="renamed",link="east-west",cluster="west",topic="orders"}
        values: _x30 7x60
      - series: lockstep_retention_gap_records_total{job="lockstep",instance="b",link="east-west",cluster="west",topic="orders"}
        values: _x60 3x30
    alert_rule_test:
      - {alertname: LockstepRecordsLostToRetention, eval_time: 31m}
      - {alertname: LockstepRecordsLostToRetention, eval_time: 40m}
      - alertname: LockstepRecordsLostToRetention
        eval_time: 61m
        exp_alerts:
          - exp_labels: {severity: critical, job: lockstep, link: east-west, cluster: west, topic: orders}
            exp_annotations:
              summary: The source of orders on link east-west to west deleted records before they were mirrored.
              runbook_url: docs/operations/runbook.md#locksteprecordslosttoretention

  - interval: 1m
    input_series:
      - series: lockstep_mirror_deleted_early_offsets{job="lockstep",instance="a",link="east-west",cluster="west",topic="orders"}
        values: _x10 5x90
    alert_rule_test:
      - {alertname: LockstepRecordsDeletedEarly, eval_time: 9m}
      - alertname: LockstepRecordsDeletedEarly
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: lockstep, link: east-west, cluster: west, topic: orders}
            exp_annotations:
              summary: Mirror orders on link east-west to west has deleted records that its source still has.
              runbook_url: docs/operations/runbook.md#locksteprecordsdeletedearly

  - interval: 1m
    input_series:
      - series: lockstep_mirror_uncleaned_filler_partitions{job="lockstep",instance="a",link="east-west",cluster="west",topic="orders"}
        values: 0x9 2x90
    alert_rule_test:
      - {alertname: LockstepFillersNotCleaned, eval_time: 69m}
      - alertname: LockstepFillersNotCleaned
        eval_time: 70m
        exp_alerts:
          - exp_labels: {severity: warning, job: lockstep, link: east-west, cluster: west, topic: orders}
            exp_annotations:
              summary: Consumers of orders on link east-west to west can still read fillers.
              runbook_url: docs/operations/runbook.md#lockstepfillersnotcleaned

  - interval: 1m
    input_series:
      - series: lockstep_missed_deletions_total{job="lockstep",instance="a"}
        values: 0x9 1x90
    alert_rule_test:
      - {alertname: LockstepTombstonesMissed, eval_time: 9m}
      - alertname: LockstepTombstonesMissed
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: lockstep, instance: a}
            exp_annotations:
              summary: A compacted mirror on a may keep keys that its source has deleted.
              runbook_url: docs/operations/runbook.md#locksteptombstonesmissed

  - interval: 1m
    input_series:
      - series: lockstep_link_task_count{job="lockstep",instance="a",link="east-west",cluster="west",task="AclSync",state="ACTIVE"}
        values: 1x9 stale
      - series: lockstep_link_task_count{job="lockstep",instance="a",link="east-west",cluster="west",task="AclSync",state="IN_ERROR"}
        values: _x10 1x90
    alert_rule_test:
      - {alertname: LockstepSyncErrors, eval_time: 14m}
      - alertname: LockstepSyncErrors
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: lockstep, link: east-west, cluster: west, task: AclSync}
            exp_annotations:
              summary: The task AclSync of link east-west to west has errors.
              runbook_url: docs/operations/runbook.md#lockstepsyncerrors

  - interval: 1m
    input_series:
      - series: lockstep_consumer_offset_commits_total{job="lockstep",instance="a",link="east-west",result="committed"}
        values: 0+9x100
      - series: lockstep_consumer_offset_commits_total{job="lockstep",instance="a",link="east-west",result="failed"}
        values: 0x9 1+1x90
    alert_rule_test:
      - {alertname: LockstepOffsetCommitsFailing, eval_time: 19m}
      - alertname: LockstepOffsetCommitsFailing
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: lockstep, link: east-west}
            exp_annotations:
              summary: Link east-west cannot commit consumer offsets at its destination.
              runbook_url: docs/operations/runbook.md#lockstepoffsetcommitsfailing

  - interval: 1m
    input_series:
      - series: lockstep_raft_leader{job="lockstep",instance="a",node="a"}
        values: 1x100
      - series: lockstep_raft_majority_reachable{job="lockstep",instance="a",node="a"}
        values: 1x9 0x90
      - series: lockstep_raft_majority_reachable{job="lockstep",instance="b",node="b"}
        values: 0x100
    alert_rule_test:
      - {alertname: LockstepNoRaftLeader, eval_time: 10m}
      - alertname: LockstepNoRaftLeader
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: critical, job: lockstep}
            exp_annotations:
              summary: The fleet lockstep has no Raft leader with a majority.
              runbook_url: docs/operations/runbook.md#lockstepnoraftleader

  - interval: 1m
    input_series:
      - series: up{job="lockstep",instance="a"}
        values: 1x9 0x90
      - series: up{job="lockstep",instance="b"}
        values: 0x100
      - series: up{job="lockstep",instance="c"}
        values: 1x100
    alert_rule_test:
      - {alertname: LockstepHalfOfNodesDown, eval_time: 10m}
      - alertname: LockstepHalfOfNodesDown
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: critical, job: lockstep}
            exp_annotations:
              summary: Half or more of the nodes of lockstep cannot be scraped.
              runbook_url: docs/operations/runbook.md#lockstephalfofnodesdown

  - interval: 1m
    input_series:
      - series: up{job="lockstep",instance="a"}
        values: 1x9 0x90
      - series: up{job="kafka",instance="k"}
        values: 0x100
    alert_rule_test:
      - {alertname: LockstepNodeDown, eval_time: 14m}
      - alertname: LockstepNodeDown
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: lockstep, instance: a}
            exp_annotations:
              summary: Node a cannot be scraped.
              runbook_url: docs/operations/runbook.md#lockstepnodedown

  - interval: 1m
    input_series:
      - series: up{job="lockstep",instance="a"}
        values: 1x9 stale
    alert_rule_test:
      - {alertname: LockstepNotScraped, eval_time: 14m}
      - alertname: LockstepNotScraped
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: Prometheus has no Lockstep target, so no other Lockstep alert can fire.
              runbook_url: docs/operations/runbook.md#lockstepnotscraped

  - interval: 1m
    input_series:
      - series: lockstep_certificate_expiry_seconds{job="lockstep",instance="a"}
        values: 1728540-60x100
    alert_rule_test:
      - {alertname: LockstepNodeCertificateExpiring, eval_time: 69m}
      - alertname: LockstepNodeCertificateExpiring
        eval_time: 70m
        exp_alerts:
          - exp_labels: {severity: warning, job: lockstep, instance: a}
            exp_annotations:
              summary: The peer certificate of a expires within 20 days or has expired.
              runbook_url: docs/operations/runbook.md#lockstepnodecertificateexpiring

  - interval: 1m
    input_series:
      - series: lockstep_api_certificate_expiry_seconds{job="lockstep",instance="a"}
        values: 1210140-60x100
    alert_rule_test:
      - {alertname: LockstepApiCertificateExpiring, eval_time: 69m}
      - alertname: LockstepApiCertificateExpiring
        eval_time: 70m
        exp_alerts:
          - exp_labels: {severity: warning, job: lockstep, instance: a}
            exp_annotations:
              summary: The API certificate of a expires within 14 days or has expired.
              runbook_url: docs/operations/runbook.md#lockstepapicertificateexpiring

  - interval: 1m
    input_series:
      - series: lockstep_panics_total{job="lockstep",instance="a"}
        values: 0x9 1x90
    alert_rule_test:
      - {alertname: LockstepTaskPanicked, eval_time: 9m}
      - alertname: LockstepTaskPanicked
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: lockstep, instance: a}
            exp_annotations:
              summary: A task of node a has panicked.
              runbook_url: docs/operations/runbook.md#locksteptaskpanicked

  - interval: 1m
    input_series:
      - series: process_open_fds{job="lockstep",instance="a"}
        values: 800x9 900x90
      - series: process_max_fds{job="lockstep",instance="a"}
        values: 1000x100
    alert_rule_test:
      - {alertname: LockstepFileDescriptorsLow, eval_time: 19m}
      - alertname: LockstepFileDescriptorsLow
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: lockstep, instance: a}
            exp_annotations:
              summary: Node a uses 90% of its file descriptors.
              runbook_url: docs/operations/runbook.md#lockstepfiledescriptorslow

  - interval: 1m
    input_series:
      - series: lockstep_relay_processes{job="lockstep",instance="a",relay="dc1"}
        values: 2x9 1x90
      - series: lockstep_relay_processes{job="lockstep",instance="b",relay="dc1"}
        values: 2x100
    alert_rule_test:
      - {alertname: LockstepRelayProcessesMissing, eval_time: 14m}
      - alertname: LockstepRelayProcessesMissing
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: lockstep, relay: dc1}
            exp_annotations:
              summary: A node has fewer than two processes of relay dc1.
              runbook_url: docs/operations/runbook.md#locksteprelayprocessesmissing

  - interval: 1m
    input_series:
      - series: lockstep_relay_failed_dials_total{job="lockstep",instance="a",relay="dc1"}
        values: 3x9 4+1x90
    alert_rule_test:
      - {alertname: LockstepRelayDialsFailing, eval_time: 19m}
      - alertname: LockstepRelayDialsFailing
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: lockstep, relay: dc1}
            exp_annotations:
              summary: Connections to brokers through relay dc1 keep failing.
              runbook_url: docs/operations/runbook.md#locksteprelaydialsfailing

  - interval: 1m
    input_series:
      - series: lockstep_link_cut_consistent{job="lockstep",instance="a",link="dr",cluster="west"}
        values: 1x9 0x90
    alert_rule_test:
      - {alertname: LockstepLinkNotConsistent, eval_time: 24m}
      - alertname: LockstepLinkNotConsistent
        eval_time: 25m
        exp_alerts:
          - exp_labels: {severity: warning, job: lockstep, link: dr, cluster: west}
            exp_annotations:
              summary: A failover of link dr to west would not be consistent.
              runbook_url: docs/operations/runbook.md#locksteplinknotconsistent

  - interval: 1m
    input_series:
      - series: lockstep_link_schema_conflicts{job="lockstep",instance="a",link="dr",cluster="west"}
        values: 0x9 3x90
    alert_rule_test:
      - {alertname: LockstepSchemaConflicts, eval_time: 11m}
      - alertname: LockstepSchemaConflicts
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: warning, job: lockstep, link: dr, cluster: west}
            exp_annotations:
              summary: The schema registries of link dr to west have conflicts.
              runbook_url: docs/operations/runbook.md#lockstepschemaconflicts

  - interval: 1m
    input_series:
      - series: lockstep_link_schemas_synced{job="lockstep",instance="a",link="dr",cluster="west"}
        values: 1x9 0x90
    alert_rule_test:
      - {alertname: LockstepSchemasNotSynced, eval_time: 19m}
      - alertname: LockstepSchemasNotSynced
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: lockstep, link: dr, cluster: west}
            exp_annotations:
              summary: New schemas of link dr may not reach west.
              runbook_url: docs/operations/runbook.md#lockstepschemasnotsynced

  # A deleted source topic parks its mirror and then fails it. Only one kind of alert fires.
  - interval: 1m
    input_series:
      - series: lockstep_link_healthy{job="lockstep",link="dr",cluster="west"}
        values: 0x90
      - series: lockstep_link_protection{job="lockstep",link="dr",cluster="west",level="AT_RISK"}
        values: 1x90
      - series: lockstep_mirror_topic_healthy{job="lockstep",link="dr",cluster="west",topic="a"}
        values: 0x90
      - series: lockstep_mirror_topic_partitions{job="lockstep",link="dr",cluster="west",topic="a"}
        values: 1x90
      - series: lockstep_mirror_topic_lag_known_partitions{job="lockstep",link="dr",cluster="west",topic="a"}
        values: 0x90
      - series: lockstep_link_problem{job="lockstep",link="dr",cluster="west",kind="MIRROR_FAILED",severity="ERROR"}
        values: 1x90
      - series: lockstep_mirror_source_topic_missing{job="lockstep",link="dr",cluster="west",topic="a"}
        values: 1x90
      - series: lockstep_link_risk{job="lockstep",link="dr",cluster="west",kind="SYNC_ERROR",severity="ERROR"}
        values: 1x90
      - series: lockstep_link_task_count{job="lockstep",link="dr",cluster="west",task="ConsumerOffsetSync",state="IN_ERROR"}
        values: 1x90
      - series: lockstep_link_problem{job="lockstep",link="dr",cluster="west",kind="SYNC_ERROR",severity="ERROR",task="ConsumerOffsetSync",cause="SOURCE_TOPIC_MISSING"}
        values: 1x90
      - series: lockstep_link_risk{job="lockstep",link="dr",cluster="west",kind="MIRROR_FAILED",severity="ERROR"}
        values: 1x90
      - series: lockstep_mirror_topic_health{job="lockstep",link="dr",cluster="west",topic="a",health="PARKED"}
        values: 1x6 stale
      - series: lockstep_mirror_topic_health{job="lockstep",link="dr",cluster="west",topic="a",health="FAILED"}
        values: _x7 1x83
    promql_expr_test:
      - expr: group by (alertname) (max_over_time(ALERTS{alertstate="firing",link="dr"}[80m]))
        eval_time: 80m
        exp_samples:
          - {labels: '{alertname="LockstepMirrorFailed"}', value: 1}

  # An independent error of the same task still fires.
  - interval: 1m
    input_series:
      - series: lockstep_link_healthy{job="lockstep",link="dr",cluster="west"}
        values: 0x90
      - series: lockstep_link_problem{job="lockstep",link="dr",cluster="west",kind="MIRROR_FAILED",severity="ERROR"}
        values: 1x90
      - series: lockstep_mirror_source_topic_missing{job="lockstep",link="dr",cluster="west",topic="a"}
        values: 1x90
      - series: lockstep_link_risk{job="lockstep",link="dr",cluster="west",kind="SYNC_ERROR",severity="ERROR"}
        values: 1x90
      - series: lockstep_link_task_count{job="lockstep",link="dr",cluster="west",task="ConsumerOffsetSync",state="IN_ERROR"}
        values: 1x90
      - series: lockstep_link_problem{job="lockstep",link="dr",cluster="west",kind="SYNC_ERROR",severity="ERROR",task="ConsumerOffsetSync",cause="SOURCE_TOPIC_MISSING"}
        values: 1x90
      - series: lockstep_link_problem{job="lockstep",link="dr",cluster="west",kind="SYNC_ERROR",severity="ERROR",task="ConsumerOffsetSync"}
        values: 1x90
    promql_expr_test:
      - expr: group by (alertname) (max_over_time(ALERTS{alertstate="firing",link="dr"}[80m]))
        eval_time: 80m
        exp_samples:
          - {labels: '{alertname="LockstepMirrorFailed"}', value: 1}
          - {labels: '{alertname="LockstepLinkUnhealthy"}', value: 1}

  # Another unhealthy mirror still fires.
  - interval: 1m
    input_series:
      - series: lockstep_link_healthy{job="lockstep",link="dr",cluster="west"}
        values: 0x90
      - series: lockstep_link_problem{job="lockstep",link="dr",cluster="west",kind="MIRROR_FAILED",severity="ERROR"}
        values: 1x90
      - series: lockstep_mirror_source_topic_missing{job="lockstep",link="dr",cluster="west",topic="a"}
        values: 1x90
      - series: lockstep_mirror_topic_healthy{job="lockstep",link="dr",cluster="west",topic="b"}
        values: 0x90
    promql_expr_test:
      - expr: group by (alertname) (max_over_time(ALERTS{alertstate="firing",link="dr"}[80m]))
        eval_time: 80m
        exp_samples:
          - {labels: '{alertname="LockstepMirrorFailed"}', value: 1}
          - {labels: '{alertname="LockstepLinkUnhealthy"}', value: 1}

  # An outage beside a deleted topic still fires.
  - interval: 1m
    input_series:
      - series: lockstep_link_healthy{job="lockstep",link="dr",cluster="west"}
        values: 0x90
      - series: lockstep_link_problem{job="lockstep",link="dr",cluster="west",kind="MIRROR_FAILED",severity="ERROR"}
        values: 1x90
      - series: lockstep_mirror_source_topic_missing{job="lockstep",link="dr",cluster="west",topic="a"}
        values: 1x90
      - series: lockstep_link_node_available{job="lockstep",link="dr",cluster="west",node="a"}
        values: 0x90
    promql_expr_test:
      - expr: group by (alertname) (max_over_time(ALERTS{alertstate="firing",link="dr"}[80m]))
        eval_time: 80m
        exp_samples:
          - {labels: '{alertname="LockstepMirrorFailed"}', value: 1}
          - {labels: '{alertname="LockstepLinkUnhealthy"}', value: 1}

  # An outage of the source fires one kind of alert.
  - interval: 1m
    input_series:
      - series: lockstep_link_healthy{job="lockstep",link="dr",cluster="west"}
        values: 0x90
      - series: lockstep_link_protection{job="lockstep",link="dr",cluster="west",level="AT_RISK"}
        values: 1x90
      - series: lockstep_mirror_topic_healthy{job="lockstep",link="dr",cluster="west",topic="a"}
        values: 0x90
      - series: lockstep_mirror_topic_partitions{job="lockstep",link="dr",cluster="west",topic="a"}
        values: 1x90
      - series: lockstep_mirror_topic_lag_known_partitions{job="lockstep",link="dr",cluster="west",topic="a"}
        values: 0x90
      - series: lockstep_link_health{job="lockstep",link="dr",cluster="west",health="SOURCE_UNAVAILABLE"}
        values: 1x90
      - series: lockstep_link_risk{job="lockstep",link="dr",cluster="west",kind="CUT_OLD",severity="ERROR"}
        values: 1x90
      - series: lockstep_link_problem{job="lockstep",link="dr",cluster="west",kind="CUT_OLD",severity="ERROR",cause="SOURCE_UNAVAILABLE"}
        values: 1x90
      - series: lockstep_mirror_topic_health{job="lockstep",link="dr",cluster="west",topic="a",health="SOURCE_UNAVAILABLE"}
        values: 1x90
      - series: lockstep_mirror_lag_seconds{job="lockstep",link="dr",cluster="west",topic="a"}
        values: 0+60x90
    promql_expr_test:
      - expr: group by (alertname) (max_over_time(ALERTS{alertstate="firing",link="dr"}[80m]))
        eval_time: 80m
        exp_samples:
          - {labels: '{alertname="LockstepLinkUnhealthy"}', value: 1}

  # An independent risk during an outage still fires.
  - interval: 1m
    input_series:
      - series: lockstep_link_healthy{job="lockstep",link="dr",cluster="west"}
        values: 0x90
      - series: lockstep_link_health{job="lockstep",link="dr",cluster="west",health="SOURCE_UNAVAILABLE"}
        values: 1x90
      - series: lockstep_link_risk{job="lockstep",link="dr",cluster="west",kind="CUT_OLD",severity="ERROR"}
        values: 1x90
      - series: lockstep_link_problem{job="lockstep",link="dr",cluster="west",kind="CUT_OLD",severity="ERROR",cause="SOURCE_UNAVAILABLE"}
        values: 1x90
      - series: lockstep_link_risk{job="lockstep",link="dr",cluster="west",kind="WRITES_DENIED",severity="ERROR"}
        values: 1x90
      - series: lockstep_link_problem{job="lockstep",link="dr",cluster="west",kind="WRITES_DENIED",severity="ERROR"}
        values: 1x90
    promql_expr_test:
      - expr: group by (alertname) (max_over_time(ALERTS{alertstate="firing",link="dr"}[80m]))
        eval_time: 80m
        exp_samples:
          - {labels: '{alertname="LockstepLinkUnhealthy"}', value: 1}
          - {labels: '{alertname="LockstepLinkAtRisk"}', value: 1}

  # A standby link fires nothing.
  - interval: 1m
    input_series:
      - series: lockstep_link_protection{job="lockstep",link="dr",cluster="west",level="UNPROTECTED"}
        values: 1x90
      - series: lockstep_link_standby{job="lockstep",link="dr",cluster="west"}
        values: 1x90
    promql_expr_test:
      - expr: group by (alertname) (max_over_time(ALERTS{alertstate="firing",link="dr"}[80m]))
        eval_time: 80m
        exp_samples: []

  # A foreign write fires one kind of alert.
  - interval: 1m
    input_series:
      - series: lockstep_link_healthy{job="lockstep",link="dr",cluster="west"}
        values: 0x70
      - series: lockstep_link_protection{job="lockstep",link="dr",cluster="west",level="AT_RISK"}
        values: 1x70
      - series: lockstep_link_risk{job="lockstep",link="dr",cluster="west",kind="LOGS_DIVERGED",severity="ERROR"}
        values: 1x70
      - series: lockstep_link_problem{job="lockstep",link="dr",cluster="west",kind="LOGS_DIVERGED",severity="ERROR"}
        values: 1x70
      - series: lockstep_mirror_topic_healthy{job="lockstep",link="dr",cluster="west",topic="t"}
        values: 0x70
      - series: lockstep_mirror_topic_health{job="lockstep",link="dr",cluster="west",topic="t",health="FAILED"}
        values: 1x70
    promql_expr_test:
      - expr: group by (alertname) (max_over_time(ALERTS{alertstate="firing",link="dr"}[65m]))
        eval_time: 65m
        exp_samples:
          - {labels: '{alertname="LockstepMirrorFailed"}', value: 1}

  # A task error that makes the link unhealthy fires only the critical alert.
  - interval: 1m
    input_series:
      - series: lockstep_link_healthy{job="lockstep",link="dr",cluster="west"}
        values: 0x70
      - series: lockstep_link_protection{job="lockstep",link="dr",cluster="west",level="AT_RISK"}
        values: 1x70
      - series: lockstep_link_risk{job="lockstep",link="dr",cluster="west",kind="SYNC_ERROR",severity="ERROR"}
        values: 1x70
      - series: lockstep_link_problem{job="lockstep",link="dr",cluster="west",kind="SYNC_ERROR",severity="ERROR",task="AclSync"}
        values: 1x70
      - series: lockstep_link_health{job="lockstep",link="dr",cluster="west",health="DEGRADED"}
        values: 1x70
      - series: lockstep_link_task_count{job="lockstep",link="dr",cluster="west",task="AclSync",state="IN_ERROR"}
        values: 1x70
    promql_expr_test:
      - expr: group by (alertname) (max_over_time(ALERTS{alertstate="firing",link="dr"}[65m]))
        eval_time: 65m
        exp_samples:
          - {labels: '{alertname="LockstepLinkUnhealthy"}', value: 1}

  # Diverged logs without a failed mirror still fire beside a task error.
  - interval: 1m
    input_series:
      - series: lockstep_link_healthy{job="lockstep",link="dr",cluster="west"}
        values: 0x70
      - series: lockstep_link_protection{job="lockstep",link="dr",cluster="west",level="AT_RISK"}
        values: 1x70
      - series: lockstep_link_risk{job="lockstep",link="dr",cluster="west",kind="SYNC_ERROR",severity="ERROR"}
        values: 1x70
      - series: lockstep_link_problem{job="lockstep",link="dr",cluster="west",kind="SYNC_ERROR",severity="ERROR",task="AclSync"}
        values: 1x70
      - series: lockstep_link_health{job="lockstep",link="dr",cluster="west",health="DEGRADED"}
        values: 1x70
      - series: lockstep_link_task_count{job="lockstep",link="dr",cluster="west",task="AclSync",state="IN_ERROR"}
        values: 1x70
      - series: lockstep_link_risk{job="lockstep",link="dr",cluster="west",kind="LOGS_DIVERGED",severity="ERROR"}
        values: 1x70
      - series: lockstep_link_problem{job="lockstep",link="dr",cluster="west",kind="LOGS_DIVERGED",severity="ERROR"}
        values: 1x70
    promql_expr_test:
      - expr: group by (alertname) (max_over_time(ALERTS{alertstate="firing",link="dr"}[65m]))
        eval_time: 65m
        exp_samples:
          - {labels: '{alertname="LockstepLinkUnhealthy"}', value: 1}
          - {labels: '{alertname="LockstepLinkAtRisk"}', value: 1}
          - {labels: '{alertname="LockstepLinkNotProtected"}', value: 1}

  # A task error on a healthy link fires the warning.
  - interval: 1m
    input_series:
      - series: lockstep_link_healthy{job="lockstep",link="dr",cluster="west"}
        values: 1x10
      - series: lockstep_link_problem{job="lockstep",link="dr",cluster="west",kind="SYNC_ERROR",severity="ERROR",task="TopicConfigsSync"}
        values: 1x10
      - series: lockstep_link_task_count{job="lockstep",link="dr",cluster="west",task="TopicConfigsSync",state="IN_ERROR"}
        values: 1x10
    promql_expr_test:
      - expr: group by (alertname, task) (ALERTS{alertstate="firing",link="dr"})
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="LockstepSyncErrors",task="TopicConfigsSync"}', value: 1}

  # A task's warning still fires while another task makes the link unhealthy.
  - interval: 1m
    input_series:
      - series: lockstep_link_healthy{job="lockstep",link="dr",cluster="west"}
        values: 0x10
      - series: lockstep_link_problem{job="lockstep",link="dr",cluster="west",kind="SYNC_ERROR",severity="WARNING",task="TopicConfigsSync"}
        values: 1x10
      - series: lockstep_link_task_count{job="lockstep",link="dr",cluster="west",task="TopicConfigsSync",state="IN_ERROR"}
        values: 1x10
      - series: lockstep_link_problem{job="lockstep",link="dr",cluster="west",kind="SYNC_ERROR",severity="ERROR",task="AclSync"}
        values: 1x10
      - series: lockstep_link_task_count{job="lockstep",link="dr",cluster="west",task="AclSync",state="IN_ERROR"}
        values: 1x10
    promql_expr_test:
      - expr: group by (alertname, task) (ALERTS{alertstate="firing",link="dr"})
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="LockstepLinkUnhealthy"}', value: 1}
          - {labels: '{alertname="LockstepSyncErrors",task="TopicConfigsSync"}', value: 1}

  - interval: 1m
    input_series:
      - series: lockstep_deletion_deadline_timestamp_seconds{job="lockstep",instance="a",link="east-west",cluster="west",topic="orders"}
        values: _x10 86400x5
      - series: lockstep_deletion_deadline_timestamp_seconds{job="lockstep",instance="b",link="east-west",cluster="west",topic="orders"}
        values: _x10 86400x5
    alert_rule_test:
      - {alertname: LockstepDeletionDelayed, eval_time: 9m}
      - alertname: LockstepDeletionDelayed
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: lockstep, link: east-west, cluster: west}
            exp_annotations:
              summary: >-
                The source of link east-west to west has deleted records of 1 topics, which the standby still
                has. 'lockstep link rescue east-west' lists them.
              runbook_url: docs/operations/runbook.md#lockstepdeletiondelayed
