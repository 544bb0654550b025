//! LV-2: after the faults end, every accepted transition finishes, so no mirror is still waiting to stop. The
//! source is reachable by then, and a failover never needs it.

use catalog::{MirrorStatus, MirrorTopic};
use consensus::Applied;

use super::Invariant;
use crate::checks::checker::{ClusterLogs, Observation};

#[derive(Default)]
pub struct TransitionsFinish;

impl Invariant for TransitionsFinish {
    fn id(&self) -> &'static str {
        "LV-2"
    }

    fn observe(&mut self, observation: Observation<'_>) -> Result<(), String> {
        match observation {
            Observation::End(logs, shown) => check_finished(shown.applied, logs),
            _ => Ok(()),
        }
    }
}

/// Returns true if a promotion waits for a source transaction whose marker an unclean election removed. An operator
/// must abort the transaction (KIP-664) or fail the mirror over.
pub fn is_held_open(mirror: &MirrorTopic, logs: &ClusterLogs<'_>) -> bool {
    let source = |index| logs.source.partition(&mirror.source_topic, index);
    let is_open = |index| source(index).is_some_and(|found| found.last_stable_offset() < found.log.end());
    let is_unclean = |index: &i32| logs.expected_failures.is_unclean_source(&mirror.source_topic, *index);
    let is_promoted = mirror.status == MirrorStatus::PendingStopped && !mirror.is_fenced();
    is_promoted && (0..mirror.partitions.len() as i32).filter(is_unclean).any(is_open)
}

fn check_finished(applied: &Applied, logs: &ClusterLogs<'_>) -> Result<(), String> {
    let links = applied.catalog.links.values();
    let mut mirrors = links.flat_map(|link| link.mirrors.values().map(move |mirror| (link, mirror)));
    let is_late =
        |mirror: &MirrorTopic| mirror.status == MirrorStatus::PendingStopped && !is_held_open(mirror, logs);
    let Some((link, mirror)) = mirrors.find(|(_, mirror)| is_late(mirror)) else {
        return Ok(());
    };
    let stop = mirror.stop.as_ref().map(|stop| (stop.kind, stop.fenced_at_ms));
    Err(format!("{} of link {} has not finished its stop: {stop:?}", mirror.name, link.name))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use broker::{Cluster, Endpoint, Marker, Settings, TopicConfigs};
    use test_client::batch::{self, BatchIdentity, Record};

    use super::*;
    use crate::model::expected_failures::ExpectedFailures;
    use crate::model::intent::Intent;
    use crate::model::lifecycle::tests::{after, name};
    use crate::model::mirrors::MirrorModels;
    use crate::model::source_history::SourceHistory;
    use crate::model::stopped_topics::StoppedTopics;

    const PRODUCER: i64 = 5;

    #[test]
    fn promotion_may_wait_only_for_a_hanging_transaction() {
        let applied = Applied { index: 1, catalog: after(&[Intent::PromoteMirror(name())]) };
        let endpoints = vec![Endpoint { id: 1, host: "broker".to_owned(), port: 9092 }];
        let cluster = Cluster::new(Settings::new("id", endpoints, 1), Arc::new(|| 1_000));
        let key = ("o".to_owned(), 0);
        let through = |expected_failures: &ExpectedFailures| {
            cluster.with(|source| {
                let (mirrors, history) = (MirrorModels::default(), SourceHistory::default());
                let (stopped, at) = (StoppedTopics::default(), Duration::ZERO);
                let (mirrors, history, stopped) = (&mirrors, &history, &stopped);
                let logs = ClusterLogs {
                    source,
                    destination: source,
                    mirrors,
                    history,
                    expected_failures,
                    stopped,
                    at,
                };
                check_finished(&applied, &logs)
            })
        };
        cluster.with(|state| {
            state.create_topic(&key.0, 1, 1, TopicConfigs::default());
            let record = Record { timestamp_ms: 1, key: None, value: None, headers: Vec::new() };
            let identity = BatchIdentity { producer_id: PRODUCER, producer_epoch: 0, base_sequence: 0 };
            let batch = batch::write_with(batch::TRANSACTIONAL, &[record], identity);
            let log = &mut state.partition_mut(&key.0, key.1).expect("the topic exists").log;
            log.append(&batch, &TopicConfigs::default().rules(), 0, 1).expect("the input is valid");
        });
        let mut unclean = ExpectedFailures::default();
        unclean.record_unclean_source(key.clone());
        assert!(through(&ExpectedFailures::default()).is_err(), "the transaction will end");
        assert_eq!(through(&unclean), Ok(()));
        cluster.with(|state| {
            let log = &mut state.partition_mut(&key.0, key.1).expect("the topic exists").log;
            let marker =
                Marker { producer_id: PRODUCER, producer_epoch: 0, commit: true, coordinator_epoch: 0 };
            log.append_marker(marker, &TopicConfigs::default().rules(), 0, 1, 1).expect("the input is valid");
        });
        assert!(through(&unclean).is_err(), "the transaction has ended");
    }
}
