//! Joins concurrent requests for the metadata of single topics.

use std::collections::BTreeSet;
use std::sync::Arc;

use runtime::batch::Batched;

use super::metadata::Metadata;
use super::{Client, metadata_request};
use crate::error::Error;
use crate::net::connection::{SharedResult, shared_response};

struct MetadataQuery {
    broker: Option<i32>,
    topic: Option<String>,
}

impl Batched for MetadataQuery {
    type Response = SharedResult<Metadata>;
    const WEIGHT_MAX: usize = 1_000;

    fn queue(&self) -> i64 {
        self.broker.map_or(i64::MIN, i64::from)
    }
}

impl Client {
    /// Returns one broker's own metadata of a topic, even if it is stale. It may include other topics.
    pub(super) async fn metadata_from(&self, broker: i32, topic: &str) -> SharedResult<Metadata> {
        self.join_batch(Some(broker), Some(topic)).await
    }

    async fn join_batch(&self, broker: Option<i32>, topic: Option<&str>) -> SharedResult<Metadata> {
        let client = self.clone();
        let query = MetadataQuery { broker, topic: topic.map(str::to_owned) };
        let reply = self.batcher().join(query, move |batch| client.send_metadata_batch(batch)).await;
        shared_response(reply, || self.bootstrap())
    }

    /// Returns the brokers and at most one topic, according to a poll.
    pub(super) async fn batched_poll(&self, topic: Option<&str>) -> Result<Metadata, Error> {
        let all = self.join_batch(None, topic).await?;
        let own = topic.and_then(|name| Some((name.to_owned(), all.topics.get(name)?.clone())));
        Ok(Metadata {
            cluster_id: all.cluster_id.clone(),
            brokers: all.brokers.clone(),
            topics: own.into_iter().collect(),
            ..*all
        })
    }

    async fn send_metadata_batch(self, batch: Vec<MetadataQuery>) -> SharedResult<Metadata> {
        let names: BTreeSet<&str> = batch.iter().filter_map(|query| query.topic.as_deref()).collect();
        let names = Vec::from_iter(names);
        let metadata = match batch[0].broker {
            Some(broker) => {
                let address = self.bootstrap();
                let request = metadata_request(Some(&names));
                // The task outlives its callers, so that a slow login has finished by their next attempt.
                let task = tokio::spawn(async move {
                    self.request_metadata(&self.control(broker).await?, &request).await
                });
                task.await.map_err(|error| Error::Closed { address, reason: error.to_string() })?
            }
            None => self.poll_metadata(Some(&names)).await,
        };
        metadata.map(Arc::new)
    }
}
