//! Describes, drains and removes the fleet's nodes, and creates join tokens.

use std::collections::BTreeMap;
use std::time::{Duration, UNIX_EPOCH};

use api_model::states::{self, RaftRole};
use api_model::{JoinTokenBody, NodeRow};
use assessment::snapshot::FleetSnapshot;
use catalog::fleet::JoinToken;
use catalog::{Action, Catalog, Node, NodeId, NodeState};
use consensus::Status;

use crate::api::Api;
use crate::error::{ApiError, ApiResult};

const TOKEN_LIFETIME_DEFAULT: Duration = Duration::from_secs(60 * 60);
const TOKEN_LIFETIME_MAX: Duration = Duration::from_secs(7 * 24 * 60 * 60);

/// Returns the row of one node.
pub async fn describe(api: &Api, node: &str) -> ApiResult<NodeRow> {
    let (id, _) = find(&api.catalog().catalog, node)?;
    describe_node(api, id, node).await
}

/// Drains or undrains a node.
pub async fn set_state(api: &Api, name: &str, state: NodeState) -> ApiResult<NodeRow> {
    let (id, _) = find(&api.catalog().catalog, name)?;
    api.submit(Action::SetNodeState { node: id, state }, false).await?;
    describe_node(api, id, name).await
}

/// Removes a node, and returns its last row. Only a node that does not respond can be removed as `lost`.
pub async fn remove(api: &Api, node: &str, lost: bool, validate_only: bool) -> ApiResult<NodeRow> {
    let (id, _) = find(&api.catalog().catalog, node)?;
    let before = describe_node(api, id, node).await?;
    if lost && before.state != states::NodeState::Silent {
        let message = format!(
            "node '{node}' still responds, so it cannot be removed as lost; drain it, then remove it"
        );
        return Err(ApiError::conflict(message));
    }
    api.submit(Action::RemoveNode { node: id, lost }, validate_only).await?;
    Ok(before)
}

/// Creates a single-use join token.
pub async fn create_token(api: &Api, lifetime: Option<Duration>) -> ApiResult<JoinTokenBody> {
    let lifetime = lifetime.unwrap_or(TOKEN_LIFETIME_DEFAULT);
    if lifetime.is_zero() || lifetime > TOKEN_LIFETIME_MAX {
        let message = format!("must be from 1 to {}", TOKEN_LIFETIME_MAX.as_secs());
        return Err(ApiError::invalid("expires_in_seconds", message));
    }
    let token = peers::Token::from_random_bytes(api.entropy.bytes(), api.entropy.bytes());
    let since_epoch = Duration::from_millis(u64::try_from(api.clock.now_ms()).unwrap_or_default()) + lifetime;
    let expires_ms = i64::try_from(since_epoch.as_millis()).unwrap_or(i64::MAX);
    let stored = JoinToken { secret: token.secret.clone(), expires_ms, used_by: None };
    api.submit(Action::IssueToken { id: token.id.clone(), token: stored }, false).await?;
    let applied = api.catalog();
    let addresses = applied.catalog.nodes.values().filter_map(|node| node.address.as_deref());
    Ok(JoinTokenBody {
        token: token.reveal(),
        expires_at: humantime::format_rfc3339_seconds(UNIX_EPOCH + since_epoch).to_string(),
        addresses: addresses.map(str::to_owned).collect(),
    })
}

pub fn find<'a>(catalog: &'a Catalog, name: &str) -> ApiResult<(NodeId, &'a Node)> {
    let missing = || {
        let message =
            format!("node '{name}' was not found in the fleet; run 'lockstep node list' to see the nodes");
        ApiError::not_found(message)
    };
    catalog.node_named(name).ok_or_else(missing)
}

async fn describe_node(api: &Api, id: NodeId, name: &str) -> ApiResult<NodeRow> {
    let id = id.to_string();
    let row = collect_node_rows(api).await.into_iter().find(|row| row.node_id == id);
    // Another request may have removed the node in the meantime.
    let gone = || ApiError::not_found(format!("node '{name}' is no longer a member"));
    row.ok_or_else(gone)
}

/// Contacts all nodes and returns one row for each.
pub async fn collect_node_rows(api: &Api) -> Vec<NodeRow> {
    let applied = api.catalog();
    let snapshot = api.fleet.ping_all(&applied.catalog).await;
    node_rows(&applied.catalog, &api.consensus.status(), &snapshot)
}

/// Builds one row for each node from status that was already collected.
pub fn node_rows(catalog: &Catalog, status: &Status, snapshot: &FleetSnapshot) -> Vec<NodeRow> {
    let mirrors = catalog.links.values().flat_map(|link| link.mirrors.values());
    let owners = mirrors.flat_map(|m| &m.partitions).filter_map(|p| Some(p.assignment.as_ref()?.node));
    let assignments = count_by_node(owners);
    let moves = &catalog.fleet.hand_overs;
    let leaving = count_by_node(moves.keys().filter_map(|key| catalog.owner(key)));
    let coming = count_by_node(moves.values().copied());
    let row = |(id, node): (&NodeId, &Node)| {
        let error = snapshot.unresponsive.get(id);
        let role = match status.leader == Some(*id) {
            true => RaftRole::Leader,
            false if status.settled_voters.contains(id) => RaftRole::Voter,
            false => RaftRole::Learner,
        };
        let state = match error {
            Some(_) => states::NodeState::Silent,
            None if snapshot.starting.contains(id) => states::NodeState::Starting,
            None => states::NodeState::Live,
        };
        let waits_for_upgrade = state == states::NodeState::Starting && !node.is_outdated();
        NodeRow {
            node_id: id.to_string(),
            name: node.name.to_string(),
            address: node.address.as_ref().map(ToString::to_string),
            version: node.version.to_string(),
            state,
            state_message: if waits_for_upgrade { catalog.upgrade_notice() } else { error.cloned() },
            slow_message: snapshot.slow_nodes.get(id).cloned(),
            duty: node.state.name().into(),
            raft_role: role,
            starts: node.starts,
            assignments: count(&assignments, id),
            leaving: count(&leaving, id),
            coming: count(&coming, id),
        }
    };
    catalog.nodes.iter().map(row).collect()
}

fn count(counts: &BTreeMap<NodeId, u64>, id: &NodeId) -> u64 {
    counts.get(id).copied().unwrap_or_default()
}

fn count_by_node(nodes: impl Iterator<Item = NodeId>) -> BTreeMap<NodeId, u64> {
    let mut counts = BTreeMap::new();
    for node in nodes {
        *counts.entry(node).or_default() += 1;
    }
    counts
}
