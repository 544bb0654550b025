//! One member of a consumer group.

use bytes::Bytes;
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol as Protocol;
use kafka_protocol::messages::{JoinGroupRequest, JoinGroupResponse, SyncGroupResponse};
use kafka_protocol::protocol::StrBytes;
use tokio::sync::oneshot;

/// The channel for the response to a waiting request. The response is discarded if the connection has closed.
pub type Reply<R> = oneshot::Sender<R>;

/// The stored metadata of a group member. Kafka keeps it in `__consumer_offsets`.
#[derive(Debug, Clone)]
pub struct Member {
    pub id: StrBytes,
    /// The `group.instance.id` of a static member.
    pub instance_id: Option<StrBytes>,
    pub client_id: StrBytes,
    pub client_host: StrBytes,
    pub session_timeout_ms: i32,
    pub rebalance_timeout_ms: i32,
    /// Assignors with the member's subscription for each, the preferred one first.
    pub protocols: Vec<Protocol>,
    pub assignment: Bytes,
}

impl Member {
    pub fn supports(&self, protocol: &str) -> bool {
        self.protocols.iter().any(|own| own.name.as_str() == protocol)
    }

    pub fn metadata(&self, protocol: &str) -> Bytes {
        let own = self.protocols.iter().find(|own| own.name.as_str() == protocol);
        own.map(|own| own.metadata.clone()).unwrap_or_default()
    }
}

/// A member with its session and its waiting requests.
#[derive(Debug)]
pub struct ActiveMember {
    pub member: Member,
    /// True until the member's first JoinGroup response. That wait may exceed the session timeout, but it is bounded.
    pub is_new: bool,
    /// The time at which the session expires unless it is renewed, or `None` if no timer runs.
    pub session_until_ms: Option<i64>,
    joining: Option<Reply<JoinGroupResponse>>,
    syncing: Option<Reply<SyncGroupResponse>>,
}

impl ActiveMember {
    pub fn new(member: Member) -> Self {
        Self { member, is_new: false, session_until_ms: None, joining: None, syncing: None }
    }

    pub fn restart_session(&mut self, now_ms: i64) {
        self.session_until_ms = Some(now_ms + i64::from(self.member.session_timeout_ms.max(1)));
    }

    /// Stores a waiting JoinGroup request, whose timeouts and protocols replace the member's.
    pub fn rejoin(&mut self, request: &JoinGroupRequest, reply: Reply<JoinGroupResponse>) {
        self.member.session_timeout_ms = request.session_timeout_ms;
        self.member.rebalance_timeout_ms = request.rebalance_timeout_ms;
        self.member.protocols = request.protocols.clone();
        self.joining = Some(reply);
    }

    pub fn sync(&mut self, reply: Reply<SyncGroupResponse>) {
        self.syncing = Some(reply);
    }

    pub fn is_joining(&self) -> bool {
        self.joining.is_some()
    }

    /// Returns true if an existing member waits in a rebalance. It cannot send heartbeats then, so it counts as alive.
    pub fn is_awaiting_rebalance(&self) -> bool {
        !self.is_new && (self.joining.is_some() || self.syncing.is_some())
    }

    pub fn respond_to_join(&mut self, response: JoinGroupResponse) {
        if let Some(reply) = self.joining.take() {
            let _ = reply.send(response);
        }
    }

    /// Responds to the waiting SyncGroup request. Returns false if there is none.
    pub fn respond_to_sync(&mut self, response: SyncGroupResponse) -> bool {
        let Some(reply) = self.syncing.take() else { return false };
        let _ = reply.send(response);
        true
    }
}
