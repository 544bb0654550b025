//! The table of link config keys. The doc comment of each key is its help text for users.
//!
//! The catalog reads a few of these keys itself, so it defines their names. A link that does not name a
//! registered source also accepts the client keys in [`cluster_keys`](super::cluster_keys).
//!
//! The catalog adds the [`catalog::defaults`] to a link's configs. For those keys, this table declares the value that a link
//! of version 0.5.0 keeps.

use std::collections::BTreeMap;

use catalog::{Link, schemas};

use super::cluster_keys::REGISTRY_KEYS;
use super::key::{AUTO, DefaultValue, Key, Section, Update, ValueType, declare_keys};

/// The values of `gap.fill`. The first one is the default.
pub const GAP_FILL_METHODS: [&str; 6] =
    ["auto", "control", "record", "cleaner", catalog::fillers::FIRST_COPY, "fail"];

/// The prefix of stored configs that hold a setting as a client spelled it. Only the API reads them.
pub const SPELLING_PREFIX: &str = "confluent.spelling.";

const KIB: i64 = 1024;
const MIB: i64 = 1024 * KIB;
const HOUR_MS: i64 = 3_600_000;
const ONE_SECOND_TO_ONE_DAY: (i64, i64) = (1_000, 24 * HOUR_MS);

declare_keys! {
    GENERAL_KEYS: "Source and mode" {
        /// The name of the registered cluster that is the link's source. Without this key, the link needs its
        /// own client keys, at least `bootstrap.servers`.
        SOURCE_CLUSTER = Key::new("source.cluster", ValueType::Text).immutable();
        /// `BIDIRECTIONAL` also creates the link in the opposite direction, so that topics can swap roles. It
        /// requires `source.cluster`, and excludes `cluster.link.prefix` and `acl.sync.mode=mirror`.
        LINK_MODE = Key::one_of(Link::MODE_KEY, &Link::MODES).immutable();
        /// `INBOUND` is accepted if the source has a relay. Only the source's `connection.relay` decides the route.
        CONNECTION_MODE = Key::one_of("connection.mode", &["OUTBOUND", "INBOUND"]).immutable();
        /// The prefix that is added to a source topic's name to form the name of its mirror topic.
        TOPIC_PREFIX = Key::new(Link::PREFIX_KEY, ValueType::TopicPrefix).immutable();
        /// Denies writes on running mirrors to each other principal that is granted them. It needs an authorizer, and
        /// DESCRIBE and ALTER on the destination cluster. A mirror's stop removes the ACLs.
        MIRROR_READ_ONLY = Key::boolean(Link::READ_ONLY_KEY, false).live();
        /// Makes a promotion deny all writes to its source topics once they are quiet, unless its request says otherwise.
        /// It needs an authorizer, and DESCRIBE and ALTER on the source cluster. With a prefix, the default is false.
        PROMOTION_BLOCK_WRITES = Key::boolean(Link::BLOCK_WRITES_KEY, true).live();
        /// Pauses the link. A paused link mirrors and syncs nothing.
        PAUSED = Key::boolean(Link::PAUSED_KEY, false).live();
        /// Keeps a record of the link at its destination, from which `link recover` rebuilds it after the loss of all
        /// nodes.
        RECOVERY_RECORD_ENABLE = Key::boolean(Link::RECOVERY_RECORD_KEY, false);
    }

    NEW_MIRROR_KEYS: "New mirrors" {
        /// Creates a mirror for each source topic that matches `auto.create.mirror.topics.filters`.
        AUTO_CREATE_ENABLE = Key::boolean(Link::AUTO_CREATE_KEY, false).live();
        /// The source topics that are mirrored automatically. Without filters, no topic is selected.
        AUTO_CREATE_FILTERS = Key::new(Link::AUTO_CREATE_FILTERS_KEY, ValueType::TopicFilters).live();
        /// The time for which the copy of a deleted source topic stays at the destination, but at least
        /// `deletion.delay.ms`. With -1, it stays for ever.
        DELETED_TOPIC_RETENTION_MS = Key::integer("deleted.topic.retention.ms", -1, (-1, i64::MAX)).live();
        /// The largest percentage of the link's topics whose copies may expire together. A larger deletion may be an
        /// accident.
        DELETED_TOPIC_MAX_PERCENT = Key::integer("deleted.topic.delete.max.percent", 50, (1, 100)).live();
        /// Skips the heartbeats and checkpoints of MirrorMaker 2, which are recognised by their records, and mirrors the
        /// topics of Kafka Connect even if their names start with `__`. `--exclude-topics` then keeps the exclusions
        /// that `--all` has written for known tools.
        AUTO_CREATE_DETECT_TOOLS = Key::boolean(Link::DETECT_TOOLS_KEY, false).live();
        /// Lets patterns select topics that are mirrors of this fleet, unless that closes a loop or another link brings the
        /// same records to the destination.
        AUTO_CREATE_CHAINED = Key::boolean(Link::CHAINED_KEY, false).live();
        /// The position at which a new mirror starts: the source's log start, its last stable offset, or the
        /// first record at or after a time. A change does not affect existing mirrors. `latest` applies only to the
        /// topics that exist when it is set, and later topics are mirrored whole.
        START_OFFSET =
            Key::new(Link::START_OFFSET_KEY, ValueType::StartOffset).with_default_text("earliest").live();
        /// The replication factor of the topics that the link creates or restores. `source` takes the source topic's,
        /// as far as the destination has brokers, and never less than the destination's default. A number also accepts existing mirrors that have at least as many replicas.
        REPLICATION_FACTOR = Key::new(Link::REPLICAS_KEY, ValueType::ReplicationFactor).live();
    }

    DATA_KEYS: "Fetching and appending" {
        /// The maximum number of bytes for one partition in a fetch response. With `auto`, each partition gets
        /// an even share of the response, and at least 1 MiB.
        FETCH_MAX_BYTES = Key::new("replica.fetch.max.bytes", ValueType::IntegerOrAuto { min: KIB, max: 64 * MIB })
            .with_default_text(AUTO);
        /// The maximum size of a fetch response. With the default value, the responses of a distant source grow to
        /// as much as 32 MiB while the round trip limits the rate.
        FETCH_RESPONSE_MAX_BYTES =
            Key::integer("replica.fetch.response.max.bytes", 8 * MIB, (64 * KIB, 64 * MIB));
        /// The number of bytes that a source broker waits for before it responds to a fetch.
        FETCH_MIN_BYTES = Key::integer("replica.fetch.min.bytes", 1, (1, i32::MAX as i64));
        /// The longest time that a source broker waits for `replica.fetch.min.bytes`. While both keys have their
        /// defaults, a link with more than 5,000 partitions waits up to three times as long.
        FETCH_WAIT_MAX_MS = Key::integer("replica.fetch.wait.max.ms", 500, (0, 30_000));
        /// With `auto`, small batches that are already waiting are merged into one. Offsets, keys, values,
        /// timestamps and headers do not change. With `off`, batches are never merged.
        BATCH_COALESCE = Key::one_of("batch.coalesce", &["auto", "off"]);
        /// The method that fills offsets without a record, such as those left by transactions and compaction.
        /// `control` writes transaction markers, which consumers do not see, and `auto` does the same. `record`
        /// writes empty records with the header `__lockstep.filler`. `cleaner` writes tombstones that consumers
        /// see until the destination's log cleaner removes them, and means `control` on a topic that is not
        /// compacted. `first-copy` uses `cleaner` for the backlog of a new compacted mirror if markers would be slow,
        /// and `control` otherwise. `fail` fails the partition at a gap.
        GAP_FILL = Key::one_of("gap.fill", &GAP_FILL_METHODS);
        /// The upper limit of a mirror topic's `segment.ms` until a later record has rolled the segments that hold
        /// fillers of `gap.fill=cleaner`. A follower cleans them only after that roll.
        GAP_FILL_CLEANER_SEGMENT_MS = Key::integer("gap.fill.cleaner.segment.ms", 600_000, (1_000, i64::MAX)).live();
        /// The maximum number of offsets before a partition's first record that are filled with markers, for a
        /// topic that is only compacted, has been open to consumers, or to which a group at the destination
        /// subscribes. More offsets need filler records, which are much faster and are deleted afterwards.
        /// `gap.fill=first-copy` also counts markers as slow if the gaps of a partition's backlog have more offsets
        /// than this.
        GAP_FILL_MARKERS_MAX = Key::integer("gap.fill.markers.max", 1_000_000, (0, i64::MAX)).live();
        /// A new mirror topic has only one replica during its first copy if that saves at least this time, because its
        /// markers then need no replication. The link is not PROTECTED until the other replicas are in sync. -1 turns
        /// this off, also for a running copy.
        GAP_FILL_SINGLE_REPLICA_MS = Key::integer(Link::SINGLE_REPLICA_KEY, HOUR_MS, (-1, i64::MAX)).live();
        /// The way to fill the offsets before a partition's first record while a group at the destination
        /// subscribes to the topic, or once the topic has been open to consumers. `auto` writes markers up to
        /// `gap.fill.markers.max`, and otherwise holds the partition. `record` accepts that consumers receive empty
        /// records with the header `__lockstep.filler`, and the tombstones of `gap.fill=first-copy`.
        GAP_FILL_PREFIX = Key::one_of("gap.fill.prefix", &["auto", "record"]).live();
    }

    THROTTLE_KEYS: "Throttling" {
        /// Slows mirroring down when it would delay the clients that write to the destination.
        CLIENT_WRITES_FIRST = Key::boolean("throttle.client.writes.first", true).live();
        /// Slows the reading of backlogs down when it would delay the source's clients. A link may always read as fast
        /// as its topics grow.
        SOURCE_CLIENTS_FIRST = Key::boolean("throttle.source.clients.first", true).live();
        /// The link's maximum write rate, for all nodes together. It also paces the reading of backlogs. By default
        /// there is no limit.
        THROUGHPUT_MAX =
            Key::new("throughput.max.bytes.per.second", ValueType::Integer { min: KIB, max: i64::MAX }).live();
    }

    AVAILABILITY_KEYS: "Availability and metadata" {
        /// The interval between two availability checks of the source and the destination.
        AVAILABILITY_CHECK_MS = Key::integer("availability.check.ms", 5_000, (100, HOUR_MS));
        /// The number of consecutive failed checks after which a cluster counts as unavailable.
        AVAILABILITY_FAILURE_THRESHOLD =
            Key::integer("availability.check.consecutive.failure.threshold", 3, (1, 1_000));
        /// The maximum age of cached metadata. It determines how soon new partitions and topics are noticed. Unless
        /// you set it, a link with more than 5,000 partitions uses 1 ms per partition, up to 30 s.
        METADATA_MAX_AGE_MS = Key::integer("metadata.max.age.ms", 5_000, (100, HOUR_MS));
        /// The time for which a topic may be missing from either cluster before its mirror fails.
        RETRY_TIMEOUT_MS = Key::integer("cluster.link.retry.timeout.ms", 300_000, ONE_SECOND_TO_ONE_DAY);
    }

    TOPIC_SYNC_KEYS: "Topic config and log start sync" {
        /// The topic configs that are copied from the source, in addition to those that are always synced. The item
        /// `others` copies the further configs of Apache Kafka that a topic sets itself, and raises `min.insync.replicas`
        /// to the source's, as far as that leaves one replica to spare.
        TOPIC_CONFIG_SYNC_INCLUDE = Key::new(Link::TOPIC_CONFIGS_KEY, ValueType::TopicConfigs)
            .with_default(DefaultValue::SyncedTopicConfigs)
            .live();
        /// The interval between two rounds of the topic config sync. Unless the key is set, a link with more than
        /// 333 mirrors waits 15 ms for each mirror, and at most 60 s.
        TOPIC_CONFIG_SYNC_MS = Key::integer("topic.config.sync.ms", 5_000, ONE_SECOND_TO_ONE_DAY).live();
        /// How long a mirror keeps what its source deletes through a shorter retention, another cleanup policy,
        /// DeleteRecords or a recreated topic. Until then, `link rescue` can bring it back. A change also moves the
        /// deadlines of the deletions that are waiting.
        DELETION_DELAY_MS =
            Key::integer(Link::DELETION_DELAY_KEY, catalog::delay::DELAY_DEFAULT_MS, (0, 365 * 24 * HOUR_MS)).live();
        /// With `delayed`, a deletion that the source's retention does not explain follows after `deletion.delay.ms`,
        /// if the mirror's retention is synced. With `true`, a mirror follows every move of the source's log start
        /// within seconds, but keeps the records that a consumer group at the destination has not consumed yet.
        /// With `false`, it follows none.
        LOG_START_SYNC_ENABLE = Key::one_of(Link::LOG_START_KEY, &["false", "true", catalog::delay::DELAYED]).live();
        /// Works like `log.start.offset.sync.enable=true`, but only for the repartition topics of Kafka Streams, which have
        /// no retention limit.
        PURGE_SYNC_ENABLE = Key::boolean(Link::PURGE_SYNC_KEY, false).live();
    }

    OFFSET_SYNC_KEYS: "Consumer offset sync" {
        /// Copies the committed offsets of the groups that match `consumer.offset.group.filters`.
        OFFSET_SYNC_ENABLE = Key::boolean(Link::OFFSET_SYNC_KEY, false).live();
        /// The consumer groups to sync, by their id at the source. Only their offsets in mirrored topics are copied.
        OFFSET_GROUP_FILTERS = Key::new(Link::GROUP_FILTERS_KEY, ValueType::GroupFilters).live();
        /// The interval between two rounds of the offset sync. While a link of thousands of topics gains hundreds more,
        /// a shorter interval grows to at most 5 s. Unless the key is set, a link with more than 5,000 partitions has
        /// a round every 1.5 to 4 s, and checks unchanged groups at the destination every 20 to 80 s instead of 10 s.
        /// While its mirrors are set up or stopped, its rounds can be up to 20 s apart.
        OFFSET_SYNC_MS = Key::integer("consumer.offset.sync.ms", 1_000, ONE_SECOND_TO_ONE_DAY).live();
        /// `keep-destination` keeps every offset that another client has committed on a mirror. `no-rewind` keeps it only
        /// if it is ahead of the source's, and `source` always overwrites it with the source's offset.
        OFFSET_SYNC_POLICY =
            Key::one_of(Link::OFFSET_POLICY_KEY, &["no-rewind", "source", "keep-destination"]).live();
        /// Also copies the offsets that the synced groups commit on a mirror to its source topic. It needs READ on
        /// the groups at the source, and a source without a relay.
        OFFSET_SYNC_BACK_ENABLE = Key::boolean("consumer.offset.sync.back.enable", false).live();
        /// With `partition`, each partition and each group's offsets stop at their own moment in a failover. With
        /// `ordered`, offsets wait until all mirrors of the link have the records that were written before them, so
        /// that a group repeats work instead of skipping it. The offset sync then runs at least every 5 s.
        /// With `transactional`, a failover of the whole link also keeps each transaction whole, with its offsets.
        /// Only the topics with transactions are staged for that.
        FAILOVER_CONSISTENCY =
            Key::one_of(Link::CONSISTENCY_KEY, &["partition", Link::ORDERED, Link::TRANSACTIONAL]).live();
        /// With `transactional`, how long a failover may take to write the rest of its cut. After that, the mirrors stop
        /// where they are, and the result is not consistent.
        CUT_TIMEOUT_MS = Key::integer("failover.cut.timeout.ms", 90_000, ONE_SECOND_TO_ONE_DAY).live();
        /// With `transactional`, the most bytes that the staging topics hold for the mirrors. If a backlog exceeds
        /// them, the link has no cut until its mirrors have caught up.
        STAGING_MAX_BYTES = Key::integer("failover.staging.max.bytes", 1024 * MIB, (MIB, i64::MAX)).live();
        /// Adds `cluster.link.prefix` to group ids at the destination. It requires that key.
        GROUP_PREFIX_ENABLE = Key::boolean(Link::GROUP_PREFIX_KEY, false).immutable();
    }

    ACL_SYNC_KEYS: "ACL sync" {
        /// Copies the ACLs that match `acl.filters`.
        ACL_SYNC_ENABLE = Key::boolean(Link::ACL_SYNC_KEY, false).live();
        /// The ACLs to sync, by their resource names at the source. Without filters, no ACL is selected.
        ACL_FILTERS = Key::new("acl.filters", ValueType::AclFilters).live();
        /// The interval between two rounds of the ACL sync. Unless the key is set, a link with more than 5,000
        /// partitions waits 10 to 40 s, depending on its size, after a round that found nothing to change.
        ACL_SYNC_MS = Key::integer("acl.sync.ms", 5_000, ONE_SECOND_TO_ONE_DAY).live();
        /// The destination ACLs that are deleted when the source does not have them. `owned` deletes only those
        /// that Lockstep wrote, `mirror` deletes all that match the filters, and `additive` deletes none.
        ACL_SYNC_MODE = Key::one_of("acl.sync.mode", &["owned", "mirror", "additive"]).live();
        /// The largest percentage of the link's ACLs that may be deleted at once. Without the key, there
        /// is a limit of 50 only if the source's list is empty or has lost Lockstep's own grants.
        ACL_DELETE_MAX_PERCENT = Key::new("acl.sync.delete.max.percent", ValueType::Integer { min: 1, max: 100 }).live();
        /// `at-stop` withholds an ACL that allows a user to write to, alter or delete a mirror topic until the mirror
        /// stops. `copy` copies it like any other ACL.
        ACL_WRITE_ON_MIRRORS = Key::one_of("acl.sync.write.on.mirrors", &["at-stop", "copy"]).live();
        /// The principals by which the brokers know Lockstep, so that the sync does not lock Lockstep out. Set
        /// it if Lockstep authenticates with a certificate, or if the brokers have principal mapping rules.
        ACL_OWN_PRINCIPALS = Key::new("acl.sync.own.principals", ValueType::Principals).live();
        /// Declares that the destination has `allow.everyone.if.no.acl.found=false`. Brokers hide that value from a
        /// super user, and the sync then holds back some ACLs. An answer of the brokers takes precedence.
        ACL_DESTINATION_CLOSED = Key::boolean("acl.sync.destination.closed", false).live();
        /// The principals that may read the mirrors although the source refuses them. Lockstep denies any other such
        /// reader, also without the ACL sync. `User:*` accepts everybody. The key grants nothing.
        ACL_ACCEPTED_READERS = Key::new(Link::ACCEPTED_READERS_KEY, ValueType::Principals).live();
        /// The principals whose lost access, missing login or write grant on a mirror does not lower the protection.
        /// `User:*` accepts everybody. The key grants nothing.
        ACL_ACCEPTED_DIFFERENCES = Key::new(Link::ACCEPTED_DIFFERENCES_KEY, ValueType::StrictPrincipals).live();
    }

    SCHEMA_SYNC_KEYS: "Schema sync" {
        /// Copies the source's schemas to the destination's registry under the same ids. Both clusters need
        /// `schema.registry.url`.
        SCHEMA_SYNC_ENABLE = Key::boolean(schemas::SYNC_ENABLE_KEY, false).live();
        /// The subjects to sync, by their names at the source. Without this key, all subjects are selected.
        SCHEMA_SUBJECT_FILTERS = Key::new("schema.sync.subject.filters", ValueType::SubjectFilters).live();
        /// When the destination's subjects become writable. With `link`, the whole context waits for the link's last
        /// mirror. With `topic`, a subject moves with its topic, local applications can register throughout, and a link
        /// that names no context copies all of them.
        SCHEMA_RELEASE = Key::one_of(catalog::schema_scope::RELEASE_KEY, &["link", catalog::schema_scope::BY_TOPIC]).live();
        /// The interval between two passes of the schema sync.
        SCHEMA_SYNC_MS = Key::integer("schema.sync.ms", 2_000, (100, 24 * HOUR_MS)).live();
        /// The context of the destination's registry that receives the schemas, instead of the context of its address.
        SCHEMA_CONTEXT = Key::new(schemas::CONTEXT_KEY, ValueType::SchemaContext).live();
        /// The context of the source's registry that is copied, instead of the context of its address.
        SCHEMA_SOURCE_CONTEXT = Key::new(schemas::SOURCE_CONTEXT_KEY, ValueType::SchemaContext).live();
        /// The most requests that the sync sends to each registry in a second.
        SCHEMA_REQUEST_RATE = Key::integer("schema.sync.requests.per.second", 100, (1, 10_000)).live();
    }
}

/// Returns true if a link with the configs `after` follows its source's deletions sooner.
pub fn is_delay_lowered(before: &BTreeMap<String, String>, after: &BTreeMap<String, String>) -> bool {
    DELETION_DELAY_MS.number(after) < DELETION_DELAY_MS.number(before)
}

/// Returns every key of the table.
pub fn all() -> impl Iterator<Item = &'static Key> {
    SECTIONS.iter().flat_map(|section| section.keys)
}

/// Returns true if a change of the link config `name` applies without restarting the link.
pub fn applies_without_restart(name: &str) -> bool {
    name.starts_with(SPELLING_PREFIX)
        || all().chain(REGISTRY_KEYS.keys).any(|key| key.name == name && key.update == Update::Live)
}

/// Returns true if the link config `name` is fixed when a link is created.
pub fn is_immutable(name: &str) -> bool {
    all().any(|key| key.name == name && key.update == Update::Never)
}
