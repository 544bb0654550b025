//! Waits for the trims of a failback that skips history, so that its result reports only deletions that have happened.

use catalog::link_operation::{LinkOperation, TopicState};
use catalog::{Catalog, Link, MirrorTopic};
use data_path::clusters::partition_leaders;
use data_path::support::concurrency::join_unordered;
use kafka::Client;

const TOPICS_AT_ONCE: usize = 32;

/// The error says what the operation waits for. A topic whose mirror has failed is reported as failed instead.
pub(super) async fn finish(
    source: &Client,
    catalog: &Catalog,
    link: &Link,
    operation: &LinkOperation,
) -> Result<(), String> {
    let Some(back) = operation.back.as_ref().and_then(|back| catalog.links.get(back)) else { return Ok(()) };
    let mut checks = Vec::new();
    for (name, topic) in &operation.topics {
        if let Some(mirror) =
            back.mirrors.get(&topic.source_topic).filter(|mirror| mirror.has_unsettled_trim())
            && topic.state.is_pending()
            && catalog.topic_state(link, operation, name, topic) == TopicState::Done
        {
            checks.push(check_trimmed(source, mirror));
        }
    }
    join_unordered(TOPICS_AT_ONCE, checks).await.into_iter().collect()
}

async fn check_trimmed(cluster: &Client, mirror: &MirrorTopic) -> Result<(), String> {
    let wait = format!("the deletion of the diverged records of topic '{}'", mirror.name);
    let reading = async {
        let topic = partition_leaders::topic(cluster, &mirror.name).await?;
        partition_leaders::log_ends(cluster, &mirror.name, &topic.partitions).await
    };
    let logs = reading.await.map_err(|error| format!("{wait} ({error})"))?;
    let mut emptied = mirror.emptied_partitions();
    match emptied
        .all(|(index, emptied)| logs.get(&(index as i32)).is_some_and(|log| log.start_offset >= emptied.end))
    {
        true => Ok(()),
        false => Err(wait),
    }
}
