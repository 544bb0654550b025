//! Lands one topic of a failover on the link's cut (ADR 26). Its partitions append the records. This job checks them,
//! commits the offsets and reports the result.

use std::sync::Arc;
use std::time::Duration;

use catalog::cuts::Verdict;
use catalog::{Action, MirrorTopic};
use kafka::net::connection::Gate;
use settings::link_keys::CUT_TIMEOUT_MS;
use tokio::time::{Instant, sleep};

use super::StopJob;
use crate::clusters::high_watermarks::is_same_topic;
use crate::clusters::log::reader::CommittedRecordReader;
use crate::clusters::log::topic_partition;
use crate::clusters::partition_leaders;
use crate::cuts::staging::tail;
use crate::sync::group_offsets::cut::commit_sealed;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

impl StopJob {
    /// Runs until the catalog has this topic's result, or until the caller drops the future.
    pub async fn land(self) {
        self.clusters.probe_source();
        let Some(producer) = self.mirror(false).and_then(|mirror| mirror.producer) else { return };
        let mut waits_for = "the destination to respond".to_owned();
        let attempts = async {
            loop {
                match self.try_to_land().await {
                    Ok(problem) => return problem,
                    Err(reason) => waits_for = reason,
                }
                self.set_waiting(waits_for.clone());
                sleep(POLL_INTERVAL).await;
            }
        };
        let in_time = tokio::select! {
            biased;
            problem = attempts => Some(problem),
            () = self.landing_timeout() => None,
        };
        let problem = in_time.unwrap_or_else(|| {
            Some(format!("topic '{}' still waited for {waits_for} after {CUT_TIMEOUT_MS}", self.key.topic))
        });
        match &problem {
            Some(problem) => {
                tracing::warn!(topic = %self.key.topic, "the failover is not consistent, because {problem}")
            }
            None => {
                tracing::info!(topic = %self.key.topic, "the topic has the records and offsets of the cut")
            }
        }
        self.set_waiting("the other topics of the link to reach the cut".into());
        let action =
            Action::MirrorLanded { mirror: self.key.clone(), producer, problem: problem.map(Into::into) };
        if let Err(refusal) = self.catalog.submit_with_retry(action).await {
            tracing::info!(topic = %self.key.topic, %refusal, "the catalog rejected the result of the landing");
        }
    }

    /// Returns at the time limit, which an operator can change meanwhile. The limit counts from the request, unless
    /// that node's clock is ahead.
    async fn landing_timeout(&self) {
        let requested_at_ms =
            self.mirror(false).and_then(|mirror| Some(mirror.stop.as_ref()?.requested_at_ms));
        let used_ms = requested_at_ms.map_or(0, |at_ms| (self.clusters.now_ms() - at_ms).max(0));
        let started = Instant::now();
        while started.elapsed() + Duration::from_millis(used_ms as u64)
            < CUT_TIMEOUT_MS.duration(&self.link().configs)
        {
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns the reason why the topic can never match the cut, if there is one. An error says what the job waits for.
    async fn try_to_land(&self) -> Result<Option<String>, String> {
        let mirror = self.mirror(false).ok_or("its next owner")?;
        if let Some(producer) = mirror.producer.filter(|_| !mirror.cut.has_records) {
            if let Some(problem) = self.check_records(&mirror).await? {
                return Ok(Some(problem));
            }
            let reported =
                self.catalog.submit(Action::MirrorReachedCut { mirror: self.key.clone(), producer }).await;
            reported.map_err(|error| format!("the catalog ({error})"))?;
        }
        // With the cut's offsets, a group would skip the work whose results another topic lacks.
        if let Some(behind) = self.link().held_mirrors().find(|other| !other.cut.has_records) {
            return match &behind.cut.verdict {
                Some(Verdict::Inconsistent(problem)) => Ok(Some(problem.to_string())),
                _ => Err(format!("topic '{}' to get the cut's records", behind.name)),
            };
        }
        // The sync starts no commit for a landing mirror, but one of its earlier commits could still replace the cut's.
        drop(self.locks.sync_writes().write().await);
        let has_groups = mirror.cut.sealed.as_ref().is_some_and(|sealed| !sealed.offsets.is_empty());
        if has_groups && self.locks.has_commits_in_doubt(&self.link()) {
            return Err("the requests of an earlier offset sync to expire".into());
        }
        let lease = self.clusters.lease().gate(self.clusters.lease().current_generation(), Duration::ZERO);
        let (job, producer) = (self.clone(), mirror.producer);
        let gate: Gate =
            Arc::new(move || lease() && job.mirror(false).is_some_and(|now| now.producer == producer));
        let committed =
            commit_sealed((&self.clusters, &self.locks, &self.catalog), (&self.link(), &mirror), gate).await;
        committed.map_err(|cause| format!("the cut's offsets to be committed ({cause})"))
    }

    async fn check_records(&self, mirror: &MirrorTopic) -> Result<Option<String>, String> {
        let (client, name) = (self.clusters.destination(), &mirror.name);
        let unreadable = |error: &dyn std::fmt::Display| format!("the destination to respond ({error})");
        if let Some((index, failure)) = mirror.first_failure() {
            return Ok(Some(format!("{name}[{index}] has failed with {}", failure.error.name())));
        }
        let topic = partition_leaders::topic(client, name).await.map_err(|error| unreadable(&error))?;
        if !is_same_topic(&topic, mirror.destination_topic_id) {
            return Ok(Some(format!("topic '{name}' was recreated at the destination")));
        }
        let logs = partition_leaders::log_ends(client, name, &topic.partitions)
            .await
            .map_err(|error| unreadable(&error))?;
        let sealed = mirror.cut.sealed.clone().unwrap_or_default();
        for (index, cut) in (0u32..).zip(&sealed.partitions) {
            let log =
                logs.get(&(index as i32)).ok_or_else(|| format!("partition {index} to have a leader"))?;
            let (found, end) = (log.high_watermark, cut.end);
            if found < end {
                return Err(format!("partition {index} to advance from offset {found} to the cut at {end}"));
            }
        }
        for ((index, cut), (log, partition)) in
            (0u32..).zip(&sealed.partitions).zip(logs.values().zip(topic.partitions.values()))
        {
            // A writer that did not keep to the limit would have appended the first record that is left out.
            let first = cut
                .left_out
                .first()
                .filter(|first| first.start >= log.start_offset)
                .cloned()
                .unwrap_or_default();
            let mut reader = CommittedRecordReader::new(
                ("destination", client),
                &topic,
                topic_partition(name, index),
                first,
            );
            if log.high_watermark > cut.end
                || reader.next_record().await.map_err(|error| unreadable(&error))?.is_some()
            {
                return Ok(Some(format!(
                    "{name}[{index}] has records from offset {} on that the cut lacks",
                    cut.limit()
                )));
            }
            let leader =
                client.control(partition.leader.unwrap_or(-1)).await.map_err(|error| unreadable(&error))?;
            let compared = tail::difference(
                &self.clusters,
                (mirror, index),
                (&leader, topic.topic_id),
                log.start_offset..cut.end,
            );
            if let Some(offset) = compared.await.map_err(|error| unreadable(&error))? {
                return Ok(Some(format!("{name}[{index}] differs from the cut at offset {offset}")));
            }
        }
        Ok(None)
    }
}
