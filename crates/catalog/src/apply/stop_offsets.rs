//! Stores the committed offsets of stopping topics.

use std::sync::Arc;

use super::ApplyResult;
use crate::stop_offsets::{LINK_BYTES_MAX, TopicOffsets, bytes};
use crate::{Catalog, LinkId, MirrorTopic, Outcome};

impl Catalog {
    /// Only a topic's first record counts. A topic that exceeds the link's limit gets none, which its revert reports.
    pub(super) fn record_stop_offsets(&mut self, id: &LinkId, topics: Vec<TopicOffsets>) -> ApplyResult {
        let link = self.link_mut(id)?;
        let size = |mirror: &Arc<MirrorTopic>| Some(bytes(&mirror.name, mirror.offsets_at_stop.as_ref()?));
        let mut total: usize = link.mirrors.values().filter_map(size).sum();
        let mut outcome = Outcome::Unchanged;
        for TopicOffsets { topic, producer, groups } in topics {
            let is_due = link.mirrors.get(&topic).is_some_and(|mirror| {
                mirror.producer == Some(producer) && mirror.is_fenced() && mirror.offsets_at_stop.is_none()
            });
            let new_total = total + bytes(&topic, &groups);
            if is_due
                && new_total <= LINK_BYTES_MAX
                && let Some(mirror) = link.mirrors.get_mut(&topic)
            {
                Arc::make_mut(mirror).offsets_at_stop = Some(Arc::new(groups));
                total = new_total;
                outcome = Outcome::Done;
            }
        }
        Ok(outcome)
    }
}
