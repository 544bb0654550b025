//! The config keys of other programs: alternative names of Lockstep's keys, and keys that have no effect.
//!
//! A key that [`cluster_keys`](super::cluster_keys) or [`link_keys`](super::link_keys) declares takes
//! precedence over these lists.

/// The names that librdkafka or newer Java clients use, each with the name under which Lockstep stores the key.
pub const ALIASES: &[(&str, &str)] = &[
    ("metadata.broker.list", "bootstrap.servers"),
    ("sasl.mechanisms", "sasl.mechanism"),
    ("sasl.oauthbearer.assertion.jwt.template.file", "sasl.oauthbearer.assertion.template.file"),
    ("sasl.oauthbearer.client.credentials.client.id", "sasl.oauthbearer.client.id"),
    ("sasl.oauthbearer.client.credentials.client.secret", "sasl.oauthbearer.client.secret"),
    ("schema.registry.ssl.ca.location", "schema.registry.ssl.truststore.location"),
    ("schema.registry.ssl.certificate.location", "schema.registry.ssl.keystore.certificate.chain"),
    ("schema.registry.ssl.key.location", "schema.registry.ssl.keystore.key"),
    ("ssl.ca.location", "ssl.truststore.location"),
    ("ssl.ca.pem", "ssl.truststore.certificates"),
    ("ssl.certificate.location", "ssl.keystore.certificate.chain"),
    ("ssl.certificate.pem", "ssl.keystore.certificate.chain"),
    ("ssl.key.location", "ssl.keystore.key"),
    ("ssl.key.pem", "ssl.keystore.key"),
];

/// The aliases whose value is a path, although their stored key takes the content of the file or a reference.
pub const PATH_ALIASES: [&str; 4] = [
    "schema.registry.ssl.certificate.location",
    "schema.registry.ssl.key.location",
    "ssl.certificate.location",
    "ssl.key.location",
];

/// The other keys of Kafka's Java producer, consumer and admin client, separated by whitespace.
const JAVA: &str = "
    acks allow.auto.create.topics auto.commit.interval.ms auto.include.jmx.reporter auto.offset.reset
    batch.size bootstrap.controllers buffer.memory check.crcs client.dns.lookup
    compression.gzip.level compression.lz4.level compression.type compression.zstd.level
    default.api.timeout.ms default.list.key.serde.inner default.list.key.serde.type
    default.list.value.serde.inner default.list.value.serde.type delivery.timeout.ms enable.auto.commit
    enable.idempotence enable.metrics.push exclude.internal.topics fetch.max.bytes fetch.max.wait.ms
    fetch.min.bytes group.id group.instance.id group.protocol group.remote.assignor heartbeat.interval.ms
    interceptor.classes internal.leave.group.on.close internal.throw.on.fetch.stable.offset.unsupported
    isolation.level key.deserializer key.serializer linger.ms max.block.ms
    max.in.flight.requests.per.connection max.partition.fetch.bytes max.poll.interval.ms max.poll.records
    max.request.size metadata.max.age.ms metadata.max.idle.ms metadata.recovery.rebootstrap.trigger.ms
    metadata.recovery.strategy metric.reporters metrics.num.samples metrics.recording.level
    metrics.sample.window.ms partition.assignment.strategy partitioner.adaptive.partitioning.enable
    partitioner.availability.timeout.ms partitioner.class partitioner.ignore.keys rebalance.timeout.ms
    receive.buffer.bytes reconnect.backoff.max.ms reconnect.backoff.ms retries retry.backoff.max.ms
    retry.backoff.ms sasl.client.callback.handler.class sasl.kerberos.kinit.cmd
    sasl.kerberos.min.time.before.relogin sasl.kerberos.ticket.renew.jitter
    sasl.kerberos.ticket.renew.window.factor sasl.login.class
    sasl.login.refresh.buffer.seconds sasl.login.refresh.min.period.seconds
    sasl.login.refresh.window.factor sasl.login.refresh.window.jitter sasl.login.retry.backoff.max.ms
    sasl.login.retry.backoff.ms sasl.oauthbearer.clock.skew.seconds sasl.oauthbearer.expected.audience
    sasl.oauthbearer.expected.issuer sasl.oauthbearer.jwks.endpoint.refresh.ms
    sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms sasl.oauthbearer.jwks.endpoint.retry.backoff.ms
    sasl.oauthbearer.jwks.endpoint.url sasl.oauthbearer.scope.claim.name sasl.oauthbearer.sub.claim.name
    security.providers send.buffer.bytes session.timeout.ms socket.connection.setup.timeout.max.ms
    socket.connection.setup.timeout.ms ssl.cipher.suites ssl.engine.factory.class ssl.keymanager.algorithm
    ssl.provider ssl.secure.random.implementation ssl.trustmanager.algorithm transaction.timeout.ms
    transactional.id value.deserializer value.serializer";

/// The other keys in librdkafka's `CONFIGURATION.md`, separated by whitespace.
const LIBRDKAFKA: &str = "
    api.version.fallback.ms api.version.request api.version.request.timeout.ms auto.commit.enable
    batch.num.messages broker.address.family broker.address.ttl broker.version.fallback builtin.features
    compression.codec compression.level consume.callback.max.messages coordinator.query.interval.ms debug
    delivery.report.only.error enable.auto.offset.store enable.gapless.guarantee enable.partition.eof
    enable.random.seed enable.sasl.oauthbearer.unsecure.jwt enable.ssl.certificate.verification
    enabled_events fetch.error.backoff.ms fetch.message.max.bytes fetch.queue.backoff.ms fetch.wait.max.ms
    group.protocol.type internal.termination.signal log.connection.close log.queue log.thread.name log_level
    max.in.flight message.copy.max.bytes message.max.bytes message.send.max.retries message.timeout.ms
    offset.store.method offset.store.path offset.store.sync.interval.ms partitioner plugin.library.paths
    produce.offset.report queue.buffering.backpressure.threshold queue.buffering.max.kbytes
    queue.buffering.max.messages queue.buffering.max.ms queued.max.messages.kbytes queued.min.messages
    queuing.strategy receive.message.max.bytes reconnect.backoff.jitter.ms request.required.acks
    sasl.oauthbearer.config
    sasl.oauthbearer.metadata.authentication.type sasl.oauthbearer.method socket.blocking.max.ms
    socket.keepalive.enable socket.max.fails socket.nagle.disable socket.receive.buffer.bytes
    socket.send.buffer.bytes socket.timeout.ms ssl.ca.certificate.stores ssl.crl.location ssl.curves.list
    ssl.engine.id ssl.engine.location ssl.providers ssl.sigalgs.list statistics.interval.ms
    sticky.partitioning.linger.ms topic.blacklist topic.metadata.propagation.max.ms
    topic.metadata.refresh.fast.cnt topic.metadata.refresh.fast.interval.ms
    topic.metadata.refresh.interval.ms topic.metadata.refresh.sparse";

/// The keys that tune the brokers of Confluent's Cluster Linking, separated by whitespace.
const LINK_TUNING: &str = "
    link.fetcher.flow.control num.cluster.link.fetchers remote.link.connection.mode replica.fetch.backoff.ms
    replica.socket.receive.buffer.bytes replica.socket.timeout.ms reverse.connection.setup.timeout.ms";

/// The beginnings of keys that belong to other programs that share a client's file, such as serializers.
pub const FOREIGN_PREFIXES: &[&str] = &[
    "admin.",
    "application.",
    "auto.register.schemas",
    "basic.auth.",
    "bearer.auth.",
    "confluent.",
    "key.converter",
    "key.subject.",
    "ksql.",
    "local.",
    "metrics.context.",
    "producer.",
    "schema.registry.",
    "specific.avro.",
    "spring.",
    "use.latest.",
    "value.converter",
    "value.subject.",
];

/// Returns the keys of Kafka clients and of Cluster Linking that are ignored unless a table declares them.
pub fn without_effect() -> impl Iterator<Item = &'static str> {
    [JAVA, LIBRDKAFKA, LINK_TUNING].into_iter().flat_map(str::split_whitespace)
}
