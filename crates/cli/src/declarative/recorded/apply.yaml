clusters:
- name: east
  configs:
    bootstrap.servers: [127.0.0.1:18306, 127.0.0.1:18307]
- name: west
  configs:
    bootstrap.servers: 127.0.0.1:18309
    security.protocol: SASL_PLAINTEXT
    sasl.mechanism: PLAIN
    sasl.username: 007
    sasl.password: {from_env: WEST_SASL_PASSWORD}
---
links:
- name: east-west
  source: east
  destination: west
  configs:
    batch.coalesce: off
    cluster.link.prefix: east.
    consumer.offset.sync.enable: true
    consumer.offset.sync.ms: 5000
    consumer.offset.group.filters:
      groupFilters:
      - {name: app-, patternType: PREFIXED, filterType: INCLUDE}
  mirrors:
  - a
  - {topic: b, state: active, mirror_topic: east.b2, replication_factor: 3, configs: {retention.ms: -1}}
  - {topic: c, state: paused}
  - {topic: d, state: promoted}
  - {topic: e, state: failed-over}
  - {topic: f, state: stopped}
- name: own-source
  destination: west
  configs: {bootstrap.servers: 127.0.0.1:18308}
