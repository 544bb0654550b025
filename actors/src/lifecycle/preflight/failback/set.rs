//! Plans the failback of a set of mirrors: checks each mirror and its source before they swap roles.
//!
//! This module reads both clusters. `overlaps` compares the logs, and `draft` decides without I/O.

use std::time::Duration;

use catalog::failback::FailbackMode;
use catalog::{Capability, MirrorTopic, TopicId};
use data_path::clusters::partition_leaders;
use data_path::config::link::GapFill;
use data_path::config::topic;
use futures_util::future::BoxFuture;
use kafka::api::offsets::{self, LogEnds};
use kafka::{Client, TopicMetadata};
use settings::link_keys::LOG_START_SYNC_ENABLE;
use tokio::sync::Semaphore;

use super::divergence_point::has_left_out;
use super::draft::Draft;
use super::overlaps;
use super::{FailbackClients, FailbackPlan, FailbackRoute, FailbackSet};
use crate::lifecycle::preflight::capabilities::Destination;
use crate::lifecycle::preflight::drafts::Drafts;
use crate::lifecycle::preflight::{
    PreflightError, configs, deleted_offsets, describe_configs, pick_topic, read_metadata, replicas, schemas,
    unreachable,
};

/// A source that grows within this interval is rejected at once. The promotion's own quiet time detects
/// slower producers.
const QUIET_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The number of topics whose logs are compared concurrently.
const COMPARED_TOPICS_MAX: usize = 32;

impl FailbackSet<'_> {
    /// Returns each mirror's plan, or why it cannot fail back. A plan is valid only while the former source's log end
    /// offsets do not change.
    ///
    /// A mirror without a mode is reversed if its source can keep its records, and otherwise restored.
    pub fn plan<'a>(
        &'a self,
        mirrors: &'a [(&'a MirrorTopic, Option<FailbackMode>)],
    ) -> BoxFuture<'a, Vec<Result<FailbackPlan, PreflightError>>> {
        Box::pin(async move {
            let Self { link, back, deadline, .. } = *self;
            let mut topics = Vec::new();
            for &(stopped, mode) in mirrors {
                topics.push(Draft::new(FailbackRoute { link, stopped, back }, mode));
            }
            let mut drafts = Drafts::new(back, topics, deadline);
            Box::pin(self.take_steps(&mut drafts)).await;
            drafts.finish(Draft::into_plan)
        })
    }

    /// Ends early once every topic has an error.
    async fn take_steps(&self, drafts: &mut Drafts<Draft<'_>>) -> Option<()> {
        let Self { clients, back, .. } = *self;
        let FailbackClients { source, destination, .. } = clients;
        let new_name = self.new_cluster();
        let old_name = self.old_cluster();
        if clients.keeps_registry_topics {
            drafts.read_each(|topic| schemas::check_failback(destination, topic.route)).await;
        }
        drafts.decide(|topic| self.check_mode(topic));
        let known = &clients.destination_capabilities;
        let at_destination = drafts.read_once(Destination::read(destination, known, back)).await?;

        let names = drafts.names(|topic| Some(&*topic.route.stopped.name));
        let metadata = drafts.read_once(read_metadata(source, &new_name, &names)).await?;
        drafts.decide(|topic| {
            let stopped = topic.route.stopped;
            topic.new.topic = pick_topic(&metadata, &new_name, &stopped.name)?;
            check_id(&topic.new.topic, stopped.destination_topic_id, &stopped.name, &new_name)
                .or_else(|error| topic.restore_unrelated(error))
        });
        let names = drafts.names(|topic| Some(&*topic.route.stopped.source_topic));
        let metadata = drafts.read_once(read_metadata(destination, &old_name, &names)).await?;
        drafts.decide(|topic| {
            let stopped = topic.route.stopped;
            match pick_topic(&metadata, &old_name, &stopped.source_topic) {
                // The set-up finds nothing to delete, or refuses a topic that a stale broker has hidden.
                Err(error @ PreflightError::TopicNotFound { .. }) => {
                    topic.old.topic.topic_id = uuid::Uuid::from_bytes(stopped.source_topic_id.0);
                    topic.restore_unrelated(error)
                }
                found => {
                    topic.old.topic = found?;
                    topic.is_unrelated |= stopped.source_deletion.is_some();
                    check_id(&topic.old.topic, stopped.source_topic_id, &stopped.source_topic, &old_name)
                        .or_else(|error| topic.restore_unrelated(error))
                }
            }
        });
        drafts.read_each(|topic| self.read_old_logs(topic)).await;
        drafts.read_each(|topic| self.read_configs(topic)).await;
        drafts.read_each(|topic| self.read_new_logs(topic)).await;

        let comparisons = Semaphore::new(COMPARED_TOPICS_MAX);
        drafts.read_each(|topic| self.choose_mode(topic, &comparisons)).await;
        if self.skips_history {
            drafts.read_each(|topic| self.choose_skip(topic, &comparisons)).await;
        }
        let restored = drafts.names(|topic| topic.is_restore().then_some(&*topic.route.stopped.source_topic));
        let rule = drafts.read_once(replicas::read_rule(back, destination, &restored)).await?;
        drafts.decide(|topic| {
            topic.plan_configs()?;
            topic.factor =
                topic.old.topic.partitions.values().next().map(|partition| partition.replicas.len() as i16);
            if topic.skip.is_some() {
                topic.plan_fill(metadata.brokers.len());
            }
            if !topic.is_restore() {
                return at_destination.check_reversal();
            }
            topic.factor = replicas::factor_of_restore(
                back,
                rule,
                metadata.brokers.len(),
                topic.factor,
                &topic.new.topic,
            )?;
            topic.plan_fill(metadata.brokers.len());
            let has_prefix = topic.new.logs.iter().any(|log| log.start_offset > 0);
            at_destination.check_restore(has_prefix)
        });
        if at_destination.cannot_fill(GapFill::from_configs(&back.configs)) {
            drafts.read_each(|topic| Box::pin(self.check_gaps(topic, &at_destination, &comparisons))).await;
        }
        drafts.read_each(|topic| self.validate_reversal(topic)).await;
        drafts.read_each(|topic| self.count_losses(topic, &comparisons)).await;
        Some(())
    }

    fn check_mode(&self, topic: &Draft<'_>) -> Result<(), PreflightError> {
        if topic.mode != Some(FailbackMode::Reverse) || !has_left_out(topic.route.stopped) {
            return Ok(());
        }
        Err(PreflightError::TopicExists {
            topic: topic.route.stopped.source_topic.to_string(),
            cluster: self.old_cluster(),
            message: "it has records that the failover left out, so it cannot be reversed; use truncate-and-restore to \
                      export those records and mirror the topic again".into(),
        })
    }

    async fn read_old_logs(&self, topic: &mut Draft<'_>) -> Result<(), PreflightError> {
        if !topic.has_former_topic() {
            return Ok(());
        }
        let client = &self.clients.destination;
        let cluster = self.old_cluster();
        let name = &*topic.route.stopped.source_topic;
        topic.old.logs = logs(client, &cluster, name, &topic.old.topic).await?;
        if topic.is_running() && !self.allows_writers {
            tokio::time::sleep(QUIET_CHECK_INTERVAL).await;
            let later = logs(client, &cluster, name, &topic.old.topic).await?;
            if let Some(message) = describe_growth(&topic.old.logs, &later) {
                return Err(PreflightError::NotQuiet { topic: name.to_owned(), cluster, message });
            }
        }
        topic.ends = match topic.is_running() && self.allows_writers {
            true => topic.old.logs.iter().map(|log| log.end_offset).collect(),
            false => known_ends(&topic.old.logs, &cluster, name)?,
        };
        if self.compare_logs && topic.mode != Some(FailbackMode::Reverse) {
            let partitions = &topic.old.topic.partitions;
            let stable = partition_leaders::query_all(
                client,
                name,
                partitions,
                |connection, index, epoch| async move {
                    offsets::last_stable_offset(&connection, name, index, epoch).await
                },
            );
            let stable =
                stable.await.map_err(|error| overlaps::not_compared(topic.route, &error.to_string()))?;
            topic.last_stable_offsets = stable.into_values().collect();
        }
        Ok(())
    }

    async fn read_configs(&self, topic: &mut Draft<'_>) -> Result<(), PreflightError> {
        let FailbackClients { source, destination, .. } = self.clients;
        let stopped = topic.route.stopped;
        if topic.has_former_topic() {
            topic.old.configs =
                describe_configs(destination, &self.old_cluster(), &stopped.source_topic).await?;
        }
        topic.new.configs =
            topic::portable(describe_configs(source, &self.new_cluster(), &stopped.name).await?);
        Ok(())
    }

    async fn read_new_logs(&self, topic: &mut Draft<'_>) -> Result<(), PreflightError> {
        if topic.mode != Some(FailbackMode::Reverse) || LOG_START_SYNC_ENABLE.is_enabled(&self.back.configs) {
            let name = &topic.route.stopped.name;
            topic.new.logs = logs(&self.clients.source, &self.new_cluster(), name, &topic.new.topic).await?;
        }
        Ok(())
    }

    async fn choose_mode(
        &self,
        topic: &mut Draft<'_>,
        comparisons: &Semaphore,
    ) -> Result<(), PreflightError> {
        if topic.mode.is_some() {
            return Ok(());
        }
        topic.mode = Some(FailbackMode::Restore);
        if topic.do_offsets_allow_reversal() && !topic.was_compacted_in_drill() {
            // Compaction that began after the stop is no reason to delete the topic that still has all records.
            let is_compacted =
                topic::is_compacted(&topic.route.stopped.configs) || topic::is_compacted(&topic.new_values());
            let overlaps = overlaps::read(self, topic, is_compacted, comparisons).await?;
            if overlaps.iter().zip(&topic.ends).all(|(overlap, end)| overlap.mirrored.end >= *end) {
                topic.mode = Some(FailbackMode::Reverse);
            }
        }
        Ok(())
    }

    /// Turns a restore into a reversal that empties the diverged partitions, unless something prevents that.
    async fn choose_skip(
        &self,
        topic: &mut Draft<'_>,
        comparisons: &Semaphore,
    ) -> Result<(), PreflightError> {
        if !topic.is_restore() {
            return Ok(());
        }
        topic.check_transactions(self.old_cluster())?;
        topic.skip_obstacle = topic.obstacle_to_skip().or_else(|| {
            let known = &self.clients.destination_capabilities;
            known.explain(&self.old_cluster(), Capability::AnyFirstSequence)
        });
        if topic.skip_obstacle.is_some() {
            return Ok(());
        }
        topic.overlaps = overlaps::read(self, topic, false, comparisons).await?;
        match topic.plan_skip() {
            Ok(skip) => {
                let groups = Box::pin(self.clients.groups(self.link)).await;
                let name = &topic.route.stopped.source_topic;
                topic.offsets = deleted_offsets::plan_moves(groups, (&self.old_cluster(), name), &skip)?;
                skip.narrow(&mut topic.overlaps);
                topic.mode = Some(FailbackMode::Reverse);
                topic.skip = Some(skip);
            }
            Err(why) => topic.skip_obstacle = Some(why),
        }
        Ok(())
    }

    /// Refuses a topic whose new mirror would stop at a gap.
    async fn check_gaps(
        &self,
        topic: &Draft<'_>,
        destination: &Destination<'_>,
        samples: &Semaphore,
    ) -> Result<(), PreflightError> {
        let FailbackRoute { link, stopped, back } = topic.route;
        let named = if topic.route.is_revert() { back } else { link };
        let mut ends = stopped.stop.iter().flat_map(|stop| stop.ends.iter());
        if !topic.route.is_revert() && ends.any(|end| end.log_end > end.records_end) {
            return destination.refuse_gaps("has a fence from its stop", named);
        }
        // A sample can miss the gaps of compaction, and a restore cannot be undone.
        if topic.is_restore() && topic::is_compacted(&topic.configs) {
            return destination.refuse_gaps("is compacted", named);
        }
        let kept = |index: usize| topic.ends.get(index).copied().filter(|_| !topic.is_restore()).unwrap_or(0);
        let logs = topic.new.logs.iter().enumerate();
        let to_copy =
            logs.map(|(index, log)| log.start_offset.max(kept(index))..log.high_watermark).collect();
        let _permit = samples.acquire().await;
        let holder = (&self.clients.source, &*link.destination);
        destination.sample_gaps(holder, (&stopped.name, &topic.new.topic), to_copy, named).await
    }

    async fn validate_reversal(&self, topic: &Draft<'_>) -> Result<(), PreflightError> {
        if topic.is_restore() {
            return Ok(());
        }
        let name = &topic.route.stopped.source_topic;
        let before = topic::values(&topic.old.configs);
        configs::check_reversal(&self.clients.destination, &self.old_cluster(), name, before, &topic.configs)
            .await
    }

    /// Finds the records and the committed offsets that a restore deletes.
    async fn count_losses(
        &self,
        topic: &mut Draft<'_>,
        comparisons: &Semaphore,
    ) -> Result<(), PreflightError> {
        if !topic.is_restore() {
            return Ok(());
        }
        topic.check_transactions(self.old_cluster())?;
        let is_compacted = topic::is_compacted(&topic.new_values());
        let compared = overlaps::read(self, topic, is_compacted, comparisons);
        let (overlaps, groups) = tokio::join!(biased; compared, Box::pin(self.clients.groups(self.link)));
        topic.overlaps = overlaps?;
        // The advice for unreadable groups names a command that restores the source.
        if topic.route.is_revert()
            && let Err(error) = groups
        {
            return Err(overlaps::not_compared(topic.route, &error.detail));
        }
        topic.offsets = deleted_offsets::plan(
            groups,
            (&self.old_cluster(), &topic.route.stopped.source_topic),
            &topic.resume_ranges(),
            self.compare_logs,
        )?;
        Ok(())
    }

    fn new_cluster(&self) -> String {
        format!("cluster '{}'", self.link.destination)
    }

    fn old_cluster(&self) -> String {
        format!("cluster '{}'", self.back.destination)
    }
}

/// Returns a message about the first partition whose log end changed between two reads.
fn describe_growth(before: &[LogEnds], later: &[LogEnds]) -> Option<String> {
    let grown = before.iter().zip(later).map(|(before, later)| later.end_offset - before.end_offset);
    let (partition, offsets) = grown.enumerate().find(|(_, offsets)| *offsets != 0)?;
    Some(format!(
        "partition {partition} grew by {offsets} offsets in {QUIET_CHECK_INTERVAL:?}; stop its producers \
         first"
    ))
}

/// Checks that the topic still has the topic id that it had while it was mirrored.
fn check_id(found: &TopicMetadata, id: TopicId, topic: &str, cluster: &str) -> Result<(), PreflightError> {
    if id.is_none() || found.topic_id.as_bytes() == &id.0 {
        return Ok(());
    }
    Err(PreflightError::TopicExists {
        topic: topic.to_owned(),
        cluster: cluster.to_owned(),
        message: "its topic id differs from that of the topic that was mirrored, so only a restore can make \
             the two match; to keep both topics, create a mirror under another name"
            .into(),
    })
}

async fn logs(
    client: &Client,
    cluster: &str,
    topic: &str,
    metadata: &TopicMetadata,
) -> Result<Vec<LogEnds>, PreflightError> {
    let logs = partition_leaders::log_ends(client, topic, &metadata.partitions).await;
    let logs = logs.map_err(|error| unreachable(cluster, &error))?;
    let confirmed = partition_leaders::confirm(client, topic, metadata).await;
    confirmed.map_err(|message| PreflightError::Unreachable { cluster: cluster.to_owned(), message })?;
    Ok(logs.into_values().collect())
}

/// The log end is read before the high watermark, so only a write between the two puts the high watermark above it.
fn describe_unsettled(topic: &str, partition: usize, has_grown: bool) -> String {
    match has_grown {
        true => format!("topic '{topic}' is being written; stop its producers first"),
        false => format!(
            "topic '{topic}' is being written, or a replica of partition {partition} lags; stop its producers first"
        ),
    }
}

fn known_ends(logs: &[LogEnds], cluster: &str, topic: &str) -> Result<Vec<i64>, PreflightError> {
    let known = |(index, log): (usize, &LogEnds)| {
        let message = || describe_unsettled(topic, index, log.high_watermark > log.end_offset);
        log.known_end()
            .ok_or_else(|| PreflightError::Unsettled { cluster: cluster.to_owned(), message: message() })
    };
    logs.iter().enumerate().map(known).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_that_grows_between_two_reads_is_blamed_on_its_producers() {
        let logs = [LogEnds { start_offset: 0, end_offset: 7, high_watermark: 9 }];
        let message = known_ends(&logs, "east", "orders").unwrap_err().to_string();
        assert!(message.ends_with("topic 'orders' is being written; stop its producers first"), "{message}");
    }
}
