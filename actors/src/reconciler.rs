//! The root actor of a node: one link supervisor for each link of the applied catalog that this
//! node is to run.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;

use catalog::{Catalog, Duty, Link, LinkId, NodeId};
use kafka::ClientConfig;
use ractor::{Actor, ActorId, ActorProcessingErr, ActorRef, SupervisionEvent};
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::doubts::Doubts;
use crate::fleet::lags;
use crate::link::{LinkArguments, LinkMessage, LinkSupervisor, Surroundings, released};
use crate::observe::LinkView;
use crate::plan::{self, Leaving, Running};
use crate::preflight;
use crate::supervision::{Backoff, Label, TaskSpec, Tasks, describe_failure, named};
use crate::sync;

pub enum ReconcilerMessage {
    /// The applied catalog as of now.
    Applied(Arc<consensus::Applied>),
    /// A supervisor has ended; what it knew may still be under way, if it told.
    LinkStopped {
        id: LinkId,
        actor: ActorId,
        doubts: Option<Doubts>,
    },
    Reconcile,
    Stop(oneshot::Sender<()>),
}

pub struct Reconciler;

/// What a running supervisor was started with; anything else means starting it afresh.
type Basis = (ClientConfig, ClientConfig, BTreeMap<String, String>);

struct RunningLink {
    actor: ActorRef<LinkMessage>,
    link: Arc<Link>,
    leaving: Leaving,
    basis: Basis,
    stopping: bool,
}

pub struct ReconcilerState {
    surroundings: Surroundings,
    applied: Option<Arc<consensus::Applied>>,
    links: BTreeMap<LinkId, RunningLink>,
    /// What the last supervisor of a link that runs no more has left to the next.
    doubts: BTreeMap<LinkId, Doubts>,
    /// The links whose supervisors have failed recently.
    backoffs: BTreeMap<LinkId, Backoff>,
    tasks: Tasks<&'static str>,
    /// The tasks of the governors, by cluster id.
    governors: Tasks<Arc<str>>,
    stop: Option<oneshot::Sender<()>>,
}

impl Actor for Reconciler {
    type Msg = ReconcilerMessage;
    type State = ReconcilerState;
    type Arguments = Surroundings;

    async fn pre_start(
        &self,
        myself: ActorRef<ReconcilerMessage>,
        surroundings: Surroundings,
    ) -> Result<ReconcilerState, ActorProcessingErr> {
        let mut tasks = Tasks::new(myself.get_cell());
        for spec in node_tasks(&myself, &surroundings) {
            tasks.start(spec.name(), spec);
        }
        Ok(ReconcilerState {
            surroundings,
            applied: None,
            links: BTreeMap::new(),
            doubts: BTreeMap::new(),
            backoffs: BTreeMap::new(),
            tasks,
            governors: Tasks::new(myself.get_cell()),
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
            ReconcilerMessage::LinkStopped { id, actor, doubts } => state.link_ended(&id, actor, doubts),
            ReconcilerMessage::Reconcile => {}
            ReconcilerMessage::Stop(answer) => state.stop = Some(answer),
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
        if state.tasks.handle(&event) || state.governors.handle(&event) {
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
fn node_tasks(myself: &ActorRef<ReconcilerMessage>, surroundings: &Surroundings) -> [TaskSpec; 3] {
    let Surroundings { catalog, observatory, releases, .. } = surroundings.clone();
    let (for_releases, for_lags, myself) = (catalog.clone(), catalog.clone(), myself.clone());
    [
        TaskSpec::new(Label::of_node("PartitionRelease"), move || releases.clone().run(for_releases.clone())),
        TaskSpec::new(Label::of_node("LagRecorder"), move || {
            lags::run(for_lags.clone(), observatory.clone())
        }),
        TaskSpec::new(Label::of_node("CatalogWatch"), move || {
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
        let node = self.surroundings.node;
        let wanted: BTreeMap<&LinkId, &Arc<Link>> = match self.stop {
            Some(_) => BTreeMap::new(),
            None => catalog.links.iter().filter(|(_, link)| runs_on(catalog, link, node)).collect(),
        };
        self.doubts.retain(|id, _| catalog.links.contains_key(id));
        self.backoffs.retain(|id, _| {
            let is_wanted = wanted.contains_key(id);
            if !is_wanted && !self.links.contains_key(id) {
                self.surroundings.observatory.set_link(id, None);
            }
            is_wanted
        });
        self.surroundings.observatory.retain_outages(catalog);
        let gone: Vec<LinkId> = self.links.keys().filter(|id| !wanted.contains_key(id)).cloned().collect();
        for id in gone {
            self.stop_link(myself, &id);
        }
        for (id, link) in wanted {
            let leaving = plan::leaving(catalog, link, node);
            let basis = match basis(catalog, link) {
                Ok(basis) => basis,
                Err(message) => {
                    let logged = self.surroundings.observatory.link(id).and_then(|view| view.error_message);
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
                Some(running) if running.basis != basis => self.stop_link(myself, id),
                Some(running) if !Arc::ptr_eq(&running.link, link) || running.leaving != leaving => {
                    running.link = link.clone();
                    running.leaving = leaving.clone();
                    let _ = running.actor.cast(LinkMessage::Update(link.clone(), leaving));
                }
                Some(_) => {}
                None if self.backoffs.get(id).is_some_and(|backoff| backoff.is_waiting(Instant::now())) => {
                    self.release(link, &leaving);
                }
                None => self.start_link(myself, link, leaving, basis).await,
            }
        }
        if self.links.is_empty()
            && let Some(answer) = self.stop.take()
        {
            self.tasks.cancel_all();
            self.governors.cancel_all();
            let _ = answer.send(());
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
        self.surroundings.observatory.set_link(id, Some(view));
    }

    /// Schedules the restart of a link's supervisor that has failed. The link is FAILED on this node until then.
    fn restart_later(&mut self, myself: &ActorRef<ReconcilerMessage>, link: &Link, error: &dyn Display) {
        let label = Label::of_link("LinkSupervisor", &link.name);
        let backoff = self.backoffs.entry(link.id.clone()).or_default();
        let wait = backoff.failed(Instant::now());
        label.record_restart(error, Some(wait));
        let message = describe_failure(label.task, backoff.failures(), error);
        self.show_failed(&link.id, message);
        myself.send_after(wait, || ReconcilerMessage::Reconcile);
    }

    /// What is to be handed over of a link that can't run.
    fn release(&self, link: &Link, leaving: &Leaving) {
        if self.links.contains_key(&link.id) {
            return;
        }
        let doubts = self.doubts.get(&link.id).cloned().unwrap_or_default();
        let plan = plan::plan(link, self.surroundings.node, &Running::new(), leaving);
        self.surroundings.releases.add(plan.releases.iter().map(|owned| released(link, owned, &doubts)));
    }

    async fn start_link(
        &mut self,
        myself: &ActorRef<ReconcilerMessage>,
        link: &Arc<Link>,
        leaving: Leaving,
        basis: Basis,
    ) {
        let (source, destination, _) = basis.clone();
        let surroundings = self.surroundings.clone();
        let doubts = self.doubts.get(&link.id).cloned().unwrap_or_default();
        let link = link.clone();
        let arguments = LinkArguments {
            link: link.clone(),
            source,
            destination,
            surroundings,
            leaving: leaving.clone(),
            doubts,
        };
        match Actor::spawn_linked(None, LinkSupervisor, arguments, myself.get_cell()).await {
            Ok((actor, _)) => {
                self.doubts.remove(&link.id);
                let id = link.id.clone();
                self.links.insert(id, RunningLink { actor, link, leaving, basis, stopping: false });
            }
            Err(error) => self.restart_later(myself, &link, &error),
        }
        for (cluster_id, spec) in self.surroundings.governors.take_new_tasks() {
            self.governors.start(cluster_id, spec);
        }
    }

    fn stop_link(&mut self, myself: &ActorRef<ReconcilerMessage>, id: &LinkId) {
        let Some(running) = self.links.get_mut(id).filter(|l| !l.stopping) else { return };
        running.stopping = true;
        let (answer, stopped) = oneshot::channel();
        let (actor, myself, id) = (running.actor.clone(), myself.clone(), id.clone());
        tokio::spawn(async move {
            let told = actor.cast(LinkMessage::Stop(answer)).is_ok();
            let doubts = if told { stopped.await.ok() } else { None };
            let _ = myself.cast(ReconcilerMessage::LinkStopped { id, actor: actor.get_id(), doubts });
        });
    }

    /// What is another node's now isn't shown here any more, nor what was deleted.
    fn forget_moved(&self, id: &LinkId) {
        let Some(applied) = &self.applied else { return };
        let owned = |topic: &Arc<str>, partition: u32| {
            let mirror = catalog::MirrorKey { link: id.clone(), topic: topic.clone() };
            let owner = applied.catalog.owner(&catalog::PartitionKey { mirror, partition });
            owner == Some(self.surroundings.node)
        };
        self.surroundings.observatory.retain(id, owned);
    }

    /// `doubts`: none when the supervisor wasn't seen to stop.
    fn link_ended(&mut self, id: &LinkId, actor: ActorId, doubts: Option<Doubts>) {
        if self.links.get(id).is_none_or(|running| running.actor.get_id() != actor) {
            return;
        }
        let Some(ended) = self.links.remove(id) else { return };
        self.forget_moved(id);
        self.doubts.insert(id.clone(), doubts.unwrap_or_else(|| Doubts::of_all(&ended.link)));
        // Shown again by the next supervisor, if there is to be one; cleared here and not by the one
        // that ended, which may still be doing so when the next has begun.
        self.surroundings.observatory.set_link(id, None);
        self.surroundings.observatory.set_plane(id, None);
    }
}

/// Whether this node runs a supervisor for the link: on every node that may get partitions, which so knows whether
/// the clusters answer it, and on others as long as they have something to do for it.
fn runs_on(catalog: &Catalog, link: &Link, node: NodeId) -> bool {
    let owners = || link.mirrors.values().flat_map(|m| &m.partitions).filter_map(|p| p.assignment.as_ref());
    catalog.nodes.get(&node).is_some_and(|node| node.duty == Duty::Mirrors)
        || owners().any(|a| a.node == node)
        || sync::keeper(catalog, link) == Some(node)
        || plan::receives(catalog, link, node)
        || link.mirrors.values().any(|mirror| mirror.unacknowledged().contains(&node))
}

fn basis(catalog: &Catalog, link: &Link) -> Result<Basis, String> {
    let (source, destination) = preflight::client_configs(catalog, link).map_err(|e| e.to_string())?;
    let configs = link.configs.iter().filter(|(key, _)| !sync::is_live(key));
    Ok((source, destination, configs.map(|(key, value)| (key.clone(), value.clone())).collect()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture;

    #[test]
    fn a_link_runs_on_every_node_that_mirrors_and_on_others_while_they_have_something_to_do() {
        let mut catalog = Catalog::default();
        for id in [1, 2, 3] {
            catalog.nodes.insert(NodeId(id), catalog::Node::of_level_1("n".into(), 1));
        }
        fn on_each(catalog: &Catalog, link: &Link) -> [bool; 3] {
            [1, 2, 3].map(|id| runs_on(catalog, link, NodeId(id)))
        }
        let owned = |by| fixture::link(&[("orders", vec![fixture::owned_by(NodeId(by), false)])]);
        assert_eq!(on_each(&catalog, &owned(2)), [true; 3]);
        catalog.nodes.get_mut(&NodeId(1)).expect("a member").duty = Duty::Drains;
        assert_eq!(on_each(&catalog, &owned(2)), [false, true, true]);
        assert_eq!(on_each(&catalog, &owned(1)), [true; 3]);
        let key = catalog::PartitionKey { mirror: owned(2).key(&"orders".into()), partition: 0 };
        catalog.fleet.hand_overs.insert(key, NodeId(1));
        assert_eq!(on_each(&catalog, &owned(2)), [true; 3]);
        catalog.fleet.hand_overs.clear();
        for node in catalog.nodes.values_mut() {
            node.duty = Duty::Drains;
        }
        assert_eq!(on_each(&catalog, &fixture::link(&[])), [true, false, false], "somebody looks after it");
    }
}
