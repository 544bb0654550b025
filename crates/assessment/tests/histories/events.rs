//! The events of a history. An event that is impossible at its time does nothing, so a history stays valid when it shrinks.

use proptest::prelude::*;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Layout {
    /// East is mirrored to west.
    Pair,
    /// East and north are mirrored to west, each with a prefix.
    Hub,
    /// East is mirrored to west, and west to north.
    Chain,
    /// East is mirrored to west and to north.
    FanOut,
}

/// The index of a topic, which keeps that index under each of its names.
pub type Stream = usize;
pub const STREAMS: [Stream; 2] = [0, 1];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Group {
    /// This group reads both streams, and moves when the second one has moved.
    Shared,
    /// This group reads the first stream, and has no offset at the start.
    Job,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Grant {
    pub stream: Stream,
    pub right: Right,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Right {
    Read,
    Write,
    /// The right to use the group of the stream's application.
    Join,
}

pub const RIGHTS: [Right; 3] = [Right::Read, Right::Write, Right::Join];

/// A number selects one of the links, or of the existing grants.
#[derive(Clone, Copy, Debug)]
pub enum Event {
    Produce(Stream),
    Consume(Group),
    /// An operator rewinds the group to the first record.
    Reset(Group),
    Grant(Grant),
    Revoke(usize),
    /// The owner of a stream's cluster appoints an administrator.
    Appoint(Stream),
    Copy(usize),
    SyncAcls(usize),
    SyncOffsets(usize),
    /// Every link catches up.
    Settle,
    Restart,
    /// The link fails over while the clients stay, and this group runs as a test.
    Drill(usize, Group),
    Revert,
    /// One stream is promoted and reversed.
    Wave(Stream),
    /// All streams move, and come back.
    RoundTrip,
    Failover(usize),
    Failback,
    /// A second fleet takes the link and fails it over, while the first one keeps running.
    Recover,
}

pub fn history(layout: Layout) -> impl Strategy<Value = Vec<Event>> {
    let stream = || 0..STREAMS.len();
    let number = || 0..6_usize;
    let group = || prop_oneof![Just(Group::Shared), Just(Group::Job)];
    let grant =
        || (stream(), prop::sample::select(&RIGHTS)).prop_map(|(stream, right)| Grant { stream, right });
    let of_clients = prop_oneof![
        6 => stream().prop_map(Event::Produce),
        6 => group().prop_map(Event::Consume),
        1 => group().prop_map(Event::Reset),
        4 => grant().prop_map(Event::Grant),
        3 => number().prop_map(Event::Revoke),
        1 => stream().prop_map(Event::Appoint),
    ];
    let of_nodes = prop_oneof![
        2 => number().prop_map(Event::Copy),
        3 => number().prop_map(Event::SyncAcls),
        2 => number().prop_map(Event::SyncOffsets),
        3 => Just(Event::Settle),
        1 => Just(Event::Restart),
    ];
    let of_operators = prop_oneof![
        3 => (number(), group()).prop_map(|(link, group)| Event::Drill(link, group)),
        6 => Just(Event::Revert),
        6 => stream().prop_map(Event::Wave),
        5 => Just(Event::RoundTrip),
        1 => number().prop_map(Event::Failover),
        4 => Just(Event::Failback),
        2 => Just(if layout == Layout::Pair { Event::Recover } else { Event::Restart }),
    ];
    prop::collection::vec(prop_oneof![5 => of_clients, 3 => of_nodes, 3 => of_operators], 1..60)
}
