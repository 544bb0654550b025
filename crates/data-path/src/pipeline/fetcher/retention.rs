//! Reads the retention of the source topics whose backlogs last, so that their link stops yielding before a deletion.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use kafka::Client;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::FetcherTask;
use crate::clusters::topic_configs::source;
use crate::config::topic;
use crate::status::registry::PartitionStats;

/// A backlog that ends within the first time costs no request. After that, the configs are read at the interval.
const FIRST_READ_AFTER: Duration = Duration::from_secs(5);
const READ_INTERVAL: Duration = Duration::from_secs(60);
/// The client merges this many reads into one request.
const TOPICS_AT_ONCE: usize = 256;

type Backlogs = BTreeMap<Arc<str>, Vec<Arc<PartitionStats>>>;

#[derive(Default)]
pub(super) struct RetentionReads {
    due_at: Option<Instant>,
    /// The latest read, which ends with the fetcher or when the next one begins.
    running: JoinSet<()>,
}

impl FetcherTask {
    /// Call this after each response with records of backlogs.
    pub(super) fn read_retention_if_due(&mut self) {
        let now = Instant::now();
        if now < *self.retention_reads.due_at.get_or_insert(now + FIRST_READ_AFTER) {
            return;
        }
        let mut backlogs = Backlogs::new();
        for entry in self.entries.values().filter(|entry| !entry.is_live()) {
            backlogs.entry(entry.source.topic.clone()).or_default().push(entry.stats.clone());
        }
        self.retention_reads = RetentionReads { due_at: Some(now + READ_INTERVAL), running: JoinSet::new() };
        let client = self.clusters.source().clone();
        let read_one = move |(name, partitions)| read(client.clone(), name, partitions);
        self.retention_reads
            .running
            .spawn(stream::iter(backlogs).for_each_concurrent(TOPICS_AT_ONCE, read_one));
    }
}

async fn read(client: Client, name: Arc<str>, partitions: Vec<Arc<PartitionStats>>) {
    match source::read(&client, &name).await {
        Ok(configs) => {
            let configs = topic::values(&configs);
            partitions.iter().for_each(|stats| stats.retention_edge.lock().set_configs(&configs));
        }
        // The config sync reports a lasting error.
        Err(error) => tracing::debug!(topic = %name, %error, "cannot read the retention of a source topic"),
    }
}
