//! Runs the trial against in-memory clusters that differ from Apache Kafka in one way each.

use std::collections::BTreeMap;
use std::time::Duration;

use actors::clusters::capabilities;
use broker::{ApiKey, ConfigRule, Profile, Quirk};
use catalog::Capabilities;
use catalog::Capability::{self, *};
use kafka::{Client, ClientConfig};

use crate::clusters::Clusters;

/// Returns the capabilities that a trial finds missing, after checking that it has left no topic behind.
async fn lacking(profile: Profile) -> Result<Vec<Capability>, String> {
    let clusters = Clusters::new(1, Duration::from_millis(40));
    clusters.west.set_profile(profile);
    let configs = BTreeMap::from([("bootstrap.servers".to_owned(), "west:9091".to_owned())]);
    let client = Client::new(ClientConfig::from_configs(&configs).expect("valid"), clusters.dial());
    let read = capabilities::read(&client, &Capabilities::default()).await.expect("reachable");
    let tried = capabilities::trial(&client, &read, clusters.clocks().wall.now_ms()).await;
    let topics = client.metadata(None).await.expect("reachable").topics;
    assert!(!topics.keys().any(|name| name.starts_with(capabilities::TRIAL_TOPIC_PREFIX)), "{topics:?}");
    println!("{:?}", tried.as_ref().map(|tried| &tried.support));
    tried.map(|tried| Capability::ALL.into_iter().filter(|capability| tried.lacks(*capability)).collect())
}

#[tokio::test(start_paused = true)]
async fn a_trial_finds_exactly_what_a_distant_cluster_lacks() {
    let with = |quirk| Profile::default().with(quirk);
    let (mut found, mut expected) = (Vec::new(), Vec::new());
    for (profile, missing) in [
        (Profile::default(), &[][..]),
        (Profile::default().with_config_rule(ConfigRule::Refused(&["unclean.*"])), &[]),
        (Profile::default().without(&[ApiKey::DeleteRecords]), &[DeleteRecords]),
        (Profile::default().without_transactions(), &[LogEndOffsets, Transactions, Markers]),
        (with(Quirk::OverwritesTimestamps), &[ExactAppend]),
        (with(Quirk::NoDeduplication), &[IdempotentWrites]),
        (with(Quirk::FirstSequenceMustBeZero), &[AnyFirstSequence]),
        (with(Quirk::DescribesOnlyOpenTransactions), &[ProducerState]),
        (with(Quirk::IgnoresDebuggingReplica), &[LogEndOffsets]),
        (with(Quirk::RefusesMarkers), &[Markers]),
    ] {
        found.push(lacking(profile).await);
        expected.push(Ok(missing.to_vec()));
    }
    assert_eq!(found, expected);
}

#[tokio::test(start_paused = true)]
async fn a_denied_request_gives_no_result_and_names_the_grant() {
    let why = lacking(Profile::default().with(Quirk::NoIdempotence)).await.expect_err("no result");
    assert!(why.contains("idempotent_writes") && why.contains("grant IDEMPOTENT_WRITE"), "{why}");
}
