//! Keeps the transactional ids of mirrors from expiring at the destination, because the fence of a stop needs
//! them (ADR 8).
//!
//! A coordinator removes an id that has been unused for `transactional.id.expiration.ms`, which is seven days
//! by default. A refresh bumps the producer epoch only at the coordinator. Mirroring continues with the epoch
//! that is stored in the catalog.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use catalog::{Catalog, Link, MirrorKey, MirrorTopic};
use consensus::Applied;
use data_path::status::problem::Problem;
use kafka::api::producers;

use crate::lifecycle::create;
use crate::sync::context::LinkContext;
use crate::sync::runner::{LinkTask, Schedule};
use crate::sync::{SyncWriter, is_synced_by};

const CHECK_INTERVAL: Duration = Duration::from_secs(20);
const MINUTE_MS: i64 = 60_000;
/// Each mirror is refreshed in its own minute of the day. The task therefore needs no state, and thousands of
/// ids are not refreshed at once.
const MINUTES_PER_DAY: i64 = 24 * 60;

pub struct TransactionalIdRefresher {
    /// The first minute that no round has covered.
    next_minute: i64,
}

impl TransactionalIdRefresher {
    pub fn new(context: &LinkContext) -> Self {
        Self { next_minute: minute(context) }
    }
}

impl LinkTask for TransactionalIdRefresher {
    const NAME: &'static str = "IdentityKeeper";
    const IS_LISTED: bool = false;

    fn schedule(&mut self, _: &LinkContext, _: &Catalog, _: &Link) -> Schedule {
        Schedule::After(CHECK_INTERVAL)
    }

    async fn round(&mut self, context: &LinkContext, _: &Applied, link: &Arc<Link>) -> Vec<Problem> {
        let minutes = self.next_minute..minute(context);
        // If the clock was set back, the next range starts at the earlier time.
        self.next_minute = minutes.end;
        for (key, mirror) in due(context, link, minutes) {
            refresh(context, &key, &mirror).await;
        }
        Vec::new()
    }
}

fn minute(context: &LinkContext) -> i64 {
    context.clusters.now_ms().div_euclid(MINUTE_MS)
}

fn due(context: &LinkContext, link: &Link, minutes: Range<i64>) -> Vec<(MirrorKey, Arc<MirrorTopic>)> {
    let key_of = |mirror: &Arc<MirrorTopic>| MirrorKey { link: link.id.clone(), topic: mirror.name.clone() };
    let managed = link.mirrors.values().filter(|mirror| is_synced_by(link, mirror, context.node));
    let all = managed.map(|mirror| (key_of(mirror), mirror.clone()));
    all.filter(|(key, _)| is_due(key, &minutes)).collect()
}

/// Sends InitProducerId for the mirror. A failure is retried only the next day, because the id lasts
/// seven days by default.
async fn refresh(context: &LinkContext, key: &MirrorKey, mirror: &MirrorTopic) {
    let Some(producer) = mirror.producer else { return };
    if context.catalog.destination_capabilities(key).unguarded_because().is_some() {
        return;
    }
    let writer = SyncWriter::Sync(context.clone());
    let gate = writer.gate([(key.topic.clone(), Some(producer))].into(), |_| true);
    let id = create::transactional_id(key, mirror);
    let topic = &key.topic;
    match producers::init_producer_id(context.clusters.destination(), &id, Some(gate)).await {
        Ok((producer_id, _)) if producer_id == producer.producer_id => {}
        Ok(_) => tracing::warn!(
            %topic,
            "the mirror's transactional id had expired at the destination: stopping the mirror will \
             need CLUSTER_ACTION on that cluster, or ALTER from Kafka 3.8 on"
        ),
        Err(error) => {
            tracing::info!(%topic, %error, "cannot refresh the mirror's transactional id; retrying tomorrow")
        }
    }
}

fn is_due(mirror: &MirrorKey, minutes: &Range<i64>) -> bool {
    let mut hasher = DefaultHasher::new();
    (&*mirror.link.0, &*mirror.topic).hash(&mut hasher);
    let refresh_minute = (hasher.finish() % MINUTES_PER_DAY as u64) as i64;
    let since_refresh_minute = (minutes.end - 1 - refresh_minute).rem_euclid(MINUTES_PER_DAY);
    since_refresh_minute < minutes.end - minutes.start
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_mirror_is_due_once_a_day_and_mirrors_are_spread_out() {
        let key = |number: i32| MirrorKey {
            link: catalog::LinkId("l".into()),
            topic: format!("topic-{number}").into(),
        };
        let today = 20_000 * MINUTES_PER_DAY + 77;
        let mut most = 0;
        for minute in 0..MINUTES_PER_DAY {
            let minute = today + minute;
            most = most.max((0..2_000).filter(|number| is_due(&key(*number), &(minute..minute + 1))).count());
        }
        assert!((1..20).contains(&most), "{most} at once");
        for number in 0..2_000 {
            let due = (0..MINUTES_PER_DAY)
                .filter(|minute| is_due(&key(number), &(today + minute..today + minute + 1)));
            assert_eq!(due.count(), 1);
            assert!(is_due(&key(number), &(today..today + MINUTES_PER_DAY)), "after a long pause");
            assert!(!is_due(&key(number), &(today..today)));
        }
    }
}
