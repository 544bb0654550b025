//! The tables of known config keys, with the default and the validation rule of each key.
//!
//! Keys for features that this version lacks are listed too, so that the error can say that they are
//! unsupported.

use actors::clusters::temporary_cleanup_policy;
use actors::config::defaults;
use actors::config::link::{self, GapFill};
use actors::lifecycle::auto_create;
use actors::lifecycle::start_offset::{self, StartOffsetSpec};
use actors::sync::acls::filters::AclFilters;
use actors::sync::acls::settings as acls;
use actors::sync::filters::Filters;
use actors::sync::group_offsets::settings as offsets;
use actors::sync::log_starts;
use actors::throttle::governor;
use actors::throttle::pacer;
use catalog::{Cluster, Link};
use kafka::config::{CLIENT_ID_DEFAULT, REQUEST_TIMEOUT_DEFAULT_MS};

use super::defaults::{AUTO, DefaultValue};
use crate::api::error::{ApiError, ApiResult};
use crate::api::names::check_prefix;

/// Names the registered cluster that is the link's source.
pub const SOURCE_CLUSTER: &str = "source.cluster";

/// The validation rule for a key's value.
#[derive(Clone, Copy)]
enum Rule {
    Text,
    Integer {
        min: i64,
        max: i64,
    },
    /// An integer, or [`AUTO`].
    IntegerOrAuto {
        min: i64,
        max: i64,
    },
    /// Any text. An empty value is valid and has a meaning of its own.
    AnyText,
    /// A comma-separated list of the topic configs to sync from the source. An empty list selects none.
    TopicConfigs,
    OneOf(&'static [&'static str]),
    /// Consumer group filters, as JSON.
    GroupFilters,
    /// ACL filters, as JSON.
    AclFilters,
    /// Principals, separated by semicolons.
    Principals,
    /// Topic filters, as JSON.
    TopicFilters,
    /// The start offset of new mirrors.
    Start,
    /// A prefix for topic names.
    TopicPrefix,
    /// A reference to a secret (`file:` or `env:`). Literal secrets are rejected, because the catalog is not
    /// encrypted at rest.
    Reference,
    /// The only value that this version supports.
    Only(&'static str),
    Unsupported,
}

pub struct Key {
    pub name: &'static str,
    default: Option<DefaultValue>,
    rule: Rule,
}

const fn supported(name: &'static str, default: Option<&'static str>, rule: Rule) -> Key {
    match default {
        Some(text) => with_default(name, DefaultValue::Text(text), rule),
        None => Key { name, default: None, rule },
    }
}

const fn with_default(name: &'static str, default: DefaultValue, rule: Rule) -> Key {
    Key { name, default: Some(default), rule }
}

const fn integer(name: &'static str, default: i64, min: i64, max: i64) -> Key {
    with_default(name, DefaultValue::Number(default), Rule::Integer { min, max })
}

const fn only(name: &'static str, value: &'static str) -> Key {
    supported(name, Some(value), Rule::Only(value))
}

const fn unsupported(name: &'static str) -> Key {
    Key { name, default: None, rule: Rule::Unsupported }
}

const MIB: i64 = 1024 * 1024;
const HOUR_MS: i64 = 3_600_000;

/// The Kafka client keys of a registered cluster or of a link's source. The Kafka client validates most of
/// the values.
pub static CLIENT_KEYS: [Key; 23] = [
    supported("bootstrap.servers", None, Rule::Text),
    supported("client.id", Some(CLIENT_ID_DEFAULT), Rule::Text),
    with_default("request.timeout.ms", DefaultValue::Number(REQUEST_TIMEOUT_DEFAULT_MS as i64), Rule::Text),
    supported("security.protocol", Some("PLAINTEXT"), Rule::Text),
    supported("sasl.mechanism", None, Rule::Text),
    supported("sasl.jaas.config", None, Rule::Reference),
    supported("sasl.username", None, Rule::Text),
    supported("sasl.password", None, Rule::Reference),
    unsupported("sasl.oauthbearer.token.endpoint.url"),
    unsupported("sasl.oauthbearer.client.id"),
    unsupported("sasl.oauthbearer.client.secret"),
    unsupported("sasl.oauthbearer.scope"),
    supported("ssl.truststore.certificates", None, Rule::Text),
    supported("ssl.truststore.location", None, Rule::Text),
    supported("ssl.truststore.type", None, Rule::Text),
    supported("ssl.truststore.password", None, Rule::Reference),
    supported("ssl.keystore.key", None, Rule::Reference),
    supported("ssl.keystore.location", None, Rule::Text),
    supported("ssl.keystore.type", None, Rule::Text),
    supported("ssl.keystore.password", None, Rule::Reference),
    supported("ssl.keystore.certificate.chain", None, Rule::Text),
    supported("ssl.key.password", None, Rule::Reference),
    supported("ssl.endpoint.identification.algorithm", Some("https"), Rule::AnyText),
];

/// The keys of a registered cluster other than its client keys.
pub static CLUSTER_KEYS: [Key; 2] = [
    integer(Cluster::LINKS_MAX_KEY, Cluster::LINKS_MAX_DEFAULT as i64, 1, LINKS_MAX),
    supported(
        governor::CAPACITY,
        None,
        Rule::Integer { min: governor::FLOOR_BYTES_PER_SECOND as i64, max: i64::MAX },
    ),
];

/// The highest configurable number of links per cluster. Each link has its own connections to every broker.
const LINKS_MAX: i64 = 1_000;

/// The keys of a link. The ranges are those that the data plane accepts.
pub static LINK_KEYS: [Key; 36] = [
    supported(SOURCE_CLUSTER, None, Rule::Text),
    integer(
        "availability.check.consecutive.failure.threshold",
        defaults::AVAILABILITY_FAILURES_MAX as i64,
        1,
        1_000,
    ),
    integer("availability.check.ms", defaults::AVAILABILITY_CHECK_MS as i64, 100, HOUR_MS),
    integer("metadata.max.age.ms", defaults::METADATA_MAX_AGE_MS as i64, 100, HOUR_MS),
    // By default each partition gets an even share of a response, and at least 1 MiB.
    supported("replica.fetch.max.bytes", Some(AUTO), Rule::IntegerOrAuto { min: 1024, max: 64 * MIB }),
    integer("replica.fetch.min.bytes", defaults::FETCH_MIN_BYTES as i64, 1, i32::MAX as i64),
    integer(
        "replica.fetch.response.max.bytes",
        defaults::FETCH_RESPONSE_BYTES_MAX as i64,
        64 * 1024,
        64 * MIB,
    ),
    integer("replica.fetch.wait.max.ms", defaults::FETCH_WAIT_MAX_MS as i64, 0, 30_000),
    supported(Link::AUTO_CREATE_KEY, Some("false"), Rule::OneOf(&["true", "false"])),
    supported(Link::PAUSED_KEY, Some("false"), Rule::OneOf(&["true", "false"])),
    only("connection.mode", "OUTBOUND"),
    supported(Link::GROUP_PREFIX_KEY, Some("false"), Rule::OneOf(&["true", "false"])),
    supported(Link::MODE_KEY, Some(Link::MODES[0]), Rule::OneOf(&Link::MODES)),
    supported(acls::FILTERS, None, Rule::AclFilters),
    supported(
        acls::DELETE_MAX_PERCENT,
        Some(acls::DELETE_MAX_PERCENT_DEFAULT),
        Rule::Integer { min: 1, max: 100 },
    ),
    supported(acls::ENABLE, Some("false"), Rule::OneOf(&["true", "false"])),
    supported(acls::MODE, Some(acls::MODES[0]), Rule::OneOf(&acls::MODES)),
    integer(acls::MS, defaults::ACL_SYNC_MS as i64, 1_000, 24 * HOUR_MS),
    supported(acls::OWN_PRINCIPALS, None, Rule::Principals),
    supported(
        acls::WRITE_ON_MIRRORS,
        Some(acls::WRITES_ON_MIRRORS[0]),
        Rule::OneOf(&acls::WRITES_ON_MIRRORS),
    ),
    supported(auto_create::FILTERS, None, Rule::TopicFilters),
    supported(link::COALESCE, Some(link::COALESCE_VALUES[0]), Rule::OneOf(&link::COALESCE_VALUES)),
    supported(Link::PREFIX_KEY, None, Rule::TopicPrefix),
    integer("cluster.link.retry.timeout.ms", defaults::TOPIC_MISSING_MAX_MS as i64, 1_000, 24 * HOUR_MS),
    supported(offsets::FILTERS, None, Rule::GroupFilters),
    supported(offsets::ENABLE, Some("false"), Rule::OneOf(&["true", "false"])),
    integer(offsets::MS, defaults::OFFSET_SYNC_MS as i64, 1_000, 24 * HOUR_MS),
    supported(offsets::POLICY, Some(offsets::POLICIES[0]), Rule::OneOf(&offsets::POLICIES)),
    supported(GapFill::KEY, Some(GapFill::VALUES[0]), Rule::OneOf(&GapFill::VALUES)),
    integer(temporary_cleanup_policy::MARKERS_MAX, defaults::PREFIX_MARKERS_MAX, 0, i64::MAX),
    supported(log_starts::ENABLE, Some("false"), Rule::OneOf(&["true", "false"])),
    supported(start_offset::KEY, Some("earliest"), Rule::Start),
    supported(pacer::CLIENTS_FIRST, Some("true"), Rule::OneOf(&["true", "false"])),
    supported(pacer::CAP, None, Rule::Integer { min: 1_024, max: i64::MAX }),
    with_default("topic.config.sync.include", DefaultValue::SyncedTopicConfigs, Rule::TopicConfigs),
    integer("topic.config.sync.ms", defaults::TOPIC_CONFIG_SYNC_MS as i64, 1_000, 24 * HOUR_MS),
];

/// The keys that are fixed when a link is created. A different value requires a new link.
pub const IMMUTABLE: [&str; 5] =
    [SOURCE_CLUSTER, Link::PREFIX_KEY, Link::GROUP_PREFIX_KEY, "connection.mode", Link::MODE_KEY];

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

/// Returns true for a topic config that is never synced, because its value depends on the brokers that host
/// the topic.
fn is_never_synced(topic_config: &str) -> bool {
    topic_config == "min.insync.replicas" || topic_config.ends_with(".replication.throttled.replicas")
}

impl Key {
    /// Returns the value that has the same effect as leaving the key unset.
    pub fn default(&self) -> Option<String> {
        self.default.map(DefaultValue::text)
    }

    /// Returns true if `value` is equivalent to leaving the key unset. Such a value is not stored, so that
    /// nodes of earlier versions never read it.
    pub fn is_unset_by(&self, value: &str) -> bool {
        matches!(self.rule, Rule::IntegerOrAuto { .. }) && value.eq_ignore_ascii_case(AUTO)
    }

    pub fn check(&self, value: &str) -> ApiResult<()> {
        let problem = match self.rule {
            Rule::Text if value.is_empty() => "must not be empty".to_owned(),
            Rule::Text | Rule::AnyText => return Ok(()),
            Rule::TopicConfigs => match value.split(',').map(str::trim).find(|key| is_never_synced(key)) {
                None => return Ok(()),
                Some(key) => format!(
                    "'{key}' is never synced from the source, because it depends on the destination's \
                     brokers; remove it from the list"
                ),
            },
            Rule::OneOf(values) if values.iter().any(|known| value.eq_ignore_ascii_case(known)) => {
                return Ok(());
            }
            Rule::OneOf(values) => format!("must be one of: {}", values.join(", ")),
            Rule::GroupFilters => match Filters::parse_groups(value) {
                Ok(_) => return Ok(()),
                Err(problem) => problem,
            },
            Rule::AclFilters => match AclFilters::parse(value) {
                Ok(_) => return Ok(()),
                Err(problem) => problem,
            },
            Rule::Principals => match acls::principals(value) {
                Ok(_) => return Ok(()),
                Err(problem) => problem,
            },
            Rule::TopicFilters => match Filters::parse_topics(value) {
                Ok(_) => return Ok(()),
                Err(problem) => problem,
            },
            Rule::Start => match StartOffsetSpec::parse(value) {
                Ok(_) => return Ok(()),
                Err(problem) => problem,
            },
            Rule::TopicPrefix => return check_prefix(self.name, value),
            Rule::Reference if ["file:/", "env:"].iter().any(|form| value.starts_with(form)) => return Ok(()),
            Rule::Reference => {
                "this version does not store secrets; use file:/PATH or env:NAME, which is read for each \
                 new connection"
                    .to_owned()
            }
            Rule::Integer { min, max } => match value.parse::<i64>() {
                Ok(number) if (min..=max).contains(&number) => return Ok(()),
                _ => format!("must be an integer from {min} to {max}"),
            },
            Rule::IntegerOrAuto { .. } if self.is_unset_by(value) => return Ok(()),
            Rule::IntegerOrAuto { min, max } => match value.parse::<i64>() {
                Ok(number) if (min..=max).contains(&number) => return Ok(()),
                _ => format!("must be an integer from {min} to {max}, or {AUTO}"),
            },
            Rule::Only(only) if value.eq_ignore_ascii_case(only) => return Ok(()),
            Rule::Only(only) => format!("this version supports only '{only}'; omit the key"),
            Rule::Unsupported => "is not supported in this version; omit the key".to_owned(),
        };
        Err(ApiError::invalid(self.name, problem))
    }
}
