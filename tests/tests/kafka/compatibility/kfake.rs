//! Mirrors between Apache Kafka and franz-go's kfake, in both directions.

use anyhow::Context;
use tests::kafka::cluster::{KafkaCluster, KafkaConfig};
use tests::kafka::kfake::Kfake;
use tests::support::scenario::Scenario;

use super::roles::case::Case;
use super::roles::{destination, run_all, source};

/// kfake offers every request, so only a trial finds these. It describes only producers with an open transaction,
/// and its sequences wrap one number early.
const MISSING: [&str; 2] = ["producer_state", "any_first_sequence"];
/// kfake lists ACLs although it enforces none, so it looks like a cluster that refuses everybody.
const ACCEPTED: [&str; 1] = ["acl.sync.accepted.differences=User:*"];
/// For the same reason, Kafka without an authorizer seems to admit more readers.
const ACCEPTED_READERS: [&str; 1] = ["acl.sync.accepted.readers=User:*"];

#[test]
fn kfake_is_a_source_and_a_destination() {
    Scenario::share("kfake", |scenario| {
        let directory = scenario.directory();
        let clusters =
            (Kfake::start(directory)?, KafkaCluster::start(KafkaConfig::single("kafka", directory))?);
        let (kfake, kafka) = (clusters.0.bootstrap(), clusters.1.bootstrap());
        run_all(scenario, &["from-kfake", "to-kfake"], |&name| {
            let outcome = match name {
                "from-kfake" => {
                    let case =
                        Case { configs: &ACCEPTED_READERS, ..Case::start(scenario, name, &kfake, &kafka)? };
                    source::check(case, &kfake, &[])
                }
                _ => {
                    let case = Case { configs: &ACCEPTED, ..Case::start(scenario, name, &kafka, &kfake)? };
                    destination::check(case, &kfake, &MISSING)
                }
            };
            outcome.context(name)
        })
    });
}
