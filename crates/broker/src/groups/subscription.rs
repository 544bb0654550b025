//! Reads the subscribed topics from a member's protocol metadata. The coordinator reads nothing else of that
//! metadata.

use std::collections::BTreeSet;

use bytes::{Buf, Bytes};
use kafka_protocol::messages::ConsumerProtocolSubscription;

use crate::decode::decode;

/// Returns the subscribed topics, or `None` if the metadata is not a consumer subscription.
pub fn topics(mut metadata: Bytes) -> Option<BTreeSet<String>> {
    if metadata.remaining() < size_of::<i16>() || metadata.get_i16() < 0 {
        return None;
    }
    // Later versions only append fields.
    let subscription: ConsumerProtocolSubscription = decode(&mut metadata, 0).ok()?;
    Some(subscription.topics.iter().map(ToString::to_string).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subscription_with_an_impossible_topic_count_is_rejected() {
        let claimed = [&0_i16.to_be_bytes()[..], &i32::MAX.to_be_bytes(), &[0; 40]].concat();
        assert_eq!(topics(claimed.into()), None);
    }
}
