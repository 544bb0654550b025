//! The topic configs that Lockstep copies from the source, and those that it holds at a fixed value.

/// The topic configs that follow the source regardless of the link's configs.
pub const ALWAYS: [&str; 2] = ["cleanup.policy", "max.message.bytes"];

/// The topic configs that follow the source by default.
pub const SYNCED: [&str; 9] = [
    "cleanup.policy",
    "max.message.bytes",
    "retention.ms",
    "retention.bytes",
    "delete.retention.ms",
    "min.compaction.lag.ms",
    "max.compaction.lag.ms",
    "segment.bytes",
    "segment.ms",
];

const MAX_TIMESTAMP_BOUND: &str = "9223372036854775807";

/// The held configs: the values that a mirror topic needs while it is mirrored, so that brokers store the
/// same bytes. These are the keys of Kafka 3.6 and later.
pub const HELD: [(&str, &str); 5] = [
    ("compression.type", "producer"),
    ("message.timestamp.type", "CreateTime"),
    ("message.timestamp.before.max.ms", MAX_TIMESTAMP_BOUND),
    ("message.timestamp.after.max.ms", MAX_TIMESTAMP_BOUND),
    ("unclean.leader.election.enable", "false"),
];

/// The single timestamp bound that brokers before Kafka 3.6 have in place of the two bounds.
pub const BOUND_BEFORE_3_6: (&str, &str) = ("message.timestamp.difference.max.ms", MAX_TIMESTAMP_BOUND);

/// The patterns of the topic configs that are never synced, because their values depend on the brokers that
/// host the topic. A leading `*` matches any text.
pub const NEVER_SYNCED: [&str; 2] = ["min.insync.replicas", "*.replication.throttled.replicas"];

/// Returns the keys of all held configs, for brokers of any version.
pub(crate) fn held_keys() -> impl Iterator<Item = &'static str> {
    HELD.iter().map(|(key, _)| *key).chain([BOUND_BEFORE_3_6.0])
}

/// Returns true if a topic config matches [`NEVER_SYNCED`].
pub fn is_never_synced(key: &str) -> bool {
    NEVER_SYNCED
        .iter()
        .any(|pattern| pattern.strip_prefix('*').map_or(key == *pattern, |end| key.ends_with(end)))
}
