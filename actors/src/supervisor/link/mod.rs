//! The supervisor of one link. It owns the link's clients and pipeline and one actor per mirror partition,
//! and it runs exactly the partitions that the catalog assigns to this node.

mod acknowledge;
mod added_partitions;
pub(crate) mod availability;
mod availability_check;
pub(crate) mod idle_check;
mod login_check;
mod metadata;
mod ownership;
mod partitions;
pub mod paused_lag;
mod periodic_checks;
mod set_ups;
mod state_report;
mod stops;
mod syncs;
#[cfg(test)]
mod tests;
mod worklist;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use catalog::{Link, NodeId};
use data_path::clusters::known_stamps::KnownStamps;
use data_path::clusters::link_clusters::{LinkClusters, LinkMetadata};
use data_path::clusters::ownership::LinkDials;
use data_path::config::link::LinkSettings;
use data_path::lease::NodeLease;
use data_path::partition::PartitionMessage;
use data_path::pipeline::Pipeline;
use data_path::pipeline::memory::NodeMemory;
use data_path::status::link_metrics::LinkMetrics;
use data_path::status::registry::{PartitionStats, StatusRegistry};
use data_path::support::catalog_port::CatalogPort;
use data_path::support::supervision::{Backoff, Tasks, named};
use data_path::throttle::governor::{End, Governors};
use data_path::throttle::link_pacer::{LinkGovernors, LinkPacer};
use kafka::ClientConfig;
use kafka::client::{Client, Dial};
use ractor::{Actor, ActorProcessingErr, ActorRef, SupervisionEvent};
use runtime::clock::WallClock;
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;

use crate::cuts;
use crate::fleet::release::ReleaseQueue;
use crate::lifecycle::add_partitions::{self, PartitionIncrease};
use crate::lifecycle::create::set_ups::PendingMirrors;
use crate::lifecycle::stop::reports::StopReports;
use crate::schemas;
use crate::supervisor::in_doubt::InDoubtPartitions;
use crate::supervisor::link::availability::LinkAvailability;
use crate::supervisor::link::idle_check::CheckRound;
use crate::supervisor::plan::{self, AssignedPartition, LeavingPartitions, LinkPartitionKey, RunningEpochs};
use crate::sync::context::LinkContext;
use crate::sync::locks::SyncLocks;
use crate::sync::runner::{self, LinkTask};

use acknowledge::Acknowledgements;
use availability_check::AvailabilityCheck;
use metadata::topics;
use state_report::LinkStateReporter;
use worklist::Worklist;

pub use partitions::released;

/// The delay before another attempt to start a partition whose release is still in flight.
const RELEASE_WAIT: Duration = Duration::from_millis(50);

/// The pause before a reconciliation, as a multiple of the duration of the previous one. With thousands of
/// partitions, reconciling without a pause would starve the partition actors.
const RECONCILE_PAUSE_FACTOR: u32 = 4;
const RECONCILE_PAUSE_MIN: Duration = Duration::from_millis(1);
const RECONCILE_PAUSE_MAX: Duration = Duration::from_millis(30);
/// A reconciliation looks at every pending mirror, so a large link needs a longer pause. A stop waits for two pauses.
const LARGE_LINK_RECONCILE_PAUSE_MAX: Duration = Duration::from_millis(500);

/// The dependencies that all links of a node share.
#[derive(Clone)]
pub struct NodeContext {
    pub node: NodeId,
    pub catalog: Arc<dyn CatalogPort>,
    pub status_registry: Arc<StatusRegistry>,
    pub clock: WallClock,
    pub dial: Arc<dyn Dial>,
    pub lease: Arc<NodeLease>,
    pub releases: Arc<ReleaseQueue>,
    pub credit: NodeMemory,
    pub governors: Arc<Governors>,
    pub reports: StopReports,
    pub stamps: KnownStamps,
    /// The time at which this process started its engine.
    pub started_at: Instant,
}

pub struct LinkArguments {
    pub link: Arc<Link>,
    pub source: ClientConfig,
    pub destination: ClientConfig,
    pub node_context: NodeContext,
    pub locks: Arc<SyncLocks>,
    pub leaving: LeavingPartitions,
    /// The in-doubt partitions from the link's previous supervisor, if one ran in this process.
    pub in_doubt: InDoubtPartitions,
}

pub enum LinkMessage {
    /// The link or its set of pending handovers has changed in the catalog.
    Update(Arc<Link>, LeavingPartitions),
    MetadataChanged,
    /// The result of the periodic availability check, with the error of each cluster that failed it.
    AvailabilityChecked {
        source: Option<kafka::Error>,
        destination: Option<kafka::Error>,
    },
    PartitionStopped {
        key: LinkPartitionKey,
        assignment_epoch: u64,
        in_doubt: bool,
    },
    Reconcile,
    /// Requests a clean stop. The supervisor replies with the in-doubt partitions once nothing runs any more.
    Stop(oneshot::Sender<InDoubtPartitions>),
}

pub struct LinkSupervisor;

struct RunningPartition {
    actor: ActorRef<PartitionMessage>,
    stats: Arc<PartitionStats>,
    assignment_epoch: u64,
    staging_topic: Option<Arc<str>>,
    stopping: bool,
    /// True if the metadata has changed since the partition last looked at it during a run.
    has_old_metadata: bool,
}

pub struct LinkSupervisorState {
    link: Arc<Link>,
    node_context: NodeContext,
    clusters: Arc<LinkClusters>,
    pipeline: Arc<Pipeline>,
    locks: Arc<SyncLocks>,
    partitions: BTreeMap<LinkPartitionKey, RunningPartition>,
    worklist: Worklist,
    leaving: LeavingPartitions,
    /// The partitions whose actors have failed recently.
    backoffs: BTreeMap<LinkPartitionKey, Backoff>,
    /// The mirrors that this node is stopping.
    stopping: BTreeSet<Arc<str>>,
    /// Topics to which partitions are being added.
    add_partition_tasks: Tasks<Arc<str>>,
    in_doubt: InDoubtPartitions,
    /// The metadata at the last refresh that this supervisor has handled.
    metadata: LinkMetadata,
    availability: LinkAvailability,
    state_reporter: LinkStateReporter,
    acknowledgements: Acknowledgements,
    /// The number of partition actors started so far.
    instances: u32,
    is_reconcile_due: bool,
    /// The duration of the last reconciliation.
    reconcile_duration: Duration,
    /// The input of the set-up loop.
    pending_mirrors: watch::Sender<Arc<PendingMirrors>>,
    idle_check: Option<CheckRound>,
    lag_check: Option<CheckRound>,
    /// The link's long-running tasks. Like `add_partition_tasks`, they are cancelled when this
    /// state is dropped, even after a panic. A pipeline that kept running beside the next supervisor's
    /// pipeline would be a second writer.
    tasks: Tasks<&'static str>,
    stop: Option<oneshot::Sender<InDoubtPartitions>>,
}

impl Actor for LinkSupervisor {
    type Msg = LinkMessage;
    type State = LinkSupervisorState;
    type Arguments = LinkArguments;

    async fn pre_start(
        &self,
        myself: ActorRef<LinkMessage>,
        arguments: LinkArguments,
    ) -> Result<LinkSupervisorState, ActorProcessingErr> {
        let LinkArguments { link, source, destination, mut node_context, locks, leaving, in_doubt } =
            arguments;
        let dials = LinkDials::new(
            &link,
            &destination,
            node_context.dial.clone(),
            node_context.lease.clock(),
            node_context.stamps.for_link(node_context.clock.now_ms()),
        );
        // No task of the link gets a dialer that bypasses the ownership.
        node_context.dial = dials.destination;
        let client = |config: ClientConfig, cluster_id: &Arc<str>| {
            Client::for_cluster(config, node_context.dial.clone(), cluster_id.clone())
        };
        let settings = LinkSettings::from_configs(&link.configs);
        let (source_id, destination_id) = (&link.source_cluster_id, &link.destination_cluster_id);
        let every = settings.availability_check;
        let availability =
            LinkAvailability::new(settings.availability_failures_max).through(source.relay.as_ref());
        let checked_source = client(availability_check::config(&source, every), source_id);
        let checked_destination = client(availability_check::config(&destination, every), destination_id);
        let source = Client::for_cluster(source, dials.source, source_id.clone());
        let destination = client(destination, destination_id);
        let metrics = LinkMetrics::for_link(&link.name);
        let NodeContext { node, catalog, clock, lease, credit, .. } = node_context.clone();
        let governors = &node_context.governors;
        let pacer = LinkPacer::new(Some(LinkGovernors {
            source: governors.register((source_id.clone(), End::Source), &source, &catalog, &clock),
            destination: governors.register(
                (destination_id.clone(), End::Destination),
                &destination,
                &catalog,
                &clock,
            ),
        }));
        pacer.configure(&catalog.applied().catalog, &link, node);
        let clusters = LinkClusters::new(metrics, source, destination, settings, clock, lease);
        clusters.adapt_to_size(&link);
        let pipeline = Pipeline::new(clusters.clone(), credit, pacer);
        node_context.status_registry.set_pipeline(
            &link.id,
            Arc::new(pipeline.credit().clone()),
            pipeline.pace().clone(),
        );
        node_context.status_registry.set_clients(
            &link.id,
            clusters.source().clone(),
            clusters.destination().clone(),
        );
        // Set the topics before the first metadata refresh, so that its response is enough to start the
        // partitions.
        clusters.set_topics(topics(&catalog.applied().catalog, &link, node));
        let context = LinkContext::new(&link, &clusters, &locks, &node_context);
        let check = AvailabilityCheck {
            source: checked_source,
            destination: checked_destination,
            interval: every,
            supervisor: myself.clone(),
        };
        let (watched_for, metadata) = (myself.clone(), clusters.watch_metadata());
        let internal = [
            context.internal(AvailabilityCheck::NAME, move |context| runner::run(context, check.clone())),
            context.internal("MetadataRefresh", |context| context.clusters.refresh_metadata_loop()),
            context.internal("MetadataWatch", move |_| {
                let (mut metadata, myself) = (metadata.clone(), watched_for.clone());
                async move {
                    while metadata.changed().await.is_ok()
                        && myself.cast(LinkMessage::MetadataChanged).is_ok()
                    {}
                }
            }),
        ];
        // Mirrors may have been deleted while the link had no supervisor.
        node_context.status_registry.retain(&link.id, |topic, _| link.mirrors.contains_key(topic));
        let mut worklist = Worklist::new(&link);
        in_doubt.started_topics().for_each(|topic| worklist.add(topic));
        let mut tasks = Tasks::new(myself.get_cell());
        for spec in internal.into_iter().chain(context.syncs()).chain(context.recovery_record(&link)) {
            tasks.start(spec.name(), spec);
        }
        if let Some(owned) = dials.ownership {
            let spec =
                context.internal(ownership::TASK, move |context| ownership::run(context, owned.clone()));
            tasks.start(ownership::TASK, spec);
        }
        myself.cast(LinkMessage::Reconcile)?;
        Ok(LinkSupervisorState {
            pending_mirrors: watch::Sender::default(),
            link,
            node_context,
            clusters,
            pipeline,
            locks,
            partitions: BTreeMap::new(),
            worklist,
            leaving,
            backoffs: BTreeMap::new(),
            stopping: BTreeSet::new(),
            add_partition_tasks: Tasks::new(myself.get_cell()),
            in_doubt,
            metadata: LinkMetadata::default(),
            availability,
            state_reporter: LinkStateReporter::default(),
            acknowledgements: Acknowledgements::default(),
            instances: 0,
            is_reconcile_due: false,
            reconcile_duration: Duration::ZERO,
            idle_check: None,
            lag_check: None,
            tasks,
            stop: None,
        })
    }

    async fn handle(
        &self,
        myself: ActorRef<LinkMessage>,
        message: LinkMessage,
        state: &mut LinkSupervisorState,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            LinkMessage::Update(link, leaving) => {
                state.worklist.record_changes(&state.link, &link);
                state.leaving.difference(&leaving).for_each(|(topic, _)| state.worklist.add(topic));
                state.link = link;
                state.leaving = leaving;
                let applied = state.node_context.catalog.applied();
                state.pipeline.pace().configure(&applied.catalog, &state.link, state.node_context.node);
            }
            LinkMessage::MetadataChanged => {
                state.metadata_changed();
                return Ok(());
            }
            LinkMessage::AvailabilityChecked { source, destination } => {
                let has_other_manager =
                    state.link.manager.named().is_some_and(|node| node != state.node_context.node);
                state.clusters.set_standby(has_other_manager && source.is_none() && destination.is_none());
                state.availability.record_check(source, destination);
                state.clusters.availability_checked.notify_waiters();
                if state.clusters.has_outage() {
                    // Only a metadata refresh clears its own error, and the next regular one may be far off.
                    state.clusters.request_refresh();
                }
                state.publish_status();
                state.state_reporter.report_if_changed(&state.node_context, &state.link, &state.availability);
                state.start_lag_check();
                state.pipeline.forget_deleted(&state.link);
                state.in_doubt.forget_deleted(Instant::now(), &state.link);
                return Ok(());
            }
            LinkMessage::PartitionStopped { key, assignment_epoch, in_doubt } => {
                state.worklist.add(&key.0);
                if in_doubt {
                    state.in_doubt.add(key.clone());
                }
                if state.partitions.get(&key).is_some_and(|p| p.assignment_epoch == assignment_epoch) {
                    state.partitions.remove(&key);
                }
            }
            LinkMessage::Reconcile => {
                state.is_reconcile_due = false;
                let begun = Instant::now();
                named("LinkSupervisor", state.reconcile(&myself)).await;
                state.reconcile_duration = begun.elapsed();
                return Ok(());
            }
            LinkMessage::Stop(reply) => state.stop = Some(reply),
        }
        state.schedule_reconcile(&myself);
        Ok(())
    }

    async fn handle_supervisor_evt(
        &self,
        myself: ActorRef<LinkMessage>,
        event: SupervisionEvent,
        state: &mut LinkSupervisorState,
    ) -> Result<(), ActorProcessingErr> {
        if !state.tasks.handle(&event)
            && !state.add_partition_tasks.handle(&event)
            && let SupervisionEvent::ActorFailed(cell, error) = event
        {
            state.partition_failed(&myself, &cell, &error);
        }
        Ok(())
    }
}

impl LinkSupervisorState {
    fn link_context(&self) -> LinkContext {
        LinkContext::new(&self.link, &self.clusters, &self.locks, &self.node_context)
    }

    /// Schedules one reconciliation for all events so far, because thousands of partitions may stop at the
    /// same time.
    fn schedule_reconcile(&mut self, myself: &ActorRef<LinkMessage>) {
        if !std::mem::replace(&mut self.is_reconcile_due, true) {
            let pause_max =
                if self.clusters.is_large() { LARGE_LINK_RECONCILE_PAUSE_MAX } else { RECONCILE_PAUSE_MAX };
            let pause = (self.reconcile_duration * RECONCILE_PAUSE_FACTOR).min(pause_max);
            match pause {
                pause if pause < RECONCILE_PAUSE_MIN => drop(myself.cast(LinkMessage::Reconcile)),
                pause => drop(myself.send_after(pause, || LinkMessage::Reconcile)),
            }
        }
    }

    async fn reconcile(&mut self, myself: &ActorRef<LinkMessage>) {
        self.reconcile_set_ups();
        if self.stop.is_some() {
            self.stop_all(myself);
            return;
        }
        // A release is offered again until the catalog has it.
        self.leaving.iter().for_each(|(topic, _)| self.worklist.add(topic));
        let work = self.worklist.take(&self.link);
        if work.has_metadata_change {
            let applied = self.node_context.catalog.applied();
            self.clusters.adapt_to_size(&self.link);
            self.clusters.set_topics(topics(&applied.catalog, &self.link, self.node_context.node));
            self.refresh_for_successors();
        }
        let running: RunningEpochs =
            self.running_of(&work.topics).map(|(key, p)| (key.clone(), p.assignment_epoch)).collect();
        let plan = plan::plan(&work.link, self.node_context.node, &running, &self.leaving);
        if !plan.is_empty() {
            tracing::info!(link = %self.link.name, "plan: {plan}");
        }
        for key in plan.stops.iter().chain(&self.with_outdated_feed(&work.topics)) {
            self.stop_partition(myself, key);
        }
        for start in plan.starts {
            let AssignedPartition { key: (topic, partition), .. } = &start;
            let key = catalog::PartitionKey { mirror: self.link.key(topic), partition: *partition };
            if self.node_context.releases.try_cancel(&key) {
                self.start_partition(myself, start).await;
            } else {
                myself.send_after(RELEASE_WAIT, || LinkMessage::Reconcile);
            }
            if !self.partitions.contains_key(&(key.mirror.topic.clone(), key.partition)) {
                self.worklist.add(&key.mirror.topic);
            }
        }
        let released = plan.releases.iter().map(|owned| released(&self.link, owned, &self.in_doubt));
        self.node_context.releases.add(released);
        self.remove_stale_state(&work.topics);
        self.acknowledge_stops();
        let context = || LinkContext::new(&self.link, &self.clusters, &self.locks, &self.node_context);
        if cuts::is_needed(&self.link) && !self.tasks.contains(&cuts::TASK) {
            self.tasks.start(cuts::TASK, context().cuts(self.pipeline.clone()));
        }
        if self.link.has_schema_task() && !self.tasks.contains(&schemas::TASK) {
            self.tasks.start(schemas::TASK, context().schemas());
        }
        self.reconcile_stops();
    }

    fn stop_all(&mut self, myself: &ActorRef<LinkMessage>) {
        self.cancel_stops();
        let keys: Vec<LinkPartitionKey> = self.partitions.keys().cloned().collect();
        for key in &keys {
            self.stop_partition(myself, key);
        }
        if keys.is_empty()
            && let Some(reply) = self.stop.take()
        {
            self.add_partition_tasks.cancel_all();
            self.tasks.cancel_all();
            let _ = reply.send(std::mem::take(&mut self.in_doubt));
            myself.stop(None);
        }
    }

    /// Starts adding partitions to each mirror topic whose source has gained some. At most one task runs per
    /// topic.
    fn add_new_partitions(&mut self) {
        if self.stop.is_some() {
            return;
        }
        let source = self.clusters.metadata().source;
        self.report_new_partitions_while_paused(&source);
        let wanted = add_partitions::pending_increases(&self.link, self.node_context.node, &source);
        let is_wanted = |topic: &Arc<str>| wanted.iter().any(|growth| growth.topic == *topic);
        self.node_context.status_registry.retain_add_partition_errors(&self.link.id, is_wanted);
        for PartitionIncrease { topic, .. } in wanted {
            self.start_adding_partitions(topic);
        }
    }

    fn publish_status(&self) {
        let status_registry = &self.node_context.status_registry;
        status_registry.log_outages(&self.link, &self.availability.outages());
        let mut view = self.availability.view();
        if let Some(message) = &mut view.error_message {
            let cause =
                self.availability.moved_address(&self.node_context.catalog.applied().catalog, &self.link);
            message.extend(cause.map(|cause| format!("; {cause}")));
        }
        status_registry.set_link(&self.link.id, Some(view));
    }
}
