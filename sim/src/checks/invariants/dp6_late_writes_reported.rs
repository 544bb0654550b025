//! DP-6: if a request that arrives after every wait makes a mirror partition wrong, the partition soon stops showing
//! RUNNING. It fails with an error that names Lockstep's own write and its offset. If the request did no harm, the
//! partition does not fail.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use super::Invariant;
use super::dp1_in_order_copy::InOrderCopy;
use super::log_scan::LogScan;
use crate::checks::checker::{ClusterLogs, Observation, ReportedStatus};
use crate::model::source_history::TopicPartition;

/// A node reads the log ends of its idle mirrors every five seconds.
const NOTICED_WITHIN: Duration = Duration::from_secs(15);

#[derive(Default)]
pub struct LateWritesAreNamed {
    scans: BTreeMap<TopicPartition, LogScan<InOrderCopy>>,
    /// The time at which each partition became wrong, and the offsets that were new then.
    wrong: BTreeMap<TopicPartition, (Duration, Range<i64>)>,
    now: Duration,
}

impl Invariant for LateWritesAreNamed {
    fn id(&self) -> &'static str {
        "DP-6"
    }

    fn observe(&mut self, observation: Observation<'_>) -> Result<(), String> {
        match observation {
            Observation::Logs(logs) => self.scan_logs(logs),
            Observation::Status(reported) => return self.check_none_is_running(reported),
            Observation::End(_, shown) => return self.check_failures(shown),
            _ => {}
        }
        Ok(())
    }
}

impl LateWritesAreNamed {
    fn scan_logs(&mut self, logs: &ClusterLogs<'_>) {
        self.now = logs.at;
        if !logs.expected_failures.has_late_writes() {
            return;
        }
        for mirror_log in
            logs.all_mirror_logs().filter(|image| logs.expected_failures.has_late_write(&image.key))
        {
            let walk = self.scans.entry(mirror_log.key.clone()).or_default();
            let from = walk.to;
            if !self.wrong.contains_key(&mirror_log.key)
                && let Err(why) = walk.advance(&mirror_log)
            {
                tracing::trace!(mark = "late-write-corrupts-log");
                tracing::info!("late: {}[{}] is corrupt: {why}", mirror_log.key.0, mirror_log.key.1);
                self.wrong.insert(mirror_log.key.clone(), (logs.at, from..mirror_log.end));
            }
        }
    }

    fn check_none_is_running(&self, reported: &ReportedStatus<'_>) -> Result<(), String> {
        for row in reported.rows.iter().filter(|row| row.is_owned && row.view.state == "RUNNING") {
            if let Some((since, _)) =
                self.wrong.get(&row.key).filter(|(at, _)| self.now > *at + NOTICED_WITHIN)
            {
                return Err(format!(
                    "{}[{}] has been corrupt since {since:?} and shows RUNNING",
                    row.key.0, row.key.1
                ));
            }
        }
        Ok(())
    }

    fn check_failures(&self, reported: &ReportedStatus<'_>) -> Result<(), String> {
        for key @ (topic, index) in self.scans.keys() {
            let mirror =
                reported.applied.catalog.links.values().find_map(|link| link.mirrors.get(topic.as_str()));
            let failure = mirror.and_then(|mirror| mirror.partitions.get(*index as usize)?.failure.as_ref());
            let wrong = self.wrong.get(key).map(|(_, offsets)| offsets);
            let is_right = match (wrong, failure) {
                (None, None) => true,
                (Some(offsets), Some(failure)) => {
                    failure.error.name() == "DESTINATION_LOG_DIVERGED"
                        && failure.message.starts_with("Lockstep's own")
                        && offsets.contains(&failure.offset)
                }
                _ => false,
            };
            if !is_right {
                return Err(format!(
                    "{topic}[{index}] is corrupt at offsets {wrong:?}, and its failure is {failure:?}"
                ));
            }
        }
        Ok(())
    }
}
