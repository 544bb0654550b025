//! The readings for one topic's failback, and the plan that follows from them. This module does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use catalog::command::NewMirror;
use catalog::failback::{Failback, FailbackMode};
use catalog::stop::StoppedPartition;
use catalog::topic_checks::TopicLayout;
use catalog::{Link, MirrorError, MirrorStatus, TopicId};
use data_path::clusters::temporary_cleanup_policy;
use data_path::config::fill_rates::{FillWork, Placement};
use data_path::config::topic::{self, Values, held_keys};
use kafka::TopicMetadata;
use kafka::api::offsets::LogEnds;
use kafka::api::topics::{ConfigSource, ConfigValue};
use offset_rules::restored::ResumeRange;
use settings::link_keys::GAP_FILL_MARKERS_MAX;
use settings::topic::ALWAYS;

use super::divergence_point::{copied_end, has_left_out};
use super::skip::{SkipPlan, need_for_history, retention_ms};
use super::{FailbackPlan, FailbackRoute, GrowthSinceStop, Overlap, revert};
use crate::lifecycle::preflight::deleted_offsets::OffsetsPlan;
use crate::lifecycle::preflight::kept_configs::{FailbackTopics, earlier_offsets};
use crate::lifecycle::preflight::{MirrorPlan, MirrorRequest, PreflightError, topic_configs};
use crate::lifecycle::start_offset::SourceLog;

#[derive(Default)]
pub(super) struct TopicReading {
    pub topic: TopicMetadata,
    pub logs: Vec<LogEnds>,
    pub configs: BTreeMap<String, ConfigValue>,
}

pub(super) struct Draft<'a> {
    pub route: FailbackRoute<'a>,
    /// The mode is `None` until the logs have decided it.
    pub mode: Option<FailbackMode>,
    /// True if either topic was deleted since it was mirrored, so that the two share no record.
    pub is_unrelated: bool,
    /// The former source.
    pub old: TopicReading,
    /// The new source.
    pub new: TopicReading,
    /// The former source's log ends.
    pub ends: Vec<i64>,
    /// The former source's last stable offsets. They are read only for a comparison.
    pub last_stable_offsets: Vec<i64>,
    /// The configs of the new mirror.
    pub configs: Values,
    pub factor: Option<i16>,
    pub overlaps: Vec<Overlap>,
    pub offsets: OffsetsPlan,
    /// Set once the topic is known to skip its history. Its mode is then a reversal.
    pub skip: Option<SkipPlan>,
    /// The reason why a request to skip the history does not apply.
    pub skip_obstacle: Option<String>,
    fill: FillWork,
    config_warnings: Vec<String>,
}

impl<'a> Draft<'a> {
    pub fn new(route: FailbackRoute<'a>, mode: Option<FailbackMode>) -> Self {
        Self {
            route,
            mode,
            is_unrelated: false,
            old: TopicReading::default(),
            new: TopicReading::default(),
            ends: Vec::new(),
            last_stable_offsets: Vec::new(),
            configs: Values::new(),
            factor: None,
            overlaps: Vec::new(),
            offsets: OffsetsPlan::default(),
            skip: None,
            skip_obstacle: None,
            fill: FillWork::default(),
            config_warnings: Vec::new(),
        }
    }

    pub fn is_running(&self) -> bool {
        self.route.stopped.status != MirrorStatus::Stopped
    }

    pub fn has_former_topic(&self) -> bool {
        !self.old.topic.partitions.is_empty()
    }

    /// Plans a restore that counts all records of the former source as lost. A reversal fails with `error` instead.
    pub fn restore_unrelated(&mut self, error: PreflightError) -> Result<(), PreflightError> {
        if self.mode == Some(FailbackMode::Reverse) {
            return Err(error);
        }
        self.mode = Some(FailbackMode::Restore);
        self.is_unrelated = true;
        Ok(())
    }

    pub fn is_restore(&self) -> bool {
        self.mode == Some(FailbackMode::Restore)
    }

    /// Returns true if the former source ends where mirroring ended, and the new source still has every later offset.
    pub fn do_offsets_allow_reversal(&self) -> bool {
        let stopped = self.route.stopped;
        self.ends.iter().zip(&self.new.logs).all(|(end, new)| new.start_offset <= *end)
            && !has_left_out(stopped)
            && stopped.stop.as_ref().is_some_and(|stop| stop.difference(&self.ends).is_none())
    }

    /// Returns true if a topic to revert has become compacted since its stop. Its log ends would hide what it has lost.
    pub fn was_compacted_in_drill(&self) -> bool {
        self.route.is_revert()
            && topic::is_compacted(&topic::values(&self.old.configs))
            && !topic::is_compacted(&self.route.stopped.configs)
            && !topic::is_compacted(&self.new_values())
    }

    /// Returns why the topic must be restored, whatever its logs hold.
    pub fn obstacle_to_skip(&self) -> Option<String> {
        let FailbackRoute { link, stopped, back } = self.route;
        let need =
            |configs: &Values, cluster: &str| Some(format!("{} on '{cluster}'", need_for_history(configs)?));
        if self.is_unrelated {
            Some("it was deleted or recreated in one cluster".to_owned())
        } else if self.ends.len() > self.new.logs.len() {
            Some(format!("it has more partitions on '{}'", back.destination))
        } else if stopped.is_repartition_topic() {
            Some("it is a repartition topic".to_owned())
        } else {
            need(&self.new_values(), &link.destination)
                .or_else(|| need(&topic::values(&self.old.configs), &back.destination))
        }
    }

    /// Returns the alternative to the restore, or why there is none. The overlaps must have been read.
    pub fn plan_skip(&self) -> Result<SkipPlan, String> {
        if let Some(obstacle) = self.obstacle_to_skip() {
            return Err(obstacle);
        }
        let FailbackRoute { link, stopped, back } = self.route;
        // A set-up that has refused these very logs has found a difference that the comparison misses.
        let was_refused = back.mirrors.get(&stopped.source_topic).is_some_and(|earlier| {
            earlier
                .first_failure()
                .is_some_and(|(_, failure)| failure.error == MirrorError::DestinationLogDiverged)
                && earlier.existing_topic().is_some_and(|found| found.ends == self.ends)
        });
        let plan = SkipPlan {
            retention_ms: retention_ms(&self.new_values()),
            is_tiered: crate::lifecycle::preflight::tiered::enabled_by(&self.new_values()).is_some(),
            ..SkipPlan::new(&self.ends, &self.overlaps, &self.new.logs, was_refused)
        };
        let markers_max = temporary_cleanup_policy::markers_max(&back.configs);
        if plan.markers().any(|markers| markers > markers_max) {
            let cluster = &link.destination;
            return Err(format!(
                "a partition on '{cluster}' needs more markers than {GAP_FILL_MARKERS_MAX}={markers_max}"
            ));
        }
        Ok(plan)
    }

    /// Warns if the plan deletes history that the new source has never had, as after a failback that skipped it.
    fn history_warning(&self) -> Option<String> {
        let FailbackRoute { link, stopped, back } = self.route;
        let mut partitions = self.overlaps.iter().zip(&self.ends);
        let has_history = stopped.existing_topic().is_some()
            && partitions.any(|(overlap, end)| overlap.log_start < overlap.mirrored.start.min(*end));
        has_history.then(|| {
            format!(
                "'{}' holds the only copy of the records before the first one on '{}', and this deletes them",
                back.destination, link.destination
            )
        })
    }

    /// Refuses to delete a topic with an open transaction. A coordinator addresses its marker by the topic's name, so
    /// the marker would land in the new mirror.
    pub fn check_transactions(&self, cluster: String) -> Result<(), PreflightError> {
        for (partition, (stable, end)) in self.last_stable_offsets.iter().zip(&self.ends).enumerate() {
            if stable < end {
                return Err(PreflightError::NotQuiet {
                    topic: self.route.stopped.source_topic.to_string(),
                    cluster,
                    message: format!(
                        "a transaction is open from offset {stable} of partition {partition}, and its marker would \
                         fail the new mirror; stop its producer, and try again after its transaction.timeout.ms. If \
                         it stays open, use kafka-transactions.sh find-hanging and abort"
                    ),
                });
            }
        }
        Ok(())
    }

    /// Returns the new source's configs without a running mirror's temporary values.
    pub fn new_values(&self) -> Values {
        let mut values = topic::values(&self.new.configs);
        // The reverted mirror goes on with its delays, so these values must not become overrides.
        if self.route.is_revert() && self.route.stopped.delayed.source_configs.is_some() {
            values.extend(topic::delay::kept(self.route.back, self.route.stopped, &values));
        }
        if !self.is_running() {
            return values;
        }
        topic::changed(
            &values,
            &temporary_cleanup_policy::original_configs(self.route.stopped, &self.new.configs),
        )
    }

    /// Returns the keys that only the former source sets. A running mirror still gets them, and a revert discards them.
    fn unmatched_keys(&self) -> BTreeSet<String> {
        if self.is_running() || self.route.is_revert() {
            return BTreeSet::new();
        }
        let sets = |topic: &TopicReading, key: &str| {
            topic.configs.get(key).is_some_and(|config| config.source == ConfigSource::Topic)
        };
        self.old.configs.keys().filter(|key| sets(&self.old, key) && !sets(&self.new, key)).cloned().collect()
    }

    pub fn plan_configs(&mut self) -> Result<(), PreflightError> {
        let FailbackRoute { stopped, back, .. } = self.route;
        let mut request = MirrorRequest::plain(&stopped.name, &stopped.source_topic);
        if self.is_restore() {
            request.configs = own_configs(self.old.configs.clone(), back);
        }
        let include = settings::topic::synced_topic_configs(&back.configs);
        let old_configs = topic::portable(self.old.configs.clone());
        let topics = FailbackTopics {
            route: self.route,
            own: &topic::values(&old_configs),
            source: &self.new_values(),
            unmatched: &self.unmatched_keys(),
        };
        // A running mirror ends with its source's configs, except for those that it overrides or its cluster refuses.
        let followed = if self.is_running() { &old_configs } else { &self.new.configs };
        self.configs = topic_configs(followed, &request, &include)?;
        self.config_warnings = if self.is_unrelated {
            Vec::new()
        } else if self.is_restore() {
            topics.restore(&mut self.configs)
        } else {
            topics.reverse(&mut self.configs, earlier_offsets(stopped, &self.old.logs, &self.new.logs))
        };
        if self.route.is_revert() {
            let warning = revert::keep_settings(stopped, self.is_restore(), &mut self.configs);
            self.config_warnings.extend(warning);
        }
        if self.is_restore() {
            topic::inherited::record(&mut self.configs, &self.old.configs);
        }
        Ok(())
    }

    /// Estimates the prefix of a restored topic as that of a new mirror.
    pub fn plan_fill(&mut self, brokers: usize) {
        if let Some(skip) = &self.skip {
            self.fill = skip.fill(Placement { brokers, replicas: self.factor.unwrap_or(1) as usize });
            return;
        }
        let log = |log: &LogEnds| SourceLog {
            start_offset: log.start_offset,
            end_offset: log.end_offset,
            first_offset: log.start_offset,
        };
        let plan = MirrorPlan {
            layout: self
                .factor
                .map(|factor| TopicLayout { replicas: factor as u32, ..TopicLayout::default() }),
            destination_brokers: brokers,
            topic_configs: self.configs.clone(),
            source_logs: self.new.logs.iter().map(log).collect(),
            markers_max: temporary_cleanup_policy::markers_max(&self.route.back.configs),
            ..MirrorPlan::default()
        };
        self.fill = plan.prefix_work();
    }

    pub fn resume_ranges(&self) -> Vec<ResumeRange> {
        let mut ranges = Vec::new();
        for ((overlap, end), new) in self.overlaps.iter().zip(&self.ends).zip(&self.new.logs) {
            ranges.push(ResumeRange { start: new.start_offset, divergence: overlap.mirrored.end.min(*end) });
        }
        // The overlap of a revert includes the fence and the gaps of a cut, where the source has records.
        let stopped = self.route.stopped;
        for (index, (range, ended)) in ranges.iter_mut().zip(self.stop_ends()).enumerate() {
            range.divergence = range.divergence.min(copied_end(stopped, index, ended));
        }
        ranges
    }

    fn stop_ends(&self) -> &[StoppedPartition] {
        self.route.stopped.stop.as_ref().map_or(&[], |stop| &stop.ends)
    }

    fn growth(&self) -> GrowthSinceStop {
        let stopped = self.route.stopped;
        let old = |end| self.has_grown(&self.old, stopped.source_topic_id, end);
        let new = |end| self.has_grown(&self.new, stopped.destination_topic_id, end);
        let source_end: fn(&StoppedPartition) -> i64 = |ended| ended.source_end.unwrap_or(ended.records_end);
        let destination_end: fn(&StoppedPartition) -> i64 = |ended| ended.log_end;
        if self.route.is_revert() {
            GrowthSinceStop { at_source: new(source_end), at_destination: old(destination_end) }
        } else {
            GrowthSinceStop { at_source: old(source_end), at_destination: new(destination_end) }
        }
    }

    fn has_grown(&self, now: &TopicReading, id: TopicId, end: fn(&StoppedPartition) -> i64) -> bool {
        let ends = if id.may_match(now.topic.topic_id.as_bytes()) { self.stop_ends() } else { &[] };
        now.logs.iter().enumerate().any(|(index, log)| log.end_offset > ends.get(index).map_or(0, end))
    }

    pub fn into_plan(mut self) -> FailbackPlan {
        let FailbackRoute { link, stopped, back } = self.route;
        let mode = if self.is_restore() { FailbackMode::Restore } else { FailbackMode::Reverse };
        let growth = self.growth();
        let may_offer_skip = self.is_restore() && !self.route.is_revert() && self.skip_obstacle.is_none();
        let possible_skip = if may_offer_skip { self.plan_skip().ok() } else { None };
        let history = self.history_warning();
        let obstacle = self.skip_obstacle.as_ref();
        let restored =
            obstacle.map(|why| format!("the topic cannot skip its history, and is restored, because {why}"));
        self.config_warnings.extend(history.into_iter().chain(restored));
        let mirror = NewMirror {
            mirror: back.key(&stopped.source_topic),
            source_topic: stopped.name.clone(),
            source_topic_id: TopicId(*self.new.topic.topic_id.as_bytes()),
            partitions: match mode {
                // Partitions that the new source has gained since are added later, as for any mirror.
                FailbackMode::Reverse => self.ends.len() as u32,
                FailbackMode::Restore => self.new.topic.partitions.len() as u32,
            },
            replication_factor: self.factor,
            configs: self.configs,
        };
        let command = Failback {
            stopped: if self.route.is_revert() { mirror.mirror.clone() } else { link.key(&stopped.name) },
            producer: stopped.producer,
            mode,
            topic_id: TopicId(*self.old.topic.topic_id.as_bytes()),
            ends: self.ends,
            mirror,
            is_paused: false,
        };
        FailbackPlan {
            command,
            overlaps: self.overlaps,
            offsets: self.offsets,
            fill: self.fill,
            config_warnings: self.config_warnings,
            growth,
            copied_offsets: self.new.logs.iter().map(|log| log.end_offset - log.start_offset).sum(),
            skip: self.skip,
            possible_skip,
        }
    }
}

/// Returns the topic-level configs that are neither synced nor held. The restored topic is created with them.
pub(crate) fn own_configs(found: BTreeMap<String, ConfigValue>, back: &Link) -> BTreeMap<String, String> {
    let include = settings::topic::synced_topic_configs(&back.configs);
    let is_kept = |key: &str| {
        !include.contains(key)
            && !ALWAYS.contains(&key)
            && !held_keys().any(|held| held == key)
            && !key.ends_with(".replication.throttled.replicas")
    };
    let kept = found.into_iter().filter(|(key, found)| found.source == ConfigSource::Topic && is_kept(key));
    kept.map(|(key, found)| (key, found.value)).collect()
}
