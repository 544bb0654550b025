//! What the operator wants next, by the catalog that it finds and by chance.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use catalog::fleet::Duty;
use catalog::{Catalog, Link, LinkId, MirrorStatus, MirrorTopic, NodeId};

use crate::asked::BY_HAND;
use crate::chance::Chance;
use crate::clusters::{self, DESTINATION, Registered, SOURCE, UNREACHABLE};
use crate::options::Options;
use crate::requests::{self, Request};
use crate::round_trip::{self, Journey};
use crate::time::Time;
use crate::transitions::play::Play;

/// Between two commands, at most, until there is a mirror.
const FOUNDING_PAUSE_MS: u64 = 500;
/// Between two looks whether a mirror was left paused, once the busy time is over.
const TIDY_EVERY: Duration = Duration::from_secs(1);
/// Between two looks whether a transition needs something.
const PLAY_EVERY: Duration = Duration::from_millis(100);
/// Of a hundred answers, after so many it also looks at something.
const LOOK_PERCENT: u64 = 25;
/// At once, at most.
const SEVERAL_MAX: u64 = 3;
/// Of a hundred wishes, where the link is paused now and then: to pause it, and to end that.
const PAUSE_LINK_PERCENT: u64 = 8;
const RESUME_LINK_PERCENT: u64 = 40;
/// Of a hundred seeds in which mirrors stop and nothing comes back, where the link itself ends; after so much of the busy time.
const LINK_ENDS_PERCENT: u64 = 20;
const LINK_ENDS_AFTER_PERCENT: std::ops::RangeInclusive<u64> = 30..=90;

pub struct Wishes {
    chance: Chance,
    looks: Chance,
    stops: Chance,
    /// Of a link that is paused now and then.
    link_pauses: Option<Chance>,
    /// Of a hundred wishes, about mirrors that are to stop.
    stops_percent: u64,
    only_promotes: bool,
    time: Time,
    /// Until then it has wishes.
    until: Duration,
    /// Between two commands, on average.
    pause: Duration,
    request_timeout_ms: u64,
    /// Of the link to the cluster that answers.
    link_configs: BTreeMap<String, String>,
    topics: Vec<String>,
    /// Mirrors asked for so far: no name is given twice.
    mirrors: u64,
    /// Nodes that are to be members no longer, and whether they are lost.
    to_remove: Vec<(NodeId, bool)>,
    journey: Option<Journey>,
    /// Until it is over nothing else is wanted.
    play: Option<Play>,
    /// When the link with data is to go, and which it was then.
    link_ends: Option<(Duration, Option<LinkId>)>,
}

impl Wishes {
    pub fn new(options: &Options, time: Time, play: Option<Play>) -> Self {
        Self {
            chance: Chance::of(options.seed, "operator"),
            looks: Chance::of(options.seed, "operator's looks"),
            stops: Chance::of(options.seed, "operator's stops"),
            link_pauses: options
                .pauses_link
                .then(|| Chance::of(options.seed, "operator's pauses of the link")),
            stops_percent: options.stops.wishes_percent,
            only_promotes: options.stops.only_promotes,
            time,
            // Without commands it only sees to it that there is a mirror.
            until: if options.commands == 0 { Duration::ZERO } else { options.busy },
            pause: options.busy / u32::try_from(options.commands.max(1)).unwrap_or(u32::MAX),
            request_timeout_ms: options.request_timeout_ms,
            link_configs: options.link_configs.clone(),
            topics: (options.topics.iter().map(|topic| topic.name.clone()))
                .filter(|topic| !round_trip::is_part(topic))
                .collect(),
            mirrors: 0,
            to_remove: Vec::new(),
            journey: options.round_trip.clone().map(Journey::new),
            play,
            link_ends: link_ends_at(options).map(|at| (at, None)),
        }
    }

    pub fn is_to_remove(&mut self, node: NodeId, lost: bool) {
        self.to_remove.push((node, lost));
    }

    /// What it wanted once takes its time.
    pub fn waits(&self, catalog: &Catalog) -> bool {
        !self.to_remove.is_empty()
            || self.play.is_some()
            || self.journey.as_ref().is_some_and(|journey| !journey.is_over(catalog))
    }

    /// Before the next wish.
    pub fn pause_now(&mut self, catalog: &Catalog) -> Duration {
        if self.play.is_some() {
            return PLAY_EVERY;
        }
        // There is much to do before anything is mirrored.
        if catalog.links.values().all(|link| link.mirrors.is_empty()) {
            return Duration::from_millis(self.chance.between(0..=FOUNDING_PAUSE_MS));
        }
        if self.time.elapsed() >= self.until {
            return TIDY_EVERY;
        }
        let twice_ms = u64::try_from(self.pause.as_millis() * 2).unwrap_or(u64::MAX);
        Duration::from_millis(self.chance.between(0..=twice_ms))
    }

    pub fn next(&mut self, catalog: &Catalog) -> Option<Request> {
        if let Some(cluster) = clusters::ALL.iter().find(|c| !catalog.clusters.contains_key(c.name)) {
            return Some(self.create_cluster(cluster));
        }
        if let Some(to) = [DESTINATION, UNREACHABLE]
            .iter()
            .find(|to| !catalog.links.values().any(|l| *l.destination == *to.name))
        {
            let asks_brokers = self.chance.percent(50);
            return Some(Request::create_link(&SOURCE, to, &self.link_configs, asks_brokers));
        }
        if let Some(request) = self.removal(catalog) {
            return Some(request);
        }
        self.play.take_if(|play| play.is_over());
        if let Some(play) = &self.play {
            return play.wish(catalog);
        }
        let now = self.time.elapsed();
        if let Some(request) = self.end_link(catalog, now) {
            return Some(request);
        }
        if let Some(request) = self.journey.as_mut().and_then(|journey| journey.next(catalog, now)) {
            return Some(request);
        }
        if now >= self.until {
            return self.tidy(catalog);
        }
        if let Some(request) = self.pause_link(catalog) {
            return Some(request);
        }
        if self.stops.percent(self.stops_percent)
            && let Some(request) = self.stop(catalog)
        {
            return Some(request);
        }
        // Mirrors run to a cluster that answers, and are asked for to the other one as well.
        let to = if self.chance.percent(90) { DESTINATION } else { UNREACHABLE };
        let link = catalog.links.values().find(|link| *link.destination == *to.name)?.clone();
        let mirrors: Vec<Arc<MirrorTopic>> = any_but_round_trips(&link).cloned().collect();
        if mirrors.is_empty() {
            return Some(self.mirror(&link));
        }
        let mirror = self.chance.pick(&mirrors).name.clone();
        Some(match self.chance.between(0..=99) {
            0..40 => self.mirror(&link),
            40..55 => Request::pause(&link, &mirror),
            55..75 => Request::resume(&link, &mirror),
            75..83 => Request::delete_mirror(&link, &mirror, self.chance.percent(50)),
            90..95 if catalog.nodes.len() > 1 => self.alter_duty(catalog)?,
            83..95 => self.alter_link(&link),
            // What must be refused.
            _ => {
                let cluster = *self.chance.pick(&clusters::ALL);
                match self.chance.percent(50) {
                    // Without mirrors it goes, and is made again.
                    true if cluster.name == UNREACHABLE.name => {
                        let is_it = |link: &&Arc<Link>| *link.destination == *UNREACHABLE.name;
                        Request::delete_link(catalog.links.values().find(is_it)?)
                    }
                    true => self.create_cluster(&cluster),
                    false => Request::delete_cluster(&cluster),
                }
            }
        })
    }

    /// As a person does who has no use for it any more: its mirrors are failed over, or forgotten where they aren't set up, and
    /// then it is deleted. It is made again later.
    fn end_link(&mut self, catalog: &Catalog, now: Duration) -> Option<Request> {
        let (at, ends) = self.link_ends.as_mut()?;
        if now < *at {
            return None;
        }
        let id = ends.get_or_insert(link_with_data(catalog)?.id.clone());
        let Some(link) = catalog.links.get(id) else {
            tracing::info!("walked: the link with data is gone, and its mirrors have stopped");
            self.link_ends = None;
            return None;
        };
        if link.is_paused() {
            return Some(pauses(link, false));
        }
        let going = || link.mirrors.values().filter(|mirror| mirror.status != MirrorStatus::Stopped);
        if let Some(bare) = going().find(|mirror| mirror.producer.is_none()) {
            return Some(Request::delete_mirror(link, &bare.name, false));
        }
        let to_stop: Vec<&str> =
            going().filter(|mirror| !mirror.is_fenced()).map(|mirror| &*mirror.name).collect();
        Some(match (to_stop.is_empty(), going().next()) {
            (false, _) => Request::fail_over(link, &to_stop),
            (true, Some(_)) => Request::get(requests::MIRRORS),
            (true, None) => Request::delete_link(link),
        })
    }

    /// The whole link, or ends that.
    fn pause_link(&mut self, catalog: &Catalog) -> Option<Request> {
        let chance = self.link_pauses.as_mut()?;
        let link = link_with_data(catalog)?;
        let percent = if link.is_paused() { RESUME_LINK_PERCENT } else { PAUSE_LINK_PERCENT };
        chance.percent(percent).then(|| pauses(link, !link.is_paused()))
    }

    /// Promotes some mirrors, cancels that, or fails them over; now and then what makes no sense, or again.
    fn stop(&mut self, catalog: &Catalog) -> Option<Request> {
        let link = link_with_data(catalog)?;
        let chance = &mut self.stops;
        let is_to_stop = |mirror: &&Arc<MirrorTopic>| mirror.stop.is_some();
        let (stopping, mut running): (Vec<_>, Vec<_>) = any_but_round_trips(link).partition(is_to_stop);
        // What isn't set up can't be stopped, and is asked for seldom.
        if chance.percent(90) {
            running.retain(|mirror| mirror.producer.is_some());
        }
        let what = chance.between(0..=if self.only_promotes { 49 } else { 99 });
        // To cancel one there must be one; to do it twice, too.
        let again_percent = if (50..65).contains(&what) { 80 } else { 20 };
        let from = if chance.percent(again_percent) { &stopping } else { &running };
        let from = if from.is_empty() { if running.is_empty() { &stopping } else { &running } } else { from };
        let count = if chance.percent(25) { chance.between(2..=SEVERAL_MAX) } else { 1 };
        let mut chosen = BTreeSet::new();
        for _ in 0..count.min(from.len() as u64) {
            chosen.insert(&*chance.pick(from).name);
        }
        let names: Vec<&str> = chosen.into_iter().collect();
        if names.is_empty() {
            return None;
        }
        Some(match what {
            0..50 => Request::promote(link, &names),
            50..65 => Request::cancel_promotion(link, &names),
            _ => Request::fail_over(link, &names),
        })
    }

    /// Something that changes nothing.
    pub fn look(&mut self, catalog: &Catalog) -> Option<Request> {
        if !self.looks.percent(LOOK_PERCENT) {
            return None;
        }
        let links: Vec<&Arc<Link>> = catalog.links.values().collect();
        if links.is_empty() || self.looks.percent(40) {
            return Some(Request::get(requests::MIRRORS));
        }
        let link = *self.looks.pick(&links);
        let path = requests::path(link);
        let mirrors: Vec<&Arc<str>> = link.mirrors.keys().collect();
        let mirror = if mirrors.is_empty() { None } else { Some(*self.looks.pick(&mirrors)) };
        let mut paths = vec![
            "/lockstep/v1/fleet".to_owned(),
            "/lockstep/v1/nodes".to_owned(),
            "/lockstep/v1/clusters".to_owned(),
            format!("{path}?include_tasks=true"),
            format!("{path}/configs"),
        ];
        paths.extend(mirror.map(|mirror| format!("{path}/mirrors/{mirror}")));
        Some(Request::get(self.looks.pick(&paths).as_str()))
    }

    /// What the next step of a removal is.
    fn removal(&mut self, catalog: &Catalog) -> Option<Request> {
        self.to_remove.retain(|(node, _)| !catalog.fleet.removed.contains_key(node));
        let (node, lost) = *self.to_remove.first()?;
        let found = catalog.nodes.get(&node)?;
        if lost {
            return Some(Request::remove(node, lost));
        }
        if found.duty == Duty::Mirrors {
            return Some(Request::drain(node));
        }
        // Its vote goes to one that is to stay.
        let stays = |id: &NodeId| self.to_remove.iter().all(|(gone, _)| gone != id);
        let others = || catalog.nodes.iter().filter(|(id, _)| stays(id));
        if others().all(|(_, other)| other.duty != Duty::Mirrors)
            && let Some((other, _)) = others().next()
        {
            return Some(Request::undrain(*other));
        }
        (catalog.owned_by(node) == 0).then(|| Request::remove(node, lost))
    }

    /// Drains a node, or ends that.
    fn alter_duty(&mut self, catalog: &Catalog) -> Option<Request> {
        let nodes: Vec<NodeId> = catalog.nodes.keys().copied().collect();
        let node = *self.chance.pick(&nodes);
        Some(match catalog.nodes.get(&node)?.duty {
            Duty::Mirrors => Request::drain(node),
            Duty::Drains | Duty::Stops => Request::undrain(node),
        })
    }

    /// In the end every mirror is to run, and there is one that no fault has stopped.
    fn tidy(&mut self, catalog: &Catalog) -> Option<Request> {
        let link = link_with_data(catalog)?;
        if link.is_paused() {
            return Some(pauses(link, false));
        }
        if let Some(paused) = link.mirrors.values().find(|mirror| mirror.status == MirrorStatus::Paused) {
            return Some(Request::resume(link, &paused.name));
        }
        let drains = |(node, found): (&NodeId, &catalog::Node)| {
            (found.duty == Duty::Drains && self.to_remove.iter().all(|(gone, _)| gone != node))
                .then_some(*node)
        };
        if let Some(node) = catalog.nodes.iter().find_map(drains) {
            return Some(Request::undrain(node));
        }
        let runs = |mirror: &Arc<MirrorTopic>| {
            mirror.stop.is_none() && mirror.partitions.iter().any(|p| p.failure.is_none())
        };
        (!any_but_round_trips(link).any(runs)).then(|| self.mirror(link))
    }

    fn create_cluster(&mut self, cluster: &Registered) -> Request {
        // The one that never answers can only be registered without being asked.
        let asks_brokers = self.chance.percent(50) && cluster.name != UNREACHABLE.name;
        Request::create_cluster(cluster, self.request_timeout_ms, asks_brokers)
    }

    fn mirror(&mut self, link: &Link) -> Request {
        self.mirrors += 1;
        let source_topic = self.chance.pick(&self.topics).clone();
        let mirror_topic = format!("{source_topic}{BY_HAND}{}", self.mirrors);
        let replicas = *self.chance.pick(&[None, Some(1), Some(2), Some(3)]);
        Request::create_mirror(link, &mirror_topic, &source_topic, replicas)
    }

    fn alter_link(&mut self, link: &Link) -> Request {
        let age_ms = self.chance.between(200..=10_000);
        Request::alter_link(link, "metadata.max.age.ms", age_ms.to_string(), self.chance.percent(50))
    }
}

/// Where nothing else is known by the link: which ACLs it wrote, what it made by itself, what is on its way back.
fn link_ends_at(options: &Options) -> Option<Duration> {
    let mut chance = Chance::of(options.seed, "the link's end");
    let is_free = options.stops.wishes_percent > 0
        && options.commands > 0
        && options.round_trip.is_none()
        && options.acls.is_none()
        && !options.link_configs.contains_key(Link::AUTO_CREATE_KEY);
    let percent = chance.between(LINK_ENDS_AFTER_PERCENT) as u32;
    (chance.percent(LINK_ENDS_PERCENT) && is_free).then_some(options.busy * percent / 100)
}

/// Both of whose clusters answer.
fn link_with_data(catalog: &Catalog) -> Option<&Arc<Link>> {
    catalog.links.values().find(|link| *link.destination == *DESTINATION.name)
}

fn any_but_round_trips(link: &Link) -> impl Iterator<Item = &Arc<MirrorTopic>> {
    link.mirrors.values().filter(|mirror| !round_trip::is_part(&mirror.name))
}

fn pauses(link: &Link, is_paused: bool) -> Request {
    Request::alter_link(link, "cluster.link.paused", is_paused.to_string(), true)
}
