//! The event history: what changed, when, why and at whose request.
//!
//! The fleet has one list of its newest events, and each mirror topic has its own history. With a single
//! list, an hour of events from a link with a thousand topics would push out the reason why another topic
//! stopped last week. An event that appears in both places has the same number in both.
//!
//! Causes are stored as enum variants and numbers, not as formatted text, because builds with different
//! wording must have equal catalogs (CT-1). The history is bounded in entries and in bytes, and the cost of
//! recording an event does not grow with the number of past events.

use std::collections::VecDeque;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::audit::{Change, RefusedRequest, push_bounded};
use crate::model::{Link, MirrorError, MirrorStatus};
use crate::stop::StopKind;

/// The maximum number of events in the fleet's list.
pub const EVENTS_MAX: usize = 1_000;
/// The maximum number of transitions in the history of one mirror topic.
pub const TRANSITIONS_MAX: usize = 20;
/// The number of transitions that each mirror topic keeps, however many mirror topics there are.
pub const TRANSITIONS_MIN: usize = 4;
/// The budget of transitions that all mirror topics share. With more than 1,000 mirror topics, each keeps
/// fewer than [`TRANSITIONS_MAX`]. As a result, 20,000 topics add a few megabytes to a snapshot instead of a
/// hundred.
const TRANSITIONS_SHARED: usize = 20_000;
/// The maximum length of a message in an event. A failed partition stores its full message.
pub const MESSAGE_BYTES_MAX: usize = 300;

/// The fleet's newest events.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Events {
    /// The number of events ever recorded, which is also the number of the newest event. Refusals count too,
    /// although only [`crate::audit::AuditTrail`] retains them.
    pub count: u64,
    /// The retained events, oldest first.
    pub newest: VecDeque<Arc<Event>>,
}

/// The transitions of one mirror topic, oldest first.
pub type History = VecDeque<Transition>;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// The sequence number, starting at 1.
    pub number: u64,
    /// The time of the command that caused the event, in milliseconds since 1970.
    pub at_ms: i64,
    pub initiator: Initiator,
    pub kind: EventKind,
}

/// An event in the history of one mirror topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transition {
    pub number: u64,
    pub at_ms: i64,
    pub initiator: Initiator,
    pub change: StatusChange,
}

/// The subject of an event and the change to it. Names are copied at the time of the event, so the named
/// object may no longer exist.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum EventKind {
    Link { link: LinkName, change: LinkChange },
    Mirror { link: LinkName, topic: Arc<str>, change: StatusChange },
    Node { node: Arc<str>, change: NodeChange },
    // Level 18 from here on.
    Change(Change),
    Refused { request: Option<RefusedRequest>, count: u64 },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkName {
    pub name: Arc<str>,
    /// The registered name of the destination cluster.
    pub destination: Arc<str>,
}

impl LinkName {
    pub fn of(link: &Link) -> Self {
        Self { name: link.name.clone(), destination: link.destination.clone() }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LinkChange {
    Created,
    Paused,
    Resumed,
    Deleted,
    // Level 11 from here on.
    /// The link's clusters have become reachable or unreachable.
    StateReported(LinkReport),
}

/// The state of a link's clusters, as observed by the node that runs the link-wide tasks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkReport {
    pub state: LinkState,
    /// The name of the link error, as the API shows it.
    pub error: Arc<str>,
    /// The first [`MESSAGE_BYTES_MAX`] bytes of the error message. Empty if there is no error.
    pub message: Arc<str>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LinkState {
    Active,
    Unavailable,
    /// The link cannot recover until an operator fixes the cause.
    Failed,
}

impl LinkState {
    pub fn name(self) -> &'static str {
        match self {
            Self::Active => "ACTIVE",
            Self::Unavailable => "UNAVAILABLE",
            Self::Failed => "FAILED",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeChange {
    /// The node was admitted to the fleet.
    Joined,
    Started {
        version: Arc<str>,
    },
    Draining,
    /// The node accepts partitions again.
    Undrained,
    Stopping,
    /// The node stopped responding, and this many of its partitions were reassigned.
    Lost {
        partitions: u32,
    },
    Removed {
        lost: bool,
    },
}

/// The effect of one command on the status of a mirror topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StatusChange {
    /// `None` if the command created the mirror.
    pub from: Option<MirrorStatus>,
    /// `None` if the command deleted the mirror.
    pub to: Option<MirrorStatus>,
    pub cause: TransitionCause,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TransitionCause {
    CreateRequested,
    /// The destination topic exists and the producer identity was obtained.
    SetUp,
    PauseRequested,
    ResumeRequested,
    PromoteRequested,
    CancelRequested,
    FailOverRequested,
    /// A promotion has caught up, and the mirror is being fenced.
    CaughtUp,
    /// The stop is complete.
    Stopped {
        kind: StopKind,
        /// The number of source offsets that were not mirrored, or `None` if it is unknown.
        lost: Option<i64>,
    },
    Failed {
        error: MirrorError,
        /// `None` if the whole mirror failed during setup.
        partition: Option<u32>,
        offset: i64,
        /// The first [`MESSAGE_BYTES_MAX`] bytes of the failure message.
        message: Arc<str>,
    },
    DeleteRequested,
    // Level 8 from here on.
    /// The source topic of a stopped mirror becomes its mirror and continues from its own log end.
    ReverseRequested,
    /// The source topic of a stopped mirror is deleted and mirrored again from the first offset.
    RestoreRequested,
    // Level 16 from here on.
    /// An existing topic with records is to become the mirror.
    AdoptRequested,
}

impl TransitionCause {
    pub fn name(&self) -> &'static str {
        match self {
            Self::CreateRequested => "CREATE_ASKED",
            Self::SetUp => "SET_UP",
            Self::PauseRequested => "PAUSE_ASKED",
            Self::ResumeRequested => "RESUME_ASKED",
            Self::PromoteRequested => "PROMOTE_ASKED",
            Self::CancelRequested => "CANCEL_ASKED",
            Self::FailOverRequested => "FAILOVER_ASKED",
            Self::CaughtUp => "CAUGHT_UP",
            Self::Stopped { kind: StopKind::Promote, .. } => "PROMOTED",
            Self::Stopped { kind: StopKind::FailOver, .. } => "FAILED_OVER",
            Self::Failed { error, .. } => error.name(),
            Self::DeleteRequested => "DELETE_ASKED",
            Self::ReverseRequested => "REVERSE_ASKED",
            Self::RestoreRequested => "RESTORE_ASKED",
            Self::AdoptRequested => "ADOPT_ASKED",
        }
    }
}

/// The initiator of an event, with node names as they were at the time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Initiator {
    /// An operator without a recorded API key, through the API of the named node. `None` if the node was not
    /// recorded, as for a change made on a stopped node.
    Operator { via_node: Option<Arc<str>> },
    /// A node that acted automatically. `None` if the node is no longer a member.
    Node(Option<Arc<str>>),
    /// The coordinator, which assigns partitions to nodes.
    Coordinator,
    /// A link that auto-creates mirrors.
    Link,
    // Level 18 from here on.
    /// The holder of the named API key, through the API of `via_node`.
    Key { name: Arc<str>, via_node: Option<Arc<str>> },
}

impl Events {
    /// Appends an event and returns it.
    pub(crate) fn record(&mut self, at_ms: i64, initiator: Initiator, kind: EventKind) -> Arc<Event> {
        let event = Arc::new(Event { number: self.next_number(), at_ms, initiator, kind });
        push_bounded(&mut self.newest, event.clone(), EVENTS_MAX);
        event
    }

    /// Reserves the number of a new event.
    pub(crate) fn next_number(&mut self) -> u64 {
        self.count += 1;
        self.count
    }
}

/// Appends a transition to a mirror topic's history and trims the history to its share. `mirrors` is the
/// number of mirror topics in the fleet.
pub(crate) fn push_transition(history: &mut History, transition: Transition, mirrors: usize) {
    history.push_back(transition);
    let share = TRANSITIONS_SHARED / mirrors.max(1);
    while history.len() > share.clamp(TRANSITIONS_MIN, TRANSITIONS_MAX) {
        history.pop_front();
    }
}

/// Truncates a message to at most [`MESSAGE_BYTES_MAX`] bytes, at a character boundary.
pub(crate) fn truncate_message(message: &str) -> Arc<str> {
    phrases::shorten(message, phrases::Length::Bytes(MESSAGE_BYTES_MAX), "").into()
}
