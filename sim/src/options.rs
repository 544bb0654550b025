//! What a seed draws before anything runs. Printed first, so that a failure says what world it was.

mod bare;
mod display;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use actors::credit::CreditLimits;

use catalog::Link;

use crate::acls::Acls;
use crate::alone;
use crate::answer_faults;
use crate::chance::Chance;
use crate::clusters::Mood;
use crate::crowd::{self, Crowd};
use crate::cut_off;
use crate::faults::{self, Ambush, Fault, Kind, Unclean};
use crate::fleet_faults;
use crate::late;
use crate::machine_faults::{self, OfMachine};
use crate::mirrors::{FOLLOW_LOG_START, START};
use crate::round_trip::{self, RoundTrip};
use crate::stops::Stops;
use crate::successor;
use crate::time::Rate;
use crate::transactions::Transactions;
use crate::transitions::Scene;

/// Time for the operator, for producers and for faults; what follows is quiet.
const BUSY: RangeInclusive<u64> = 15..=45;

/// Mostly three.
const NODES: [u64; 10] = [1, 1, 3, 3, 3, 3, 3, 2, 3, 5];

/// As in production, and so that members that were away are sent a snapshot.
const SNAPSHOTS: [(u64, u64); 4] = [(5_000, 1_000), (100, 20), (20, 5), (8, 1)];

/// Some fleets have more time: an unclean takeover of an unguarded partition takes half a minute.
const LONG_PERCENT: u64 = 30;
const LONGER: Duration = Duration::from_secs(40);

/// Without faults, at the end, at least: what was under way may still arrive for 12 s, and the product
/// waits for 20 s where it is in doubt.
const QUIET_MIN: Duration = Duration::from_secs(25);
/// And at most: longer than the slowest thing that must then come right. That is a request to the destination
/// on a connection that lost a message (30 s at most), then the longest wait before the next look (30 s), both
/// again for the source, then the ambiguity wait (20 s), then the records themselves.
const QUIET_MAX: Duration = Duration::from_secs(170);

/// Commands of the operator, beside those that found clusters and links.
const COMMANDS: RangeInclusive<u64> = 8..=40;

/// One way, between any two hosts.
const LATENCY_MS: RangeInclusive<u64> = 5..=60;

/// How soon a broker notices that it may forget a producer. Kafka's default is ten minutes; between two
/// requests in flight it happens seldom then, and often here.
const PRODUCER_CHECK_MS: [i64; 4] = [10, 50, 1_000, 20_000];

/// Percent of seeds in which acknowledged records may be lost, for either cluster.
const UNCLEAN_PERCENT: u64 = 12;

/// Percent of seeds in which produce requests come when they do most harm, now and then.
const LURKS_PERCENT: u64 = 50;

/// Percent of topics whose logs begin above zero: a mirror's prefix must be filled.
const HIGH_PERCENT: u64 = 40;

/// Percent of topics that are compacted, how many keys their records have, and how often each broker looks whether there
/// is something to compact.
const COMPACTED_PERCENT: u64 = 15;
const KEYS: RangeInclusive<u64> = 3..=60;
const COMPACTION_MS: [u64; 3] = [300, 2_000, 8_000];

/// Percent of topics whose records have the time of their append.
const APPEND_TIME_PERCENT: u64 = 15;

/// The size of a source topic's batches, at most. The largest that a producer here writes has some 21 KB;
/// the less a filler batch may hold, the longer a fill lasts.
const BATCH_BYTES_MAX: [u64; 3] = [32_768, 32_768, 1_048_588];

/// Of a record, mostly.
pub const VALUE_BYTES_MAX: u64 = 600;

/// What a link may hold in memory, and what a partition, where they aren't as in production. Smaller than
/// what a fetch waits for and what its source has ready; large enough for two fetches a destination broker.
const LINK_BYTES_MAX: [usize; 3] = [288 << 10, 512 << 10, 2 << 20];
const PARTITION_BYTES_MAX: [usize; 3] = [16 << 10, 64 << 10, 16 << 20];

/// `replica.fetch.response.max.bytes` of links, its default and the least that a link takes.
const RESPONSE_BYTES_MAX: [usize; 2] = [8 << 20, 64 << 10];
/// `replica.fetch.max.bytes`; a batch may be larger, and comes whole then.
const PARTITION_RESPONSE_BYTES_MAX: [u64; 3] = [1 << 20, 64 << 10, 32 << 10];
/// `replica.fetch.wait.max.ms`. Where little credit is shared, fetches that wait for data keep others from
/// theirs: it is always short there.
const FETCH_WAIT_MAX_MS: [u64; 2] = [50, 500];

/// In so many seeds of a hundred no batches are joined.
const APART_PERCENT: u64 = 20;

/// In so many seeds of a hundred there are consumer groups, and they are synced.
const GROUPS_PERCENT: u64 = 50;
const GROUPS_MAX: u64 = 3;
const EVERY_GROUP: &str = r#"{"groupFilters":[{"name":"*","patternType":"LITERAL","filterType":"INCLUDE"}]}"#;

/// In so many seeds of a hundred mirrors begin elsewhere than their sources, and lose what those delete.
const STARTS_PERCENT: u64 = 25;
const FOLLOWS_PERCENT: u64 = 30;
/// In so many a link makes mirrors by itself, and in so many people pause it.
const MAKES_MIRRORS_PERCENT: u64 = 15;
const LINK_PAUSES_PERCENT: u64 = 20;
/// `gap.fill.markers.max`, where it isn't the default.
const MARKERS_MAX: [Option<u64>; 3] = [None, Some(0), Some(30)];
const EVERY_TOPIC: &str = r#"{"topicFilters":[{"name":"*","patternType":"LITERAL","filterType":"INCLUDE"}]}"#;
/// The second is before anything runs, the third within the run.
const STARTS: [&str; 4] = ["latest", "latest", "2025-12-31T00:00:00Z", "2026-01-01T00:00:20Z"];

/// How old a partition's records are when they are sent. The destination's brokers forget the producer of
/// records older than a day.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Age {
    Fresh,
    Old,
    /// Either, batch by batch.
    Mixed,
    /// Fresh until this time and old afterwards.
    FreshUntil(Duration),
}

impl Age {
    pub const ALL: [Age; 3] = [Age::Fresh, Age::Old, Age::Mixed];
}

#[derive(Clone, Debug)]
pub struct SourceTopic {
    pub name: String,
    pub partitions: i32,
    pub replication: i16,
    pub in_sync_min: i16,
    pub age: Age,
    /// Producers with a producer id of their own.
    pub is_idempotent: bool,
    /// Between a producer's bursts, on average.
    pub pause: Duration,
    /// Batches in each of its partitions before anything runs, at most.
    pub preloaded_max: u64,
    pub batch_bytes_max: u64,
    pub value_bytes_max: u64,
    /// What each of its partitions has lost before anything runs, where its logs begin above zero.
    pub lost: Option<Lost>,
    /// Its brokers give each batch the time of its append.
    pub has_append_time: bool,
    pub compacted: Option<Compacted>,
}

/// Of a topic that is compacted at the source. At the destination nothing is.
#[derive(Clone, Copy, Debug)]
pub struct Compacted {
    /// Its records have so many.
    pub keys: u64,
    /// `cleanup.policy` is `compact,delete`.
    pub deletes: bool,
}

/// The beginning of a log that is gone.
#[derive(Clone, Copy, Debug)]
pub struct Lost {
    /// So many batches of many small records, and then of what was preloaded so many hundredths: their end
    /// may lie inside a batch.
    pub batches: u64,
    pub percent: u64,
}

/// What bounds the memory of a link.
#[derive(Clone, Copy, Debug)]
pub struct Memory {
    pub credit: CreditLimits,
    pub response_bytes_max: usize,
}

#[derive(Clone, Debug)]
pub struct Options {
    pub seed: u64,
    /// So many nodes are the fleet.
    pub nodes: u64,
    /// How their machines' clocks run.
    pub rates: Vec<Rate>,
    /// Entries between two snapshots of the catalog, and kept behind one.
    pub log: (u64, u64),
    pub busy: Duration,
    /// The run ends when all has come right, at the earliest and at the latest so long after.
    pub quiet: RangeInclusive<Duration>,
    pub latency_max: Duration,
    pub commands: u64,
    pub topics: Vec<SourceTopic>,
    /// `request.timeout.ms` of the product's clients.
    pub request_timeout_ms: u64,
    pub producer_check_ms: i64,
    pub compaction_every: Duration,
    /// Of the cluster that never answers.
    pub mood: Mood,
    pub memory: Memory,
    /// Of the link between the clusters with data.
    pub link_configs: BTreeMap<String, String>,
    /// It is paused now and then.
    pub pauses_link: bool,
    /// The source topic of each consumer group.
    pub groups: Vec<String>,
    /// In the order in which they happen.
    pub faults: Vec<Fault>,
    /// Each waits for a prefix that is being filled.
    pub ambushes: Vec<Ambush>,
    /// Each waits for a partition that is to change hands.
    pub hand_overs: Vec<Ambush>,
    pub stops: Stops,
    /// At the source.
    pub transactions: Transactions,
    pub acls: Option<Acls>,
    pub round_trip: Option<RoundTrip>,
    pub crowd: Option<Crowd>,
    pub late: Option<late::Scene>,
    pub transition: Option<Scene>,
}

impl Options {
    pub fn of(seed: u64) -> Self {
        let mut chance = Chance::of(seed, "options");
        let mut fleet = Chance::of(seed, "fleet");
        let nodes = *fleet.pick(&NODES);
        let mut busy = Duration::from_secs(chance.between(BUSY));
        let unclean =
            Unclean { source: chance.percent(UNCLEAN_PERCENT), destination: chance.percent(UNCLEAN_PERCENT) };
        let memory = memory(&mut Chance::of(seed, "memory"));
        let mut options = Self {
            seed,
            nodes,
            rates: Vec::new(),
            log: *Chance::of(seed, "snapshots").pick(&SNAPSHOTS),
            busy,
            quiet: QUIET_MIN..=QUIET_MAX,
            latency_max: Duration::from_millis(chance.between(LATENCY_MS)),
            commands: chance.between(COMMANDS),
            topics: (1..=chance.between(1..=4)).map(|number| topic(number, seed, &mut chance)).collect(),
            request_timeout_ms: *chance.pick(&[2_000, 5_000, 30_000]),
            producer_check_ms: *chance.pick(&PRODUCER_CHECK_MS),
            compaction_every: Duration::from_millis(*Chance::of(seed, "compaction").pick(&COMPACTION_MS)),
            mood: *chance.pick(&Mood::ALL),
            memory,
            link_configs: link_configs(memory, &mut Chance::of(seed, "link configs")),
            pauses_link: false,
            groups: Vec::new(),
            faults: faults::draw(&mut chance, busy, unclean),
            ambushes: faults::draw_ambushes(&mut Chance::of(seed, "ambushes")),
            hand_overs: Vec::new(),
            stops: Stops::default(),
            transactions: Transactions::default(),
            acls: Acls::of(seed, busy),
            round_trip: None,
            crowd: None,
            late: None,
            transition: None,
        };
        options.draw_groups(&mut Chance::of(seed, "groups"));
        options.draw_starts(&mut Chance::of(seed, "log starts"));
        options.draw_link(&mut Chance::of(seed, "the link itself"));
        if nodes > 1 {
            if fleet.percent(LONG_PERCENT) {
                busy += LONGER;
                options.busy = busy;
            }
            options.draw_fleet_faults(&mut fleet);
            options.hand_overs = fleet_faults::draw_ambushes(&mut Chance::of(seed, "hand-overs"));
            let isolated = fleet_faults::draw_isolation(&mut Chance::of(seed, "isolation"), busy);
            options.faults.extend(isolated.filter(|_| nodes > 2));
        }
        let (rates, faults) = machine_faults::draw(&mut Chance::of(seed, "machine"), busy, nodes);
        options.rates = rates;
        options.faults.extend(faults);
        let mut lurking = Chance::of(seed, "lurks");
        if lurking.percent(LURKS_PERCENT) {
            options.faults.extend(faults::draw_lurks(&mut lurking, busy));
        }
        options.faults.extend(answer_faults::draw(&mut Chance::of(seed, "answers"), busy));
        options.faults.extend(answer_faults::draw_of_tasks(&mut Chance::of(seed, "answers to tasks"), busy));
        options.faults.extend(machine_faults::draw_damage(&mut Chance::of(seed, "damage"), &options));
        let topics: Vec<String> = options.topics.iter().map(|topic| topic.name.clone()).collect();
        options.stops = Stops::of(seed, busy, &topics);
        // A mirror that has stopped gives what clients write then its source's kind of time, and they couldn't be told of.
        options.topics.iter_mut().for_each(|topic| topic.has_append_time &= !options.stops.has_clients);
        options.transactions = Transactions::of(seed, busy, &topics);
        options.transactions.configure(&mut options.link_configs);
        // Of topics that are only compacted: most begin with markers, some are cut.
        if let Some(markers_max) = Chance::of(seed, "beginnings").pick(&MARKERS_MAX) {
            options.link_configs.insert("gap.fill.markers.max".to_owned(), markers_max.to_string());
        }
        if Chance::of(seed, "small batches").percent(APART_PERCENT) {
            options.link_configs.insert("batch.coalesce".to_owned(), "off".to_owned());
        }
        options.faults.extend(options.transactions.faults.iter().cloned());
        if let Some(Acls { configs, faults, .. }) = &options.acls {
            options.link_configs.extend(configs.clone());
            options.faults.extend(faults.iter().cloned());
        }
        options.draw_round_trip(&mut Chance::of(seed, "round trip"));
        options.faults.extend(answer_faults::draw_another_cluster(
            &mut Chance::of(seed, "another cluster"),
            options.busy,
        ));
        alone::stage(&mut options, &mut Chance::of(seed, "alone"));
        successor::stage(&mut options, &mut Chance::of(seed, "a successor"));
        cut_off::stage(&mut options, &mut Chance::of(seed, "a broker without its controller"));
        options.faults.sort_by_key(|fault| fault.at);
        let options = crowd::stage(options, &mut Chance::of(seed, "a crowd"));
        late::stage(options, &mut Chance::of(seed, "time limits"))
    }

    /// Whatever producers were told of is in the topic that comes back.
    pub fn comes_back_whole(&self) -> bool {
        self.round_trip.as_ref().is_some_and(RoundTrip::was_promoted)
            || self.transition.is_some_and(Scene::comes_back_whole)
    }

    pub fn damages_a_disk(&self) -> bool {
        self.faults.iter().any(|fault| matches!(fault.kind, Kind::Machine(OfMachine::DamagedDisk { .. })))
    }

    fn draw_groups(&mut self, chance: &mut Chance) {
        if !chance.percent(GROUPS_PERCENT) {
            return;
        }
        let names: Vec<String> = self.topics.iter().map(|topic| topic.name.clone()).collect();
        self.sync_groups((0..chance.between(1..=GROUPS_MAX)).map(|_| chance.pick(&names).clone()).collect());
    }

    /// One for each of these source topics.
    pub fn sync_groups(&mut self, topics: Vec<String>) {
        self.groups = topics;
        let synced = [
            ("consumer.offset.sync.enable", "true".to_owned()),
            ("consumer.offset.group.filters", EVERY_GROUP.to_owned()),
        ];
        self.link_configs.extend(synced.map(|(key, value)| (key.to_owned(), value)));
    }

    fn draw_starts(&mut self, chance: &mut Chance) {
        if chance.percent(STARTS_PERCENT) {
            self.link_configs.insert(START.to_owned(), (*chance.pick(&STARTS)).to_owned());
        }
        if chance.percent(FOLLOWS_PERCENT) {
            self.link_configs.insert(FOLLOW_LOG_START.to_owned(), "true".to_owned());
        }
    }

    fn draw_link(&mut self, chance: &mut Chance) {
        if chance.percent(MAKES_MIRRORS_PERCENT) {
            self.link_configs.insert(Link::AUTO_CREATE_KEY.to_owned(), "true".to_owned());
            self.link_configs.insert("auto.create.mirror.topics.filters".to_owned(), EVERY_TOPIC.to_owned());
        }
        self.pauses_link = chance.percent(LINK_PAUSES_PERCENT);
    }

    /// Where mirrors stop, and hold all that their sources have.
    fn draw_round_trip(&mut self, chance: &mut Chance) {
        let holds_all =
            !self.link_configs.contains_key(START) && !self.link_configs.contains_key(Link::AUTO_CREATE_KEY);
        if self.stops.wishes_percent == 0 || !holds_all {
            return;
        }
        let topic = topic(0, self.seed, chance);
        self.round_trip = RoundTrip::draw(chance, self.busy, topic);
        if let Some(RoundTrip { topic, quiet_from, .. }) = &self.round_trip {
            self.topics.push(topic.clone());
            self.stops.quiet_from.insert(topic.name.clone(), *quiet_from);
            self.busy += round_trip::LONGER;
        }
    }

    fn draw_fleet_faults(&mut self, fleet: &mut Chance) {
        let kinds = self.faults.iter_mut().map(|fault| &mut fault.kind);
        for kind in kinds.chain(self.ambushes.iter_mut().map(|ambush| &mut ambush.kind)) {
            kind.aim(fleet.next());
        }
        self.faults.extend(fleet_faults::draw(fleet, self.busy, self.nodes));
        self.faults.sort_by_key(|fault| fault.at);
    }
}

fn memory(chance: &mut Chance) -> Memory {
    let credit = if chance.percent(50) {
        CreditLimits {
            link_bytes_max: *chance.pick(&LINK_BYTES_MAX),
            partition_bytes_max: *chance.pick(&PARTITION_BYTES_MAX),
        }
    } else {
        CreditLimits::default()
    };
    Memory { credit, response_bytes_max: *chance.pick(&RESPONSE_BYTES_MAX) }
}

fn link_configs(memory: Memory, chance: &mut Chance) -> BTreeMap<String, String> {
    let set = |key: &str, value: String| (key.to_owned(), value);
    let has_plenty = memory.credit == CreditLimits::default();
    let waits = if has_plenty { &FETCH_WAIT_MAX_MS[..] } else { &FETCH_WAIT_MAX_MS[..1] };
    BTreeMap::from([
        set("replica.fetch.response.max.bytes", memory.response_bytes_max.to_string()),
        set("replica.fetch.max.bytes", chance.pick(&PARTITION_RESPONSE_BYTES_MAX).to_string()),
        set("replica.fetch.wait.max.ms", chance.pick(waits).to_string()),
    ])
}

/// What has streams of its own was added later.
fn topic(number: u64, seed: u64, chance: &mut Chance) -> SourceTopic {
    let mut later = Chance::of(seed, &format!("topic {number}"));
    let lost = Lost { batches: *later.pick(&[0, 3, 30]), percent: later.between(0..=100) };
    let lost = later.percent(HIGH_PERCENT).then_some(lost);
    let replication = *chance.pick(&[1, 1, 2, 3, 3]);
    let mut topic = SourceTopic {
        name: format!("topic-{number}"),
        partitions: chance.between(1..=3) as i32,
        replication,
        in_sync_min: replication.min(*chance.pick(&[1, 1, 2])),
        age: *chance.pick(&Age::ALL),
        is_idempotent: chance.percent(60),
        pause: Duration::from_millis(chance.between(20..=1_500)),
        preloaded_max: *chance.pick(&[0, 3, 40]),
        batch_bytes_max: *later.pick(&BATCH_BYTES_MAX),
        value_bytes_max: VALUE_BYTES_MAX,
        lost,
        has_append_time: later.percent(APPEND_TIME_PERCENT),
        compacted: None,
    };
    if later.percent(COMPACTED_PERCENT) {
        // Where records can't be deleted, what is gone is filled with markers, one an offset.
        let deletes = later.percent(50) || topic.lost.is_some();
        topic.compacted = Some(Compacted { keys: later.between(KEYS), deletes });
        // What is compacted as soon as it is written is never seen here.
        topic.age = Age::Fresh;
    }
    topic
}
