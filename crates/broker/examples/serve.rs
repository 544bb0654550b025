//! Serves an in-memory cluster until Ctrl-C, for benchmarks and for trying out clients.
//!
//! Run it with `cargo run -p broker --example serve [FIRST_PORT [CLUSTER_ID [BROKERS [--acls]]]]`. SIGUSR1 prints the
//! number of control requests so far.

use std::error::Error;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::atomic::{AtomicU64, Ordering};

use broker::{Caller, Cluster, Fault, Settings, TcpCluster, TopicConfigs, system_clock};
use kafka_protocol::messages as m;
use kafka_protocol::protocol::Request;
use tokio::signal::unix::{SignalKind, signal};

const BROKERS: u16 = 3;
const TOPIC: &str = "events";
const PARTITIONS: i32 = 4;
const REPLICATION: i16 = 3;
const SEED: u64 = 1;
/// Records reach a large fetch at most this late, which is well within a consumer's default wait of 500 ms.
const FETCH_POLL_PAUSE_MAX_MS: i64 = 200;
/// The requests with which a benchmark fills and checks the cluster are not counted.
const BENCHMARK_CLIENT: &str = "lockstep-bench";

static REQUESTS: AtomicU64 = AtomicU64::new(0);

fn main() -> Result<(), Box<dyn Error>> {
    // A large request takes milliseconds, so sockets and timers are polled after every task.
    tokio::runtime::Builder::new_multi_thread().enable_all().event_interval(1).build()?.block_on(serve())
}

async fn serve() -> Result<(), Box<dyn Error>> {
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    let first = std::env::args().nth(1).map(|port| port.parse::<u16>()).transpose()?;
    let brokers = std::env::args().nth(3).map_or(Ok(BROKERS), |count| count.parse())?;
    let ports: Vec<u16> = (0..brokers).map(|index| first.map_or(0, |first| first + index)).collect();
    let cluster_id = std::env::args().nth(2).unwrap_or_else(|| "in-memory".to_owned());
    let settings =
        |endpoints| Settings { auto_create_topics: true, ..Settings::new(&cluster_id, endpoints, SEED) };
    let served =
        TcpCluster::listen(IpAddr::V4(Ipv4Addr::LOCALHOST), &ports, settings, system_clock()).await?;
    served.cluster.with(|state| state.fetch_poll_pause_max_ms = FETCH_POLL_PAUSE_MAX_MS);
    let configs = TopicConfigs::default();
    served
        .cluster
        .with(|state| state.create_topic(TOPIC, PARTITIONS, REPLICATION.min(brokers as i16), configs));
    if std::env::args().nth(4).as_deref() == Some("--acls") {
        served.cluster.with(|state| state.acls = Some([].into()));
    }
    count_control_requests(&served.cluster);
    let mut questions = signal(SignalKind::user_defined1())?;
    tokio::spawn(async move {
        while questions.recv().await.is_some() {
            println!("{} control requests", REQUESTS.load(Ordering::Relaxed));
        }
    });
    println!("{} (topic {TOPIC}, {PARTITIONS} partitions)", served.bootstrap);
    tokio::signal::ctrl_c().await?;
    Ok(())
}

/// Counts the requests that a link sends, other than Fetch and Produce.
fn count_control_requests(cluster: &Cluster) {
    count::<m::AddPartitionsToTxnRequest>(cluster);
    count::<m::ApiVersionsRequest>(cluster);
    count::<m::CreateAclsRequest>(cluster);
    count::<m::CreatePartitionsRequest>(cluster);
    count::<m::CreateTopicsRequest>(cluster);
    count::<m::DeleteAclsRequest>(cluster);
    count::<m::DeleteRecordsRequest>(cluster);
    count::<m::DeleteTopicsRequest>(cluster);
    count::<m::DescribeAclsRequest>(cluster);
    count::<m::DescribeClusterRequest>(cluster);
    count::<m::DescribeConfigsRequest>(cluster);
    count::<m::DescribeGroupsRequest>(cluster);
    count::<m::DescribeProducersRequest>(cluster);
    count::<m::DescribeTransactionsRequest>(cluster);
    count::<m::EndTxnRequest>(cluster);
    count::<m::FindCoordinatorRequest>(cluster);
    count::<m::IncrementalAlterConfigsRequest>(cluster);
    count::<m::InitProducerIdRequest>(cluster);
    count::<m::ListGroupsRequest>(cluster);
    count::<m::ListOffsetsRequest>(cluster);
    count::<m::MetadataRequest>(cluster);
    count::<m::OffsetCommitRequest>(cluster);
    count::<m::OffsetDeleteRequest>(cluster);
    count::<m::OffsetFetchRequest>(cluster);
    count::<m::OffsetForLeaderEpochRequest>(cluster);
    count::<m::WriteTxnMarkersRequest>(cluster);
}

fn count<Q: Request + 'static>(cluster: &Cluster) {
    cluster.interceptors().add(|caller: &Caller, _: &Q| {
        REQUESTS.fetch_add(u64::from(caller.client_id != BENCHMARK_CLIENT), Ordering::Relaxed);
        Fault::Pass
    });
}
