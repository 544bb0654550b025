//! Plays seeded histories of pairs, hubs, chains and fan-outs on the real catalog, the rules for access and offsets, and
//! the assessment (ADR 32). A failure is shrunk to the few events that cause it.
//!
//! - `events` generates the histories.
//! - `world` models the clusters, and plays the events of their clients and operators.
//! - `fleet` sends the catalog the commands that nodes would send.
//! - `syncs` plays one round of each sync, and `moves` plays the operations of a link.
//! - `judge` knows only what operators have granted and what consumers have read.

mod events;
mod fleet;
mod judge;
mod moves;
mod syncs;
mod world;

use catalog::fleet::LEVEL;
use proptest::test_runner::{Config, RngAlgorithm, TestCaseError, TestError, TestRng, TestRunner};

use crate::events::{Event, Layout};
use crate::judge::Fault;
use crate::world::World;

/// The command level of 0.3.0, at which a fleet still follows the rules of that release.
const LEVEL_WITHOUT_ROUTES: u32 = 20;
/// The number of histories for each layout. `LOCKSTEP_HISTORIES` replaces it.
const HISTORIES: u32 = 500;

fn play(layout: Layout, level: u32, events: &[Event]) -> Vec<Fault> {
    let mut world = World::new(layout, level);
    for event in events {
        world.play(*event);
    }
    world.finish()
}

/// Returns the shortest history that the seed yields with a fault that `counts`, and that fault.
fn search(layout: Layout, level: u32, counts: impl Fn(&Fault) -> bool) -> Option<String> {
    let number = |name: &str| std::env::var(name).ok().map(|text| text.parse::<u32>().expect(name));
    let cases = number("LOCKSTEP_HISTORIES").unwrap_or(HISTORIES);
    let seed = number("LOCKSTEP_SEED").unwrap_or(0).to_le_bytes().repeat(8);
    let config = Config { cases, failure_persistence: None, max_shrink_iters: 400, ..Config::default() };
    let mut runner = TestRunner::new_with_rng(config, TestRng::from_seed(RngAlgorithm::ChaCha, &seed));
    let result = runner.run(&events::history(layout), |events| {
        match play(layout, level, &events).into_iter().find(&counts) {
            Some(fault) => Err(TestCaseError::fail(format!("{fault:?}"))),
            None => Ok(()),
        }
    });
    match result.err()? {
        TestError::Fail(fault, events) => Some(format!("{fault} after {events:?}")),
        TestError::Abort(why) => panic!("{why}"),
    }
}

#[track_caller]
fn assert_no_fault(layout: Layout) {
    if let Some(history) = search(layout, LEVEL, |_| true) {
        panic!("{history}");
    }
}

/// Shows that the generator and the judge can find a known fault. A panic of the model does not count.
#[track_caller]
fn assert_found_without_routes(layout: Layout, name: &str) {
    let found = search(layout, LEVEL_WITHOUT_ROUTES, |fault| format!("{fault:?}").starts_with(name));
    let found = found.unwrap_or_else(|| panic!("no history shows {name}"));
    assert!(found.starts_with(name), "{found}");
    println!("{found}");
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

#[test]
fn without_routes_a_sites_administrator_rules_the_hub() {
    assert_found_without_routes(Layout::Hub, "PowerOverHub");
}

#[test]
fn without_routes_the_end_of_a_chain_lacks_write_grants_and_hides_a_loss() {
    assert_found_without_routes(Layout::Chain, "LostAccess");
    assert_found_without_routes(Layout::Chain, "WrongLoss");
}

#[test]
fn without_routes_a_standby_link_copies_grants() {
    assert_found_without_routes(Layout::Pair, "DrillGrantEscaped");
    assert_found_without_routes(Layout::Pair, "UngrantedAccess");
}

#[test]
fn without_routes_a_drill_makes_a_group_skip_records() {
    assert_found_without_routes(Layout::Pair, "Skipped");
}

#[test]
fn without_routes_a_group_repeats_records_after_reversed_waves() {
    assert_found_without_routes(Layout::Pair, "Repeated");
}
