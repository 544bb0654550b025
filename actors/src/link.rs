//! One link's supervisor: owns the link's plane and one actor a mirror partition, and keeps what
//! runs equal to what the catalog assigns to this node.

mod acknowledge;
mod checks;
mod jobs;
mod partitions;
mod report;
mod rounds;
mod syncs;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use catalog::{Link, MirrorStatus, NodeId};
use kafka::ClientConfig;
use kafka::client::{Client, Dial};
use ractor::{Actor, ActorProcessingErr, ActorRef, SupervisionEvent};
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::availability::Availability;
use crate::catalog_port::CatalogPort;
use crate::clock::WallClock;
use crate::credit::CreditLimits;
use crate::doubts::Doubts;
use crate::fleet::lease::LeaseKeeper;
use crate::fleet::release::Releases;
use crate::governor::Governors;
use crate::growth::{self, Growth};
use crate::observe::{Observatory, PartitionStats};
use crate::pace::LinkPace;
use crate::partition::PartitionMessage;
use crate::plan::{self, Job, Leaving, PartitionKey, Running, Start};
use crate::plane::{Bounds, LinkPlane, PlaneMeters, Topics};
use crate::settings::LinkSettings;
use crate::stop::reports::Reports;
use crate::supervision::{Backoff, Tasks, named};
use crate::watch::Round;

use acknowledge::Acknowledgements;
use report::Reporter;

pub use partitions::released;

/// While it isn't known whether a partition that may start again was released.
const RELEASE_WAIT: Duration = Duration::from_millis(50);

/// Between two looks at all that runs here, so many times as long as the last one took: with thousands of partitions they would
/// leave no time for those.
const RECONCILE_PAUSE_FACTOR: u32 = 2;
const RECONCILE_PAUSE_MIN: Duration = Duration::from_millis(1);
const RECONCILE_PAUSE_MAX: Duration = Duration::from_millis(30);

/// What every link of a node shares.
#[derive(Clone)]
pub struct Surroundings {
    pub node: NodeId,
    pub catalog: Arc<dyn CatalogPort>,
    pub observatory: Arc<Observatory>,
    pub clock: WallClock,
    pub dial: Arc<dyn Dial>,
    pub lease: Arc<LeaseKeeper>,
    pub releases: Arc<Releases>,
    pub credit: CreditLimits,
    pub governors: Arc<Governors>,
    pub reports: Reports,
    /// The time at which this process started its engine.
    pub started_at: Instant,
}

pub struct LinkArguments {
    pub link: Arc<Link>,
    pub source: ClientConfig,
    pub destination: ClientConfig,
    pub surroundings: Surroundings,
    pub leaving: Leaving,
    /// What the supervisor before left, if one ran in this process.
    pub doubts: Doubts,
}

pub enum LinkMessage {
    /// The catalog's link has changed, or what of it is to be handed over.
    Update(Arc<Link>, Leaving),
    MetadataChanged,
    /// The regular check of both clusters; why one didn't answer.
    Checked {
        source: Option<kafka::Error>,
        destination: Option<kafka::Error>,
    },
    PartitionStopped {
        key: PartitionKey,
        assignment_epoch: u64,
        in_doubt: bool,
    },
    Reconcile,
    /// Stop everything in an orderly way; answered when nothing runs any more, with what may still be
    /// under way.
    Stop(oneshot::Sender<Doubts>),
}

pub struct LinkSupervisor;

struct RunningPartition {
    actor: ActorRef<PartitionMessage>,
    stats: Arc<PartitionStats>,
    assignment_epoch: u64,
    stopping: bool,
}

pub struct LinkState {
    link: Arc<Link>,
    surroundings: Surroundings,
    plane: Arc<LinkPlane>,
    partitions: BTreeMap<PartitionKey, RunningPartition>,
    leaving: Leaving,
    /// The partitions whose actors have failed recently.
    backoffs: BTreeMap<PartitionKey, Backoff>,
    jobs: Tasks<(Arc<str>, Job)>,
    /// Topics to which partitions are being added.
    growths: Tasks<Arc<str>>,
    doubts: Doubts,
    availability: Availability,
    reporter: Reporter,
    acknowledgements: Acknowledgements,
    /// Actors started so far.
    instances: u32,
    is_reconcile_due: bool,
    /// The last one, for all that runs here.
    reconcile_took: Duration,
    watch: Option<Round>,
    rest: Option<Round>,
    /// These tasks, the jobs and the growths end with this state, also when the supervisor panics. A plane that went on
    /// beside the next supervisor's plane would append for a second owner.
    tasks: Tasks<&'static str>,
    stop: Option<oneshot::Sender<Doubts>>,
}

impl Actor for LinkSupervisor {
    type Msg = LinkMessage;
    type State = LinkState;
    type Arguments = LinkArguments;

    async fn pre_start(
        &self,
        myself: ActorRef<LinkMessage>,
        arguments: LinkArguments,
    ) -> Result<LinkState, ActorProcessingErr> {
        let LinkArguments { link, source, destination, surroundings, leaving, doubts } = arguments;
        let client = |config: ClientConfig, cluster_id: &Arc<str>| {
            Client::of_cluster(config, surroundings.dial.clone(), cluster_id.clone())
        };
        let settings = LinkSettings::from_configs(&link.configs);
        let (source_id, destination_id) = (&link.source_cluster_id, &link.destination_cluster_id);
        let every = settings.availability_check;
        let checked_source = client(checks::config(&source, every), source_id);
        let checked_destination = client(checks::config(&destination, every), destination_id);
        let (source, destination) = (client(source, source_id), client(destination, destination_id));
        let meters = PlaneMeters::of_link(&link.name);
        let Surroundings { node, catalog, clock, lease, credit, .. } = surroundings.clone();
        let pace = LinkPace::new(Some(surroundings.governors.seat(destination_id, &destination, &catalog)));
        pace.set(&link, node);
        let bounds = Bounds { credit, pace };
        let plane = LinkPlane::new(meters, source, destination, settings, bounds, clock, lease);
        surroundings.observatory.set_plane(&link.id, Some(&plane));
        // Before the first look: its answer is then enough to start with.
        plane.set_topics(topics(&link));
        let context = syncs::Context::new(&link, &plane, &surroundings);
        let (checked_for, watched_for, metadata) = (myself.clone(), myself.clone(), plane.watch_metadata());
        let internal = [
            context.internal("AvailabilityCheck", move |_| {
                checks::run(checked_source.clone(), checked_destination.clone(), every, checked_for.clone())
            }),
            context.internal("MetadataRefresh", |context| context.plane.keep_metadata()),
            context.internal("MetadataWatch", move |_| {
                let (mut metadata, myself) = (metadata.clone(), watched_for.clone());
                async move {
                    while metadata.changed().await.is_ok()
                        && myself.cast(LinkMessage::MetadataChanged).is_ok()
                    {}
                }
            }),
        ];
        let mut tasks = Tasks::new(myself.get_cell());
        for spec in internal.into_iter().chain(context.syncs()) {
            tasks.start(spec.name(), spec);
        }
        myself.cast(LinkMessage::Reconcile)?;
        Ok(LinkState {
            link,
            surroundings,
            plane,
            partitions: BTreeMap::new(),
            leaving,
            backoffs: BTreeMap::new(),
            jobs: Tasks::new(myself.get_cell()),
            growths: Tasks::new(myself.get_cell()),
            doubts,
            availability: Availability::new(settings.availability_failures_max),
            reporter: Reporter::default(),
            acknowledgements: Acknowledgements::default(),
            instances: 0,
            is_reconcile_due: false,
            reconcile_took: Duration::ZERO,
            watch: None,
            rest: None,
            tasks,
            stop: None,
        })
    }

    async fn handle(
        &self,
        myself: ActorRef<LinkMessage>,
        message: LinkMessage,
        state: &mut LinkState,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            LinkMessage::Update(link, leaving) => {
                state.link = link;
                state.leaving = leaving;
                state.plane.pace().set(&state.link, state.surroundings.node);
            }
            LinkMessage::MetadataChanged => {
                state.metadata_changed();
                state.follow_growth();
                state.watch_idle();
                state.look_at_rest();
                return Ok(());
            }
            LinkMessage::Checked { source, destination } => {
                state.availability.checked(source, destination);
                if state.plane.has_outage() {
                    // Only a metadata refresh clears its own error, and the next regular one may be far off.
                    state.plane.request_refresh();
                }
                state.show();
                state.reporter.tell(&state.surroundings, &state.link, &state.availability);
                state.look_at_rest();
                return Ok(());
            }
            LinkMessage::PartitionStopped { key, assignment_epoch, in_doubt } => {
                if in_doubt {
                    state.doubts.add(key.clone());
                }
                if state.partitions.get(&key).is_some_and(|p| p.assignment_epoch == assignment_epoch) {
                    state.partitions.remove(&key);
                }
            }
            LinkMessage::Reconcile => {
                state.is_reconcile_due = false;
                let begun = Instant::now();
                named("LinkSupervisor", state.reconcile(&myself)).await;
                state.reconcile_took = begun.elapsed();
                return Ok(());
            }
            LinkMessage::Stop(answer) => state.stop = Some(answer),
        }
        state.schedule_reconcile(&myself);
        Ok(())
    }

    async fn handle_supervisor_evt(
        &self,
        myself: ActorRef<LinkMessage>,
        event: SupervisionEvent,
        state: &mut LinkState,
    ) -> Result<(), ActorProcessingErr> {
        if state.jobs.handle(&event) {
            state.schedule_reconcile(&myself);
        } else if !state.tasks.handle(&event)
            && !state.growths.handle(&event)
            && let SupervisionEvent::ActorFailed(cell, error) = event
        {
            state.partition_failed(&myself, &cell, &error);
        }
        Ok(())
    }
}

impl LinkState {
    /// Once for all that has happened by then: thousands of partitions may stop together.
    fn schedule_reconcile(&mut self, myself: &ActorRef<LinkMessage>) {
        if !std::mem::replace(&mut self.is_reconcile_due, true) {
            match (self.reconcile_took * RECONCILE_PAUSE_FACTOR).min(RECONCILE_PAUSE_MAX) {
                pause if pause < RECONCILE_PAUSE_MIN => drop(myself.cast(LinkMessage::Reconcile)),
                pause => drop(myself.send_after(pause, || LinkMessage::Reconcile)),
            }
        }
    }

    async fn reconcile(&mut self, myself: &ActorRef<LinkMessage>) {
        if self.stop.is_some() {
            self.stop_all(myself);
            return;
        }
        self.plane.set_topics(topics(&self.link));
        let running: Running =
            self.partitions.iter().map(|(key, p)| (key.clone(), p.assignment_epoch)).collect();
        let plan = plan::plan(&self.link, self.surroundings.node, &running, &self.leaving);
        if !plan.is_empty() {
            tracing::info!(link = %self.link.name, "plan: {plan}");
        }
        for key in &plan.stops {
            self.stop_partition(myself, key);
        }
        for start in plan.starts {
            let Start { key: (topic, partition), .. } = &start;
            let key = catalog::PartitionKey { mirror: self.link.key(topic), partition: *partition };
            if self.surroundings.releases.take_back(&key) {
                self.start_partition(myself, start).await;
            } else {
                myself.send_after(RELEASE_WAIT, || LinkMessage::Reconcile);
            }
        }
        let released = plan.releases.iter().map(|owned| released(&self.link, owned, &self.doubts));
        self.surroundings.releases.add(released);
        self.forget_what_is_gone();
        self.acknowledge_stops();
        self.jobs.retain(|job| plan.jobs.contains(job));
        for (topic, job) in plan.jobs {
            self.start_job(topic, job);
        }
    }

    fn stop_all(&mut self, myself: &ActorRef<LinkMessage>) {
        self.jobs.cancel_all();
        let keys: Vec<PartitionKey> = self.partitions.keys().cloned().collect();
        for key in &keys {
            self.stop_partition(myself, key);
        }
        if keys.is_empty()
            && let Some(answer) = self.stop.take()
        {
            self.growths.cancel_all();
            self.tasks.cancel_all();
            let _ = answer.send(std::mem::take(&mut self.doubts));
            myself.stop(None);
        }
    }

    /// One task a topic at a time.
    fn follow_growth(&mut self) {
        if self.stop.is_some() {
            return;
        }
        let source = self.plane.metadata().source;
        self.tell_growth_at_rest(&source);
        let wanted = growth::wanted(&self.link, self.surroundings.node, &source);
        let is_wanted = |topic: &Arc<str>| wanted.iter().any(|growth| growth.topic == *topic);
        self.surroundings.observatory.retain_growths(&self.link.id, is_wanted);
        for Growth { topic, .. } in wanted {
            self.start_growth(topic);
        }
    }

    fn metadata_changed(&mut self) {
        for partition in self.partitions.values() {
            let _ = partition.actor.cast(PartitionMessage::MetadataChanged);
        }
        let metadata = self.plane.metadata();
        self.availability.heard(metadata.source_error, metadata.destination_error);
        self.show();
    }

    fn show(&self) {
        let observatory = &self.surroundings.observatory;
        observatory.log_outages(&self.link, &self.availability.outages());
        observatory.set_link(&self.link.id, Some(self.availability.view()));
    }
}

fn topics(link: &Link) -> Topics {
    let mirrors = || link.mirrors.values().filter(|m| m.status != MirrorStatus::Stopped);
    Topics {
        source: mirrors().map(|m| m.source_topic.clone()).collect(),
        destination: mirrors().filter(|m| m.producer.is_some()).map(|m| m.name.clone()).collect(),
    }
}
