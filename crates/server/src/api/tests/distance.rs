//! Tests that the doctor tells a busy broker from a distant one.

use std::time::Duration;

use broker::{Caller, Fault};
use kafka_protocol::messages::{ApiVersionsRequest, FetchRequest, MetadataRequest};

use super::TestNode;
use super::stop_waits::DOCTOR;

#[tokio::test(start_paused = true)]
async fn a_busy_broker_is_not_distant() {
    const DELAY: Duration = Duration::from_millis(30);
    let node = TestNode::with_mirror().await;
    for cluster in [node.east(), node.west()] {
        cluster.interceptors().add(|_: &Caller, _: &ApiVersionsRequest| Fault::Delay(DELAY));
        cluster.interceptors().add(|_: &Caller, _: &MetadataRequest| Fault::Delay(DELAY));
        cluster.interceptors().add(|_: &Caller, _: &FetchRequest| Fault::Delay(DELAY));
    }
    let findings = node.get(DOCTOR).await.body["findings"].to_string();
    assert!(findings.contains("can log in") && !findings.contains("round trip"), "{findings}");
}
