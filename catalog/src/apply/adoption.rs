//! A topic that is there with records is to be a mirror.

use std::sync::Arc;

use super::Applied;
use crate::adoption::FoundTopic;
use crate::command::{NewMirror, Outcome, Refusal};
use crate::model::{Catalog, Link, MirrorKey, MirrorStatus, ProducerIdentity, TopicId};

impl Catalog {
    pub(super) fn adopt(&mut self, new: NewMirror, topic_id: TopicId, ends: Vec<i64>, at_ms: i64) -> Applied {
        if ends.len() != new.partitions as usize {
            let message = format!("{} log ends for {} partitions", ends.len(), new.partitions);
            return Err(Refusal::Invalid { field: "partitions".into(), message });
        }
        if let Some(link) = self.feeds_its_source(&new) {
            return Err(Refusal::Illegal(format!(
                "topic '{}' is what its source is mirrored from, by link '{}'; 'mirror reverse-and-start' there has the two \
                 change places",
                new.mirror.topic, link.name
            )));
        }
        let key = new.mirror.clone();
        // That it has stopped being a mirror once stays known until it is one again.
        let acls = self.acls.clone();
        self.create_mirror(new, at_ms)?;
        self.acls = acls;
        let found = self.found_topic(topic_id, ends);
        self.mirror_mut(&key)?.adopted = Some(Arc::new(found));
        Ok(Outcome::Done)
    }

    /// The link by which the topic is mirrored to its source to be, through any chain. The proof would find the two equal.
    fn feeds_its_source(&self, new: &NewMirror) -> Option<&Link> {
        let upstream = |&(link, topic): &(&Link, &Arc<str>)| {
            let mut there =
                self.links.values().filter(|there| there.destination_cluster_id == link.source_cluster_id);
            there.find_map(|there| {
                let mirror =
                    there.mirrors.get(topic).filter(|mirror| mirror.status != MirrorStatus::Stopped)?;
                Some((&**there, &mirror.source_topic))
            })
        };
        let own = self.links.get(&new.mirror.link)?;
        // Empty topics can be mirrors of each other.
        let longest = self.links.values().map(|link| link.mirrors.len()).sum();
        let mut chain = std::iter::successors(upstream(&(own, &new.source_topic)), upstream).take(longest);
        let found = chain.find(|(link, topic)| {
            link.source_cluster_id == own.destination_cluster_id && **topic == new.mirror.topic
        });
        found.map(|(link, _)| link)
    }

    pub(super) fn adoption_proven(
        &mut self,
        key: &MirrorKey,
        round: u64,
        producer: ProducerIdentity,
        at_ms: i64,
    ) -> Applied {
        let adopted =
            self.mirror(key).and_then(|mirror| mirror.adopted.as_ref()).filter(|found| found.round == round);
        let topic_id =
            adopted.ok_or_else(|| Refusal::Stale(format!("mirror topic '{}'", key.topic)))?.topic_id;
        self.mirror_ready(key, topic_id, producer, at_ms)?;
        self.forget_stopped(key);
        Ok(Outcome::Done)
    }

    pub(super) fn found_topic(&self, topic_id: TopicId, ends: Vec<i64>) -> FoundTopic {
        // Whoever owned it as a mirror before had an assignment epoch up to this one.
        FoundTopic { topic_id, ends, round: self.fleet.deleted_epoch_max }
    }
}
