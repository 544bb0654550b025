//! Plays seeded histories of linked clusters on the real catalog, the rules for access and offsets, the plans of the
//! operations and the assessment (ADR 32). A failure is shrunk to the few events that cause it.
//!
//! - `events` is the vocabulary, `draw` generates histories, and `search` plays and shrinks them.
//! - `script` says when an event is possible. `clients` plays the applications, and `moves` plays the operators.
//! - `world`, `cluster` and `fleet` hold the state.
//! - `mirrors`, `acl_sync`, `patterns`, `offset_sync`, `share_sync`, `plans` and `operation` are the node's shell around the
//!   product's decisions.
//! - `skipped_history` adds the steps of `link failback --skip-history`.
//! - `writers` plays the producers that must be refused.
//! - `known` has the shrunk histories of former faults.
//! - `judge` knows only what operators have granted and what consumers have read.
//! - `claim` fails over a copy of each PROTECTED link, and `mishaps` tries to make that claim false. `excuses` says
//!   why a link may not be PROTECTED.
//!
//! The planted bugs in `sim/README.md` prove that the generator and the judge can find each kind of fault.

mod acl_sync;
mod claim;
mod clients;
mod cluster;
mod draw;
mod events;
mod excuses;
mod fleet;
mod judge;
mod known;
mod known_access;
mod known_claims;
mod mirrors;
mod mishaps;
mod moves;
mod offset_sync;
mod operation;
mod patterns;
mod plans;
mod script;
mod search;
mod share_sync;
mod skipped_history;
mod world;
mod writers;

use crate::events::Kind::{AclsOnly, Plain, Prefixed, Split};
use crate::events::Site::{East, South, West};
use crate::events::{Edge, Event};
use crate::search::{assert_no_fault, assert_no_fault_after, number};

/// The number of histories of all tests together. `LOCKSTEP_HISTORIES` replaces it.
const HISTORIES: usize = 1_000;

fn share(percent: usize) -> usize {
    number("LOCKSTEP_HISTORIES").unwrap_or(HISTORIES) * percent / 100
}

#[test]
fn a_pair_keeps_access_and_offsets() {
    assert_no_fault(share(32), |_, _| vec![Edge(East, West, Plain)]);
}

/// These histories come on top of the total.
#[test]
fn a_pair_that_skips_history_keeps_access_and_offsets() {
    assert_no_fault_after(&[Event::SkipHistory], share(8), |_, _| vec![Edge(East, West, Plain)]);
}

/// These histories come on top of the total too.
#[test]
fn promotions_that_block_first_or_never_keep_access_and_offsets() {
    let graphs = draw::graphs_of_three();
    assert_no_fault_after(&[Event::ChooseBlocks], share(6), |_, _| vec![Edge(East, West, Plain)]);
    assert_no_fault_after(&[Event::ChooseBlocks], share(14), |start, _| graphs[start % graphs.len()].clone());
}

#[test]
fn a_hub_keeps_access_and_offsets() {
    assert_no_fault(share(3), |_, _| vec![Edge(East, West, Prefixed), Edge(South, West, Prefixed)]);
}

#[test]
fn a_chain_keeps_access_and_offsets() {
    assert_no_fault(share(10), |_, _| vec![Edge(East, West, Plain), Edge(West, South, Plain)]);
}

#[test]
fn two_standbys_keep_access_and_offsets() {
    assert_no_fault(share(3), |_, _| vec![Edge(East, West, Plain), Edge(East, South, Plain)]);
}

#[test]
fn two_active_clusters_keep_access_and_offsets() {
    assert_no_fault(share(5), |_, _| vec![Edge(East, West, Prefixed), Edge(West, East, Prefixed)]);
}

#[test]
fn a_migration_in_steps_keeps_access_and_offsets() {
    assert_no_fault(share(10), |_, _| vec![Edge(East, West, Split)]);
}

#[test]
fn a_link_without_mirrors_keeps_access() {
    assert_no_fault(share(2), |_, _| vec![Edge(East, West, AclsOnly)]);
}

#[test]
fn every_graph_of_three_clusters_keeps_access_and_offsets() {
    let graphs = draw::graphs_of_three();
    assert_eq!(graphs.len(), 137);
    assert_no_fault(share(30), |start, _| graphs[start % graphs.len()].clone());
}

#[test]
fn graphs_of_four_clusters_keep_access_and_offsets() {
    assert_no_fault(share(5), |_, dice| draw::graph_of_four(dice));
}
