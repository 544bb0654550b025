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
    /// Returns the brokers and at most one topic, according to `broker` or else to a poll.
    pub(super) async fn batched_metadata(
        &self,
        broker: Option<i32>,
        topic: Option<&str>,
    ) -> Result<Metadata, Error> {
        let (client, query) = (self.clone(), MetadataQuery { broker, topic: topic.map(str::to_owned) });
        let reply = self.batcher().join(query, move |batch| client.send_metadata_batch(batch)).await;
        let all = shared_response(reply, || self.bootstrap())?;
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
                self.request_metadata(&self.control(broker).await?, &metadata_request(Some(&names))).await
            }
            None => self.poll_metadata(Some(&names)).await,
        };
        metadata.map(Arc::new)
    }
}
