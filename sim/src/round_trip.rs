//! One topic goes away and comes back: its mirror is promoted or failed over, clients write to that, and then the topic
//! that was its source is made the mirror of what it has become (ADR 15). It has no other mirror, and nothing else is
//! asked of it.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use catalog::fail_back::Way;
use catalog::{Catalog, Link, MirrorStatus};
use kafka_protocol::messages::ApiKey;

use crate::asked::BY_HAND;
use crate::chance::Chance;
use crate::clusters::{DESTINATION, Registered, SOURCE, Side};
use crate::faults::Ambush;
use crate::options::SourceTopic;
use crate::requests::Request;
use crate::stops;

pub const TOPIC: &str = "home";
/// In so many seeds of a hundred that could have one.
const PERCENT: u64 = 60;
/// When its producers end and when its mirror is to stop, of the busy time.
const WITHIN_PERCENT: std::ops::RangeInclusive<u64> = 5..=50;
/// So much longer is the busy time, for faults to meet it on its way back.
pub const LONGER: Duration = Duration::from_secs(40);
const AMBUSHES_MAX: u64 = 4;
/// What is asked of the cluster that the topic comes back to.
const APIS: [ApiKey; 10] = [
    ApiKey::CreateTopics,
    ApiKey::DeleteTopics,
    ApiKey::DeleteTopics,
    ApiKey::InitProducerId,
    ApiKey::ListOffsets,
    ApiKey::DescribeConfigs,
    ApiKey::IncrementalAlterConfigs,
    ApiKey::Metadata,
    ApiKey::Produce,
    ApiKey::WriteTxnMarkers,
];
/// Between two requests about it.
const ASKS_EVERY: Duration = Duration::from_secs(3);
/// What its producers have sent has arrived by then, or never does.
const LATE: Duration = Duration::from_secs(15);

#[derive(Clone, Debug)]
pub struct RoundTrip {
    pub topic: SourceTopic,
    pub quiet_from: Duration,
    stops_from: Duration,
    fails_over: bool,
    /// What is asked for first, and where that is refused, a restore.
    way: Way,
    asks: Asks,
    /// Of the link that leads back.
    configs: BTreeMap<String, String>,
    /// Each waits for the topic to be taken back.
    pub ambushes: Vec<Ambush>,
    producers: Arc<Mutex<Producers>>,
}

/// How the operator first asks for the topic to come back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Asks {
    OnceStopped,
    /// For a reversal of the mirror that still runs.
    WhileItRuns,
    /// As if nothing were known of its past (ADR 17): it must fail where a failover has lost something.
    ForAdoption,
}

#[derive(Debug, Default)]
struct Producers {
    done: i32,
    last_at: Duration,
    /// The mirror was failed over: what it hadn't got is lost when the topic is restored.
    may_lose: bool,
}

/// The mirror at the destination, by hand as all that the operator makes.
pub fn away() -> String {
    format!("{TOPIC}{BY_HAND}0")
}

/// Faults that lose records or add partitions are for other topics.
pub fn is_part(topic: &str) -> bool {
    topic == TOPIC || topic == away()
}

impl RoundTrip {
    pub fn draw(chance: &mut Chance, busy: Duration, topic: SourceTopic) -> Option<Self> {
        if !chance.percent(PERCENT) {
            return None;
        }
        let mut within = || busy * chance.between(WITHIN_PERCENT) as u32 / 100;
        let (quiet_from, stops_from) = (within(), within());
        let fills = *chance.pick(&["control", "record"]);
        let trip = Self {
            topic: SourceTopic {
                name: TOPIC.to_owned(),
                lost: None,
                has_append_time: false,
                compacted: None,
                ..topic
            },
            quiet_from,
            stops_from,
            fails_over: chance.percent(50),
            way: *chance.pick(&[Way::Reverse, Way::Reverse, Way::Restore]),
            ambushes: (0..chance.between(0..=AMBUSHES_MAX))
                .map(|_| stops::ambush(chance, Side::Source, &APIS))
                .collect(),
            configs: BTreeMap::from([("gap.fill".to_owned(), fills.to_owned())]),
            producers: Arc::default(),
            asks: Asks::OnceStopped,
        };
        let asks =
            *chance.pick(&[Asks::OnceStopped, Asks::OnceStopped, Asks::WhileItRuns, Asks::ForAdoption]);
        Some(match asks {
            Asks::OnceStopped => trip,
            Asks::WhileItRuns => Self { asks, fails_over: false, way: Way::Reverse, ..trip },
            Asks::ForAdoption => {
                let reads = [Side::Source, Side::Destination]
                    .map(|side| stops::ambush(chance, side, &[ApiKey::Fetch]));
                Self { asks, ambushes: [&trip.ambushes[..], &reads].concat(), ..trip }
            }
        })
    }

    /// One for each partition.
    pub fn producer_is_done(&self, now: Duration) {
        let mut producers = self.producers.lock().unwrap_or_else(PoisonError::into_inner);
        producers.done += 1;
        producers.last_at = now;
    }

    /// As good as by chance, and no draw of its own: those that follow stay what they were.
    fn comes_back_paused(&self) -> bool {
        self.quiet_from > self.stops_from
    }

    /// Its mirror was to get everything.
    pub fn was_promoted(&self) -> bool {
        !self.producers.lock().unwrap_or_else(PoisonError::into_inner).may_lose
    }

    /// Nobody but the product writes to the topic any more.
    fn is_left(&self, now: Duration) -> bool {
        let producers = self.producers.lock().unwrap_or_else(PoisonError::into_inner);
        producers.done == self.topic.partitions && producers.last_at + LATE <= now
    }
}

impl fmt::Display for RoundTrip {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { quiet_from, stops_from, way, asks, configs, .. } = self;
        let paused = if self.comes_back_paused() && *way == Way::Reverse { ", paused at first" } else { "" };
        let stops = if self.fails_over { "failed over" } else { "promoted" };
        writeln!(
            f,
            "  {TOPIC} isn't written to from {quiet_from:?} on, is {stops} from {stops_from:?} on, and comes back \
             ({way:?}{paused}, asked {asks:?}); {configs:?}"
        )?;
        let mut ambushes = self.ambushes.iter();
        ambushes
            .try_for_each(|Ambush { after, kind }| writeln!(f, "    {after:?} after it is taken back {kind}"))
    }
}

/// What the operator wants of it next.
pub struct Journey {
    trip: RoundTrip,
    asked_at: Option<Duration>,
    has_asked_back: bool,
    /// After a set-up that failed, next.
    resumes: bool,
}

impl Journey {
    pub fn new(trip: RoundTrip) -> Self {
        Self { trip, asked_at: None, has_asked_back: false, resumes: false }
    }

    pub fn next(&mut self, catalog: &Catalog, now: Duration) -> Option<Request> {
        if self.asked_at.is_some_and(|at| now < at + ASKS_EVERY) {
            return None;
        }
        let wish = self.wish(catalog, now)?;
        self.asked_at = Some(now);
        Some(wish)
    }

    /// The topic is a mirror, and runs.
    pub fn is_over(&self, catalog: &Catalog) -> bool {
        let home = link(catalog, &DESTINATION, &SOURCE).and_then(|back| back.mirrors.get(TOPIC));
        home.is_some_and(|home| home.status == MirrorStatus::Active)
    }

    fn wish(&mut self, catalog: &Catalog, now: Duration) -> Option<Request> {
        let there = link(catalog, &SOURCE, &DESTINATION)?;
        let Some(back) = link(catalog, &DESTINATION, &SOURCE) else {
            return Some(Request::create_link(&DESTINATION, &SOURCE, &self.trip.configs, false));
        };
        let name = away();
        let (away, home) = (there.mirrors.get(&*name), back.mirrors.get(TOPIC));
        match (away, home.map(|home| home.status)) {
            (_, Some(MirrorStatus::Failed))
                if home.is_some_and(|home| home.adopted.is_some() && home.producer.is_none()) =>
            {
                Some(Request::delete_mirror(back, TOPIC, false))
            }
            // Its topic may be deleted by now, and then there is none to ask back.
            (Some(_), Some(MirrorStatus::Failed)) if self.resumes => {
                self.resumes = false;
                Some(Request::resume(back, TOPIC))
            }
            (Some(_), Some(MirrorStatus::Failed)) => {
                self.resumes = true;
                Some(self.bring_back(there, back))
            }
            (None, Some(MirrorStatus::Failed)) => Some(Request::resume(back, TOPIC)),
            (_, Some(MirrorStatus::Paused)) => Some(Request::resume(back, TOPIC)),
            (_, Some(_)) => None,
            (None, None) => Some(Request::create_mirror(there, &name, TOPIC, None)),
            (Some(away), None) => match away.status {
                MirrorStatus::Stopped => self.trip.is_left(now).then(|| self.bring_back(there, back)),
                MirrorStatus::PendingMirror | MirrorStatus::PendingStopped => None,
                MirrorStatus::Failed if away.producer.is_none() => Some(Request::resume(there, &name)),
                MirrorStatus::Failed => Some(self.fail_over(there)),
                MirrorStatus::Active | MirrorStatus::Paused if now < self.trip.stops_from => None,
                _ if self.trip.fails_over => Some(self.fail_over(there)),
                _ if self.trip.asks == Asks::WhileItRuns => self.trip.is_left(now).then(|| {
                    Request::bring_back(
                        (there, &name),
                        (back, TOPIC),
                        Way::Reverse,
                        self.trip.comes_back_paused(),
                    )
                }),
                _ => Some(Request::promote(there, &[&name])),
            },
        }
    }

    fn fail_over(&self, there: &Link) -> Request {
        self.trip.producers.lock().unwrap_or_else(PoisonError::into_inner).may_lose = true;
        Request::fail_over(there, &[&away()])
    }

    fn bring_back(&mut self, there: &Link, back: &Link) -> Request {
        let is_again = std::mem::replace(&mut self.has_asked_back, true);
        if self.trip.asks == Asks::ForAdoption && !is_again {
            return Request::adopt(back, TOPIC, &away());
        }
        let way = if is_again { Way::Restore } else { self.trip.way };
        Request::bring_back((there, &away()), (back, TOPIC), way, self.trip.comes_back_paused())
    }
}

pub fn link<'a>(catalog: &'a Catalog, from: &Registered, to: &Registered) -> Option<&'a Arc<Link>> {
    let is_it =
        |link: &&Arc<Link>| *link.destination == *to.name && link.source.as_deref() == Some(from.name);
    catalog.links.values().find(is_it)
}
