//! Mirrors to Apache Kafka behind a proxy that hides requests, and runs the trial on Kafka without a proxy.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use broker::{ApiKey, Profile};
use rdkafka::config::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer};
use tests::kafka::cluster::{KafkaCluster, KafkaConfig};
use tests::poll_until;
use tests::support::scenario::{OLDEST_AND_NEWEST, Scenario};

use super::roles::case::{Case, EAST, WEST, capabilities_in_state};
use super::roles::{Masked, destination, run_all};

/// The capabilities whose behaviour a trial covers.
const TRIED: [&str; 11] = [
    "create_topics",
    "exact_append",
    "idempotent_writes",
    "any_first_sequence",
    "producer_state",
    "log_end_offsets",
    "transactions",
    "markers",
    "delete_records",
    "delete_topics",
    "cleaner_fill",
];
const LIMIT: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(200);

fn destinations() -> Vec<Masked> {
    let without =
        |name, keys: &[ApiKey], missing| Masked::kafka(name, Profile::default().without(keys), missing);
    let both_alter_configs = [ApiKey::IncrementalAlterConfigs, ApiKey::AlterConfigs];
    vec![
        Masked::service("redpanda-24", &["topic_ids", "log_end_offsets", "markers", "cleaner_fill"]),
        Masked::service("redpanda-26", &["log_end_offsets", "markers", "cleaner_fill"]),
        Masked::service("msk-express", &[]),
        Masked::service("msk-serverless", &["markers", "delete_records", "cleaner_fill"]),
        Masked::service("confluent-cloud", &["markers"]),
        Masked::service("warpstream", &["leader_epochs", "producer_state", "markers", "delete_records"]),
        Masked::service(
            "event-hubs",
            &[
                "topic_ids",
                "leader_epochs",
                "producer_state",
                "log_end_offsets",
                "transactions",
                "markers",
                "delete_records",
                "alter_configs",
                "cleaner_fill",
                "acls",
            ],
        ),
        without("no-markers", &[ApiKey::WriteTxnMarkers], &["markers"]),
        without("no-describe-producers", &[ApiKey::DescribeProducers], &["producer_state"]),
        without("no-delete-records", &[ApiKey::DeleteRecords], &["delete_records"]),
        without("no-incremental-configs", &[ApiKey::IncrementalAlterConfigs], &[]),
        without("no-alter-configs", &both_alter_configs, &["alter_configs", "cleaner_fill"]),
        Masked::kafka(
            "no-transactions",
            Profile::default().without_transactions(),
            &["log_end_offsets", "transactions", "markers"],
        ),
        without("no-create-topics", &[ApiKey::CreateTopics], &["create_topics"]),
        without("no-describe-configs", &[ApiKey::DescribeConfigs], &["describe_configs"]),
        without(
            "no-producer-ids",
            &[ApiKey::InitProducerId],
            &["idempotent_writes", "any_first_sequence", "transactions"],
        ),
    ]
}

#[test]
fn every_destination_is_exact_or_refused_and_every_failover_ends() {
    Scenario::share("masked-destinations", |scenario| {
        let config = |name| KafkaConfig::single(name, scenario.directory());
        let clusters = (
            KafkaCluster::start(config(EAST).version(OLDEST_AND_NEWEST[0]))?,
            // Every trial and every fence must cope with a limit below the usual transaction timeout of 60 s.
            KafkaCluster::start(config(WEST).property("transaction.max.timeout.ms", "20000"))?,
        );
        let (east, west) = (clusters.0.bootstrap(), clusters.1.bootstrap());
        let unmasked = check_unmasked_trials(&Case::start(scenario, "unmasked", &east, &west)?);
        scenario.note(&format!("the trials without a proxy ended with {unmasked:?}"));
        run_all(scenario, &destinations(), |masked| {
            masked.with_proxy(&west, |proxy| {
                destination::check(Case::start(scenario, masked.name, &east, &west)?, proxy, masked.missing)
            })
        })?;
        unmasked?;
        check_no_scratch_topic(&east)?;
        check_no_scratch_topic(&west)
    });
}

fn check_unmasked_trials(case: &Case) -> Result<()> {
    case.link(&case.source, &case.destination)?;
    for cluster in [EAST, WEST] {
        let untried = case.check_missing(cluster, &[])?;
        ensure!(
            untried["looks_like_apache_kafka"] == true && untried["trial_time_ms"].is_null(),
            "{untried}"
        );
        case.node.cli(&["doctor", "--cluster", cluster, "--trial"])?;
        let tried = case.check_missing(cluster, &[])?;
        ensure!(capabilities_in_state(&tried, "CONFIRMED")? == BTreeSet::from(TRIED), "{tried}");
    }
    Ok(())
}

fn check_no_scratch_topic(bootstrap: &str) -> Result<()> {
    let client: BaseConsumer = ClientConfig::new().set("bootstrap.servers", bootstrap).create()?;
    let is_clean = || {
        let metadata = client.fetch_metadata(None, LIMIT).ok()?;
        metadata.topics().iter().all(|topic| !topic.name().starts_with("__lockstep")).then_some(())
    };
    poll_until(LIMIT, POLL, is_clean).context("a trial has left its topic")
}
