//! The metadata of a link's topics at one cluster, with the time at which each topic's reading began.
//!
//! A task that reads metadata for its own purpose shares the response here. The refresh then asks only for the topics
//! that have no reading which began late enough.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kafka::Metadata;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

#[derive(Default)]
pub struct SharedMetadata {
    readings: Mutex<Readings>,
    /// Signals that a topic needs a reading now.
    pub(super) wanted: Notify,
}

#[derive(Default)]
struct Readings {
    latest: Arc<Metadata>,
    topics: BTreeMap<Arc<str>, Reading>,
    /// No reading that began up to this time is good enough.
    doubted_until: Option<Instant>,
}

struct Reading {
    /// The start of the latest reading or, before the first one, the time at which the topic was added.
    began: Instant,
    is_published: bool,
    /// No reading of this topic that began up to this time is good enough.
    doubted_until: Option<Instant>,
}

impl SharedMetadata {
    /// Keeps the metadata of exactly these topics from now on.
    pub(super) fn set_topics(&self, wanted: BTreeSet<Arc<str>>) {
        let Readings { latest, topics, .. } = &mut *self.readings.lock();
        if topics.keys().eq(&wanted) {
            return;
        }
        // A difference passes once over both sets, which is much faster than a search for each topic of a large link.
        let known: BTreeSet<Arc<str>> = topics.keys().cloned().collect();
        for removed in known.difference(&wanted) {
            topics.remove(removed);
            Arc::make_mut(latest).topics.remove(&**removed);
        }
        for added in wanted.difference(&known) {
            topics.insert(
                added.clone(),
                Reading { began: Instant::now(), is_published: false, doubted_until: None },
            );
            self.wanted.notify_one();
        }
    }

    /// Asks for a reading of all topics that begins after now.
    pub(super) fn request_refresh(&self) {
        self.request_readings_after(Some(Instant::now()));
    }

    /// Asks for a refresh, which includes the topics that have no reading which began after `time`.
    pub(super) fn request_readings_after(&self, time: Option<Instant>) {
        let Readings { doubted_until, .. } = &mut *self.readings.lock();
        *doubted_until = time.max(*doubted_until);
        self.wanted.notify_one();
    }

    /// Asks for a reading of one topic that begins after now.
    pub fn request_topic(&self, topic: &str) {
        if let Some(known) = self.readings.lock().topics.get_mut(topic) {
            known.doubted_until = Some(Instant::now());
        }
        self.wanted.notify_one();
    }

    /// Adds to the next refresh what may soon be outdated: the topics with an error and, if the brokers have changed,
    /// all topics that were not read after `recently`.
    pub(super) fn doubt_unsettled(&self, found: &Metadata, recently: Option<Instant>) {
        let Readings { latest, topics, doubted_until } = &mut *self.readings.lock();
        if latest.brokers != found.brokers {
            *doubted_until = recently.max(*doubted_until);
        }
        for (name, topic) in &found.topics {
            if topic.is_err()
                && let Some(known) = topics.get_mut(name.as_str())
            {
                known.doubted_until = Some(Instant::now());
            }
        }
    }

    /// Takes the link's topics from the response to a request that began at `began`.
    pub fn share(&self, began: Instant, found: &Metadata) {
        let Readings { latest, topics, .. } = &mut *self.readings.lock();
        for (name, topic) in &found.topics {
            let Some(known) = topics.get_mut(name.as_str()).filter(|known| known.began <= began) else {
                continue;
            };
            known.began = began;
            if latest.topics.get(name) != Some(topic) {
                Arc::make_mut(latest).topics.insert(name.clone(), topic.clone());
            }
        }
    }

    /// Returns the topics that have no reading which began after `time`.
    pub(super) fn not_read_after(&self, time: Option<Instant>) -> Vec<Arc<str>> {
        let readings = self.readings.lock();
        let time = time.max(readings.doubted_until);
        let due = readings
            .topics
            .iter()
            .filter(|(_, known)| !known.is_published || Some(known.began) <= time.max(known.doubted_until));
        due.map(|(topic, _)| topic.clone()).collect()
    }

    /// Takes the response to a refresh, and returns the metadata of all topics.
    pub(super) fn complete(&self, began: Instant, found: Metadata) -> Arc<Metadata> {
        self.share(began, &found);
        let Readings { latest, topics, .. } = &mut *self.readings.lock();
        for name in found.topics.keys() {
            if let Some(known) = topics.get_mut(name.as_str()) {
                known.is_published = latest.topics.contains_key(name);
            }
        }
        // A KRaft cluster names any broker as its controller, so that field is no reason to copy all topics.
        if latest.brokers != found.brokers || latest.lacks_elections != found.lacks_elections {
            let latest = Arc::make_mut(latest);
            *latest = Metadata { topics: std::mem::take(&mut latest.topics), ..found };
        }
        latest.clone()
    }

    pub(super) fn oldest_reading(&self) -> Option<Instant> {
        self.readings.lock().topics.values().map(|known| known.began).min()
    }

    /// Returns true if the topic was added, and no refresh has read it since.
    pub(super) fn is_pending(&self, topic: &str) -> bool {
        self.readings.lock().topics.get(topic).is_some_and(|known| !known.is_published)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use kafka::ErrorCode;
    use tokio::time::sleep;

    use super::*;

    /// The error code tells two readings apart.
    fn response(topics: &[&str], code: i16) -> Metadata {
        Metadata {
            topics: topics.iter().map(|name| (name.to_string(), Err(ErrorCode(code)))).collect(),
            ..Metadata::default()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_doubted_topic_is_due_alone_until_a_later_reading() {
        let shared = SharedMetadata::default();
        shared.set_topics(["a".into(), "b".into()].into());
        let first = Instant::now();
        shared.request_topic("a");
        shared.complete(first, response(&["a", "b"], 1));
        assert_eq!(shared.not_read_after(None), ["a".into()]);
        sleep(Duration::from_secs(1)).await;
        shared.complete(Instant::now(), response(&["a"], 1));
        assert!(shared.not_read_after(None).is_empty());
        shared.request_readings_after(Some(first));
        assert_eq!(shared.not_read_after(None), ["b".into()]);
        shared.doubt_unsettled(&response(&["a"], 1), None);
        assert_eq!(shared.not_read_after(None).len(), 2);
    }

    #[tokio::test(start_paused = true)]
    async fn a_shared_reading_replaces_only_older_ones_and_saves_their_refresh() {
        let shared = SharedMetadata::default();
        shared.set_topics(["a".into(), "b".into()].into());
        let first = Instant::now();
        shared.complete(first, response(&["a", "b"], 1));
        sleep(Duration::from_secs(1)).await;
        shared.share(Instant::now(), &response(&["a", "foreign"], 2));
        assert_eq!(shared.not_read_after(Some(first)), ["b".into()]);
        shared.request_refresh();
        assert_eq!(shared.not_read_after(None).len(), 2);
        // The new topic `b` must not get the metadata of its deleted namesake.
        shared.set_topics(["a".into()].into());
        shared.set_topics(["a".into(), "b".into()].into());
        assert_eq!(shared.complete(first, response(&["a", "b"], 1)).topics, response(&["a"], 2).topics);
        assert!(shared.is_pending("b"));
    }
}
