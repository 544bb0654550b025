# Prometheus recording rules for the recovery point of each link. Add this file to `rule_files`. The worst one of a month is:
#
#   max_over_time(lockstep:recovery_point:seconds[30d])
#
# After a change, run `promtool test rules recovery-point.test.yaml`.
groups:
  - name: lockstep-recovery-point
    rules:
      # The time up to which the standby has every record. It stands still while any lag is unknown, and while no node is
      # scraped. The series ends when the link has no running mirror.
      - record: lockstep:mirrored_until:timestamp_seconds
        expr: |
          (
            time() - max by (job, link, cluster) (lockstep_mirror_lag_seconds)
            unless on (job, link, cluster) (
              lockstep_mirror_topic_partitions
              unless on (job, link, cluster, topic) (
                sum by (job, link, cluster, topic) (lockstep_mirror_topic_lag_known_partitions)
                >= max by (job, link, cluster, topic) (lockstep_mirror_topic_partitions)
              )
            )
          )
          or on (job, link, cluster) (
            max by (job, link, cluster) (last_over_time(lockstep:mirrored_until:timestamp_seconds[1d]))
            and on (job, link, cluster) lockstep_mirror_topic_partitions
          )
          or on (job, link, cluster) (
            max by (job, link, cluster) (lockstep:mirrored_until:timestamp_seconds)
            unless on (job) lockstep_raft_leader
          )
      - record: lockstep:recovery_point:seconds
        expr: time() - lockstep:mirrored_until:timestamp_seconds
