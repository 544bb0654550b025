//! Searches the coordinators' logs for the transactions that began before the term.

use data_path::clusters::partition_leaders::CONCURRENT_REQUESTS_MAX;
use data_path::staging::chunk::FETCH_BYTES;
use data_path::staging::leaders::refusal;
use data_path::support::concurrency::try_join_ordered;
use kafka::api::fetch::{self, FetchLimits, Isolation, TopicPartition};
use kafka::api::offsets;
use kafka::record::batch::RawBatch;
use kafka::record::coordinator_logs::{TRANSACTION_STATE, is_internal};
use kafka::record::transactional::{Role, roles};

use super::Term;
use crate::cuts::early::{EarlyReach, LastStates};

/// Clients send a transaction's offsets just before they commit it. This also covers the clocks of two brokers.
const COMMIT_LEAD_MS: i64 = 60_000;
/// The search for a producer's last state begins this far back, and then goes four times as far each time.
const FIRST_SEARCH_MS: i64 = 15_000;
/// Beyond this time, it reads the whole log.
const LAST_SEARCH_MS: i64 = 24 * 3_600_000;

impl Term<'_> {
    /// Fails if the first round has left open a part of a commit that was prepared before the term. The planner never sees
    /// that PrepareCommit, and would split the transaction.
    pub(super) async fn rule_out_early_commits(&self) -> Result<(), String> {
        let mut producers = self.planner.lock().unproven_producers();
        let mut back_ms = Some(FIRST_SEARCH_MS);
        while !producers.is_empty() {
            self.context.progress.lock().wait =
                Some(format!("{TRANSACTION_STATE} is being searched for an open transaction"));
            let from_ms = back_ms.map_or(0, |ms| (self.context.pipeline.clusters().now_ms() - ms).max(0));
            let logs = self.source.sweep(|at| &*at.topic == TRANSACTION_STATE).await?;
            let mut reads = Vec::new();
            for (at, end) in &logs {
                let mut states = LastStates::new(producers.clone(), self.first_states[at]);
                reads.push(async move {
                    self.read_since(at, from_ms, *end, |batch, _| states.add(at, batch)).await?;
                    states.finish()
                });
            }
            for found in try_join_ordered(CONCURRENT_REQUESTS_MAX, reads).await? {
                producers.retain(|producer| !found.contains(producer));
            }
            // A producer that the whole log lacks has a hanging transaction, which no coordinator will commit.
            let Some(searched_ms) = back_ms else { break };
            back_ms = Some(searched_ms * 4).filter(|ms| *ms <= LAST_SEARCH_MS);
        }
        Ok(())
    }

    /// Tells the planner what the commits of its first rounds have read and written. It may have seen only their markers.
    pub(super) async fn cover_early_commits(&self) -> Result<(), String> {
        let commits = self.planner.lock().early_commits().clone();
        let Some(oldest_ms) = commits.values().min() else { return Ok(()) };
        let logs = self.source.sweep(|at| is_internal(&at.topic)).await?;
        let mut reads = Vec::new();
        for (at, end) in &logs {
            let mut reach = EarlyReach::new(commits.keys().copied());
            reads.push(async move {
                let from_ms = oldest_ms - COMMIT_LEAD_MS;
                self.read_since(at, from_ms, *end, |batch, role| reach.add(at, batch, role)).await?;
                Ok::<_, String>(reach.finish())
            });
        }
        let found = try_join_ordered(CONCURRENT_REQUESTS_MAX, reads).await?;
        self.planner.lock().on_early_reach(found.into_iter().flatten(), |group| self.groups.includes(group));
        Ok(())
    }

    /// Visits the batches from this time on, at least up to the offset `end`.
    async fn read_since(
        &self,
        at: &TopicPartition,
        from_ms: i64,
        end: i64,
        mut visit: impl FnMut(&RawBatch, Role) -> Result<(), String>,
    ) -> Result<(), String> {
        let describe = |error| self.source.describe(&error);
        if end == 0 {
            return Ok(());
        }
        let broker = self.context.pipeline.clusters().source().dial_broker(self.source.leader(at));
        let connection = broker.await.map_err(describe)?;
        let start =
            offsets::offset_at(&connection, &at.topic, at.partition, self.source.leader_epoch(at), from_ms);
        let mut position = start.await.map_err(describe)?.unwrap_or(end);
        let limits = FetchLimits {
            wait_max_ms: 0,
            min_bytes: 1,
            isolation: Isolation::ReadUncommitted,
            response_bytes_max: FETCH_BYTES as i32,
            partition_bytes_max: FETCH_BYTES as i32,
        };
        while position < end {
            let (from, wanted) = (position, [(at.clone(), self.source.position(at, position))].into());
            for fetched in fetch::fetch_many(&connection, &wanted, limits).await.map_err(describe)? {
                fetched.error.map_or(Ok(()), |code| Err(refusal("source", &at.topic, code, "READ")))?;
                for (batch, role) in roles(&fetched.records, Vec::new()) {
                    position = position.max(batch.header.next_offset());
                    visit(&batch, role)?;
                }
            }
            if position == from {
                return Err(format!(
                    "the source returns no batch at offset {from} of {}[{}]",
                    at.topic, at.partition
                ));
            }
        }
        Ok(())
    }
}
