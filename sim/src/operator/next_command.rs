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

/// The longest pause between two commands until a mirror exists.
const SETUP_PAUSE_MS: u64 = 500;
/// The interval of checks for mirrors that were left paused after the busy period.
const CLEANUP_INTERVAL: Duration = Duration::from_secs(1);
/// The interval at which a transition is polled for its next command.
const TRANSITION_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The percentage of responses after which the operator also sends a query.
const QUERY_PERCENT: u64 = 25;
/// The maximum number of mirrors in one request.
const SEVERAL_MAX: u64 = 3;
/// The percentages of commands that pause and resume the link, in seeds that pause it.
const PAUSE_LINK_PERCENT: u64 = 8;
const RESUME_LINK_PERCENT: u64 = 40;
/// The percentage of seeds with stops and no failback that delete the link, and when in the busy period they do.
const LINK_ENDS_PERCENT: u64 = 20;
const LINK_ENDS_AFTER_PERCENT: std::ops::RangeInclusive<u64> = 30..=90;

pub struct CommandGenerator {
    rng: SeededRng,
    query_rng: SeededRng,
    stop_rng: SeededRng,
    /// The random stream for link pauses, if the seed has them.
    link_pause_rng: Option<SeededRng>,
    /// The percentage of commands that concern stopping mirrors.
    stops_percent: u64,
    only_promotes: bool,
    time: SimTime,
    /// The time at which random commands end.
    until: Duration,
    /// The average pause between two commands.
    pause: Duration,
    client_configs: BTreeMap<String, String>,
    destination_id: &'static str,
    /// False where a script decides which mirrors exist at the end.
    needs_running_mirror: bool,
    /// The configs of the link to the reachable destination.
    link_configs: BTreeMap<String, String>,
    topics: Vec<String>,
    /// The number of mirrors requested so far, which keeps their names unique.
    mirrors: u64,
    /// Nodes that are to be members no longer, and whether they are lost.
    to_remove: Vec<(NodeId, bool)>,
    failback: Option<FailbackDriver>,
    /// A transition driver chooses all commands until it has finished.
    driver: Option<TransitionDriver>,
    /// A script chooses all commands until it is complete.
    stage: Option<Stage>,
    /// Set if the source is behind a relay.
    pub relay: Option<RelayModel>,
    /// The time at which the link with data is to be deleted, and its id at that time.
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
            // Without random commands, the operator only ensures that a mirror exists.
            until: if options.commands == 0 { Duration::ZERO } else { options.busy },
            pause: options.busy / u32::try_from(options.commands.max(1)).unwrap_or(u32::MAX),
            client_configs: options.client_configs(),
            destination_id: options.cluster(Side::Destination).id,
            needs_running_mirror: options
                .script
                .is_none_or(|scene| options.profile.is_none() && !scene.ends_run()),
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

    /// Returns true if a removal, transition, script or failback is unfinished.
    pub fn waits(&self, catalog: &Catalog) -> bool {
        !self.to_remove.is_empty()
            || self.driver.is_some()
            || self.stage.is_some()
            || self.failback.as_ref().is_some_and(|journey| !journey.is_finished(catalog))
    }

    /// Returns the delay before the next command.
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
            // Each validation of the unreachable cluster can take seconds, for which a transition's schedule has no room.
            let has_time = self.driver.is_none() || to.name != UNREACHABLE.name;
            let asks_brokers = self.rng.percent(50) && has_time;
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
        // Most commands concern the reachable destination, but the unreachable one gets mirrors too.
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
            // These commands are meant to be rejected.
            _ => {
                let cluster = *self.rng.pick(&clusters::ALL);
                match self.rng.percent(50) {
                    // A link without mirrors is deleted, and later created again.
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

    /// Returns the next command to retire the link. Its mirrors are failed over, or deleted if they are not set up. The
    /// link is then deleted, and later created again.
    fn end_link(&mut self, catalog: &Catalog, now: Duration) -> Option<ApiRequest> {
        let (at, ends) = self.link_ends.as_mut()?;
        if now < *at {
            return None;
        }
        let id = ends.get_or_insert(link_with_data(catalog)?.id.clone());
        let Some(link) = catalog.links.get(id) else {
            tracing::trace!(mark = "link-deleted-with-mirrors");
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

    /// May return a command that pauses or resumes the whole link.
    fn pause_link(&mut self, catalog: &Catalog) -> Option<ApiRequest> {
        let rng = self.link_pause_rng.as_mut()?;
        let link = link_with_data(catalog)?;
        let percent = if link.is_paused() { RESUME_LINK_PERCENT } else { PAUSE_LINK_PERCENT };
        rng.percent(percent).then(|| set_link_paused(link, !link.is_paused()))
    }

    /// Returns a promotion, a cancellation or a failover. Some of these commands are invalid or repeated.
    fn stop(&mut self, catalog: &Catalog) -> Option<ApiRequest> {
        let link = link_with_data(catalog)?;
        let rng = &mut self.stop_rng;
        let is_to_stop = |mirror: &&Arc<MirrorTopic>| mirror.stop.is_some();
        let (stopping, mut running): (Vec<_>, Vec<_>) = mirrors_except_failback(link).partition(is_to_stop);
        // A mirror that is not set up cannot be stopped, so it is rarely chosen.
        if rng.percent(90) {
            running.retain(|mirror| mirror.producer.is_some());
        }
        let what = rng.between(0..=if self.only_promotes { 49 } else { 99 });
        // A cancellation or a repeated command needs a mirror that is already stopping.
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

    /// May return a read-only request.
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

    /// Returns the next command of a node removal.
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

    /// Drains or undrains a random node.
    fn toggle_drain(&mut self, catalog: &Catalog) -> Option<ApiRequest> {
        let nodes: Vec<NodeId> = catalog.nodes.keys().copied().collect();
        let node = *self.rng.pick(&nodes);
        Some(match catalog.nodes.get(&node)?.state {
            NodeState::Active => ApiRequest::drain(node),
            NodeState::Draining | NodeState::Stopping => ApiRequest::undrain(node),
        })
    }

    /// Returns the next command towards the final state, in which nothing is paused and a mirror runs unharmed.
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
        // The unreachable cluster can be registered only without contacting its brokers.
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

/// Chooses when to delete the link, unless it must remember synced ACLs, auto-created mirrors or a failback.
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

/// Returns the link whose clusters are both reachable.
fn link_with_data(catalog: &Catalog) -> Option<&Arc<Link>> {
    catalog.links.values().find(|link| *link.destination == *DESTINATION.name)
}

fn mirrors_except_failback(link: &Link) -> impl Iterator<Item = &Arc<MirrorTopic>> {
    link.mirrors.values().filter(|mirror| !is_failback_topic(&mirror.name))
}

fn set_link_paused(link: &Link, is_paused: bool) -> ApiRequest {
    ApiRequest::alter_link(link, "cluster.link.paused", is_paused.to_string(), true)
}
