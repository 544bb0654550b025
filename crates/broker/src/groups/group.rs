//! One consumer group: its members, its state, and the part of the state that survives a coordinator change.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use kafka_protocol::error::ResponseError as Code;
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol as Protocol;
use kafka_protocol::messages::join_group_response::JoinGroupResponseMember;
use kafka_protocol::messages::{JoinGroupResponse, SyncGroupResponse};
use kafka_protocol::protocol::StrBytes;

use super::member::{ActiveMember, Member};
use super::offsets::GroupOffsets;
use super::subscription;

/// The protocol type of consumers. Other clients, such as Connect, use the same group protocol.
const CONSUMER: &str = "consumer";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    Empty,
    PreparingRebalance,
    CompletingRebalance,
    Stable,
}

impl Phase {
    /// Kafka's name for a group that doesn't exist.
    pub const DEAD: &str = "Dead";
}

impl fmt::Display for Phase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// The deadline of a join phase. It applies even if some members have not joined.
#[derive(Debug, Clone, Copy)]
pub(super) struct JoinTimer {
    pub due_ms: i64,
    /// The initial delay, which is set only in the first rebalance of an empty group.
    pub initial: Option<InitialDelay>,
}

/// Each new member prolongs the first rebalance by another delay, up to the rebalance timeout.
#[derive(Debug, Clone, Copy)]
pub(super) struct InitialDelay {
    pub delay_ms: i64,
    pub remaining_ms: i64,
}

/// The persisted state of a group, which a new coordinator loads.
#[derive(Debug, Clone, Default)]
struct StoredGeneration {
    generation: i32,
    protocol_type: Option<StrBytes>,
    protocol: Option<StrBytes>,
    leader: Option<StrBytes>,
    members: Vec<Member>,
    since_ms: Option<i64>,
}

#[derive(Debug)]
pub struct Group {
    pub(super) phase: Phase,
    pub(super) previous: Phase,
    /// The time at which the group entered its phase.
    since_ms: Option<i64>,
    pub(super) generation: i32,
    pub(super) protocol_type: Option<StrBytes>,
    pub(super) protocol: Option<StrBytes>,
    pub(super) leader: Option<StrBytes>,
    /// The members, in the order in which they joined.
    pub(super) members: Vec<ActiveMember>,
    /// The member ids that were assigned but have not joined yet, each with its deadline.
    pub(super) pending: BTreeMap<StrBytes, i64>,
    /// The members that have joined but have not fetched their assignment yet.
    pub(super) unsynced: BTreeSet<StrBytes>,
    pub(super) newly_joined: bool,
    pub(super) join_timer: Option<JoinTimer>,
    pub(super) sync_until_ms: Option<i64>,
    /// `group.initial.rebalance.delay.ms`.
    pub(super) initial_delay_ms: i64,
    /// The topics that the members subscribe to, if they are known.
    subscribed: Option<BTreeSet<String>>,
    stored: StoredGeneration,
    pub offsets: GroupOffsets,
}

impl Group {
    pub fn new(initial_delay_ms: i64) -> Self {
        Self {
            phase: Phase::Empty,
            previous: Phase::Empty,
            since_ms: None,
            generation: 0,
            protocol_type: None,
            protocol: None,
            leader: None,
            members: Vec::new(),
            pending: BTreeMap::new(),
            unsynced: BTreeSet::new(),
            newly_joined: false,
            join_timer: None,
            sync_until_ms: None,
            initial_delay_ms,
            subscribed: None,
            stored: StoredGeneration::default(),
            offsets: GroupOffsets::default(),
        }
    }

    pub fn phase(&self) -> Phase {
        self.phase
    }

    pub fn since_ms(&self) -> Option<i64> {
        self.since_ms
    }

    pub fn generation(&self) -> i32 {
        self.generation
    }

    pub fn protocol_type(&self) -> Option<&StrBytes> {
        self.protocol_type.as_ref()
    }

    pub fn protocol(&self) -> Option<&StrBytes> {
        self.protocol.as_ref()
    }

    pub fn members(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().map(|present| &present.member)
    }

    pub fn is_consumer(&self) -> bool {
        self.protocol_type.as_deref() == Some(CONSUMER)
    }

    /// Returns true if the group subscribes to `topic`, or is a consumer group with an unknown subscription.
    pub fn is_subscribed(&self, topic: &str) -> bool {
        self.subscribed.as_ref().map_or(self.is_consumer(), |topics| topics.contains(topic))
    }

    pub fn knows_subscription(&self) -> bool {
        self.subscribed.is_some()
    }

    pub(super) fn find(&self, id: &str) -> Option<&ActiveMember> {
        self.members.iter().find(|present| present.member.id.as_str() == id)
    }

    pub(super) fn find_mut(&mut self, id: &str) -> Option<&mut ActiveMember> {
        self.members.iter_mut().find(|present| present.member.id.as_str() == id)
    }

    pub(super) fn static_member(&self, instance: &str) -> Option<&Member> {
        self.members().find(|member| member.instance_id.as_deref() == Some(instance))
    }

    /// Returns true if the member is the group leader, which computes the assignment.
    pub(super) fn is_led_by(&self, id: &str) -> bool {
        self.leader.as_deref() == Some(id)
    }

    /// # Errors
    /// `UNKNOWN_MEMBER_ID`, `FENCED_INSTANCE_ID`.
    pub(super) fn check_member(&self, id: &str, instance: Option<&StrBytes>) -> Result<(), Code> {
        if let Some(instance) = instance {
            let current = self.static_member(instance).ok_or(Code::UnknownMemberId)?;
            if current.id.as_str() != id {
                return Err(Code::FencedInstanceId);
            }
        }
        self.find(id).map(|_| ()).ok_or(Code::UnknownMemberId)
    }

    pub(super) fn add(&mut self, present: ActiveMember, protocol_type: &StrBytes) {
        if self.members.is_empty() {
            self.protocol_type = Some(protocol_type.clone());
        }
        self.leader.get_or_insert(present.member.id.clone());
        self.pending.remove(&present.member.id);
        self.members.push(present);
    }

    /// Removes a member without responding to its waiting requests.
    pub(super) fn remove(&mut self, id: &str) {
        self.members.retain(|present| present.member.id.as_str() != id);
        if self.is_led_by(id) {
            self.leader = self.members.first().map(|present| present.member.id.clone());
        }
        self.pending.remove(id.as_bytes());
        self.unsynced.remove(id.as_bytes());
    }

    pub(super) fn all_joined(&self) -> bool {
        self.pending.is_empty() && self.members.iter().all(ActiveMember::is_joining)
    }

    pub(super) fn rebalance_timeout_ms(&self) -> i64 {
        self.members().map(|member| i64::from(member.rebalance_timeout_ms)).max().unwrap_or(0).max(0)
    }

    /// Returns true if a member with these protocols is compatible with the current members.
    pub(super) fn supports(&self, protocol_type: &str, protocols: &[Protocol]) -> bool {
        if self.phase == Phase::Empty {
            return !protocol_type.is_empty() && !protocols.is_empty();
        }
        let common = |protocol: &Protocol| self.members().all(|member| member.supports(&protocol.name));
        self.protocol_type.as_deref() == Some(protocol_type) && protocols.iter().any(common)
    }

    /// Returns the protocol with the most votes. Each member votes for the first of its protocols that all members
    /// support. In a tie, the protocol that got its first vote earliest wins.
    pub(super) fn elected_protocol(&self) -> Option<StrBytes> {
        let mut votes: Vec<(&StrBytes, usize)> = Vec::new();
        for member in self.members() {
            let candidate = |name: &&StrBytes| self.members().all(|other| other.supports(name));
            let Some(vote) = member.protocols.iter().map(|own| &own.name).find(candidate) else { continue };
            match votes.iter_mut().find(|(name, _)| *name == vote) {
                Some((_, count)) => *count += 1,
                None => votes.push((vote, 1)),
            }
        }
        votes.into_iter().rev().max_by_key(|(_, count)| *count).map(|(name, _)| name.clone())
    }

    pub(super) fn enter(&mut self, phase: Phase, now_ms: i64) {
        self.previous = self.phase;
        self.phase = phase;
        self.since_ms = Some(now_ms);
    }

    /// Starts a new generation with the current members. A group without members becomes empty.
    pub(super) fn begin_generation(&mut self, now_ms: i64) {
        self.generation += 1;
        self.protocol = self.elected_protocol();
        self.subscribed = self.subscriptions();
        self.unsynced.clear();
        let phase = if self.members.is_empty() { Phase::Empty } else { Phase::CompletingRebalance };
        self.enter(phase, now_ms);
        if phase == Phase::Empty {
            self.store();
        }
    }

    fn subscriptions(&self) -> Option<BTreeSet<String>> {
        if !self.is_consumer() {
            return None;
        }
        let mut all = BTreeSet::new();
        for member in self.members() {
            all.extend(subscription::topics(member.metadata(self.protocol.as_ref()?))?);
        }
        Some(all)
    }

    /// Builds a member's JoinGroup response. Only the leader gets the member list, from which it assigns partitions.
    pub(super) fn join_response(&self, id: &StrBytes) -> JoinGroupResponse {
        let protocol = self.protocol.as_deref().unwrap_or_default();
        let described = self.members().map(|member| {
            JoinGroupResponseMember::default()
                .with_member_id(member.id.clone())
                .with_group_instance_id(member.instance_id.clone())
                .with_metadata(member.metadata(protocol))
        });
        let members = if self.is_led_by(id) { described.collect() } else { Vec::new() };
        JoinGroupResponse::default()
            .with_member_id(id.clone())
            .with_members(members)
            .with_generation_id(self.generation)
            .with_protocol_type(self.protocol_type.clone())
            .with_protocol_name(self.protocol.clone())
            .with_leader(self.leader.clone().unwrap_or_default())
    }

    /// Persists the current generation for a later coordinator.
    pub(super) fn store(&mut self) {
        self.stored = StoredGeneration {
            generation: self.generation,
            protocol_type: self.protocol_type.clone(),
            protocol: self.protocol.clone(),
            leader: self.leader.clone(),
            members: self.members().cloned().collect(),
            since_ms: self.since_ms,
        };
    }

    /// Restores the stored generation after a coordinator change. Waiting requests get `NOT_COORDINATOR`, an unfinished
    /// rebalance is discarded, and all sessions restart.
    pub(super) fn reload(&mut self, now_ms: i64) {
        for present in &mut self.members {
            present.respond_to_join(refused_join(present.member.id.clone(), Code::NotCoordinator));
            let code = Code::NotCoordinator.code();
            present.respond_to_sync(SyncGroupResponse::default().with_error_code(code));
        }
        let offsets = std::mem::take(&mut self.offsets);
        let stored = std::mem::take(&mut self.stored);
        let mut group = Self::new(self.initial_delay_ms);
        for member in stored.members {
            let mut present = ActiveMember::new(member);
            present.restart_session(now_ms);
            group.members.push(present);
        }
        group.phase = if group.members.is_empty() { Phase::Empty } else { Phase::Stable };
        (group.generation, group.since_ms) = (stored.generation, stored.since_ms);
        (group.protocol_type, group.protocol) = (stored.protocol_type, stored.protocol);
        group.leader = stored.leader;
        group.subscribed = group.subscriptions();
        group.offsets = offsets;
        group.store();
        *self = group;
    }
}

pub(crate) fn refused_join(member_id: StrBytes, code: Code) -> JoinGroupResponse {
    JoinGroupResponse::default().with_member_id(member_id).with_error_code(code.code())
}
