//! The parameters that a seed generates before the run starts. They are printed first, so that a failure
//! shows its configuration.

mod display;
mod minimal;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use data_path::pipeline::credit::CreditLimits;

use catalog::Link;

use crate::env::clusters::{Side, UnreachableMode, VENDOR_CLUSTER_ID};
use crate::env::rng::SeededRng;
use crate::env::time::ClockRate;
use crate::faults::broker;
use crate::faults::cluster::ClusterOptions;
use crate::faults::fleet;
use crate::faults::machine::{self, MachineFault};
use crate::faults::plan::{self, FaultKind, ScheduledFault, TriggeredFault, UncleanElections};
use crate::model::memory_limits::MemoryLimits;
use crate::model::mirrors::{FOLLOW_LOG_START, START_OFFSET_KEY};
use crate::model::source_topic::{
    BATCH_BYTES_MAX, CompactionPlan, DeletedPrefix, RecordAge, SourceTopic, VALUE_BYTES_MAX,
};
use crate::scenarios::aimed;
use crate::scenarios::busy_destination::{self, BusyDestination};
use crate::scenarios::controller_loss;
use crate::scenarios::cuts;
use crate::scenarios::failback::{self, FailbackScenario};
use crate::scenarios::isolated_owner;
use crate::scenarios::leader_restart;
use crate::scenarios::many_gaps;
use crate::scenarios::ordered;
use crate::scenarios::profiles::{self, Case};
use crate::scenarios::refused_stop;
use crate::scenarios::relays;
use crate::scenarios::round_trip;
use crate::scenarios::scripted::{self, ScriptedScene};
use crate::scenarios::time_limits;
use crate::scenarios::topic_recreated;
use crate::scenarios::transitions::TransitionScenario;
use crate::workload::acl_admin::AclPlan;
use crate::workload::options::WorkloadOptions;
use crate::workload::promotions::StopPlan;
use crate::workload::transaction_plan::TransactionPlan;

/// Time for the operator, for producers and for faults; what follows is quiet.
const BUSY: RangeInclusive<u64> = 15..=45;

/// The fleet sizes to choose from.
const NODES: [u64; 10] = [1, 1, 3, 3, 3, 3, 3, 2, 3, 5];

/// The snapshot policies. The first is as in production, and the others make returning members need a snapshot.
const SNAPSHOTS: [(u64, u64); 4] = [(5_000, 1_000), (100, 20), (20, 5), (8, 1)];

/// Some fleets have more time: an unclean takeover of an unguarded partition takes half a minute.
const LONG_PERCENT: u64 = 30;
const EXTRA_BUSY_TIME: Duration = Duration::from_secs(40);

/// The shortest fault-free period at the end. In-flight requests may arrive for 12 s, and the ambiguity wait is 20 s.
const QUIET_MIN: Duration = Duration::from_secs(25);
/// The longest fault-free period. It exceeds the slowest recovery: a destination request on a connection that lost a
/// message (up to 30 s), the longest backoff (30 s), both again for the source, the ambiguity wait (20 s), and copying
/// the records.
const QUIET_MAX: Duration = Duration::from_secs(170);

/// The number of operator commands, besides those that create clusters and links.
const COMMANDS: RangeInclusive<u64> = 8..=40;

/// The one-way latency between any two hosts.
const LATENCY_MS: RangeInclusive<u64> = 5..=60;

/// The intervals at which a broker expires producer state. They are far below Kafka's default of ten minutes, so that
/// the state often expires between two in-flight requests.
const PRODUCER_CHECK_MS: [i64; 4] = [10, 50, 1_000, 20_000];

/// Percent of seeds in which acknowledged records may be lost, for either cluster.
const UNCLEAN_PERCENT: u64 = 12;

/// The percentage of seeds that hold some produce requests until the most harmful moment.
const HELD_REQUESTS_PERCENT: u64 = 50;

/// Percent of topics whose logs begin above zero: a mirror's prefix must be filled.
const DELETED_PREFIX_PERCENT: u64 = 40;

/// Percent of topics that are compacted, how many keys their records have, and how often each broker looks whether there
/// is something to compact.
const COMPACTED_PERCENT: u64 = 15;
const KEYS: RangeInclusive<u64> = 3..=60;
const COMPACTION_MS: [u64; 3] = [300, 2_000, 8_000];

/// Percent of topics whose records have the time of their append.
const APPEND_TIME_PERCENT: u64 = 15;

/// The non-default memory limits of a link and a partition. They are smaller than the data that a fetch waits for and
/// that the source has ready, but allow two fetches per destination broker.
const LINK_BYTES_MAX: [usize; 3] = [288 << 10, 512 << 10, 2 << 20];
const PARTITION_BYTES_MAX: [usize; 3] = [16 << 10, 64 << 10, 16 << 20];

/// `replica.fetch.response.max.bytes` of links, its default and the least that a link takes.
const RESPONSE_BYTES_MAX: [usize; 2] = [8 << 20, 64 << 10];
/// `replica.fetch.max.bytes`; a batch may be larger, and comes whole then.
const PARTITION_RESPONSE_BYTES_MAX: [u64; 3] = [1 << 20, 64 << 10, 32 << 10];
/// The values of `replica.fetch.wait.max.ms`. With little credit the wait is always short, because a waiting fetch
/// holds credit that others need.
const FETCH_WAIT_MAX_MS: [u64; 2] = [50, 500];

/// The percentage of seeds that do not coalesce batches.
const NO_COALESCING_PERCENT: u64 = 20;

/// The percentage of seeds with synced consumer groups.
const GROUPS_PERCENT: u64 = 50;
const GROUPS_MAX: u64 = 3;
pub const EVERY_GROUP: &str =
    r#"{"groupFilters":[{"name":"*","patternType":"LITERAL","filterType":"INCLUDE"}]}"#;

/// The percentages of seeds with a custom start offset, and with log start sync.
const STARTS_PERCENT: u64 = 25;
const LOG_START_SYNC_PERCENT: u64 = 30;
/// The percentages of seeds in which the link auto-creates mirrors, and in which the operator pauses it.
const AUTO_CREATE_PERCENT: u64 = 15;
const LINK_PAUSES_PERCENT: u64 = 20;
/// `gap.fill.markers.max`, where it isn't the default.
const MARKERS_MAX: [Option<u64>; 3] = [None, Some(0), Some(30)];
pub const EVERY_TOPIC: &str =
    r#"{"topicFilters":[{"name":"*","patternType":"LITERAL","filterType":"INCLUDE"}]}"#;
/// The start offset specs. The first timestamp lies before the run, and the second within it.
const STARTS: [&str; 4] = ["latest", "latest", "2025-12-31T00:00:00Z", "2026-01-01T00:00:20Z"];

#[derive(Clone, Debug)]
pub struct SimOptions {
    pub seed: u64,
    /// The number of nodes in the fleet.
    pub nodes: u64,
    /// The clock rate of each node.
    pub clock_rates: Vec<ClockRate>,
    /// The number of Raft entries between two snapshots, and the number kept after a snapshot.
    pub snapshot_policy: (u64, u64),
    pub busy: Duration,
    /// The shortest and longest time after the busy period. Within it, the run ends once it has converged.
    pub quiet: RangeInclusive<Duration>,
    pub latency_max: Duration,
    pub commands: u64,
    pub topics: Vec<SourceTopic>,
    /// `request.timeout.ms` of the product's clients.
    pub request_timeout_ms: u64,
    pub producer_check_ms: i64,
    pub compaction_every: Duration,
    /// The interval of the destination's log cleaner, if it runs.
    pub cleaning_every: Option<Duration>,
    /// The behaviour of the unreachable cluster.
    pub unreachable_mode: UnreachableMode,
    pub memory: MemoryLimits,
    /// The configs of the link between the clusters with data.
    pub link_configs: BTreeMap<String, String>,
    /// The operator sometimes pauses the link.
    pub pauses_link: bool,
    /// The source topic of each consumer group.
    pub groups: Vec<String>,
    /// The scheduled faults in time order.
    pub faults: Vec<ScheduledFault>,
    /// The faults that prefix fills trigger.
    pub prefix_triggers: Vec<TriggeredFault>,
    /// The faults that handovers trigger.
    pub handover_triggers: Vec<TriggeredFault>,
    pub stops: StopPlan,
    /// The transactions at the source.
    pub transactions: TransactionPlan,
    pub acls: Option<AclPlan>,
    pub failback: Option<FailbackScenario>,
    pub busy_destination: Option<BusyDestination>,
    pub time_limit: Option<time_limits::TimeLimitScenario>,
    pub script: Option<ScriptedScene>,
    pub transition: Option<TransitionScenario>,
    pub profile: Option<Case>,
    /// The number of relay processes. With none, nodes connect to the source directly.
    pub relay_processes: usize,
}

impl SimOptions {
    pub fn from_seed(seed: u64) -> Self {
        let reserved = [
            profiles::options_of,
            relays::options_of,
            round_trip::options_of,
            leader_restart::options_of,
            ordered::options_of,
            cuts::options_of,
            refused_stop::options_of,
            aimed::options_of,
            super::company::options_of,
            super::splits::options_of,
            super::time_limits::options_of,
        ];
        if let Some(options) = reserved.iter().find_map(|options_of| options_of(seed)) {
            return options;
        }
        let mut options = Self::without_scene(seed);
        many_gaps::apply_scenario(&mut options, &mut SeededRng::new(seed, "extra gap fills"));
        let options = busy_destination::apply_scenario(options, &mut SeededRng::new(seed, "a crowd"));
        let options = time_limits::apply_scenario(options, &mut SeededRng::new(seed, "time limits"));
        scripted::apply_scenario(options, &mut SeededRng::new(seed, "the exceeded scenes"))
    }

    /// Returns the random topics, commands and faults of a seed, before a scene replaces them.
    pub fn without_scene(seed: u64) -> Self {
        let mut rng = SeededRng::new(seed, "options");
        let mut fleet = SeededRng::new(seed, "fleet");
        let nodes = *fleet.pick(&NODES);
        let mut busy = Duration::from_secs(rng.between(BUSY));
        let unclean = UncleanElections {
            source: rng.percent(UNCLEAN_PERCENT),
            destination: rng.percent(UNCLEAN_PERCENT),
        };
        let memory = memory(&mut SeededRng::new(seed, "memory"));
        let mut options = Self {
            seed,
            nodes,
            clock_rates: Vec::new(),
            snapshot_policy: *SeededRng::new(seed, "snapshots").pick(&SNAPSHOTS),
            busy,
            quiet: QUIET_MIN..=QUIET_MAX,
            latency_max: Duration::from_millis(rng.between(LATENCY_MS)),
            commands: rng.between(COMMANDS),
            topics: (1..=rng.between(1..=4)).map(|number| topic(number, seed, &mut rng)).collect(),
            request_timeout_ms: *rng.pick(&[2_000, 5_000, 30_000]),
            producer_check_ms: *rng.pick(&PRODUCER_CHECK_MS),
            compaction_every: Duration::from_millis(*SeededRng::new(seed, "compaction").pick(&COMPACTION_MS)),
            cleaning_every: None,
            unreachable_mode: *rng.pick(&UnreachableMode::ALL),
            memory,
            link_configs: link_configs(memory, &mut SeededRng::new(seed, "link configs")),
            pauses_link: false,
            groups: Vec::new(),
            faults: plan::random_faults(&mut rng, busy, unclean),
            prefix_triggers: plan::random_prefix_triggers(&mut SeededRng::new(seed, "ambushes")),
            handover_triggers: Vec::new(),
            stops: StopPlan::default(),
            transactions: TransactionPlan::default(),
            acls: AclPlan::from_seed(seed, busy),
            failback: None,
            busy_destination: None,
            time_limit: None,
            script: None,
            transition: None,
            profile: None,
            relay_processes: 0,
        };
        options.generate_groups(&mut SeededRng::new(seed, "groups"));
        options.generate_start_offsets(&mut SeededRng::new(seed, "log starts"));
        options.generate_link_options(&mut SeededRng::new(seed, "the link itself"));
        if nodes > 1 {
            if fleet.percent(LONG_PERCENT) {
                busy += EXTRA_BUSY_TIME;
                options.busy = busy;
            }
            options.generate_fleet_faults(&mut fleet);
            options.handover_triggers =
                fleet::random_handover_triggers(&mut SeededRng::new(seed, "hand-overs"));
            let isolated = fleet::random_isolation(&mut SeededRng::new(seed, "isolation"), busy);
            options.faults.extend(isolated.filter(|_| nodes > 2));
        }
        let (rates, faults) =
            machine::random_clocks_and_faults(&mut SeededRng::new(seed, "machine"), busy, nodes);
        options.clock_rates = rates;
        options.faults.extend(faults);
        let mut held_rng = SeededRng::new(seed, "lurks");
        if held_rng.percent(HELD_REQUESTS_PERCENT) {
            options.faults.extend(plan::random_held_requests(&mut held_rng, busy));
        }
        options.faults.extend(broker::random_faults(&mut SeededRng::new(seed, "answers"), busy));
        options
            .faults
            .extend(broker::random_task_faults(&mut SeededRng::new(seed, "answers to tasks"), busy));
        options.faults.extend(machine::random_disk_damage(
            &mut SeededRng::new(seed, "damage"),
            options.busy,
            nodes,
            &options.faults,
        ));
        let topics: Vec<String> = options.topics.iter().map(|topic| topic.name.clone()).collect();
        options.stops = StopPlan::from_seed(seed, busy, &topics);
        // A stopped mirror gets its source's timestamp type. With `LogAppendTime`, the checks could not recognize the
        // records that clients then write.
        options.topics.iter_mut().for_each(|topic| topic.has_append_time &= !options.stops.has_clients);
        options.transactions = TransactionPlan::from_seed(seed, busy, &topics);
        options.transactions.configure(&mut options.link_configs);
        // Most mirrors of topics that are only compacted begin with markers, and some are trimmed.
        if let Some(markers_max) = SeededRng::new(seed, "beginnings").pick(&MARKERS_MAX) {
            options.link_configs.insert("gap.fill.markers.max".to_owned(), markers_max.to_string());
            // Under such a limit, a first copy writes tombstones. Only the scenario with many gaps waits for their cleaning.
            options.link_configs.entry("gap.fill".to_owned()).or_insert_with(|| "auto".to_owned());
        }
        if SeededRng::new(seed, "small batches").percent(NO_COALESCING_PERCENT) {
            options.link_configs.insert("batch.coalesce".to_owned(), "off".to_owned());
        }
        options.faults.extend(options.transactions.faults.iter().cloned());
        if let Some(AclPlan { configs, faults, .. }) = &options.acls {
            options.link_configs.extend(configs.clone());
            options.faults.extend(faults.iter().cloned());
        }
        options.generate_failback(&mut SeededRng::new(seed, "round trip"));
        options.faults.extend(broker::random_cluster_id_fault(
            &mut SeededRng::new(seed, "another cluster"),
            options.busy,
        ));
        isolated_owner::apply_scenario(&mut options, &mut SeededRng::new(seed, "alone"));
        topic_recreated::apply_scenario(&mut options, &mut SeededRng::new(seed, "a successor"));
        controller_loss::apply_scenario(
            &mut options,
            &mut SeededRng::new(seed, "a broker without its controller"),
        );
        options.faults.sort_by_key(|fault| fault.at);
        options
    }

    /// Returns the options of one cluster.
    pub fn cluster(&self, side: Side) -> ClusterOptions {
        let markers = match side {
            Side::Source => self.transactions.markers,
            Side::Destination => self.stops.markers,
        };
        let case = self.profile.filter(|case| case.side == side);
        let id = if case.is_none_or(Case::has_kafka_cluster_id) { side.spec().id } else { VENDOR_CLUSTER_ID };
        let profile = case.map(Case::profile).unwrap_or_default();
        ClusterOptions { seed: self.seed, id, profile, producer_check_ms: self.producer_check_ms, markers }
    }

    /// Returns the configs with which the operator registers each cluster.
    pub fn client_configs(&self) -> BTreeMap<String, String> {
        let idle = self.profile.and_then(Case::idle_limit_ms).map(|ms| ("connections.max.idle.ms", ms));
        let configs = idle.into_iter().chain([("request.timeout.ms", self.request_timeout_ms)]);
        configs.map(|(key, ms)| (key.to_owned(), ms.to_string())).collect()
    }

    /// Returns the options of the producers and consumers.
    pub fn workload(&self) -> WorkloadOptions {
        let failback = self.failback.clone();
        WorkloadOptions {
            seed: self.seed,
            busy: self.busy,
            topics: self.topics.clone(),
            groups: self.groups.clone(),
            stops: self.stops.clone(),
            transactions: self.transactions.clone(),
            on_producer_done: Arc::new(move |topic, now| {
                if let Some(failback) = failback.as_ref().filter(|failback| failback.topic.name == topic) {
                    failback.producer_is_done(now);
                }
            }),
        }
    }

    /// Returns true if the failed-back topic must hold every acknowledged record.
    pub fn failback_is_lossless(&self) -> bool {
        self.failback.as_ref().is_some_and(FailbackScenario::was_promoted)
            || self.transition.is_some_and(TransitionScenario::failback_is_lossless)
    }

    pub fn damages_a_disk(&self) -> bool {
        self.faults
            .iter()
            .any(|fault| matches!(fault.kind, FaultKind::Machine(MachineFault::DamagedDisk { .. })))
    }

    fn generate_groups(&mut self, rng: &mut SeededRng) {
        if !rng.percent(GROUPS_PERCENT) {
            return;
        }
        let names: Vec<String> = self.topics.iter().map(|topic| topic.name.clone()).collect();
        self.sync_groups((0..rng.between(1..=GROUPS_MAX)).map(|_| rng.pick(&names).clone()).collect());
    }

    /// Adds one synced consumer group for each of these source topics.
    pub fn sync_groups(&mut self, topics: Vec<String>) {
        self.groups = topics;
        let synced = [
            ("consumer.offset.sync.enable", "true".to_owned()),
            ("consumer.offset.group.filters", EVERY_GROUP.to_owned()),
        ];
        self.link_configs.extend(synced.map(|(key, value)| (key.to_owned(), value)));
    }

    fn generate_start_offsets(&mut self, rng: &mut SeededRng) {
        if rng.percent(STARTS_PERCENT) {
            self.link_configs.insert(START_OFFSET_KEY.to_owned(), (*rng.pick(&STARTS)).to_owned());
        }
        if rng.percent(LOG_START_SYNC_PERCENT) {
            self.link_configs.insert(FOLLOW_LOG_START.to_owned(), "true".to_owned());
        }
    }

    fn generate_link_options(&mut self, rng: &mut SeededRng) {
        if rng.percent(AUTO_CREATE_PERCENT) {
            self.link_configs.insert(Link::AUTO_CREATE_KEY.to_owned(), "true".to_owned());
            self.link_configs.insert("auto.create.mirror.topics.filters".to_owned(), EVERY_TOPIC.to_owned());
        }
        self.pauses_link = rng.percent(LINK_PAUSES_PERCENT);
    }

    /// May add a failback, if the seed stops mirrors and they hold all of their sources' records.
    fn generate_failback(&mut self, rng: &mut SeededRng) {
        let holds_all = !self.link_configs.contains_key(START_OFFSET_KEY)
            && !self.link_configs.contains_key(Link::AUTO_CREATE_KEY);
        if self.stops.commands_percent == 0 || !holds_all {
            return;
        }
        let topic = topic(0, self.seed, rng);
        self.failback = FailbackScenario::random(rng, self.busy, topic);
        if let Some(FailbackScenario { topic, quiet_from, .. }) = &self.failback {
            self.topics.push(topic.clone());
            self.stops.quiet_from.insert(topic.name.clone(), *quiet_from);
            self.busy += failback::EXTRA_BUSY_TIME;
        }
    }

    fn generate_fleet_faults(&mut self, fleet: &mut SeededRng) {
        let kinds = self.faults.iter_mut().map(|fault| &mut fault.kind);
        for kind in kinds.chain(self.prefix_triggers.iter_mut().map(|trigger| &mut trigger.kind)) {
            kind.set_target_node(fleet.next());
        }
        self.faults.extend(fleet::random_faults(fleet, self.busy, self.nodes));
        self.faults.sort_by_key(|fault| fault.at);
    }
}

fn memory(rng: &mut SeededRng) -> MemoryLimits {
    let credit = if rng.percent(50) {
        CreditLimits {
            link_bytes_max: *rng.pick(&LINK_BYTES_MAX),
            partition_bytes_max: *rng.pick(&PARTITION_BYTES_MAX),
            ..CreditLimits::default()
        }
    } else {
        CreditLimits::default()
    };
    MemoryLimits { credit, response_bytes_max: *rng.pick(&RESPONSE_BYTES_MAX) }
}

fn link_configs(memory: MemoryLimits, rng: &mut SeededRng) -> BTreeMap<String, String> {
    let set = |key: &str, value: String| (key.to_owned(), value);
    let has_default_credit = memory.credit == CreditLimits::default();
    let waits = if has_default_credit { &FETCH_WAIT_MAX_MS[..] } else { &FETCH_WAIT_MAX_MS[..1] };
    BTreeMap::from([
        set("replica.fetch.response.max.bytes", memory.response_bytes_max.to_string()),
        set("replica.fetch.max.bytes", rng.pick(&PARTITION_RESPONSE_BYTES_MAX).to_string()),
        set("replica.fetch.wait.max.ms", rng.pick(waits).to_string()),
    ])
}

/// Generates one source topic. Some properties use their own random streams, so that they do not shift the
/// others.
fn topic(number: u64, seed: u64, rng: &mut SeededRng) -> SourceTopic {
    let mut later = SeededRng::new(seed, &format!("topic {number}"));
    let lost = DeletedPrefix { batches: *later.pick(&[0, 3, 30]), percent: later.between(0..=100) };
    let lost = later.percent(DELETED_PREFIX_PERCENT).then_some(lost);
    let replication = *rng.pick(&[1, 1, 2, 3, 3]);
    let mut topic = SourceTopic {
        name: format!("topic-{number}"),
        partitions: rng.between(1..=3) as i32,
        replication,
        in_sync_min: replication.min(*rng.pick(&[1, 1, 2])),
        age: *rng.pick(&RecordAge::ALL),
        is_idempotent: rng.percent(60),
        pause: Duration::from_millis(rng.between(20..=1_500)),
        preloaded_max: *rng.pick(&[0, 3, 40]),
        batch_bytes_max: *later.pick(&BATCH_BYTES_MAX),
        value_bytes_max: VALUE_BYTES_MAX,
        deleted_prefix: lost,
        has_append_time: later.percent(APPEND_TIME_PERCENT),
        compacted: None,
    };
    if later.percent(COMPACTED_PERCENT) {
        // If records could not be deleted, the prefix would be filled with one marker per offset.
        let deletes = later.percent(50) || topic.deleted_prefix.is_some();
        topic.compacted = Some(CompactionPlan { keys: later.between(KEYS), deletes, overwritten_batches: 0 });
        // Old records would be compacted at once, before the simulation observes them.
        topic.age = RecordAge::Fresh;
    }
    topic
}
