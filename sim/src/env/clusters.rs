//! The Kafka clusters of a simulation. Two are in-memory clusters that hold data, with one simulated host per
//! broker. A third never responds.

use std::fmt;
use std::sync::Arc;

use broker::{Endpoint, Settings};
use tokio::io::AsyncReadExt as _;
use turmoil::net::TcpListener;

use crate::env::rng::{SeededRng, SharedRng};
use crate::env::time::SimTime;
use crate::faults::interceptor::RequestInterceptor;
use crate::runner::options::{CompactionPlan, SimOptions, SourceTopic};
use crate::workload::transaction_plan::MarkerPlan;

/// What clients find at every broker's address.
pub const BROKER_PORT: u16 = 9092;

/// All but the newest records are compacted, none before it was seen, and tombstones go soon.
const COMPACTED: [(&str, &str); 4] = [
    ("segment.ms", "1000"),
    ("min.cleanable.dirty.ratio", "0.01"),
    ("min.compaction.lag.ms", "1000"),
    ("delete.retention.ms", "5000"),
];

/// Longer than any run.
const NEVER_MS: i64 = 365 * 24 * 3_600_000;

/// The name, id and hosts under which a cluster is registered.
#[derive(Clone, Copy, Debug)]
pub struct ClusterSpec {
    pub name: &'static str,
    pub id: &'static str,
    /// Its brokers' hosts; broker ids count from 1.
    pub hosts: &'static [&'static str],
}

/// The source of all links.
pub const SOURCE: ClusterSpec =
    ClusterSpec { name: "north", id: "north-cluster-id", hosts: &["north-1", "north-2", "north-3"] };
pub const DESTINATION: ClusterSpec =
    ClusterSpec { name: "south", id: "south-cluster-id", hosts: &["south-1", "south-2", "south-3"] };
/// The one that never answers.
pub const UNREACHABLE: ClusterSpec = ClusterSpec { name: "west", id: "west-cluster-id", hosts: &["west-1"] };

pub const ALL: [ClusterSpec; 3] = [SOURCE, DESTINATION, UNREACHABLE];

/// Selects one of the two clusters that hold data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    Source,
    Destination,
}

impl Side {
    pub const BOTH: [Side; 2] = [Side::Source, Side::Destination];

    pub fn other(self) -> Self {
        match self {
            Self::Source => Self::Destination,
            Self::Destination => Self::Source,
        }
    }

    pub fn spec(self) -> ClusterSpec {
        match self {
            Self::Source => SOURCE,
            Self::Destination => DESTINATION,
        }
    }

    pub fn host(self, broker: i32) -> &'static str {
        let place = usize::try_from(broker - 1).unwrap_or_default();
        self.spec().hosts[place]
    }
}

impl fmt::Display for Side {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.spec().name)
    }
}

/// An in-memory cluster and its request interceptor.
#[derive(Clone)]
pub struct SimCluster {
    pub cluster: broker::Cluster,
    pub interceptor: RequestInterceptor,
}

impl SimCluster {
    pub fn new(side: Side, options: &SimOptions, time: &SimTime) -> Self {
        let ClusterSpec { name, id, hosts } = side.spec();
        let endpoints =
            (1..).zip(hosts).map(|(id, host)| Endpoint { id, host: (*host).to_owned(), port: BROKER_PORT });
        let mut rng = SeededRng::new(options.seed, name);
        let mut settings = Settings::new(id, endpoints.collect(), rng.next());
        settings.default_replication = hosts.len() as i16;
        settings.producer_id_expiration_check_ms = options.producer_check_ms;
        // The world does it, between two looks.
        settings.compaction_check_ms = NEVER_MS;
        let markers = match side {
            Side::Source => options.transactions.markers,
            Side::Destination => options.stops.markers,
        };
        if let Some(MarkerPlan { delay_ms, copies }) = markers {
            (settings.marker_delay_ms, settings.marker_copies) = (delay_ms, copies);
        }
        let clock = time.clone();
        let cluster = broker::Cluster::new(settings, Arc::new(move || clock.wall_ms()));
        let interceptor =
            RequestInterceptor::install(&cluster, SharedRng::new(options.seed, &format!("{name} mischief")));
        Self { cluster, interceptor }
    }

    pub fn create_topics(&self, topics: &[SourceTopic]) {
        self.cluster.with(|state| {
            for topic in topics {
                let mut configs = broker::TopicConfigs::default();
                let time = if topic.has_append_time { "LogAppendTime" } else { "CreateTime" };
                // Old records are to stay; what goes, goes by a fault.
                for (key, value) in [
                    ("retention.ms", "-1"),
                    ("min.insync.replicas", &topic.in_sync_min.to_string()),
                    ("max.message.bytes", &topic.batch_bytes_max.to_string()),
                    ("message.timestamp.type", time),
                ] {
                    configs.set(key, value).expect("a config of Kafka's");
                }
                if let Some(CompactionPlan { deletes, .. }) = topic.compacted {
                    let policy = if deletes { "compact,delete" } else { "compact" };
                    for (key, value) in COMPACTED.into_iter().chain([("cleanup.policy", policy)]) {
                        configs.set(key, value).expect("a config of Kafka's");
                    }
                }
                state.create_topic(&topic.name, topic.partitions, topic.replication, configs);
            }
        });
    }

    /// One broker's host, for as long as it runs.
    pub async fn serve(self, broker: i32) -> turmoil::Result {
        let listener = TcpListener::bind(("0.0.0.0", BROKER_PORT)).await?;
        loop {
            let (stream, _) = listener.accept().await?;
            let cluster = self.cluster.clone();
            tokio::spawn(async move { cluster.serve(broker, stream).await });
        }
    }
}

/// The way in which the unreachable cluster fails to respond.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnreachableMode {
    Refuses,
    HangsUp,
    Silent,
}

impl UnreachableMode {
    pub const ALL: [UnreachableMode; 3] =
        [UnreachableMode::Refuses, UnreachableMode::HangsUp, UnreachableMode::Silent];
}

impl fmt::Display for UnreachableMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Refuses => "refuses connections",
            Self::HangsUp => "hangs up at once",
            Self::Silent => "never answers",
        })
    }
}

/// The host of the cluster that never answers.
pub async fn serve_unreachable(mode: UnreachableMode) -> turmoil::Result {
    if mode == UnreachableMode::Refuses {
        return std::future::pending().await;
    }
    let listener = TcpListener::bind(("0.0.0.0", BROKER_PORT)).await?;
    loop {
        let (mut stream, _) = listener.accept().await?;
        if mode == UnreachableMode::Silent {
            tokio::spawn(async move {
                let mut requests = [0; 1024];
                while stream.read(&mut requests).await.is_ok_and(|bytes| bytes > 0) {}
            });
        }
    }
}
