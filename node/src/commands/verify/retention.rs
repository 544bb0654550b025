//! Reads the retention of mirror topics, and the sizes of logs. The consumer of librdkafka can describe neither.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use data_path::clusters::log_sizes::{self, TIERED};
use kafka::api::fetch::TopicPartition;
use kafka::api::topics;
use kafka::client::NodeDial;
use kafka::{Client, ClientConfig, LoginContext};
use tokio::runtime::Runtime;
use tokio::time::timeout;
use verify::audit::MirrorTopic;
use verify::missing::Retention;

/// It connects when the first mirror starts later than its source, and asks once for each topic's retention.
pub struct RetentionReader {
    source: Client,
    destination: Client,
    runtime: Arc<Runtime>,
    timeout: Duration,
    known: BTreeMap<String, Result<Retention, String>>,
}

impl RetentionReader {
    /// `configs` are those of the source and of the destination.
    pub fn new(configs: [ClientConfig; 2], runtime: Arc<Runtime>, timeout: Duration) -> Self {
        let connect = |config| Client::new(config, Arc::new(NodeDial(LoginContext::default())));
        let [source, destination] = runtime.block_on(async { configs.map(connect) });
        Self { source, destination, runtime, timeout, known: BTreeMap::new() }
    }

    pub fn read(&mut self, topic: &MirrorTopic, partition: i32) -> Result<Retention, String> {
        let name = &topic.mirror_name;
        let read = async {
            let configs = timeout(self.timeout, topics::topic_configs(&self.destination, name)).await;
            let configs = configs.map_err(|_| "the destination did not respond in time".to_owned())?;
            let configs = configs.map_err(|error| error.to_string())?;
            Ok(Retention::of(&configs.into_iter().map(|(key, config)| (key, config.value)).collect()))
        };
        let mut retention =
            self.known.entry(name.clone()).or_insert_with(|| self.runtime.block_on(read)).clone()?;
        if retention.bytes.is_some() {
            let logs = [(&self.source, &topic.source_name), (&self.destination, name)];
            retention.log_bytes = logs.map(|(client, name)| {
                let read = async { timeout(self.timeout, log_bytes(client, name, partition)).await };
                self.runtime.block_on(read).ok().flatten()
            });
        }
        Ok(retention)
    }
}

async fn log_bytes(client: &Client, topic: &str, partition: i32) -> Option<u64> {
    let configs = topics::topic_configs(client, topic).await.ok()?;
    if configs.get(TIERED).is_some_and(|config| config.value == "true") {
        return None;
    }
    let metadata = client.metadata(Some(&[topic])).await.ok()?;
    let at = TopicPartition { topic: topic.into(), partition };
    log_sizes::read(client, &metadata, [at.clone()]).await.remove(&at)?.map(i64::unsigned_abs)
}
