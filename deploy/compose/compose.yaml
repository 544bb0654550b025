# A trial setup for one machine: two single-broker Kafka clusters and three Lockstep nodes. Create the join
# secret, the wrapping key, the certificate and the API keys first, as described in ../README.md.

x-kafka: &kafka
  image: apache/kafka:4.1.1
  restart: unless-stopped
  healthcheck:
    test: ["CMD", "/opt/kafka/bin/kafka-broker-api-versions.sh", "--bootstrap-server", "localhost:9092"]
    interval: 10s
    timeout: 10s
    retries: 12

x-broker: &broker
  KAFKA_NODE_ID: "1"
  KAFKA_LOG_DIRS: /var/lib/kafka/data
  KAFKA_PROCESS_ROLES: broker,controller
  KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
  KAFKA_CONTROLLER_QUORUM_VOTERS: 1@localhost:9093
  KAFKA_INTER_BROKER_LISTENER_NAME: INSIDE
  KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: INSIDE:PLAINTEXT,OUTSIDE:PLAINTEXT,CONTROLLER:PLAINTEXT
  KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: "1"
  KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR: "1"
  KAFKA_TRANSACTION_STATE_LOG_MIN_ISR: "1"
  KAFKA_SHARE_COORDINATOR_STATE_TOPIC_REPLICATION_FACTOR: "1"
  KAFKA_SHARE_COORDINATOR_STATE_TOPIC_MIN_ISR: "1"

x-node: &node
  image: lockstep:0.6.0-dev
  build:
    context: ../..
    dockerfile: deploy/container/Containerfile
  # A node that cannot join yet is restarted. There is no `depends_on`, because after a full stop the first
  # node also needs the others for a majority.
  restart: unless-stopped
  stop_grace_period: 30s
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  secrets: [join-token, secret-key, health-key]
  healthcheck:
    test: ["CMD", "/usr/bin/lockstep", "status", "--api-key", "file:/run/secrets/health-key"]
    interval: 10s
    timeout: 5s
    retries: 12

x-settings: &settings
  LOCKSTEP_DATA_DIR: /var/lib/lockstep
  LOCKSTEP_LISTEN: 0.0.0.0:7780
  # A folder is mounted instead of single files, so that the nodes see a file that is replaced.
  LOCKSTEP_TLS_CERT: /etc/lockstep/api/tls.crt
  LOCKSTEP_TLS_KEY: /etc/lockstep/api/tls.key
  LOCKSTEP_API_KEYS_FILE: /etc/lockstep/api/keys
  LOCKSTEP_PEER_LISTEN: 0.0.0.0:7781
  LOCKSTEP_METRICS_LISTEN: 0.0.0.0:7782
  LOCKSTEP_JOIN_TOKEN_FILE: /run/secrets/join-token
  LOCKSTEP_SECRET_KEY_FILE: /run/secrets/secret-key
  # Mount the files for `file:` references in this folder.
  LOCKSTEP_SECRETS_ALLOW: /etc/lockstep/secrets
  LOCKSTEP_TOKEN_ENDPOINTS_ALLOW: none
  # The CLI reads these two variables, in the health check and under `docker compose exec`.
  LOCKSTEP_URL: https://localhost:7780
  LOCKSTEP_CA_FILE: /etc/lockstep/api/tls.crt

services:
  east:
    <<: *kafka
    environment:
      <<: *broker
      CLUSTER_ID: yKnYp4LZWd2v7b2-0TbMWA
      KAFKA_LISTENERS: INSIDE://:9092,OUTSIDE://:19092,CONTROLLER://:9093
      KAFKA_ADVERTISED_LISTENERS: INSIDE://east:9092,OUTSIDE://localhost:19092
    ports: ["127.0.0.1:19092:19092"]
    volumes: ["east:/var/lib/kafka/data"]

  west:
    <<: *kafka
    environment:
      <<: *broker
      CLUSTER_ID: YthYivytVk-uNQ9-cvx6sA
      KAFKA_LISTENERS: INSIDE://:9092,OUTSIDE://:29092,CONTROLLER://:9093
      KAFKA_ADVERTISED_LISTENERS: INSIDE://west:9092,OUTSIDE://localhost:29092
    ports: ["127.0.0.1:29092:29092"]
    volumes: ["west:/var/lib/kafka/data"]

  lockstep-1:
    <<: *node
    environment:
      <<: *settings
      LOCKSTEP_NODE_NAME: lockstep-1
      LOCKSTEP_ADVERTISE: lockstep-1:7781
      # With an empty volume, this node creates a fleet only if both other nodes confirm that they have none.
      LOCKSTEP_BOOTSTRAP: "true"
      LOCKSTEP_BOOTSTRAP_PEERS: lockstep-2:7781,lockstep-3:7781
    ports: ["127.0.0.1:17780:7780", "127.0.0.1:17782:7782"]
    volumes: ["lockstep-1:/var/lib/lockstep", "./secrets/api:/etc/lockstep/api:ro"]

  lockstep-2:
    <<: *node
    environment:
      <<: *settings
      LOCKSTEP_NODE_NAME: lockstep-2
      LOCKSTEP_ADVERTISE: lockstep-2:7781
      LOCKSTEP_JOIN: lockstep-1:7781,lockstep-3:7781
    ports: ["127.0.0.1:27780:7780", "127.0.0.1:27782:7782"]
    volumes: ["lockstep-2:/var/lib/lockstep", "./secrets/api:/etc/lockstep/api:ro"]

  lockstep-3:
    <<: *node
    environment:
      <<: *settings
      LOCKSTEP_NODE_NAME: lockstep-3
      LOCKSTEP_ADVERTISE: lockstep-3:7781
      LOCKSTEP_JOIN: lockstep-1:7781,lockstep-2:7781
    ports: ["127.0.0.1:37780:7780", "127.0.0.1:37782:7782"]
    volumes: ["lockstep-3:/var/lib/lockstep", "./secrets/api:/etc/lockstep/api:ro"]

volumes:
  east:
  west:
  lockstep-1:
  lockstep-2:
  lockstep-3:

secrets:
  join-token:
    file: ./secrets/join-token
  secret-key:
    file: ./secrets/secret-key
  health-key:
    file: ./secrets/health-key
