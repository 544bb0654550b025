//! Turns a link's `mirror.replication.factor` into the factor of one new topic.

use std::collections::BTreeMap;

use kafka::api::create_topics;
use kafka::api::topics::TopicAdminError;
use kafka::{Client, Error};
use settings::topic::LinkFactor;

use crate::clusters::partition_leaders;
use crate::config::topic::durability;

/// Returns the factor to request for `topic`, or `None` for the destination's default.
pub(crate) async fn resolve(
    factor: Option<LinkFactor>,
    (source, source_topic): (&Client, &str),
    (destination, topic): (&Client, &str),
) -> Result<Option<i16>, Error> {
    match factor {
        None => Ok(None),
        Some(LinkFactor::Fixed(factor)) => Ok(Some(factor)),
        Some(LinkFactor::Source) => {
            let at_source = durability::replicas(&partition_leaders::topic(source, source_topic).await?);
            let brokers = destination.metadata(Some(&[])).await?.brokers.len();
            let possible = i16::try_from(brokers.min(at_source as usize)).unwrap_or(i16::MAX);
            Ok(match default_factor(destination, topic).await? {
                Some(default) => Some(possible.max(default)),
                // No default is below one replica.
                None => Some(possible).filter(|possible| *possible > 1),
            })
        }
    }
}

/// Returns the destination's default factor. The controller is asked first, because its value can differ from the
/// brokers' and needs no permission on the cluster.
async fn default_factor(destination: &Client, topic: &str) -> Result<Option<i16>, Error> {
    match create_topics::create(destination, topic, 1, None, &BTreeMap::new(), true).await {
        Ok(validated) if validated.replication_factor.is_some() => Ok(validated.replication_factor),
        Err(TopicAdminError::Failed(error)) => Err(error),
        _ => create_topics::described_default_factor(destination).await,
    }
}
