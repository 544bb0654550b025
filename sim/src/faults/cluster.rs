//! An in-memory Kafka cluster into which faults can be injected.

use std::sync::Arc;

use broker::{Endpoint, Profile, Settings};
use kafka::config::CLIENT_ID_DEFAULT;
use turmoil::net::TcpListener;

use crate::env::clusters::{BROKER_PORT, ClusterSpec, Side};
use crate::env::rng::{SeededRng, SharedRng};
use crate::env::time::SimTime;
use crate::faults::interceptor::RequestInterceptor;
use crate::model::source_topic::{CompactionPlan, SourceTopic};

/// These configs compact all but the newest records, none before it was observed, and expire tombstones soon.
const COMPACTED: [(&str, &str); 4] = [
    ("segment.ms", "1000"),
    ("min.cleanable.dirty.ratio", "0.01"),
    ("min.compaction.lag.ms", "1000"),
    ("delete.retention.ms", "5000"),
];

/// Longer than any run.
const NEVER_MS: i64 = 365 * 24 * 3_600_000;

/// The delays between a coordinator's EndTxn response and its markers.
const MARKER_DELAY_MS: [i64; 4] = [5, 5, 100, 2_000];
/// The number of markers that a coordinator writes to end one transaction. Kafka does not limit it to one.
const MARKER_COPIES: [u32; 6] = [1, 1, 1, 1, 2, 6];

/// The delay and number of the markers that a cluster's coordinators write.
#[derive(Clone, Copy, Debug, Default)]
pub struct MarkerPlan {
    pub delay_ms: i64,
    pub copies: u32,
}

impl MarkerPlan {
    pub fn random(rng: &mut SeededRng) -> Self {
        Self { delay_ms: *rng.pick(&MARKER_DELAY_MS), copies: *rng.pick(&MARKER_COPIES) }
    }
}

/// The part of a seed's options that a cluster reads.
#[derive(Clone, Debug)]
pub struct ClusterOptions {
    pub seed: u64,
    pub id: &'static str,
    pub profile: Profile,
    /// The interval at which brokers expire producer state.
    pub producer_check_ms: i64,
    /// `None` keeps the broker's defaults.
    pub markers: Option<MarkerPlan>,
}

/// An in-memory cluster and its request interceptor.
#[derive(Clone)]
pub struct SimCluster {
    pub cluster: broker::Cluster,
    pub interceptor: RequestInterceptor,
}

impl SimCluster {
    pub fn new(side: Side, options: ClusterOptions, time: &SimTime) -> Self {
        let ClusterSpec { name, hosts, .. } = side.spec();
        let endpoints =
            (1..).zip(hosts).map(|(id, host)| Endpoint { id, host: (*host).to_owned(), port: BROKER_PORT });
        let mut rng = SeededRng::new(options.seed, name);
        let mut settings = Settings::new(options.id, endpoints.collect(), rng.next());
        settings.default_replication = hosts.len() as i16;
        settings.producer_id_expiration_check_ms = options.producer_check_ms;
        // The world runs compaction itself, between two observations.
        settings.compaction_check_ms = NEVER_MS;
        if let Some(MarkerPlan { delay_ms, copies }) = options.markers {
            (settings.marker_delay_ms, settings.marker_copies) = (delay_ms, copies);
        }
        let clock = time.clone();
        let cluster = broker::Cluster::new(settings, Arc::new(move || clock.wall_ms()));
        cluster.set_profile(options.profile.limiting_only(CLIENT_ID_DEFAULT));
        let interceptor =
            RequestInterceptor::install(&cluster, SharedRng::new(options.seed, &format!("{name} mischief")));
        Self { cluster, interceptor }
    }

    pub fn create_topics(&self, topics: &[SourceTopic]) {
        self.cluster.with(|state| {
            for topic in topics {
                let mut configs = broker::TopicConfigs::default();
                let time = if topic.has_append_time { "LogAppendTime" } else { "CreateTime" };
                // Retention is off, so that only a fault deletes old records.
                for (key, value) in [
                    ("retention.ms", "-1"),
                    ("min.insync.replicas", &topic.in_sync_min.to_string()),
                    ("max.message.bytes", &topic.batch_bytes_max.to_string()),
                    ("message.timestamp.type", time),
                ] {
                    configs.set(key, value).expect("the broker knows the config");
                }
                if let Some(CompactionPlan { deletes, .. }) = topic.compacted {
                    let policy = if deletes { "compact,delete" } else { "compact" };
                    for (key, value) in COMPACTED.into_iter().chain([("cleanup.policy", policy)]) {
                        configs.set(key, value).expect("the broker knows the config");
                    }
                }
                state.create_topic(&topic.name, topic.partitions, topic.replication, configs);
            }
        });
    }

    /// Runs one broker's host.
    pub async fn serve(self, broker: i32) -> turmoil::Result {
        let listener = TcpListener::bind(("0.0.0.0", BROKER_PORT)).await?;
        loop {
            let (stream, _) = listener.accept().await?;
            let cluster = self.cluster.clone();
            tokio::spawn(async move { cluster.serve(broker, stream).await });
        }
    }
}
