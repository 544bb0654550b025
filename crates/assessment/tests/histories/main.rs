//! Plays seeded histories of pairs, hubs, chains and fan-outs on the real catalog, the rules for access and offsets, and
//! the assessment (ADR 32). A failure is shrunk to the few events that cause it.
//!
//! - `events` generates the histories.
//! - `world` models the clusters, and plays the events of their clients and operators.
//! - `fleet` sends the catalog the commands that nodes would send.
//! - `syncs` plays one round of each sync, and `moves` plays the operations of a link.
//! - `judge` knows only what operators have granted and what consumers have read.
//!
//! The planted bugs in `sim/README.md` prove that the generator and the judge can find each kind of fault.

mod events;
mod fleet;
mod judge;
mod moves;
mod syncs;
mod world;

use proptest::test_runner::{Config, RngAlgorithm, TestCaseError, TestError, TestRng, TestRunner};

use crate::events::{Event, Layout};
use crate::judge::Fault;
use crate::world::World;

/// The number of histories for each layout. `LOCKSTEP_HISTORIES` replaces it.
const HISTORIES: u32 = 500;

fn play(layout: Layout, events: &[Event]) -> Vec<Fault> {
    let mut world = World::new(layout);
    for event in events {
        world.play(*event);
    }
    world.finish()
}

/// Returns the shortest history that the seed yields with a fault, and that fault.
fn search(layout: Layout) -> Option<String> {
    let number = |name: &str| std::env::var(name).ok().map(|text| text.parse::<u32>().expect(name));
    let cases = number("LOCKSTEP_HISTORIES").unwrap_or(HISTORIES);
    let seed = number("LOCKSTEP_SEED").unwrap_or(0).to_le_bytes().repeat(8);
    let config = Config { cases, failure_persistence: None, max_shrink_iters: 400, ..Config::default() };
    let mut runner = TestRunner::new_with_rng(config, TestRng::from_seed(RngAlgorithm::ChaCha, &seed));
    let result = runner.run(&events::history(layout), |events| match play(layout, &events).first() {
        Some(fault) => Err(TestCaseError::fail(format!("{fault:?}"))),
        None => Ok(()),
    });
    match result.err()? {
        TestError::Fail(fault, events) => Some(format!("{fault} after {events:?}")),
        TestError::Abort(why) => panic!("{why}"),
    }
}

#[track_caller]
fn assert_no_fault(layout: Layout) {
    if let Some(history) = search(layout) {
        panic!("{history}");
    }
}

#[test]
fn a_pair_keeps_access_and_offsets() {
    assert_no_fault(Layout::Pair);
}

#[test]
fn a_hub_keeps_access_and_offsets() {
    assert_no_fault(Layout::Hub);
}

#[test]
fn a_chain_keeps_access_and_offsets() {
    assert_no_fault(Layout::Chain);
}

#[test]
fn a_fan_out_keeps_access_and_offsets() {
    assert_no_fault(Layout::FanOut);
}
