//! The root actor of a node. It runs one supervisor for each link of the applied catalog that this node must
//! run.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;

use catalog::{Catalog, Link, LinkId, NodeId, NodeState};
use data_path::config::client;
use data_path::status::registry::LinkView;
use data_path::support::supervision::{Backoff, TaskLabel, TaskSpec, Tasks, describe_failure, named};
use data_path::throttle::governor::GovernorKey;
use kafka::ClientConfig;
use ractor::{Actor, ActorId, ActorProcessingErr, ActorRef, SupervisionEvent};
use settings::link_keys;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::in_doubt::InDoubtPartitions;
use super::link::{LinkArguments, LinkMessage, LinkSupervisor, NodeContext, released};
use super::managers::ManagerChanges;
use super::plan::{self, LeavingPartitions, RunningEpochs};
use crate::fleet::lags;
use crate::sync::locks::SyncLocks;

pub enum ReconcilerMessage {
    /// The applied catalog has changed.
    Applied(Arc<consensus::Applied>),
    /// A link's supervisor has ended. `in_doubt` is `None` if the supervisor did not report its in-doubt
    /// partitions.
    LinkStopped {
        id: LinkId,
        actor: ActorId,
        in_doubt: Option<InDoubtPartitions>,
    },
    Reconcile,
    Stop(oneshot::Sender<()>),
}

pub struct Reconciler;

/// The configs that a supervisor was started with: source client, destination client and link. Any change to
/// them restarts the supervisor.
type StartConfigs = (ClientConfig, ClientConfig, BTreeMap<String, String>);

struct RunningLink {
    actor: ActorRef<LinkMessage>,
    link: Arc<Link>,
    leaving: LeavingPartitions,
    start_configs: StartConfigs,
    locks: Arc<SyncLocks>,
    stopping: bool,
}

pub struct ReconcilerState {
    node_context: NodeContext,
    applied: Option<Arc<consensus::Applied>>,
    links: BTreeMap<LinkId, RunningLink>,
    /// The in-doubt partitions of each link whose supervisor has ended, kept for its next supervisor.
    in_doubt: BTreeMap<LinkId, InDoubtPartitions>,
    /// The links whose supervisors have failed recently.
    backoffs: BTreeMap<LinkId, Backoff>,
    tasks: Tasks<&'static str>,
    governors: Tasks<GovernorKey>,
    managers: ManagerChanges,
    stop: Option<oneshot::Sender<()>>,
}

impl Actor for Reconciler {
    type Msg = ReconcilerMessage;
    type State = ReconcilerState;
    type Arguments = NodeContext;

    async fn pre_start(
        &self,
        myself: ActorRef<ReconcilerMessage>,
        node_context: NodeContext,
    ) -> Result<ReconcilerState, ActorProcessingErr> {
        let mut tasks = Tasks::new(myself.get_cell());
        for spec in node_tasks(&myself, &node_context) {
            tasks.start(spec.name(), spec);
        }
        Ok(ReconcilerState {
            node_context,
            applied: None,
            links: BTreeMap::new(),
            in_doubt: BTreeMap::new(),
            backoffs: BTreeMap::new(),
            tasks,
            governors: Tasks::new(myself.get_cell()),
            managers: ManagerChanges::new(myself.get_cell()),
            stop: None,
        })
    }

    async fn handle(
        &self,
        myself: ActorRef<ReconcilerMessage>,
        message: ReconcilerMessage,
        state: &mut ReconcilerState,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            ReconcilerMessage::Applied(applied) => state.applied = Some(applied),
            ReconcilerMessage::LinkStopped { id, actor, in_doubt } => state.link_ended(&id, actor, in_doubt),
            ReconcilerMessage::Reconcile => {}
            ReconcilerMessage::Stop(reply) => state.stop = Some(reply),
        }
        named("Reconciler", state.reconcile(&myself)).await;
        Ok(())
    }

    async fn handle_supervisor_evt(
        &self,
        myself: ActorRef<ReconcilerMessage>,
        event: SupervisionEvent,
        state: &mut ReconcilerState,
    ) -> Result<(), ActorProcessingErr> {
        if state.tasks.handle(&event)
            || state.governors.handle(&event)
            || state.managers.releases.handle(&event)
        {
            return Ok(());
        }
        if let SupervisionEvent::ActorFailed(cell, error) = event {
            let failed = state.links.values().find(|running| running.actor.get_id() == cell.get_id());
            if let Some(link) = failed.map(|running| running.link.clone()) {
                state.link_ended(&link.id, cell.get_id(), None);
                state.restart_later(&myself, &link, &error);
            }
        }
        Ok(())
    }
}

/// Returns the tasks that a node runs once, for all links.
fn node_tasks(myself: &ActorRef<ReconcilerMessage>, node_context: &NodeContext) -> [TaskSpec; 3] {
    let NodeContext { catalog, status_registry, releases, .. } = node_context.clone();
    let (for_releases, for_lags, myself) = (catalog.clone(), catalog.clone(), myself.clone());
    [
        TaskSpec::new(TaskLabel::for_node("PartitionRelease"), move || {
            releases.clone().run(for_releases.clone())
        }),
        TaskSpec::new(TaskLabel::for_node("LagRecorder"), move || {
            lags::run(for_lags.clone(), status_registry.clone())
        }),
        TaskSpec::new(TaskLabel::for_node("CatalogWatch"), move || {
            let (mut applied, myself) = (catalog.watch(), myself.clone());
            async move {
                loop {
                    let current = applied.borrow_and_update().clone();
                    if myself.cast(ReconcilerMessage::Applied(current)).is_err()
                        || applied.changed().await.is_err()
                    {
                        return;
                    }
                }
            }
        }),
    ]
}

impl ReconcilerState {
    async fn reconcile(&mut self, myself: &ActorRef<ReconcilerMessage>) {
        let Some(applied) = self.applied.clone() else { return };
        let catalog = &applied.catalog;
        let node = self.node_context.node;
        let wanted: BTreeMap<&LinkId, &Arc<Link>> = match self.stop {
            Some(_) => BTreeMap::new(),
            None => catalog.links.iter().filter(|(_, link)| runs_on(catalog, link, node)).collect(),
        };
        self.in_doubt.retain(|id, _| catalog.links.contains_key(id));
        self.backoffs.retain(|id, _| {
            let is_wanted = wanted.contains_key(id);
            if !is_wanted && !self.links.contains_key(id) {
                self.node_context.status_registry.set_link(id, None);
            }
            is_wanted
        });
        self.node_context.status_registry.retain_outages(catalog);
        let gone: Vec<LinkId> = self.links.keys().filter(|id| !wanted.contains_key(id)).cloned().collect();
        for id in gone {
            self.stop_link(myself, &id);
        }
        for (id, link) in wanted {
            let leaving = plan::leaving(catalog, link, node);
            let restart_configs = match start_configs(catalog, link) {
                Ok(basis) => basis,
                Err(message) => {
                    let logged =
                        self.node_context.status_registry.link(id).and_then(|view| view.error_message);
                    if logged.as_ref() != Some(&message) {
                        tracing::error!(link = %link.name, "{message}");
                    }
                    self.show_failed(id, message);
                    self.stop_link(myself, id);
                    self.release(link, &leaving);
                    continue;
                }
            };
            match self.links.get_mut(id) {
                Some(running)
                    if running.start_configs != restart_configs
                        || running.link.ownership != link.ownership =>
                {
                    self.stop_link(myself, id)
                }
                // A supervisor's clients accept only the clusters with which it was started.
                Some(running)
                    if running.link.source_cluster_id != link.source_cluster_id
                        || running.link.destination_cluster_id != link.destination_cluster_id =>
                {
                    self.stop_link(myself, id)
                }
                Some(running) if !Arc::ptr_eq(&running.link, link) || running.leaving != leaving => {
                    running.link = link.clone();
                    running.leaving = leaving.clone();
                    let _ = running.actor.cast(LinkMessage::Update(link.clone(), leaving));
                }
                Some(_) => {}
                None if self.backoffs.get(id).is_some_and(|backoff| backoff.is_waiting(Instant::now())) => {
                    self.release(link, &leaving);
                }
                None => self.start_link(myself, link, leaving, restart_configs).await,
            }
        }
        self.managers
            .follow(&self.node_context.catalog, catalog, |id| Some(self.links.get(id)?.locks.clone()));
        if self.links.is_empty()
            && let Some(reply) = self.stop.take()
        {
            self.tasks.cancel_all();
            self.governors.cancel_all();
            self.managers.releases.cancel_all();
            let _ = reply.send(());
            myself.stop(None);
        }
    }

    fn show_failed(&self, id: &LinkId, message: String) {
        let view = LinkView {
            state: "FAILED",
            error: "UNKNOWN",
            error_message: Some(message),
            source_available: false,
            destination_error: None,
            since_ms: 0,
        };
        self.node_context.status_registry.set_link(id, Some(view));
    }

    /// Schedules the restart of a link's supervisor that has failed. The link is FAILED on this node until then.
    fn restart_later(&mut self, myself: &ActorRef<ReconcilerMessage>, link: &Link, error: &dyn Display) {
        let label = TaskLabel::for_link("LinkSupervisor", &link.name);
        let backoff = self.backoffs.entry(link.id.clone()).or_default();
        let wait = backoff.failed(Instant::now());
        label.record_restart(error, Some(wait));
        let message = describe_failure(label.task, backoff.failures(), error);
        self.show_failed(&link.id, message);
        myself.send_after(wait, || ReconcilerMessage::Reconcile);
    }

    /// Releases the partitions that must be handed over while the link has no supervisor.
    fn release(&self, link: &Link, leaving: &LeavingPartitions) {
        if self.links.contains_key(&link.id) {
            return;
        }
        let in_doubt = self.in_doubt.get(&link.id).cloned().unwrap_or_default();
        let plan = plan::plan(link, self.node_context.node, &RunningEpochs::new(), leaving);
        self.node_context.releases.add(plan.releases.iter().map(|owned| released(link, owned, &in_doubt)));
    }

    async fn start_link(
        &mut self,
        myself: &ActorRef<ReconcilerMessage>,
        link: &Arc<Link>,
        leaving: LeavingPartitions,
        restart_configs: StartConfigs,
    ) {
        let (source, destination, _) = restart_configs.clone();
        let node_context = self.node_context.clone();
        let in_doubt = self.in_doubt.get(&link.id).cloned().unwrap_or_default();
        let link = link.clone();
        let locks = SyncLocks::new();
        let arguments = LinkArguments {
            locks: locks.clone(),
            link: link.clone(),
            source,
            destination,
            node_context,
            leaving: leaving.clone(),
            in_doubt,
        };
        match Actor::spawn_linked(None, LinkSupervisor, arguments, myself.get_cell()).await {
            Ok((actor, _)) => {
                self.in_doubt.remove(&link.id);
                let id = link.id.clone();
                self.links.insert(
                    id,
                    RunningLink {
                        actor,
                        link,
                        leaving,
                        start_configs: restart_configs,
                        locks,
                        stopping: false,
                    },
                );
            }
            Err(error) => self.restart_later(myself, &link, &error),
        }
        for (key, spec) in self.node_context.governors.take_new_tasks() {
            self.governors.start(key, spec);
        }
    }

    fn stop_link(&mut self, myself: &ActorRef<ReconcilerMessage>, id: &LinkId) {
        let Some(running) = self.links.get_mut(id).filter(|l| !l.stopping) else { return };
        running.stopping = true;
        let (reply, stopped) = oneshot::channel();
        let (actor, myself, id) = (running.actor.clone(), myself.clone(), id.clone());
        tokio::spawn(async move {
            let is_sent = actor.cast(LinkMessage::Stop(reply)).is_ok();
            let in_doubt = if is_sent { stopped.await.ok() } else { None };
            let _ = myself.cast(ReconcilerMessage::LinkStopped { id, actor: actor.get_id(), in_doubt });
        });
    }

    /// Removes the status of the link's partitions that were deleted or now belong to another node.
    fn forget_moved(&self, id: &LinkId) {
        let Some(applied) = &self.applied else { return };
        let owned = |topic: &Arc<str>, partition: u32| {
            let mirror = catalog::MirrorKey { link: id.clone(), topic: topic.clone() };
            let owner = applied.catalog.owner(&catalog::PartitionKey { mirror, partition });
            owner == Some(self.node_context.node)
        };
        self.node_context.status_registry.retain(id, owned);
        let link = applied.catalog.links.get(id);
        let is_managed = |topic: &Arc<str>| {
            link.and_then(|link| link.mirrors.get(topic))
                .is_some_and(|m| m.is_managed_by(self.node_context.node))
        };
        self.node_context.status_registry.retain_topics(id, is_managed);
    }

    /// Cleans up after a supervisor has ended. `in_doubt` is `None` if the supervisor did not confirm a clean
    /// stop.
    fn link_ended(&mut self, id: &LinkId, actor: ActorId, in_doubt: Option<InDoubtPartitions>) {
        if self.links.get(id).is_none_or(|running| running.actor.get_id() != actor) {
            return;
        }
        let Some(ended) = self.links.remove(id) else { return };
        self.forget_moved(id);
        self.in_doubt
            .insert(id.clone(), in_doubt.unwrap_or_else(|| InDoubtPartitions::all_of_link(&ended.link)));
        // The next supervisor, if any, publishes the status again. The old supervisor does not clear the
        // status itself, because it could do so after the next one has started.
        self.node_context.status_registry.set_link(id, None);
        self.node_context.status_registry.clear_pipeline(id);
    }
}

/// Returns true if `node` must run a supervisor for the link. Every node that can receive partitions runs
/// one, so that it knows whether it can reach the clusters. Other nodes run one only while they have work for
/// the link.
fn runs_on(catalog: &Catalog, link: &Link, node: NodeId) -> bool {
    let owners = || link.mirrors.values().flat_map(|m| &m.partitions).filter_map(|p| p.assignment.as_ref());
    catalog.nodes.get(&node).is_some_and(|node| node.state == NodeState::Active)
        || link.manager.involves(node)
        || owners().any(|a| a.node == node)
        || plan::receives(catalog, link, node)
        || link.mirrors.values().any(|mirror| mirror.unacknowledged().contains(&node))
}

fn start_configs(catalog: &Catalog, link: &Link) -> Result<StartConfigs, String> {
    link.check_owned()?;
    let (source, destination) = client::client_configs(catalog, link).map_err(|e| e.to_string())?;
    // The client configs compare stored secrets by their ids, which a rotation of the fleet key does not change.
    let configs = link.configs.iter().filter(|(key, value)| {
        // A generated reverse link has this key until its first update.
        *key != link_keys::SOURCE_CLUSTER.name
            && !link_keys::applies_without_restart(key)
            && !kafka::config::secret::is_stored(value)
    });
    Ok((source, destination, configs.map(|(key, value)| (key.clone(), value.clone())).collect()))
}

#[cfg(test)]
mod tests {
    use data_path::support::fixture;

    use super::*;

    #[test]
    fn a_link_runs_on_every_active_node_and_on_others_while_they_have_work() {
        let mut catalog = Catalog::default();
        for id in [1, 2, 3] {
            catalog.nodes.insert(NodeId(id), catalog::Node::of_level_1("n".into(), 1));
        }
        fn on_each(catalog: &Catalog, link: &Link) -> [bool; 3] {
            [1, 2, 3].map(|id| runs_on(catalog, link, NodeId(id)))
        }
        let owned = |by| fixture::link(&[("orders", vec![fixture::owned_by(NodeId(by), false)])]);
        assert_eq!(on_each(&catalog, &owned(2)), [true; 3]);
        catalog.nodes.get_mut(&NodeId(1)).expect("a member").state = NodeState::Draining;
        assert_eq!(on_each(&catalog, &owned(2)), [false, true, true]);
        assert_eq!(on_each(&catalog, &owned(1)), [true; 3]);
        let key = catalog::PartitionKey { mirror: owned(2).key(&"orders".into()), partition: 0 };
        catalog.fleet.hand_overs.insert(key, NodeId(1));
        assert_eq!(on_each(&catalog, &owned(2)), [true; 3]);
        catalog.fleet.hand_overs.clear();
        for node in catalog.nodes.values_mut() {
            node.state = NodeState::Draining;
        }
        assert_eq!(on_each(&catalog, &fixture::link(&[])), [false; 3]);
        assert_eq!(on_each(&catalog, &fixture::managed(fixture::link(&[]))), [true, false, false]);
    }
}
