//! Migrates from Apache Kafka behind a proxy that offers only the request versions of another service.

use anyhow::{Result, ensure};
use broker::{ApiKey, Profile};
use tests::kafka::cluster::{KafkaCluster, KafkaConfig};
use tests::support::masking_proxy::MaskingProxy;
use tests::support::scenario::Scenario;

use super::roles::case::{Case, EAST, WEST};
use super::roles::{Masked, run_all, source};

/// A source gets no trial, so only its request versions make a capability missing.
fn sources() -> Vec<Masked> {
    vec![
        Masked::service("redpanda-24", &["topic_ids", "markers", "cleaner_fill"]),
        Masked::service("redpanda-26", &["markers", "cleaner_fill"]),
        Masked::service("msk-express", &[]),
        Masked::service("msk-serverless", &["markers", "delete_records", "cleaner_fill"]),
        Masked::service("confluent-cloud", &[]),
        Masked::service("warpstream", &["leader_epochs", "producer_state", "markers", "delete_records"]),
        Masked::service(
            "event-hubs",
            &[
                "topic_ids",
                "leader_epochs",
                "producer_state",
                "transactions",
                "markers",
                "delete_records",
                "alter_configs",
                "cleaner_fill",
                "acls",
            ],
        ),
        Masked::kafka(
            "no-describe-configs",
            Profile::default().without(&[ApiKey::DescribeConfigs]),
            &["describe_configs"],
        ),
    ]
}

#[test]
fn every_profile_is_mirrored_exactly_and_promoted() {
    Scenario::share("masked-sources", |scenario| {
        let start = |name| KafkaCluster::start(KafkaConfig::single(name, scenario.directory()));
        let clusters = (start(EAST)?, start(WEST)?);
        let (east, west) = (clusters.0.bootstrap(), clusters.1.bootstrap());
        check_that_the_proxy_reports_a_masked_request(&east)?;
        run_all(scenario, &sources(), |masked| {
            masked.with_proxy(&east, |proxy| {
                source::check(Case::start(scenario, masked.name, &east, &west)?, proxy, masked.missing)
            })
        })
    });
}

/// The harness's own client does not negotiate versions.
fn check_that_the_proxy_reports_a_masked_request(broker: &str) -> Result<()> {
    let proxy =
        MaskingProxy::start(broker, Profile::default().with_versions(ApiKey::Metadata, 12..=12), None)?;
    let response = tests::kafka::admin::placement(&proxy.bootstrap(), "any");
    let is_reported = proxy.check().is_err_and(|error| error.to_string().contains("Metadata version"));
    ensure!(response.is_err() && is_reported, "the proxy let a masked request pass");
    Ok(())
}
