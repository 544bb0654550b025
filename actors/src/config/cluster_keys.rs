//! The table of config keys of a registered cluster. The doc comment of each key is its help text for users.
//!
//! [`kafka::ClientConfig`] parses the client keys, and validates their values and their combinations.

use catalog::Cluster;
use kafka::config::{CLIENT_ID_DEFAULT, REQUEST_TIMEOUT_DEFAULT_MS};

use super::key::ValueType::{AnyText, Integer, SecretReference, Text, Unsupported};
use super::key::{DefaultValue, Key, Section, declare_keys};

/// The rate that mirroring always gets, regardless of client traffic (LV-3). A capacity cannot be lower.
pub const FLOOR_BYTES_PER_SECOND: u64 = 1024 * 1024;

declare_keys! {
    CLIENT_KEYS: "Client keys" {
        /// The brokers to connect to first, as `host:port`, separated by commas. Required.
        BOOTSTRAP_SERVERS = Key::new("bootstrap.servers", Text);
        /// The client id that is sent to the brokers.
        CLIENT_ID = Key::new("client.id", Text).with_default_text(CLIENT_ID_DEFAULT);
        /// The time to wait for a response, in milliseconds, from one second to ten minutes.
        REQUEST_TIMEOUT_MS = Key::new("request.timeout.ms", Text)
            .with_default(DefaultValue::Number(REQUEST_TIMEOUT_DEFAULT_MS as i64));
        /// `PLAINTEXT`, `SSL`, `SASL_PLAINTEXT` or `SASL_SSL`. Credentials and certificates that the protocol
        /// does not use are rejected.
        SECURITY_PROTOCOL = Key::new("security.protocol", Text).with_default_text("PLAINTEXT");
        /// `SCRAM-SHA-512`, `SCRAM-SHA-256` or `PLAIN`. Required with SASL.
        SASL_MECHANISM = Key::new("sasl.mechanism", Text);
        /// The SASL user name, or a reference to it. It requires `sasl.password`.
        SASL_USERNAME = Key::new("sasl.username", Text);
        /// The password of `sasl.username`.
        SASL_PASSWORD = Key::new("sasl.password", SecretReference);
        /// A JAAS line for `PlainLoginModule` or `ScramLoginModule`, instead of `sasl.username` and
        /// `sasl.password`.
        SASL_JAAS_CONFIG = Key::new("sasl.jaas.config", SecretReference);
        /// The trusted CA certificates in PEM, or a reference to them. By default the system's CAs are trusted.
        SSL_TRUSTSTORE_CERTIFICATES = Key::new("ssl.truststore.certificates", Text);
        /// The absolute path of a PEM file with the trusted CA certificates, instead of
        /// `ssl.truststore.certificates`.
        SSL_TRUSTSTORE_LOCATION = Key::new("ssl.truststore.location", Text);
        /// Only `PEM` is supported.
        SSL_TRUSTSTORE_TYPE = Key::new("ssl.truststore.type", Text);
        /// The client's unencrypted private key in PEM. It requires `ssl.keystore.certificate.chain`.
        SSL_KEYSTORE_KEY = Key::new("ssl.keystore.key", SecretReference);
        /// The client's certificate chain in PEM, leaf first, or a reference to it.
        SSL_KEYSTORE_CERTIFICATE_CHAIN = Key::new("ssl.keystore.certificate.chain", Text);
        /// The absolute path of one PEM file with the client's private key and certificate chain, instead of
        /// `ssl.keystore.key` and `ssl.keystore.certificate.chain`.
        SSL_KEYSTORE_LOCATION = Key::new("ssl.keystore.location", Text);
        /// Only `PEM` is supported.
        SSL_KEYSTORE_TYPE = Key::new("ssl.keystore.type", Text);
        /// `https` verifies the broker's host name. `none` or an empty value accepts any host name, and still
        /// verifies the certificate chain.
        SSL_ENDPOINT_IDENTIFICATION =
            Key::new("ssl.endpoint.identification.algorithm", AnyText).with_default_text("https");
        /// Always rejected, because PEM files have no store password.
        SSL_TRUSTSTORE_PASSWORD = Key::new("ssl.truststore.password", SecretReference);
        /// Always rejected, because PEM files have no store password.
        SSL_KEYSTORE_PASSWORD = Key::new("ssl.keystore.password", SecretReference);
        /// Always rejected, because encrypted private keys are not supported.
        SSL_KEY_PASSWORD = Key::new("ssl.key.password", SecretReference);
        /// OAUTHBEARER is not supported.
        OAUTH_TOKEN_ENDPOINT_URL = Key::new("sasl.oauthbearer.token.endpoint.url", Unsupported);
        /// OAUTHBEARER is not supported.
        OAUTH_CLIENT_ID = Key::new("sasl.oauthbearer.client.id", Unsupported);
        /// OAUTHBEARER is not supported.
        OAUTH_CLIENT_SECRET = Key::new("sasl.oauthbearer.client.secret", Unsupported);
        /// OAUTHBEARER is not supported.
        OAUTH_SCOPE = Key::new("sasl.oauthbearer.scope", Unsupported);
    }

    DESTINATION_KEYS: "Limits of a destination" {
        /// The maximum number of links that have this cluster as their destination. Each link has its own
        /// connections to every broker.
        LINKS_MAX = Key::integer(Cluster::LINKS_MAX_KEY, Cluster::LINKS_MAX_DEFAULT as i64, (1, 1_000)).live();
        /// The rate at which clients and mirrors together may write to the cluster. Mirrors use what the clients
        /// leave. Each byte counts once, regardless of the number of replicas. By default there is no limit.
        CAPACITY = Key::new(
            "throttle.capacity.bytes.per.second",
            Integer { min: FLOOR_BYTES_PER_SECOND as i64, max: i64::MAX },
        )
        .live();
    }
}

/// Returns every key of the table.
pub fn all() -> impl Iterator<Item = &'static Key> {
    SECTIONS.iter().flat_map(|section| section.keys)
}

/// The Kafka client keys that have no effect in Lockstep.
pub const WITHOUT_EFFECT: [&str; 43] = [
    "acks",
    "allow.auto.create.topics",
    "auto.commit.interval.ms",
    "auto.offset.reset",
    "batch.size",
    "buffer.memory",
    "check.crcs",
    "client.dns.lookup",
    "client.rack",
    "compression.type",
    "connections.max.idle.ms",
    "default.api.timeout.ms",
    "delivery.timeout.ms",
    "enable.auto.commit",
    "enable.idempotence",
    "exclude.internal.topics",
    "fetch.max.bytes",
    "fetch.max.wait.ms",
    "fetch.min.bytes",
    "group.id",
    "group.instance.id",
    "heartbeat.interval.ms",
    "interceptor.classes",
    "isolation.level",
    "key.deserializer",
    "key.serializer",
    "linger.ms",
    "max.block.ms",
    "max.in.flight.requests.per.connection",
    "max.partition.fetch.bytes",
    "max.poll.interval.ms",
    "max.poll.records",
    "max.request.size",
    "partition.assignment.strategy",
    "partitioner.class",
    "receive.buffer.bytes",
    "reconnect.backoff.max.ms",
    "reconnect.backoff.ms",
    "retries",
    "retry.backoff.ms",
    "send.buffer.bytes",
    "session.timeout.ms",
    "value.deserializer",
];
