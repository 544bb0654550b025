//! Only Fetch names a topic by its id (KIP-516). Configs, log ends and positions go by its name, which another topic may have taken:
//! what was read so counts once the id is seen to be the same *afterwards*.

use catalog::TopicId;
use kafka::{Client, Error, ErrorCode};

/// Whether another topic than the one of this id has the name now. Never where brokers have no ids.
///
/// # Errors
/// The request's, or the topic's: [`ErrorCode::UNKNOWN_TOPIC_OR_PARTITION`] where there is none of that name.
pub async fn took_over(client: &Client, name: &str, id: TopicId) -> Result<bool, Error> {
    let found = client.metadata(Some(&[name])).await?.topics.remove(name);
    let found = found.unwrap_or(Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION));
    let found = found.map_err(|code| Error::Broker { what: format!("Metadata of {name}"), code })?;
    Ok(!id.may_be(found.topic_id.as_bytes()))
}

/// What was just read of the topic of this id, unless it may be a namesake's.
pub async fn unless_taken_over<T>(client: &Client, name: &str, id: TopicId, read: T) -> Option<T> {
    matches!(took_over(client, name, id).await, Ok(false)).then_some(read)
}
