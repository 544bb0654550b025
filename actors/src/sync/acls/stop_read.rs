//! Reads the ACLs of a stopping mirror's topic. The first attempts of concurrent stops share one read.

use std::time::Duration;

use kafka::api::acls::DescribedAcls;
use kafka::{Client, Error};
use runtime::batch::Batched;
use tokio::sync::SemaphorePermit;
use tokio::time::{Instant, timeout};

use super::read::{BrokerAcls, read};
use super::record;
use super::scope::Scope;
use crate::sync::group_offsets::read::Side;
use crate::sync::locks::SyncLocks;

/// The time limit for a promotion's final read of the source.
const LIMIT: Duration = Duration::from_secs(10);
/// The longest wait for a turn to retry alone. After it, a stop shares the reads of its retries with other stops.
const TURN_WAIT_MAX: Duration = Duration::from_secs(30);

/// The number of brokers that a step without a deadline tries in turn.
const BROKERS_MAX: usize = 12;

struct TopicQuery {
    side: Side,
    broker: usize,
    topic: String,
}

impl Batched for TopicQuery {
    type Response = Result<BrokerAcls, Error>;
    const WEIGHT_MAX: usize = 1_000;
    const WAIT_MAX: Duration = Duration::from_millis(500);

    fn queue(&self) -> i64 {
        2 * self.broker as i64 + self.side as i64
    }
}

/// The attempts of one stop at one cluster. Each attempt asks another broker.
pub(super) struct Attempts<'a> {
    locks: &'a SyncLocks,
    broker: usize,
    shares_reads: bool,
    /// A wait for other stops moves the deadline, so that no stop gives up only because there are many.
    pub deadline: Instant,
    permit: Option<SemaphorePermit<'a>>,
}

impl<'a> Attempts<'a> {
    pub async fn begin(locks: &'a SyncLocks) -> Self {
        let permit = locks.timed_steps.acquire().await.ok();
        Self { permit, ..Self::shared(locks) }
    }

    /// Returns attempts that wait for no turn and always share their reads, for a step that has no deadline.
    pub fn shared(locks: &'a SyncLocks) -> Self {
        Self { locks, broker: 0, shares_reads: true, deadline: Instant::now() + LIMIT, permit: None }
    }

    pub fn next_broker(&mut self) {
        // Each number has its own queue of shared reads, so the numbers must not grow without limit.
        self.broker = (self.broker + 1) % BROKERS_MAX;
    }

    pub async fn advance(&mut self) {
        self.broker += 1;
        if self.broker == 1 {
            drop(self.permit.take());
            let started = Instant::now();
            let turn = timeout(TURN_WAIT_MAX, self.locks.acl_retries.acquire()).await;
            self.shares_reads = turn.is_err();
            self.permit = match turn {
                Ok(permit) => permit.ok(),
                Err(_) => self.locks.timed_steps.acquire().await.ok(),
            };
            self.deadline += started.elapsed();
        }
    }

    /// Returns the ACLs that apply to the topic, and possibly others. Without a topic it returns all ACLs.
    pub async fn read(
        &self,
        (side, client): (Side, &Client),
        topic: Option<&str>,
    ) -> Result<BrokerAcls, Error> {
        if let Some(topic) = topic.filter(|_| self.shares_reads) {
            let broker = self.broker;
            let (query, client) = (TopicQuery { side, broker, topic: topic.to_owned() }, client.clone());
            let reply = self.locks.batcher.join(query, move |batch| read_batch(client, broker, batch)).await;
            match reply.as_ref().map(|(result, _)| &**result) {
                Some(Ok(BrokerAcls { described, connection, brokers })) => {
                    let described =
                        DescribedAcls { acls: record::applying_to(&described.acls, topic), ..*described };
                    return Ok(BrokerAcls { described, connection: connection.clone(), brokers: *brokers });
                }
                // The list for this topic alone may be short enough.
                None | Some(Err(Error::ListTooLarge { .. })) => {}
                Some(Err(error)) => return Err(error.clone()),
            }
        }
        Box::pin(read(client, &topic.map_or(Scope::All, Scope::of_topic), self.broker)).await
    }
}

async fn read_batch(client: Client, broker: usize, batch: Vec<TopicQuery>) -> Result<BrokerAcls, Error> {
    let scope = Scope::of_topics(batch.iter().map(|query| query.topic.as_str()));
    read(&client, &scope, broker).await
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;

    use super::*;

    /// Returns the simulated time until the last stop has given up, if every attempt fails.
    async fn fail_all(stops: usize) -> Duration {
        let (locks, started) = (SyncLocks::new(), Instant::now());
        let one = || async {
            let mut attempts = Attempts::begin(&locks).await;
            attempts.advance().await;
            assert_eq!(attempts.deadline, Instant::now() + LIMIT, "a wait leaves the whole time for retries");
            tokio::time::sleep_until(attempts.deadline).await;
        };
        join_all((0..stops).map(|_| one())).await;
        started.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn a_few_stops_retry_in_turns_and_thousands_retry_together() {
        assert_eq!(fail_all(4).await, LIMIT);
        assert_eq!(fail_all(8).await, 2 * LIMIT);
        assert_eq!(fail_all(2_000).await, 7 * LIMIT);
    }
}
