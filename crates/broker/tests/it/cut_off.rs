//! Tests of Lockstep's Kafka client against a cluster in which one broker is stale, silent or down.
#![allow(clippy::unwrap_used, reason = "a test ends at what it didn't expect")]

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Waker};
use std::time::{Duration, Instant};

use broker::{Caller, Fault, Settings, Stop, TcpCluster, TopicConfigs, system_clock};
use kafka::api::{offsets, topics};
use kafka::client::confirm::{self, ConfirmTimeouts};
use kafka::client::coordinator;
use kafka::client::{Client, TcpDial};
use kafka::{ClientConfig, TopicMetadata};
use kafka_protocol::messages::MetadataRequest;

const TOPIC: &str = "orders";
const EVERY_CLIENT: &str = "";

/// Starts a cluster with one partition on these replicas. The first replica leads.
async fn start(brokers: usize, replicas: &[i32]) -> TcpCluster {
    let settings = |endpoints| Settings::new("east", endpoints, 7);
    let ports = vec![0; brokers];
    let east =
        TcpCluster::listen(Ipv4Addr::LOCALHOST.into(), &ports, settings, system_clock()).await.unwrap();
    east.cluster.with(|state| state.create_assigned(TOPIC, vec![replicas.to_vec()], TopicConfigs::default()));
    east
}

/// Returns a client whose first bootstrap address is broker 1.
fn client(east: &TcpCluster) -> Client {
    let configs = BTreeMap::from([("bootstrap.servers".to_owned(), east.bootstrap.clone())]);
    Client::for_cluster(ClientConfig::from_configs(&configs).unwrap(), Arc::new(TcpDial), "east".into())
}

async fn topic(client: &Client) -> TopicMetadata {
    client.metadata(Some(&[TOPIC])).await.unwrap().topics.remove(TOPIC).unwrap().unwrap()
}

async fn leader(client: &Client) -> Option<i32> {
    topic(client).await.partitions[&0].leader
}

async fn confirm_leader(client: &Client, topic: &TopicMetadata) -> Result<(), String> {
    confirm::leaders(client, TOPIC, topic, |_| true, ConfirmTimeouts::FULL)
        .await
        .map_err(|why| why.to_string())
}

/// From now on only broker 1 answers Metadata requests.
fn reach_only_broker_1(east: &TcpCluster) {
    east.cluster.interceptors().add(|caller: &Caller, _: &MetadataRequest| match caller.broker {
        1 => Fault::Pass,
        _ => Fault::Drop,
    });
}

#[tokio::test]
async fn running_and_new_clients_leave_a_stale_broker() {
    let east = start(3, &[1, 2, 3]).await;
    let running = client(&east);
    let before = topic(&running).await;
    let groups = ["a", "b", "c"];
    assert!(
        coordinator::find_for_groups(&running, &groups).await.unwrap().values().any(|found| *found == Ok(1))
    );
    let stale = running.control(1).await.unwrap();

    east.cluster.cut_off_broker(1, EVERY_CLIENT);
    east.cluster.with(|state| state.create_topic("new", 1, 2, TopicConfigs::default()));
    offsets::log_ends(&stale, TOPIC, 0, 0).await.expect("broker 1 still answers as the leader");
    let why = confirm_leader(&running, &before).await.unwrap_err();
    assert!(why.contains("broker 2 reports broker 2 as leader at epoch 1"), "{why}");

    for client in [running, client(&east)] {
        assert_eq!(client.metadata(None).await.unwrap().topics.len(), 2);
        assert_eq!(leader(&client).await, Some(2));
        topics::topic_configs(&client, "new").await.expect("configs come from a current broker");
        assert!(
            coordinator::find_for_groups(&client, &groups)
                .await
                .unwrap()
                .values()
                .all(|found| *found != Ok(1))
        );
        assert_eq!(confirm_leader(&client, &topic(&client).await).await, Ok(()));
    }
}

#[tokio::test]
async fn stale_broker_alone_neither_reverts_nor_confirms_a_leader() {
    let east = start(3, &[1, 2, 3]).await;
    let informed = client(&east);
    east.cluster.cut_off_broker(1, EVERY_CLIENT);
    assert_eq!(leader(&informed).await, Some(2));
    reach_only_broker_1(&east);
    // The first call loses its connections to brokers 2 and 3, and may fail for that.
    let _ = informed.metadata(Some(&[TOPIC])).await;
    assert_eq!(leader(&informed).await, Some(2));

    let uninformed = client(&east);
    let stale = topic(&uninformed).await;
    assert_eq!(stale.partitions[&0].leader, Some(1));
    let why = confirm_leader(&uninformed, &stale).await.unwrap_err();
    assert!(why.starts_with("brokers 2, 3 did not confirm that broker 1 leads partition 0"), "{why}");
    let found = confirm::coordinators(&uninformed, &[1, 2, 3].into(), &[1, 2, 3].into(), &["a"]).await;
    assert_eq!(found["a"], Err("brokers 2, 3 did not confirm the group's coordinator".into()));
}

#[tokio::test]
async fn responses_count_although_a_busy_caller_reads_them_after_the_deadline() {
    let east = start(3, &[1, 2, 3]).await;
    let client = client(&east);
    let topic = topic(&client).await;
    let mut confirmation = std::pin::pin!(confirm_leader(&client, &topic));
    assert!(confirmation.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
    tokio::time::sleep(ConfirmTimeouts::FULL.for_majority).await;
    assert_eq!(confirmation.await, Ok(()));
}

#[tokio::test]
async fn the_majority_names_the_coordinator_against_a_stale_broker() {
    let east = start(3, &[1]).await;
    let client = client(&east);
    topic(&client).await;
    let former = east.cluster.with(|state| state.coordinator("a")).unwrap();
    east.cluster.cut_off_broker(former, EVERY_CLIENT);
    let all = BTreeSet::from([1, 2, 3]);
    let found = confirm::coordinators(&client, &all, &all, &["a"]).await;
    assert_eq!(found["a"].clone().ok(), east.cluster.with(|state| state.coordinator("a")));
}

#[tokio::test]
async fn a_silent_broker_delays_one_call_briefly_and_gets_no_further_requests() {
    let east = start(3, &[2, 3]).await;
    let client = client(&east);
    topic(&client).await;
    let requests = Arc::new(AtomicUsize::new(0));
    let counted = requests.clone();
    east.cluster.interceptors().add(move |caller: &Caller, _: &MetadataRequest| {
        if caller.broker != 1 {
            return Fault::Pass;
        }
        counted.fetch_add(1, Ordering::Relaxed);
        Fault::Delay(Duration::from_secs(600))
    });
    let started = Instant::now();
    for _ in 0..100 {
        assert_eq!(leader(&client).await, Some(2));
    }
    topics::topic_configs(&client, TOPIC).await.unwrap();
    assert!(started.elapsed() < Duration::from_secs(15), "{:?}", started.elapsed());
    assert_eq!(requests.load(Ordering::Relaxed), 1);
}

#[tokio::test]
async fn leaders_are_confirmed_while_another_broker_is_down_for_good() {
    for (brokers, replicas) in [(3, &[1][..]), (3, &[2, 1]), (2, &[2, 1]), (7, &[2, 1])] {
        let east = start(brokers, replicas).await;
        east.cluster.stop_broker(2, Stop::Crash);
        let client = client(&east);
        assert_eq!(confirm_leader(&client, &topic(&client).await).await, Ok(()), "{replicas:?} of {brokers}");
    }
}
