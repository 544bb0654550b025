//! The topics that wait for a client's next CreateTopics request.

use std::collections::BTreeSet;

use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::create_topics_response::CreatableTopicResult;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::error::Error;

/// The limit for the metadata records of one request, which counts topics, partitions and configs. A
/// controller accepts 10,000 records and rejects all topics of a larger request (`MAX_RECORDS_PER_USER_OP`).
const RECORDS_MAX: usize = 5_000;

/// The topics that a client's callers have requested and that have not been sent yet.
#[derive(Default)]
pub(crate) struct CreateTopicsQueue {
    pub pending: Mutex<Vec<PendingTopic>>,
    /// The lock is held while a request is in flight.
    pub in_flight: tokio::sync::Mutex<()>,
}

pub(crate) struct PendingTopic {
    pub topic: CreatableTopic,
    pub validate_only: bool,
    pub result_sender: oneshot::Sender<Result<CreatableTopicResult, Error>>,
}

impl PendingTopic {
    pub fn is_awaited(&self) -> bool {
        !self.result_sender.is_closed()
    }
}

/// Removes and returns the topics for the next request, which always include the first one. Topics whose
/// callers have cancelled are dropped. A duplicate name stays in the queue, because the broker would reject
/// it.
pub(crate) fn take_next_batch(pending: &mut Vec<PendingTopic>) -> Vec<PendingTopic> {
    pending.retain(PendingTopic::is_awaited);
    let validate_only = pending.first().is_some_and(|first| first.validate_only);
    let (mut names, mut records) = (BTreeSet::new(), 0);
    let (now, later) = std::mem::take(pending).into_iter().partition(
        |PendingTopic { topic, validate_only: only, .. }| {
            let more = 1 + topic.num_partitions.max(0) as usize + topic.configs.len();
            let fits = *only == validate_only
                && (names.is_empty() || records + more <= RECORDS_MAX)
                && names.insert(topic.name.clone());
            records += if fits { more } else { 0 };
            fits
        },
    );
    *pending = later;
    now
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::topic_name;

    type ResultReceiver = oneshot::Receiver<Result<CreatableTopicResult, Error>>;

    fn pending_topic(name: &str, partitions: i32, validate_only: bool) -> (PendingTopic, ResultReceiver) {
        let (result_sender, receiver) = oneshot::channel();
        let topic = CreatableTopic::default().with_name(topic_name(name)).with_num_partitions(partitions);
        (PendingTopic { topic, validate_only, result_sender }, receiver)
    }

    #[test]
    fn a_batch_omits_duplicate_and_cancelled_topics_and_respects_the_record_limit() {
        let (mut pending, mut waiting): (Vec<PendingTopic>, Vec<ResultReceiver>) = [
            pending_topic("given-up", 1, false),
            pending_topic("huge", 9_000, false),
            pending_topic("a", 1, false),
            pending_topic("a", 1, false),
            pending_topic("could-be", 1, true),
            pending_topic("large", 4_990, false),
            pending_topic("b", 1, false),
        ]
        .into_iter()
        .unzip();
        waiting.remove(0);
        let mut requests = Vec::new();
        while !pending.is_empty() {
            let request = take_next_batch(&mut pending);
            requests
                .push(request.iter().map(|entry| entry.topic.name.to_string()).collect::<Vec<_>>().join(" "));
        }
        assert_eq!(requests, ["huge", "a large b", "a", "could-be"]);
    }
}
