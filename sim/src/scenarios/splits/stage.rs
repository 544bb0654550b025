//! Gives the hosts their places, and cuts and restores the paths between them.

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use super::plan::Plan;
use crate::model::places::{End, FailedPath, Failure, Network};
use crate::model::requests::ApiRequest;
use crate::scenarios::scripted::stage::{Effect, STEP_TIMEOUT, Stage, wait_for};
use crate::scenarios::scripted::steps::{eventually, items};

pub const FLEET: &str = "/lockstep/v1/fleet";

pub struct PlacedFleet<'a> {
    pub stage: &'a Stage,
    /// The name of each node of the plan, which is also its host.
    pub names: Vec<String>,
    /// The network as it is now.
    pub network: Network,
}

impl<'a> PlacedFleet<'a> {
    /// The node that leads gets the place of the plan's leader. The link's manager gets the first other place, which is in
    /// east if a node works there.
    pub async fn place(stage: &'a Stage, plan: &Plan) -> Result<Self> {
        let leader = eventually("every node votes", async || {
            let fleet = stage.get(FLEET.to_owned()).await?;
            ensure!(items(&fleet["nodes"]).all(|node| node["raft_role"] != "LEARNER"), "{fleet}");
            Ok(fleet["raft_leader"].as_str().context("no node leads")?.to_owned())
        })
        .await?;
        let applied = stage.applied().context("no catalog")?;
        let drained_leader = applied
            .catalog
            .node_named(&leader)
            .map(|(id, _)| id)
            .filter(|_| plan.network.nodes[plan.leader].is_drained);
        if let Some(id) = drained_leader {
            stage.call(ApiRequest::drain(id)).await?;
        }
        let manager = wait_for("the link's manager", STEP_TIMEOUT, || {
            stage.link()?.manager.node().filter(|id| Some(*id) != drained_leader)
        })
        .await?;
        let mut nodes: Vec<_> =
            applied.catalog.nodes.iter().map(|(id, node)| (*id, node.name.to_string())).collect();
        nodes.sort_by_key(|(id, name)| (*name != leader, *id != manager));
        nodes[..=plan.leader].rotate_left(1);
        for ((id, name), placed) in nodes.iter().zip(&plan.network.nodes) {
            tracing::info!("script: {name} is {placed:?}");
            if placed.is_drained {
                stage.call(ApiRequest::drain(*id)).await?;
            }
        }
        let names = nodes.into_iter().map(|(_, name)| name).collect();
        let fleet = Self { stage, names, network: Network { failed: Vec::new(), ..plan.network.clone() } };
        for (node, end) in plan.network.paths() {
            let delay = plan.network.nodes[node].place.delay_to(plan.network.place_of(end));
            fleet.for_hosts(node, end, |one, other| {
                stage.cause(Effect::Delay([one, other].map(str::to_owned), delay))
            });
        }
        Ok(fleet)
    }

    /// Makes exactly these paths fail. A path that returns delivers the packets that it has held.
    pub fn fail(&mut self, paths: &[FailedPath]) {
        for path in self.network.failed.iter().filter(|path| !paths.contains(path)) {
            self.for_hosts(path.node, path.to, |one, other| turmoil::release(one, other));
        }
        for path in paths {
            if let End::Node(other) = path.to {
                for node in [path.node, other] {
                    self.stage.cause(Effect::Disturbed(self.names[node].clone()));
                }
            }
            tracing::info!(
                "fault: from {} to {}: {:?}",
                self.names[path.node],
                self.name_of(path.to),
                path.failure
            );
            self.for_hosts(path.node, path.to, |node, other| match path.failure {
                Failure::Silent => turmoil::hold(node, other),
                Failure::Refused => turmoil::partition(node, other),
                Failure::Outwards => turmoil::partition_oneway(node, other),
                Failure::Inwards => turmoil::partition_oneway(other, node),
            });
        }
        self.network.failed = paths.to_vec();
    }

    /// Restores every path after a long failure, by which time the senders have given their packets up.
    pub fn restore(&mut self) {
        tracing::info!("fault: all paths work again");
        for path in std::mem::take(&mut self.network.failed) {
            self.for_hosts(path.node, path.to, |one, other| {
                turmoil::partition(one, other);
                turmoil::repair(one, other);
            });
        }
    }

    pub fn name_of(&self, end: End) -> &str {
        match end {
            End::Node(node) => &self.names[node],
            End::Cluster(side) => side.spec().name,
        }
    }

    /// Sends a request to one node, once.
    pub async fn call(&self, node: usize, request: ApiRequest) -> Result<Value> {
        let (status, body) = self.stage.send_to(&self.names[node], request).await?;
        ensure!(status < 300, "{} returned {status}: {body}", self.names[node]);
        Ok(body)
    }

    pub async fn get(&self, node: usize, target: &str) -> Result<Value> {
        self.call(node, ApiRequest::get(target)).await
    }

    fn for_hosts(&self, node: usize, end: End, act: impl Fn(&str, &str)) {
        match end {
            End::Node(other) => act(&self.names[node], &self.names[other]),
            End::Cluster(side) => side.spec().hosts.iter().for_each(|broker| act(&self.names[node], broker)),
        }
    }
}
