# Unit tests of recovery-point.yaml. Each link is 5 s behind until minute 9.
rule_files: [recovery-point.yaml]
evaluation_interval: 1m
tests:
  # One lag is unknown for ten minutes.
  - interval: 1m
    input_series:
      - series: lockstep_mirror_lag_seconds{job="lockstep",instance="a",link="east-west",cluster="west",topic="idle"}
        values: 0x50
      - series: lockstep_mirror_lag_seconds{job="lockstep",instance="a",link="east-west",cluster="west",topic="orders"}
        values: 5x9 stale _x9 5x30
      - series: lockstep_mirror_topic_lag_known_partitions{job="lockstep",instance="a",link="east-west",cluster="west",topic="orders"}
        values: 2x9 1x9 2x30
      - series: lockstep_mirror_topic_partitions{job="lockstep",instance="a",link="east-west",cluster="west",topic="orders"}
        values: 2x50
      - series: lockstep_raft_leader{job="lockstep",instance="a"}
        values: 1x50
    promql_expr_test:
      - expr: max_over_time(lockstep:recovery_point:seconds[30d])
        eval_time: 40m
        exp_samples:
          - {labels: '{job="lockstep",link="east-west",cluster="west"}', value: 605}

  # No node is scraped for ten minutes.
  - interval: 1m
    input_series:
      - series: lockstep_mirror_lag_seconds{job="lockstep",instance="a",link="east-west",cluster="west",topic="idle"}
        values: 0x9 stale _x9 0x30
      - series: lockstep_mirror_lag_seconds{job="lockstep",instance="a",link="east-west",cluster="west",topic="orders"}
        values: 5x9 stale _x9 5x30
      - series: lockstep_mirror_topic_lag_known_partitions{job="lockstep",instance="a",link="east-west",cluster="west",topic="orders"}
        values: 2x9 stale _x9 2x30
      - series: lockstep_mirror_topic_partitions{job="lockstep",instance="a",link="east-west",cluster="west",topic="orders"}
        values: 2x9 stale _x9 2x30
      - series: lockstep_raft_leader{job="lockstep",instance="a"}
        values: 1x9 stale _x9 1x30
    promql_expr_test:
      - expr: max_over_time(lockstep:recovery_point:seconds[30d])
        eval_time: 40m
        exp_samples:
          - {labels: '{job="lockstep",link="east-west",cluster="west"}', value: 605}

  # The mirrors stop.
  - interval: 1m
    input_series:
      - series: lockstep_mirror_lag_seconds{job="lockstep",instance="a",link="east-west",cluster="west",topic="idle"}
        values: 0x9 stale
      - series: lockstep_mirror_lag_seconds{job="lockstep",instance="a",link="east-west",cluster="west",topic="orders"}
        values: 5x9 stale
      - series: lockstep_mirror_topic_lag_known_partitions{job="lockstep",instance="a",link="east-west",cluster="west",topic="orders"}
        values: 2x9 stale
      - series: lockstep_mirror_topic_partitions{job="lockstep",instance="a",link="east-west",cluster="west",topic="orders"}
        values: 2x9 stale
      - series: lockstep_raft_leader{job="lockstep",instance="a"}
        values: 1x50
    promql_expr_test:
      - expr: max_over_time(lockstep:recovery_point:seconds[30d])
        eval_time: 40m
        exp_samples:
          - {labels: '{job="lockstep",link="east-west",cluster="west"}', value: 5}
