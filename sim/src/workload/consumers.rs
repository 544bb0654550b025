//! Simulated consumer groups that use the classic protocol and have one member at a time. At the source they
//! commit and reset offsets. At the destination some of them commit their own offsets. They do not inspect
//! records, because the checks read the logs and the committed offsets directly.

pub mod scripted;

use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, BytesMut};
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::leave_group_request::MemberIdentity;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use kafka_protocol::messages::{
    ConsumerProtocolSubscription, FindCoordinatorRequest, GroupId, HeartbeatRequest, JoinGroupRequest,
    LeaveGroupRequest, OffsetCommitRequest, SyncGroupRequest,
};
use kafka_protocol::protocol::{Encodable, StrBytes};

use crate::env::clusters::{Side, topic_name};
use crate::env::rng::SeededRng;
use crate::env::time::SimTime;
use crate::faults::cluster::SimCluster;
use crate::model::group_offsets::{DESTINATION_METADATA, LEGACY_MARK, source_metadata};
use crate::model::intent::MANUAL_MIRROR_INFIX;
use crate::workload::kafka_client::KafkaConnection;
use crate::workload::options::WorkloadOptions;

pub const HOST: &str = "consumers";

/// The shortest session timeout that Kafka accepts by default.
const SESSION_TIMEOUT_MS: i32 = 6_000;
const REBALANCE_TIMEOUT_MS: i32 = 3_000;
/// The time between two commits of a member, which is well within its session timeout.
const COMMIT_EVERY_MS: std::ops::RangeInclusive<u64> = 50..=1_500;
const COMMITS_MAX: u64 = 20;
/// The pause between two sessions of a group.
const PAUSE_MS: std::ops::RangeInclusive<u64> = 100..=4_000;
/// The percentages of sessions that run at the destination, and that begin with an offset reset.
const AT_DESTINATION_PERCENT: u64 = 25;
const RESET_PERCENT: u64 = 20;
/// The share of groups that end with a reset at the source.
const LAST_RESET_PERCENT: u64 = 70;
/// The generation id in a commit from outside the group.
const NO_GENERATION: i32 = -1;
/// The first version of OffsetCommit with a leader epoch.
const COMMIT_VERSION: i16 = 6;
const NO_LEADER_EPOCH: i32 = -1;

#[derive(Clone)]
pub struct Consumers {
    pub options: Arc<WorkloadOptions>,
    pub time: SimTime,
    pub source: SimCluster,
    pub destination: SimCluster,
}

struct Group {
    name: String,
    /// The source topic that the group consumes.
    topic: String,
    rng: SeededRng,
    /// Draws the metadata and the leader epochs of commits.
    details_rng: SeededRng,
    shared: Consumers,
}

/// A group member and its connection to the group coordinator.
struct Member {
    connection: KafkaConnection,
    id: StrBytes,
    generation: i32,
}

impl Consumers {
    /// Runs the consumers' host. The groups are active during the busy period.
    pub async fn run(self) -> turmoil::Result {
        for (number, topic) in (1..).zip(&self.options.groups) {
            tokio::task::spawn_local(self.group(format!("app-{number}"), topic).run());
        }
        std::future::pending().await
    }

    fn group(&self, name: String, topic: &str) -> Group {
        let rng = SeededRng::new(self.options.seed, &name);
        let details_rng = SeededRng::new(self.options.seed, &format!("{name} commit details"));
        Group { name, topic: topic.to_owned(), rng, details_rng, shared: self.clone() }
    }

    fn is_busy(&self) -> bool {
        self.time.elapsed() < self.options.busy
    }

    fn side(&self, side: Side) -> &SimCluster {
        match side {
            Side::Source => &self.source,
            Side::Destination => &self.destination,
        }
    }
}

impl Group {
    async fn run(mut self) {
        while self.shared.is_busy() {
            let pause = self.rng.between(PAUSE_MS);
            tokio::time::sleep(Duration::from_millis(pause)).await;
            let elsewhere = self.rng.percent(AT_DESTINATION_PERCENT);
            let side = if elsewhere { Side::Destination } else { Side::Source };
            let Some(topic) = self.topic_at(side) else { continue };
            if self.rng.percent(RESET_PERCENT) && side == Side::Source {
                self.reset(&topic).await;
            }
            let Some(mut member) = self.join(side, &topic).await else { continue };
            tracing::trace!(mark = "group-has-member", ?side);
            tracing::info!("{} has a member at {side}, on {topic}", self.name);
            let commits = self.rng.between(0..=COMMITS_MAX);
            for _ in 0..commits {
                let pause = self.rng.between(COMMIT_EVERY_MS);
                tokio::time::sleep(Duration::from_millis(pause)).await;
                if !self.shared.is_busy()
                    || self.commit_and_heartbeat(side, &topic, &mut member).await.is_none()
                {
                    break;
                }
            }
            // A member that does not leave is removed when its session expires.
            if self.rng.percent(70) {
                self.leave(&mut member).await;
            }
        }
        // Later commits hide an earlier reset, so only a last reset shows whether the sync follows it.
        if self.details_rng.percent(LAST_RESET_PERCENT) {
            self.reset(&self.topic.clone()).await;
        }
    }

    /// Returns the group's topic at the source, or a random mirror of it at the destination.
    fn topic_at(&mut self, side: Side) -> Option<String> {
        if side == Side::Source {
            return Some(self.topic.clone());
        }
        let prefix = format!("{}{MANUAL_MIRROR_INFIX}", self.topic);
        let found: Vec<String> = self.shared.destination.cluster.with(|state| {
            let names = state.topics().map(|(name, _)| name.to_owned());
            names.filter(|name| name.starts_with(&prefix)).collect()
        });
        (!found.is_empty()).then(|| self.rng.pick(&found).clone())
    }

    /// Returns a random offset from the committed offset, or the log start, up to the high watermark.
    fn random_offset(&mut self, side: Side, topic: &str, partition: i32, may_go_back: bool) -> Option<i64> {
        let (from, to) = self.shared.side(side).cluster.with(|state| {
            let found = state.partition(topic, partition)?;
            let group = state.groups.get(&self.name);
            let committed = group.and_then(|group| group.offsets.get(topic, partition)).map(|at| at.offset);
            let start = found.log.start();
            let from = if may_go_back { start } else { committed.unwrap_or(start).max(start) };
            Some((from, found.high_watermark()))
        })?;
        (from <= to).then(|| self.rng.between(from as u64..=to as u64) as i64)
    }

    async fn coordinator(&self, side: Side) -> Option<KafkaConnection> {
        let request = FindCoordinatorRequest::default().with_key(text(&self.name));
        for host in side.spec().hosts {
            let Ok(mut connection) = KafkaConnection::connect(host, HOST).await else { continue };
            let Ok(found) = connection.call(1, &request).await else { continue };
            if found.error_code == 0 {
                return KafkaConnection::connect(found.host.as_str(), HOST).await.ok();
            }
        }
        None
    }

    async fn join(&self, side: Side, topic: &str) -> Option<Member> {
        let mut connection = self.coordinator(side).await?;
        let subscription = ConsumerProtocolSubscription::default().with_topics(vec![text(topic)]);
        let mut metadata = BytesMut::new();
        metadata.put_i16(0);
        subscription.encode(&mut metadata, 0).ok()?;
        let protocol = JoinGroupRequestProtocol::default()
            .with_name(StrBytes::from_static_str("range"))
            .with_metadata(metadata.freeze());
        let request = JoinGroupRequest::default()
            .with_group_id(self.id())
            .with_session_timeout_ms(SESSION_TIMEOUT_MS)
            .with_rebalance_timeout_ms(REBALANCE_TIMEOUT_MS)
            .with_protocol_type(StrBytes::from_static_str("consumer"))
            .with_protocols(vec![protocol]);
        let joined = connection.call(3, &request).await.ok().filter(|joined| joined.error_code == 0)?;
        let (id, generation) = (joined.member_id, joined.generation_id);
        let assignment = SyncGroupRequestAssignment::default().with_member_id(id.clone());
        let request = SyncGroupRequest::default()
            .with_group_id(self.id())
            .with_generation_id(generation)
            .with_member_id(id.clone())
            .with_assignments(vec![assignment]);
        connection.call(1, &request).await.ok().filter(|synced| synced.error_code == 0)?;
        Some(Member { connection, id, generation })
    }

    /// Commits offsets and sends a heartbeat. Returns `None` if either fails, as when the membership has ended.
    async fn commit_and_heartbeat(&mut self, side: Side, topic: &str, member: &mut Member) -> Option<()> {
        let may_go_back = side == Side::Destination && self.rng.percent(10);
        let request = self.commit(side, topic, member.generation, member.id.clone(), may_go_back)?;
        let committed = member.connection.call(COMMIT_VERSION, &request).await.ok()?;
        let rows = committed.topics.iter().flat_map(|topic| &topic.partitions);
        let is_refused = rows.into_iter().any(|row| row.error_code != 0);
        let request = HeartbeatRequest::default()
            .with_group_id(self.id())
            .with_generation_id(member.generation)
            .with_member_id(member.id.clone());
        let lives = member.connection.call(2, &request).await.ok()?.error_code == 0;
        (lives && !is_refused).then_some(())
    }

    /// Resets the source offsets as an administrator would, while the group has no member.
    async fn reset(&mut self, topic: &str) {
        let Some(mut connection) = self.coordinator(Side::Source).await else { return };
        let Some(request) = self.commit(Side::Source, topic, NO_GENERATION, StrBytes::default(), true) else {
            return;
        };
        let done = connection.call(COMMIT_VERSION, &request).await.is_ok();
        tracing::trace!(mark = "group-reset");
        tracing::info!("{} is reset on {topic}{}", self.name, if done { "" } else { " (unconfirmed)" });
    }

    fn commit(
        &mut self,
        side: Side,
        topic: &str,
        generation: i32,
        member: StrBytes,
        may_go_back: bool,
    ) -> Option<OffsetCommitRequest> {
        let count =
            self.shared.side(side).cluster.with(|state| state.topic(topic).map(|t| t.partitions.len()))?;
        let mut rows = Vec::new();
        for partition in 0..count as i32 {
            let Some(offset) = self.random_offset(side, topic, partition, may_go_back) else { continue };
            let (metadata, leader_epoch) = self.random_commit_details(side, offset);
            rows.push(
                OffsetCommitRequestPartition::default()
                    .with_partition_index(partition)
                    .with_committed_offset(offset)
                    .with_committed_leader_epoch(leader_epoch)
                    .with_committed_metadata(Some(text(&metadata))),
            );
        }
        let topic = OffsetCommitRequestTopic::default().with_name(topic_name(topic)).with_partitions(rows);
        let request = OffsetCommitRequest::default()
            .with_group_id(self.id())
            .with_generation_id_or_member_epoch(generation)
            .with_member_id(member)
            .with_topics(vec![topic]);
        Some(request)
    }

    /// Returns the metadata and the leader epoch of a commit.
    fn random_commit_details(&mut self, side: Side, offset: i64) -> (String, i32) {
        let metadata = match (side, self.details_rng.between(0..=9)) {
            (_, 0..=3) => String::new(),
            // Simulates a source that is a former destination of an earlier Lockstep version.
            (Side::Source, 4) => LEGACY_MARK.to_owned(),
            (Side::Source, version) => source_metadata(offset, version),
            (Side::Destination, _) => format!("{DESTINATION_METADATA} {offset}"),
        };
        (metadata, if self.details_rng.percent(50) { 0 } else { NO_LEADER_EPOCH })
    }

    async fn leave(&self, member: &mut Member) {
        let identity = MemberIdentity::default().with_member_id(member.id.clone());
        let request = LeaveGroupRequest::default()
            .with_group_id(self.id())
            .with_member_id(member.id.clone())
            .with_members(vec![identity]);
        // Version 2 names one member.
        let _ = member.connection.call(2, &request.with_members(Vec::new())).await;
    }

    fn id(&self) -> GroupId {
        GroupId(text(&self.name))
    }
}

fn text(value: &str) -> StrBytes {
    StrBytes::from_string(value.to_owned())
}
