//! Applies the commands that change fleet membership, node states, join tokens and certificate authorities.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{ApplyResult, replace};
use crate::Feature;
use crate::command::{CommandError, NodeDescription, Outcome};
use crate::fleet::{Authority, FleetId, JoinToken, Node, NodeState};
use crate::model::{Catalog, NodeId};

/// The maximum number of unexpired join tokens.
pub const JOIN_TOKENS_MAX: usize = 100;

/// The maximum number of removed nodes that the catalog records. The oldest entries are dropped first. By
/// then, such a node no longer has a valid certificate.
pub const REMOVED_MAX: usize = 10_000;

/// A clone can repeat its command while the node is restarted this many times.
const PROCESSES_KEPT: usize = 8;

/// The command level of a node that does not report one.
const FIRST_LEVEL: u32 = 1;

impl Catalog {
    /// Applies a start that was recorded by a level 1 build.
    pub(super) fn start_node(&mut self, id: NodeId, name: Arc<str>) -> ApplyResult {
        self.check_not_removed(id)?;
        // Until the fleet is created, every node that starts becomes a member.
        if self.fleet.id.is_some() {
            self.check_may_start(id, &name)?;
        }
        let version = Arc::from("");
        self.register_start(id, NodeDescription { name, address: None, level: FIRST_LEVEL, version });
        Ok(Outcome::Done)
    }

    pub(super) fn record_start(&mut self, id: NodeId, description: NodeDescription) -> ApplyResult {
        self.check_not_removed(id)?;
        self.check_may_start(id, &description.name)?;
        self.check_level(&description)?;
        self.processes.remove(&id);
        self.register_start(id, description);
        Ok(Outcome::Done)
    }

    pub(super) fn record_process(
        &mut self,
        id: NodeId,
        description: NodeDescription,
        started_at_ms: i64,
    ) -> ApplyResult {
        if self.processes.get(&id).is_some_and(|known| known.contains(&started_at_ms)) {
            return Ok(Outcome::Unchanged);
        }
        let mut known = self.processes.get(&id).cloned().unwrap_or_default();
        self.record_start(id, description)?;
        known.push(started_at_ms);
        known.drain(..known.len().saturating_sub(PROCESSES_KEPT));
        self.processes.insert(id, known);
        Ok(Outcome::Done)
    }

    /// Returns true if a later process of the node has recorded its start after this one. The late command of a process
    /// that has ended before does not count. A node's first process has no entry, because it starts without the catalog.
    pub fn has_later_process(&self, id: NodeId, started_at_ms: i64) -> bool {
        let newest_first = self.processes.get(&id).into_iter().flatten().rev();
        newest_first.take_while(|start| **start != started_at_ms).any(|start| *start > started_at_ms)
    }

    /// Checks that the node is a member and that its name is unique. Only the first node of a fleet may start
    /// without being admitted.
    fn check_may_start(&self, id: NodeId, name: &Arc<str>) -> Result<(), CommandError> {
        if !self.nodes.is_empty() && !self.nodes.contains_key(&id) {
            return Err(CommandError::not_found("node", &id.to_string()));
        }
        self.check_name_is_free(id, name)
    }

    fn register_start(&mut self, id: NodeId, description: NodeDescription) {
        let before = self.nodes.get(&id);
        let starts = before.map_or(0, |node| node.starts) + 1;
        let previous_state = before.map(|node| node.state);
        if previous_state == Some(NodeState::Stopping) {
            // The node restarted, so it keeps the partitions that it has not handed over yet.
            self.cancel_hand_overs(|owner, _| owner == Some(id));
        }
        let state =
            if previous_state == Some(NodeState::Draining) { NodeState::Draining } else { NodeState::Active };
        self.change_members(|nodes| drop(nodes.insert(id, node(description, starts, state))));
        self.reassign_after_restart(id);
    }

    /// Runs the migration if the change upgrades or removes the last member that lacks it.
    fn change_members(&mut self, change: impl FnOnce(&mut BTreeMap<NodeId, Node>)) {
        let was_migrated = self.supports(Feature::Migrated);
        change(&mut self.nodes);
        if !was_migrated && self.supports(Feature::Migrated) {
            self.migrate(&Vec::from_iter(self.links.keys().cloned()));
        }
    }

    pub(super) fn admit_node(
        &mut self,
        id: NodeId,
        description: NodeDescription,
        token: Option<Arc<str>>,
        at_ms: i64,
    ) -> ApplyResult {
        self.check_not_removed(id)?;
        self.check_level(&description)?;
        let consumes_token = match &token {
            Some(token) => self.check_join_token(token, id, at_ms)?,
            None => false,
        };
        let is_member = self.nodes.contains_key(&id);
        if !is_member {
            self.check_name_is_free(id, &description.name)?;
            self.nodes.insert(id, node(description, 0, NodeState::Active));
        }
        if consumes_token && let Some(token) = token.and_then(|token| self.fleet.join_tokens.get_mut(&token))
        {
            token.used_by = Some(id);
        }
        Ok(if consumes_token || !is_member { Outcome::Done } else { Outcome::Unchanged })
    }

    /// Validates a join token. Returns true if this request consumes the token, and false if the same node
    /// has already used it.
    fn check_join_token(&self, token: &Arc<str>, id: NodeId, at_ms: i64) -> Result<bool, CommandError> {
        let token_error = |why: &str| {
            CommandError::Illegal(format!(
                "join token '{token}' {why}; create a new one with 'lockstep node token'"
            ))
        };
        let existing =
            self.fleet.join_tokens.get(token).ok_or_else(|| token_error("is unknown or has expired"))?;
        match existing.used_by {
            Some(user) if user != id => Err(token_error("was already used")),
            _ if existing.expires_ms <= at_ms => Err(token_error("has expired")),
            Some(_) => Ok(false),
            // A valid token must not let its holder impersonate an existing member.
            None if self.nodes.get(&id).is_some_and(|node| node.starts > 0) => {
                Err(CommandError::Illegal(format!(
                    "node {id} is already a member and has started; a new node must join with an empty \
                     data directory"
                )))
            }
            None => Ok(true),
        }
    }

    /// Rejects a node below the fleet's command level, because its build cannot read every command in the
    /// Raft log.
    fn check_level(&self, description: &NodeDescription) -> Result<(), CommandError> {
        let level = description.level;
        let needed = self.level();
        // The first node sets the fleet's level with its first start.
        if self.nodes.is_empty() || level >= needed {
            return Ok(());
        }
        Err(CommandError::Illegal(format!(
            "node '{}' runs an older version of lockstep than the fleet's members (command level {level}, \
             the fleet requires {needed}): upgrade it to the version that they run",
            description.name
        )))
    }

    pub(super) fn set_node_state(&mut self, id: NodeId, state: NodeState) -> ApplyResult {
        let node = self.nodes.get_mut(&id).ok_or_else(|| CommandError::not_found("node", &id.to_string()))?;
        if replace(&mut node.state, state) == Outcome::Unchanged {
            return Ok(Outcome::Unchanged);
        }
        // A node that becomes active again keeps its partitions. A node that drains or stops receives no
        // more.
        match state {
            NodeState::Active => self.cancel_hand_overs(|owner, _| owner == Some(id)),
            NodeState::Draining | NodeState::Stopping => self.cancel_hand_overs(|_, to| to == id),
        }
        Ok(Outcome::Done)
    }

    pub(super) fn remove_node(&mut self, id: NodeId, lost: bool, at_ms: i64) -> ApplyResult {
        let node = self.nodes.get(&id).ok_or_else(|| CommandError::not_found("node", &id.to_string()))?;
        let name = node.name.clone();
        if self.nodes.len() == 1 {
            let message =
                format!("node '{name}' is the last of its fleet; stop it and delete its data directory");
            return Err(CommandError::Illegal(message));
        }
        let owned = self.owned_by(id);
        if owned > 0 && !lost {
            let by = format!("it owns {owned} mirror partition(s); drain it first, or remove it with --lost");
            return Err(CommandError::InUse { what: "node".into(), name: name.to_string(), by });
        }
        self.change_members(|nodes| drop(nodes.remove(&id)));
        self.processes.remove(&id);
        self.remove_writer(id, &name, lost);
        Arc::make_mut(&mut self.relays).set_address(id, None);
        self.cancel_hand_overs(|_, to| to == id);
        self.fleet.removed.insert(id, at_ms);
        if self.fleet.removed.len() > REMOVED_MAX
            && let Some((&first, _)) = self.fleet.removed.iter().min_by_key(|(id, at)| (**at, **id))
        {
            self.fleet.removed.remove(&first);
        }
        Ok(Outcome::Done)
    }

    pub(super) fn create_fleet(&mut self, id: FleetId, authority: Authority) -> ApplyResult {
        if let Some(existing) = &self.fleet.id {
            return Err(CommandError::exists("fleet", &existing.0));
        }
        self.fleet.id = Some(id);
        self.fleet.authorities = vec![authority];
        Ok(Outcome::Done)
    }

    pub(super) fn issue_token(&mut self, id: Arc<str>, token: JoinToken, at_ms: i64) -> ApplyResult {
        if self.fleet.join_tokens.contains_key(&id) {
            return Err(CommandError::exists("join token", &id));
        }
        let fleet = &mut self.fleet;
        fleet.join_tokens.retain(|_, token| token.expires_ms > at_ms);
        if fleet.join_tokens.len() >= JOIN_TOKENS_MAX {
            let message = format!(
                "the fleet already has {JOIN_TOKENS_MAX} unexpired join tokens; wait until one expires"
            );
            return Err(CommandError::Illegal(message));
        }
        fleet.join_tokens.insert(id, token);
        Ok(Outcome::Done)
    }

    pub(super) fn add_authority(&mut self, authority: Authority) -> ApplyResult {
        if self.fleet.authorities.len() > 1 {
            let message =
                "the fleet already trusts two authorities: remove the old one first, with 'lockstep node \
                 authority remove ID'"
                    .to_owned();
            return Err(CommandError::Illegal(message));
        }
        if self.fleet.authorities.iter().any(|existing| existing.certificate == authority.certificate) {
            return Err(CommandError::exists("authority", "with that certificate"));
        }
        self.fleet.authorities.push(authority);
        Ok(Outcome::Done)
    }

    pub(super) fn remove_authority(&mut self, certificate: &Arc<[u8]>) -> ApplyResult {
        let authorities = &mut self.fleet.authorities;
        let Some(index) = authorities.iter().position(|a| a.certificate == *certificate) else {
            return Err(CommandError::not_found("authority", "with that certificate"));
        };
        if index + 1 == authorities.len() {
            let message =
                "this authority signs the fleet's certificates: make a new one first, with 'lockstep node \
                           authority rotate'"
                    .to_owned();
            return Err(CommandError::Illegal(message));
        }
        authorities.remove(index);
        Ok(Outcome::Done)
    }

    fn check_not_removed(&self, id: NodeId) -> Result<(), CommandError> {
        if !self.fleet.removed.contains_key(&id) {
            return Ok(());
        }
        Err(CommandError::Illegal(format!(
            "node {id} was removed from this fleet; let it join again as a new node, with an empty data \
             directory"
        )))
    }

    fn check_name_is_free(&self, id: NodeId, name: &Arc<str>) -> Result<(), CommandError> {
        match self.nodes.iter().find(|(other, node)| **other != id && node.name == *name) {
            Some((other, _)) => Err(CommandError::Illegal(format!(
                "a node named '{name}' is already a member ({other}): start this node with a different \
                 --node-name or, if the existing node is permanently lost, remove it with 'lockstep node \
                 remove {name} --lost'"
            ))),
            None => Ok(()),
        }
    }
}

fn node(description: NodeDescription, starts: u64, state: NodeState) -> Node {
    let NodeDescription { name, address, level, version } = description;
    Node { name, starts, address, state, level, version }
}
