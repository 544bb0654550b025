# Prometheus alert rules for Lockstep. Add this file to `rule_files`, and scrape every node in a job whose name
# contains "lockstep". Use one job for each fleet.
#
# Each runbook_url is relative to the root of Lockstep's repository. docs/monitor.md shows how to
# point the links to your copy. After a change, run `promtool test rules alerts.test.yaml`.
#
# One cause raises one kind of alert. Each `unless` leaves out what follows from a cause that has its own alert, so
# keep LockstepLinkUnhealthy, LockstepMirrorFailed and LockstepSyncErrors if you remove rules.
# A foreign write is the problem LOGS_DIVERGED with a failed mirror, but without the problem MIRROR_FAILED.
groups:
  - name: lockstep-mirrors
    rules:
      # A broker restart can park partitions for a few seconds, so keep a delay. A link whose only problems are failed
      # mirrors raises LockstepMirrorFailed instead.
      - alert: LockstepLinkUnhealthy
        expr: |
          min by (job, link, cluster) (lockstep_link_healthy) == 0
          unless on (job, link, cluster) (
            lockstep_link_problem{kind="MIRROR_FAILED"}
            unless on (job, link, cluster) lockstep_link_problem{severity="ERROR", cause="", kind!="MIRROR_FAILED"}
            unless on (job, link, cluster) lockstep_link_node_available == 0
            unless on (job, link, cluster) (
              lockstep_mirror_topic_healthy == 0
              unless on (job, link, cluster, topic) lockstep_mirror_topic_health{health="FAILED"}
              unless on (job, link, cluster, topic) lockstep_mirror_source_topic_missing
            )
          )
          unless on (job, link, cluster) (
            lockstep_link_problem{kind="LOGS_DIVERGED"}
            and on (job, link, cluster) lockstep_mirror_topic_health{health="FAILED"}
            unless on (job, link, cluster) lockstep_link_problem{kind="MIRROR_FAILED"}
            unless on (job, link, cluster) lockstep_link_problem{severity="ERROR", cause="", kind!="LOGS_DIVERGED"}
            unless on (job, link, cluster) lockstep_link_node_available == 0
            unless on (job, link, cluster) (
              lockstep_mirror_topic_healthy == 0
              unless on (job, link, cluster, topic) lockstep_mirror_topic_health{health="FAILED"}
            )
          )
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: >-
            Link {{ $labels.link }} to {{ $labels.cluster }} is unhealthy.
            {{- range printf "group by (health) (lockstep_link_health{job=%q,link=%q,cluster=%q})" $labels.job $labels.link $labels.cluster | query | sortByLabel "health" }}
            Its health is {{ .Labels.health }}.{{ end }}
            {{- range printf "group by (code) (lockstep_link_problem{job=%q,link=%q,cluster=%q,severity='ERROR',cause=''})" $labels.job $labels.link $labels.cluster | query | sortByLabel "code" }}
            A cause is {{ .Labels.code }}.{{ end }}
          runbook_url: docs/operations/runbook.md#locksteplinkunhealthy

      - alert: LockstepLinkAtRisk
        expr: |
          max by (job, link, cluster, kind) (lockstep_link_risk{severity="ERROR", kind!="MIRROR_FAILED"}) == 1
          unless on (job, link, cluster, kind) (
            lockstep_link_problem{severity="ERROR", cause!=""}
            unless on (job, link, cluster, kind) lockstep_link_problem{severity="ERROR", cause=""}
          )
          unless on (job, link, cluster, kind) (
            lockstep_link_problem{kind="LOGS_DIVERGED"}
            and on (job, link, cluster) lockstep_mirror_topic_health{health="FAILED"}
            unless on (job, link, cluster) lockstep_link_problem{kind="MIRROR_FAILED"}
          )
          unless on (job, link, cluster, kind) (
            lockstep_link_problem{severity="ERROR", cause="", task!=""}
            and on (job, link, cluster, task) lockstep_link_task_count{state="IN_ERROR"} > 0
            unless on (job, link, cluster, kind) lockstep_link_problem{severity="ERROR", cause="", task=""}
          )
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: Link {{ $labels.link }} to {{ $labels.cluster }} has the risk {{ $labels.kind }}.
          runbook_url: docs/operations/runbook.md#locksteplinkatrisk

      # The level has no label in the result, so that a change between two of these levels does not restart the delay.
      - alert: LockstepLinkNotProtected
        expr: |
          max by (job, link, cluster) (lockstep_link_protection{level!~"PROTECTED|PARTIAL"}) == 1
          unless on (job, link, cluster) lockstep_link_standby == 1
          unless on (job, link, cluster) lockstep_link_health{health=~"SOURCE_UNAVAILABLE|DESTINATION_UNAVAILABLE"}
          unless on (job, link, cluster) (
            lockstep_link_problem{kind="MIRROR_FAILED"}
            unless on (job, link, cluster) lockstep_link_problem{severity="ERROR", cause="", kind!="MIRROR_FAILED"}
          )
          unless on (job, link, cluster) (
            lockstep_link_problem{kind="LOGS_DIVERGED"}
            and on (job, link, cluster) lockstep_mirror_topic_health{health="FAILED"}
            unless on (job, link, cluster) lockstep_link_problem{kind="MIRROR_FAILED"}
            unless on (job, link, cluster) lockstep_link_problem{severity="ERROR", cause="", kind!="LOGS_DIVERGED"}
          )
          unless on (job, link, cluster) (
            lockstep_link_problem{severity="ERROR", cause="", task!=""}
            and on (job, link, cluster, task) lockstep_link_task_count{state="IN_ERROR"} > 0
            and on (job, link, cluster) lockstep_link_health{health="DEGRADED"}
            unless on (job, link, cluster) lockstep_link_problem{severity="ERROR", cause="", task=""}
          )
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: >-
            Link {{ $labels.link }} to {{ $labels.cluster }} has not been protected for an hour.
            {{- range printf "group by (code) (lockstep_link_problem{job=%q,link=%q,cluster=%q,severity!='NOTICE',cause=''})" $labels.job $labels.link $labels.cluster | query | sortByLabel "code" }}
            A cause is {{ .Labels.code }}.{{ end }}
          runbook_url: docs/operations/runbook.md#locksteplinknotprotected

      # A cut that exists and does not advance raises LockstepLinkAtRisk.
      - alert: LockstepLinkNotConsistent
        expr: |
          min by (job, link, cluster) (lockstep_link_cut_consistent) == 0
          unless on (job, link, cluster) lockstep_link_problem{code="NOT_CONSISTENT", cause!=""}
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: A failover of link {{ $labels.link }} to {{ $labels.cluster }} would not be consistent.
          runbook_url: docs/operations/runbook.md#locksteplinknotconsistent

      # Set the threshold to your recovery point objective, in seconds.
      - alert: LockstepRecoveryPointExceeded
        expr: |
          max by (job, link, cluster, topic) (lockstep_mirror_lag_seconds) > 60
          unless on (job, link, cluster, topic) lockstep_mirror_topic_health{health=~"FAILED|SOURCE_UNAVAILABLE|DESTINATION_UNAVAILABLE"}
          unless on (job, link, cluster, topic) lockstep_mirror_source_topic_missing
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: A failover of {{ $labels.topic }} on link {{ $labels.link }} to {{ $labels.cluster }} would lose {{ $value | humanizeDuration }} of records.
          runbook_url: docs/operations/runbook.md#locksteprecoverypointexceeded

      - alert: LockstepLagHigh
        expr: |
          sum by (job, link, cluster, topic) (lockstep_mirror_topic_lag_records) > 1000000
          unless on (job, link, cluster, topic) lockstep_mirror_topic_health{health=~"FAILED|SOURCE_UNAVAILABLE|DESTINATION_UNAVAILABLE"}
          unless on (job, link, cluster, topic) lockstep_mirror_source_topic_missing
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: Mirror {{ $labels.topic }} on link {{ $labels.link }} to {{ $labels.cluster }} is {{ $value | humanize }} offsets behind.
          runbook_url: docs/operations/runbook.md#locksteplaghigh

      # An unknown lag has no series, so the two rules above cannot fire. This rule also covers the partitions
      # of a node that is not scraped.
      - alert: LockstepLagUnknown
        expr: |
          max by (job, link, cluster, topic) (lockstep_mirror_topic_partitions)
          - sum by (job, link, cluster, topic) (lockstep_mirror_topic_lag_known_partitions) > 0
          unless on (job, link, cluster, topic) lockstep_mirror_topic_health{health=~"FAILED|SOURCE_UNAVAILABLE|DESTINATION_UNAVAILABLE"}
          unless on (job, link, cluster, topic) lockstep_mirror_source_topic_missing
          unless on (job, link, cluster) lockstep_link_health{health="SOURCE_UNAVAILABLE"}
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: The lag of {{ $labels.topic }} on link {{ $labels.link }} to {{ $labels.cluster }} is unknown in {{ $value }} of its partitions.
          runbook_url: docs/operations/runbook.md#locksteplagunknown

      # Stale metadata can lack a topic for a moment, so a missing source topic counts after two minutes.
      - alert: LockstepMirrorFailed
        expr: |
          max by (job, link, cluster, topic) (lockstep_mirror_topic_health{health="FAILED"}) == 1
          or max by (job, link, cluster, topic) (
            lockstep_mirror_source_topic_missing and lockstep_mirror_source_topic_missing offset 2m
          )
        labels:
          severity: critical
        annotations:
          summary: Mirror {{ $labels.topic }} on link {{ $labels.link }} to {{ $labels.cluster }} has failed and needs a person.
          runbook_url: docs/operations/runbook.md#lockstepmirrorfailed

      # One alert stands for all topics of a link, because a broker's default changes them all at once.
      - alert: LockstepDeletionDelayed
        expr: |
          count by (job, link, cluster) (
            max by (job, link, cluster, topic) (lockstep_deletion_deadline_timestamp_seconds)
          )
        labels:
          severity: warning
        annotations:
          summary: >-
            The source of link {{ $labels.link }} to {{ $labels.cluster }} has deleted records of {{ $value }} topics, which the standby still
            has. 'lockstep link rescue {{ $labels.link }}' lists them.
          runbook_url: docs/operations/runbook.md#lockstepdeletiondelayed

      - alert: LockstepMirrorStalled
        expr: |
          max by (job, link, cluster, topic) (lockstep_mirror_topic_health{health=~"STALLED|PARKED"}) == 1
          unless on (job, link, cluster, topic) lockstep_mirror_source_topic_missing
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: >-
            A partition of {{ $labels.topic }} on link {{ $labels.link }} to {{ $labels.cluster }} makes no progress.
            {{- range printf "group by (health) (lockstep_mirror_topic_health{job=%q,link=%q,cluster=%q,topic=%q})" $labels.job $labels.link $labels.cluster $labels.topic | query | sortByLabel "health" }}
            Its health is {{ .Labels.health }}.{{ end }}
          runbook_url: docs/operations/runbook.md#lockstepmirrorstalled

      # The second term covers a counter that is above 0 at its first scrape. A change of a target's labels also
      # starts a new series, so a value that the same topic already had is not reported again.
      - alert: LockstepRecordsLostToRetention
        expr: |
          sum by (job, link, cluster, topic) (
            increase(lockstep_retention_gap_records_total[15m]) > 0
            or (
              count_values by (job, link, cluster, topic) (
                "lost", lockstep_retention_gap_records_total > 0 unless lockstep_retention_gap_records_total offset 15m
              )
              unless on (link, cluster, topic, lost)
              count_values by (link, cluster, topic) ("lost", lockstep_retention_gap_records_total offset 15m)
            )
          )
        labels:
          severity: critical
        annotations:
          summary: The source of {{ $labels.topic }} on link {{ $labels.link }} to {{ $labels.cluster }} deleted records before they were mirrored.
          runbook_url: docs/operations/runbook.md#locksteprecordslosttoretention

      - alert: LockstepRecordsDeletedEarly
        expr: sum by (job, link, cluster, topic) (lockstep_mirror_deleted_early_offsets) > 0
        labels:
          severity: warning
        annotations:
          summary: Mirror {{ $labels.topic }} on link {{ $labels.link }} to {{ $labels.cluster }} has deleted records that its source still has.
          runbook_url: docs/operations/runbook.md#locksteprecordsdeletedearly

      # Leave out topics with gap.fill=cleaner that get transactions all the time.
      - alert: LockstepFillersNotCleaned
        expr: sum by (job, link, cluster, topic) (lockstep_mirror_uncleaned_filler_partitions) > 0
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: Consumers of {{ $labels.topic }} on link {{ $labels.link }} to {{ $labels.cluster }} can still read fillers.
          runbook_url: docs/operations/runbook.md#lockstepfillersnotcleaned

      - alert: LockstepTombstonesMissed
        expr: increase(lockstep_missed_deletions_total[1h]) > 0
        labels:
          severity: warning
        annotations:
          summary: A compacted mirror on {{ $labels.instance }} may keep keys that its source has deleted.
          runbook_url: docs/operations/runbook.md#locksteptombstonesmissed

  - name: lockstep-syncs
    rules:
      # A task error that makes the link unhealthy raises the critical LockstepLinkUnhealthy instead.
      - alert: LockstepSyncErrors
        expr: |
          max by (job, link, cluster, task) (lockstep_link_task_count{state="IN_ERROR"}) > 0
          unless on (job, link, cluster, task) (
            lockstep_link_problem{cause!=""}
            unless on (job, link, cluster, task) lockstep_link_problem{cause=""}
          )
          unless on (job, link, cluster, task) (
            lockstep_link_problem{severity="ERROR", cause=""}
            and on (job, link, cluster) lockstep_link_healthy == 0
          )
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: >-
            The task {{ $labels.task }} of link {{ $labels.link }} to {{ $labels.cluster }} has errors.
            {{- range printf "group by (code) (lockstep_link_problem{job=%q,link=%q,cluster=%q,task=%q,cause=''})" $labels.job $labels.link $labels.cluster $labels.task | query | sortByLabel "code" }}
            A cause is {{ .Labels.code }}.{{ end }}
          runbook_url: docs/operations/runbook.md#lockstepsyncerrors

      - alert: LockstepOffsetCommitsFailing
        expr: sum by (job, link) (rate(lockstep_consumer_offset_commits_total{result="failed"}[5m])) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Link {{ $labels.link }} cannot commit consumer offsets at its destination.
          runbook_url: docs/operations/runbook.md#lockstepoffsetcommitsfailing

      - alert: LockstepSchemaConflicts
        expr: max by (job, link, cluster) (lockstep_link_schema_conflicts) > 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: The schema registries of link {{ $labels.link }} to {{ $labels.cluster }} have conflicts.
          runbook_url: docs/operations/runbook.md#lockstepschemaconflicts

      # The delay leaves time for the first copy.
      - alert: LockstepSchemasNotSynced
        expr: min by (job, link, cluster) (lockstep_link_schemas_synced) == 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: New schemas of link {{ $labels.link }} may not reach {{ $labels.cluster }}.
          runbook_url: docs/operations/runbook.md#lockstepschemasnotsynced

  - name: lockstep-fleet
    rules:
      # A leader that has lost its majority still reports lockstep_raft_leader as 1.
      - alert: LockstepNoRaftLeader
        expr: |
          max by (job) (lockstep_raft_majority_reachable) == 0
          or sum by (job) (lockstep_raft_leader) == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: The fleet {{ $labels.job }} has no Raft leader with a majority.
          runbook_url: docs/operations/runbook.md#lockstepnoraftleader

      - alert: LockstepHalfOfNodesDown
        expr: avg by (job) (up{job=~".*lockstep.*"}) <= 0.5
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: Half or more of the nodes of {{ $labels.job }} cannot be scraped.
          runbook_url: docs/operations/runbook.md#lockstephalfofnodesdown

      - alert: LockstepNodeDown
        expr: up{job=~".*lockstep.*"} == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Node {{ $labels.instance }} cannot be scraped.
          runbook_url: docs/operations/runbook.md#lockstepnodedown

      - alert: LockstepNotScraped
        expr: absent(up{job=~".*lockstep.*"})
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: Prometheus has no Lockstep target, so no other Lockstep alert can fire.
          runbook_url: docs/operations/runbook.md#lockstepnotscraped

      # A node renews its certificate 30 days before the end.
      - alert: LockstepNodeCertificateExpiring
        expr: lockstep_certificate_expiry_seconds < 20 * 86400
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: The peer certificate of {{ $labels.instance }} expires within 20 days or has expired.
          runbook_url: docs/operations/runbook.md#lockstepnodecertificateexpiring

      - alert: LockstepApiCertificateExpiring
        expr: lockstep_api_certificate_expiry_seconds < 14 * 86400
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: The API certificate of {{ $labels.instance }} expires within 14 days or has expired.
          runbook_url: docs/operations/runbook.md#lockstepapicertificateexpiring

      - alert: LockstepTaskPanicked
        expr: lockstep_panics_total > 0
        labels:
          severity: warning
        annotations:
          summary: A task of node {{ $labels.instance }} has panicked.
          runbook_url: docs/operations/runbook.md#locksteptaskpanicked

      - alert: LockstepFileDescriptorsLow
        expr: process_open_fds{job=~".*lockstep.*"} / process_max_fds > 0.8
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Node {{ $labels.instance }} uses {{ $value | humanizePercentage }} of its file descriptors.
          runbook_url: docs/operations/runbook.md#lockstepfiledescriptorslow

      - alert: LockstepRelayProcessesMissing
        expr: min by (job, relay) (lockstep_relay_processes) < 2
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A node has fewer than two processes of relay {{ $labels.relay }}.
          runbook_url: docs/operations/runbook.md#locksteprelayprocessesmissing

      - alert: LockstepRelayDialsFailing
        expr: sum by (job, relay) (rate(lockstep_relay_failed_dials_total[5m])) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Connections to brokers through relay {{ $labels.relay }} keep failing.
          runbook_url: docs/operations/runbook.md#locksteprelaydialsfailing
