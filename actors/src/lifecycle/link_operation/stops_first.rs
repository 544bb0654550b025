//! Lets the stops of a large promotion go before its reverse mirrors, because producers wait only for the stops.

use catalog::{Link, MirrorStatus, MirrorTopic};
use data_path::config::link_size::LinkSize;

/// An older stop is probably stuck, and must not leave the promoted topics unprotected.
const STOP_AGE_MAX_MS: i64 = 10 * 60 * 1_000;

/// Returns true if so many partitions are stopping that the set-up of reverse mirrors would delay them.
pub(super) fn has_many_stops(link: &Link, now_ms: i64) -> bool {
    let is_stopping = |mirror: &MirrorTopic| {
        mirror.status == MirrorStatus::PendingStopped
            && mirror.stop.as_ref().is_some_and(|stop| now_ms - stop.requested_at_ms < STOP_AGE_MAX_MS)
    };
    let stopping = link.mirrors.values().filter(|mirror| is_stopping(mirror));
    LinkSize::of_partitions(stopping.map(|mirror| mirror.partitions.len()).sum()).is_large()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use catalog::model::MirrorPartition;
    use catalog::stop::{Stop, StopKind};
    use data_path::support::fixture;

    use super::*;

    #[test]
    fn only_many_recent_stops_go_first() {
        let stop = Stop {
            kind: StopKind::Promote,
            requested_at_ms: 0,
            before: MirrorStatus::Active,
            fenced_at_ms: None,
            ends: Vec::new(),
            remarks: Vec::new(),
            reversal: None,
            is_wave: false,
        };
        for (status, partitions, now_ms, goes_first) in [
            (MirrorStatus::PendingStopped, 5_001, 1, true),
            (MirrorStatus::PendingStopped, 5_000, 1, false),
            (MirrorStatus::PendingStopped, 5_001, STOP_AGE_MAX_MS, false),
            (MirrorStatus::Stopped, 5_001, 1, false),
        ] {
            let partitions = vec![MirrorPartition::default(); partitions];
            let mirror = MirrorTopic {
                status,
                partitions: partitions.into(),
                stop: Some(stop.clone()),
                ..MirrorTopic::default()
            };
            let mut link = fixture::link(&[]);
            link.mirrors.insert("orders".into(), Arc::new(mirror));
            assert_eq!(has_many_stops(&link, now_ms), goes_first);
        }
    }
}
