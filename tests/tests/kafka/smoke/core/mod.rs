//! Tests the main features in one scenario, on one pair of brokers that Lockstep reaches over TLS and SASL.
//! The other modules test each feature in depth.
//!
//! No step waits for a fixed time. Each step waits for a condition, so a busy machine only makes it slower.

mod fixture;
mod records;
mod stops;
mod syncs;

use anyhow::{Context, Result};
use tests::support::scenario::Scenario;

use self::fixture::Fixture;

type Step = fn(&mut Fixture) -> Result<()>;

/// The steps with the property that each one checks. A step continues from the state that the last one left.
const STEPS: [(&str, Step); 11] = [
    ("mirroring resumes after kills of the only node under load", records::kill_the_only_node),
    ("batches of every codec are identical", records::check_codecs),
    ("the mirror has only committed records, at their source offsets", records::check_transactions),
    ("a compacted mirror has the same latest value for each key", records::check_compaction),
    ("mirroring continues after the loss of one node of three", records::lose_one_node_of_three),
    ("all mirrors are exact after the loss of a node", records::check_all),
    ("topic configs follow the source", syncs::check_topic_configs),
    ("committed offsets follow the source", syncs::check_committed_offsets),
    ("ACLs follow the source, except those that allow writes to a mirror", syncs::check_acls),
    ("a promoted topic has every record and accepts writes", stops::promote),
    ("a failover without the source keeps the mirrored records and accepts writes", stops::fail_over),
];

#[test]
fn main_features_work_over_tls_and_sasl() {
    Scenario::share("core", |scenario| {
        let mut fixture = Fixture::start(scenario).context("cannot set up a link over TLS and SASL")?;
        scenario.note("the link is set up");
        for (property, step) in STEPS {
            step(&mut fixture)
                .and_then(|()| fixture.check_no_node_exited())
                .with_context(|| format!("while checking that {property}"))?;
            scenario.note(&format!("checked that {property}"));
        }
        Ok(())
    });
}
