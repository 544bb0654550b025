//! Tests the features of a link through a relay that leaves its site through an HTTP CONNECT proxy, and what a
//! relay must refuse. `firewalled_source` tests the faults.

mod access;
mod features;
mod fixture;
mod transactions;
mod writes;

use anyhow::{Context, Result};
use tests::support::scenario::Scenario;

use self::fixture::Fixture;

type Step = fn(&mut Fixture) -> Result<()>;

/// The steps with the property that each one checks. A step continues from the state that the last one left.
const STEPS: [(&str, Step); 15] = [
    ("a wrong token is refused", access::refuse_wrong_token),
    ("a wrong proxy password is reported", access::report_wrong_proxy_password),
    ("the source is reachable only through the relay", access::register_source),
    ("an address outside --allow is never connected", access::refuse_other_address),
    ("Confluent's connection and link modes are understood", features::create_link),
    ("topics are mirrored automatically", features::mirror_topics),
    ("topic configs, committed offsets and ACLs follow the source", features::check_syncs),
    ("the relay is in the lists, the doctor's report and the metrics", features::check_views),
    ("a relayed cluster is no destination", writes::refuse_destination),
    ("no write is blocked at a relayed cluster", writes::refuse_block),
    ("a promoted topic has every record and the last commit", features::promote),
    ("a failover keeps the mirrored records", features::fail_over),
    ("no mirror is reversed or restored onto a relayed cluster", writes::refuse_failback),
    ("deleting the relay cuts it off", access::delete_relay),
    ("a failover needs no relay", features::fail_over_without_relay),
];

#[test]
fn a_link_works_through_a_relay_and_a_proxy() {
    run("relayed-link", &STEPS);
}

#[test]
fn transactions_arrive_whole_through_a_relay() {
    let steps: [(&str, Step); 3] = [
        ("the source is reachable only through the relay", access::register_source),
        ("the link is created", features::create_link),
        ("a failover without the relay lands on a cut", transactions::fail_over_to_a_cut),
    ];
    run("relayed-transactions", &steps);
}

fn run(name: &str, steps: &[(&str, Step)]) {
    Scenario::share(name, |scenario| {
        let mut fixture = Fixture::start(scenario.directory())?;
        scenario.note("the clusters and the node run");
        for (property, step) in steps {
            step(&mut fixture)
                .and_then(|()| fixture.node.check_running())
                .with_context(|| format!("while checking that {property}"))?;
            scenario.note(&format!("checked that {property}"));
        }
        Ok(())
    });
}
