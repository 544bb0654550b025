//! Takes one thing away from Lockstep at a time, and makes a whole round trip.
//!
//! Either the clients get the right result, or the lack was named beforehand. The protection must name it if a failover
//! suffers. Any other operation must finish unless its plan refuses it.
//!
//! `lack` lists what is taken away, `trip` runs the operations, and `application` is the client and the judge.
//! `LOCKSTEP_LACK` selects the lacks whose description contains one of its values, which commas separate.

mod application;
mod lack;
mod single_mirrors;
mod trip;

use std::panic::{AssertUnwindSafe, catch_unwind};

use self::lack::Lack;
use self::trip::Trip;

/// Each trip has its own runtime, whose end stops the trip's nodes.
fn in_virtual_time<T>(work: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build();
    runtime.expect("a runtime").block_on(Box::pin(work))
}

/// Returns what has named the lack.
fn run(lack: &Lack) -> Vec<String> {
    in_virtual_time(trip::run(lack))
}

fn run_each(lacks: Vec<Lack>) {
    assert!(!lacks.is_empty());
    let wanted = std::env::var("LOCKSTEP_LACK").unwrap_or_default();
    let mut failed = Vec::new();
    for lack in lacks.iter().filter(|lack| wanted.split(',').any(|part| lack.to_string().contains(part))) {
        eprintln!("without {lack}");
        match catch_unwind(AssertUnwindSafe(|| run(lack))) {
            Ok(named) => eprintln!("  named by {named:?}"),
            Err(_) => failed.push(lack.to_string()),
        }
    }
    assert!(failed.is_empty(), "{failed:#?}");
}

fn grants() -> Vec<Lack> {
    in_virtual_time(async {
        Lack::grants(&Trip::create(&Lack::NOTHING).await.expect("a link").printed_grants().await)
    })
}

#[test]
fn the_printed_grants_suffice_for_a_round_trip() {
    assert_eq!(run(&Lack::NOTHING), [""; 0]);
}

#[test]
fn the_way_back_is_refused_without_its_grant() {
    let wanted = "Write on transactional-id lockstep. at the Source";
    let lack = grants().into_iter().find(|lack| lack.to_string() == wanted).expect("a printed grant");
    assert_eq!(run(&lack), ["promote", "failback"]);
}

#[test]
fn each_grant() {
    run_each(grants());
}

#[test]
fn each_request() {
    run_each(Lack::requests());
}

#[test]
fn each_reading() {
    run_each(Lack::readings());
}

#[test]
fn each_setting() {
    run_each(Lack::settings());
}
