//! Chooses the operator's next command at random, based on the current catalog.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use catalog::fleet::NodeState;
use catalog::{Catalog, Link, LinkId, MirrorStatus, MirrorTopic, NodeId};

use crate::env::clusters::{self, ClusterSpec, DESTINATION, SOURCE, Side, UNREACHABLE};
use crate::env::relays;
use crate::env::rng::SeededRng;
use crate::env::time::SimTime;
use crate::model::failback_topic::is_failback_topic;
use crate::model::intent::MANUAL_MIRROR_INFIX;
use crate::model::relay::RelayModel;
use crate::model::requests::{self, ApiRequest};
use crate::scenarios::failback::FailbackDriver;
use crate::scenarios::options::SimOptions;
use crate::scenarios::scripted::stage::Stage;
use crate::scenarios::transitions::driver::TransitionDriver;

/// Between two commands, at most, until there is a mirror.
const SETUP_PAUSE_MS: u64 = 500;
/// Between two looks whether a mirror was left paused, once the busy time is over.
const CLEANUP_INTERVAL: Duration = Duration::from_secs(1);
/// Between two looks whether a transition needs something.
const TRANSITION_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Of a hundred answers, after so many it also looks at something.
const QUERY_PERCENT: u64 = 25;
/// At once, at most.
const SEVERAL_MAX: u64 = 3;
/// Of a hundred wishes, where the link is paused now and then: to pause it, and to end that.
const PAUSE_LINK_PERCENT: u64 = 8;
const RESUME_LINK_PERCENT: u64 = 40;
/// Of a hundred seeds in which mirrors stop and nothing comes back, where the link itself ends; after so much of the busy time.
const LINK_ENDS_PERCENT: u64 = 20;
const LINK_ENDS_AFTER_PERCENT: std::ops::RangeInclusive<u64> = 30..=90;

pub struct CommandGenerator {
    rng: SeededRng,
    query_rng: SeededRng,
    stop_rng: SeededRng,
    /// Of a link that is paused now and then.
    link_pause_rng: Option<SeededRng>,
    /// Of a hundred wishes, about mirrors that are to stop.
    stops_percent: u64,
    only_promotes: bool,
    time: SimTime,
    /// Until then it has wishes.
    until: Duration,
    /// Between two commands, on average.
    pause: Duration,
    client_configs: BTreeMap<String, String>,
    destination_id: &'static str,
    /// False where the script of a profile decides which mirrors exist at the end.
    needs_running_mirror: bool,
    /// Of the link to the cluster that answers.
    link_configs: BTreeMap<String, String>,
    topics: Vec<String>,
    /// Mirrors asked for so far: no name is given twice.
    mirrors: u64,
    /// Nodes that are to be members no longer, and whether they are lost.
    to_remove: Vec<(NodeId, bool)>,
    failback: Option<FailbackDriver>,
    /// Until it is over nothing else is wanted.
    driver: Option<TransitionDriver>,
    /// A script chooses all commands until it is complete.
    stage: Option<Stage>,
    /// Set if the source is behind a relay.
    pub relay: Option<RelayModel>,
    /// When the link with data is to go, and which it was then.
    link_ends: Option<(Duration, Option<LinkId>)>,
}

impl CommandGenerator {
    pub fn new(
        options: &SimOptions,
        time: SimTime,
        driver: Option<TransitionDriver>,
        stage: Option<Stage>,
        relay: Option<RelayModel>,
    ) -> Self {
        Self {
            rng: SeededRng::new(options.seed, "operator"),
            query_rng: SeededRng::new(options.seed, "operator's looks"),
            stop_rng: SeededRng::new(options.seed, "operator's stops"),
            link_pause_rng: options
                .pauses_link
                .then(|| SeededRng::new(options.seed, "operator's pauses of the link")),
            stops_percent: options.stops.commands_percent,
            only_promotes: options.stops.only_promotes,
            time,
            // Without commands it only sees to it that there is a mirror.
            until: if options.commands == 0 { Duration::ZERO } else { options.busy },
            pause: options.busy / u32::try_from(options.commands.max(1)).unwrap_or(u32::MAX),
            client_configs: options.client_configs(),
            destination_id: options.cluster(Side::Destination).id,
            needs_running_mirror: options.profile.is_none() || options.script.is_none(),
            link_configs: options.link_configs.clone(),
            topics: (options.topics.iter().map(|topic| topic.name.clone()))
                .filter(|topic| !is_failback_topic(topic))
                .collect(),
            mirrors: 0,
            to_remove: Vec::new(),
            failback: options.failback.clone().map(FailbackDriver::new),
            driver,
            stage,
            relay,
            link_ends: link_ends_at(options).map(|at| (at, None)),
        }
    }

    pub fn stage(&self) -> Option<Stage> {
        self.stage.clone()
    }

    pub fn schedule_removal(&mut self, node: NodeId, lost: bool) {
        self.to_remove.push((node, lost));
    }

    /// What it wanted once takes its time.
    pub fn waits(&self, catalog: &Catalog) -> bool {
        !self.to_remove.is_empty()
            || self.driver.is_some()
            || self.stage.is_some()
            || self.failback.as_ref().is_some_and(|journey| !journey.is_finished(catalog))
    }

    /// Before the next wish.
    pub fn next_delay(&mut self, catalog: &Catalog) -> Duration {
        if self.driver.is_some() || self.stage.is_some() {
            return TRANSITION_POLL_INTERVAL;
        }
        // There is much to do before anything is mirrored.
        if catalog.links.values().all(|link| link.mirrors.is_empty()) {
            return Duration::from_millis(self.rng.between(0..=SETUP_PAUSE_MS));
        }
        if self.time.elapsed() >= self.until {
            return CLEANUP_INTERVAL;
        }
        let twice_ms = u64::try_from(self.pause.as_millis() * 2).unwrap_or(u64::MAX);
        Duration::from_millis(self.rng.between(0..=twice_ms))
    }

    pub fn next(&mut self, catalog: &Catalog) -> Option<ApiRequest> {
        if let Some(request) = self.relay.as_ref().and_then(|relay| relay.next_request(catalog)) {
            return Some(request);
        }
        if let Some(cluster) = clusters::ALL.iter().find(|c| !catalog.clusters.contains_key(c.name)) {
            return Some(self.create_cluster(cluster));
        }
        if let Some(to) = [DESTINATION, UNREACHABLE]
            .iter()
            .find(|to| !catalog.links.values().any(|l| *l.destination == *to.name))
        {
            let asks_brokers = self.rng.percent(50);
            return Some(ApiRequest::create_link(&SOURCE, to, &self.link_configs, asks_brokers));
        }
        if let Some(request) = self.removal(catalog) {
            return Some(request);
        }
        self.stage.take_if(|stage| stage.is_complete());
        if let Some(stage) = &self.stage {
            return stage.next_request(catalog);
        }
        self.driver.take_if(|driver| driver.is_finished());
        if let Some(play) = &self.driver {
            return play.next_request(catalog);
        }
        let now = self.time.elapsed();
        if let Some(request) = self.end_link(catalog, now) {
            return Some(request);
        }
        if let Some(request) = self.failback.as_mut().and_then(|journey| journey.next(catalog, now)) {
            return Some(request);
        }
        if now >= self.until {
            return self.next_cleanup_command(catalog);
        }
        if let Some(request) = self.pause_link(catalog) {
            return Some(request);
        }
        if self.stop_rng.percent(self.stops_percent)
            && let Some(request) = self.stop(catalog)
        {
            return Some(request);
        }
        // Mirrors run to a cluster that answers, and are asked for to the other one as well.
        let to = if self.rng.percent(90) { DESTINATION } else { UNREACHABLE };
        let link = catalog.links.values().find(|link| *link.destination == *to.name)?.clone();
        let mirrors: Vec<Arc<MirrorTopic>> = mirrors_except_failback(&link).cloned().collect();
        if mirrors.is_empty() {
            return Some(self.mirror(&link));
        }
        let mirror = self.rng.pick(&mirrors).name.clone();
        Some(match self.rng.between(0..=99) {
            0..40 => self.mirror(&link),
            40..55 => ApiRequest::pause(&link, &mirror),
            55..75 => ApiRequest::resume(&link, &mirror),
            75..83 => ApiRequest::delete_mirror(&link, &mirror, self.rng.percent(50)),
            90..95 if catalog.nodes.len() > 1 => self.toggle_drain(catalog)?,
            83..95 => self.alter_link(&link),
            // What must be refused.
            _ => {
                let cluster = *self.rng.pick(&clusters::ALL);
                match self.rng.percent(50) {
                    // Without mirrors it goes, and is made again.
                    true if cluster.name == UNREACHABLE.name => {
                        let is_it = |link: &&Arc<Link>| *link.destination == *UNREACHABLE.name;
                        ApiRequest::delete_link(catalog.links.values().find(is_it)?)
                    }
                    true => self.create_cluster(&cluster),
                    false => ApiRequest::delete_cluster(&cluster),
                }
            }
        })
    }

    /// As a person does who has no use for it any more: its mirrors are failed over, or forgotten where they aren't set up, and
    /// then it is deleted. It is made again later.
    fn end_link(&mut self, catalog: &Catalog, now: Duration) -> Option<ApiRequest> {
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
            return Some(set_link_paused(link, false));
        }
        let going = || link.mirrors.values().filter(|mirror| mirror.status != MirrorStatus::Stopped);
        if let Some(bare) = going().find(|mirror| mirror.producer.is_none()) {
            return Some(ApiRequest::delete_mirror(link, &bare.name, false));
        }
        let to_stop: Vec<&str> =
            going().filter(|mirror| !mirror.is_fenced()).map(|mirror| &*mirror.name).collect();
        Some(match (to_stop.is_empty(), going().next()) {
            (false, _) => ApiRequest::fail_over(link, &to_stop),
            (true, Some(_)) => ApiRequest::get(requests::MIRRORS),
            (true, None) => ApiRequest::delete_link(link),
        })
    }

    /// The whole link, or ends that.
    fn pause_link(&mut self, catalog: &Catalog) -> Option<ApiRequest> {
        let rng = self.link_pause_rng.as_mut()?;
        let link = link_with_data(catalog)?;
        let percent = if link.is_paused() { RESUME_LINK_PERCENT } else { PAUSE_LINK_PERCENT };
        rng.percent(percent).then(|| set_link_paused(link, !link.is_paused()))
    }

    /// Promotes some mirrors, cancels that, or fails them over; now and then what makes no sense, or again.
    fn stop(&mut self, catalog: &Catalog) -> Option<ApiRequest> {
        let link = link_with_data(catalog)?;
        let rng = &mut self.stop_rng;
        let is_to_stop = |mirror: &&Arc<MirrorTopic>| mirror.stop.is_some();
        let (stopping, mut running): (Vec<_>, Vec<_>) = mirrors_except_failback(link).partition(is_to_stop);
        // What isn't set up can't be stopped, and is asked for seldom.
        if rng.percent(90) {
            running.retain(|mirror| mirror.producer.is_some());
        }
        let what = rng.between(0..=if self.only_promotes { 49 } else { 99 });
        // To cancel one there must be one; to do it twice, too.
        let again_percent = if (50..65).contains(&what) { 80 } else { 20 };
        let from = if rng.percent(again_percent) { &stopping } else { &running };
        let from = if from.is_empty() { if running.is_empty() { &stopping } else { &running } } else { from };
        let count = if rng.percent(25) { rng.between(2..=SEVERAL_MAX) } else { 1 };
        let mut chosen = BTreeSet::new();
        for _ in 0..count.min(from.len() as u64) {
            chosen.insert(&*rng.pick(from).name);
        }
        let names: Vec<&str> = chosen.into_iter().collect();
        if names.is_empty() {
            return None;
        }
        Some(match what {
            0..50 => ApiRequest::promote(link, &names),
            50..65 => ApiRequest::cancel_promotion(link, &names),
            _ => ApiRequest::fail_over(link, &names),
        })
    }

    /// Something that changes nothing.
    pub fn random_query(&mut self, catalog: &Catalog) -> Option<ApiRequest> {
        if !self.query_rng.percent(QUERY_PERCENT) {
            return None;
        }
        let links: Vec<&Arc<Link>> = catalog.links.values().collect();
        if links.is_empty() || self.query_rng.percent(40) {
            return Some(ApiRequest::get(requests::MIRRORS));
        }
        let link = *self.query_rng.pick(&links);
        let path = requests::path(link);
        let mirrors: Vec<&Arc<str>> = link.mirrors.keys().collect();
        let mirror = if mirrors.is_empty() { None } else { Some(*self.query_rng.pick(&mirrors)) };
        let mut paths = vec![
            "/lockstep/v1/fleet".to_owned(),
            "/lockstep/v1/nodes".to_owned(),
            "/lockstep/v1/clusters".to_owned(),
            format!("{path}?include_tasks=true"),
            format!("{path}/configs"),
        ];
        paths.extend(mirror.map(|mirror| format!("{path}/mirrors/{mirror}")));
        Some(ApiRequest::get(self.query_rng.pick(&paths).as_str()))
    }

    /// What the next step of a removal is.
    fn removal(&mut self, catalog: &Catalog) -> Option<ApiRequest> {
        self.to_remove.retain(|(node, _)| !catalog.fleet.removed.contains_key(node));
        let (node, lost) = *self.to_remove.first()?;
        let found = catalog.nodes.get(&node)?;
        if lost {
            return Some(ApiRequest::remove(node, lost));
        }
        if found.state == NodeState::Active {
            return Some(ApiRequest::drain(node));
        }
        // Its vote goes to one that is to stay.
        let stays = |id: &NodeId| self.to_remove.iter().all(|(gone, _)| gone != id);
        let others = || catalog.nodes.iter().filter(|(id, _)| stays(id));
        if others().all(|(_, other)| other.state != NodeState::Active)
            && let Some((other, _)) = others().next()
        {
            return Some(ApiRequest::undrain(*other));
        }
        (catalog.owned_by(node) == 0).then(|| ApiRequest::remove(node, lost))
    }

    /// Drains a node, or ends that.
    fn toggle_drain(&mut self, catalog: &Catalog) -> Option<ApiRequest> {
        let nodes: Vec<NodeId> = catalog.nodes.keys().copied().collect();
        let node = *self.rng.pick(&nodes);
        Some(match catalog.nodes.get(&node)?.state {
            NodeState::Active => ApiRequest::drain(node),
            NodeState::Draining | NodeState::Stopping => ApiRequest::undrain(node),
        })
    }

    /// In the end every mirror is to run, and there is one that no fault has stopped.
    fn next_cleanup_command(&mut self, catalog: &Catalog) -> Option<ApiRequest> {
        let link = link_with_data(catalog)?;
        if link.is_paused() {
            return Some(set_link_paused(link, false));
        }
        if let Some(paused) = link.mirrors.values().find(|mirror| mirror.status == MirrorStatus::Paused) {
            return Some(ApiRequest::resume(link, &paused.name));
        }
        let drains = |(node, found): (&NodeId, &catalog::Node)| {
            (found.state == NodeState::Draining && self.to_remove.iter().all(|(gone, _)| gone != node))
                .then_some(*node)
        };
        if let Some(node) = catalog.nodes.iter().find_map(drains) {
            return Some(ApiRequest::undrain(node));
        }
        let runs = |mirror: &Arc<MirrorTopic>| {
            mirror.stop.is_none() && mirror.partitions.iter().any(|p| p.failure.is_none())
        };
        (self.needs_running_mirror && !mirrors_except_failback(link).any(runs)).then(|| self.mirror(link))
    }

    fn create_cluster(&mut self, cluster: &ClusterSpec) -> ApiRequest {
        // The one that never answers can only be registered without being asked.
        let asks_brokers = self.rng.percent(50) && cluster.name != UNREACHABLE.name;
        let id = if cluster.name == DESTINATION.name { self.destination_id } else { cluster.id };
        let mut configs = self.client_configs.clone();
        if self.relay.is_some() && cluster.name == SOURCE.name {
            configs.insert(relays::CONFIG_KEY.to_owned(), relays::NAME.to_owned());
        }
        ApiRequest::create_cluster(&ClusterSpec { id, ..*cluster }, &configs, asks_brokers)
    }

    fn mirror(&mut self, link: &Link) -> ApiRequest {
        self.mirrors += 1;
        let source_topic = self.rng.pick(&self.topics).clone();
        let mirror_topic = format!("{source_topic}{MANUAL_MIRROR_INFIX}{}", self.mirrors);
        let replicas = *self.rng.pick(&[None, Some(1), Some(2), Some(3)]);
        ApiRequest::create_mirror(link, &mirror_topic, &source_topic, replicas)
    }

    fn alter_link(&mut self, link: &Link) -> ApiRequest {
        let age_ms = self.rng.between(200..=10_000);
        ApiRequest::alter_link(link, "metadata.max.age.ms", age_ms.to_string(), self.rng.percent(50))
    }
}

/// Where nothing else is known by the link: which ACLs it wrote, what it made by itself, what is on its way back.
fn link_ends_at(options: &SimOptions) -> Option<Duration> {
    let mut rng = SeededRng::new(options.seed, "the link's end");
    let is_free = options.stops.commands_percent > 0
        && options.commands > 0
        && options.failback.is_none()
        && options.acls.is_none()
        && !options.link_configs.contains_key(Link::AUTO_CREATE_KEY);
    let percent = rng.between(LINK_ENDS_AFTER_PERCENT) as u32;
    (rng.percent(LINK_ENDS_PERCENT) && is_free).then_some(options.busy * percent / 100)
}

/// Both of whose clusters answer.
fn link_with_data(catalog: &Catalog) -> Option<&Arc<Link>> {
    catalog.links.values().find(|link| *link.destination == *DESTINATION.name)
}

fn mirrors_except_failback(link: &Link) -> impl Iterator<Item = &Arc<MirrorTopic>> {
    link.mirrors.values().filter(|mirror| !is_failback_topic(&mirror.name))
}

fn set_link_paused(link: &Link, is_paused: bool) -> ApiRequest {
    ApiRequest::alter_link(link, "cluster.link.paused", is_paused.to_string(), true)
}
