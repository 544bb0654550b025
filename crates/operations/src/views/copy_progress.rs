//! Sums up the first copy of a link's mirrors, for one progress bar.

use std::cmp::Reverse;

use api_model::{CopyProgress, states};
use assessment::snapshot::{FleetSnapshot, owners};
use assessment::wording::rough_time;
use catalog::{Link, MirrorStatus, MirrorTopic};
use data_path::status::copy_work::CopyWork;

pub(super) fn of(link: &Link, snapshot: &FleetSnapshot) -> CopyProgress {
    let mut row = CopyProgress::default();
    let mut works = Vec::new();
    let mut unmeasured = 0;
    for mirror in link.mirrors.values().filter(|mirror| mirror.status != MirrorStatus::Stopped) {
        let work = reported(link, mirror, snapshot);
        let is_pending = mirror.status == MirrorStatus::PendingMirror
            || states::MirrorStatus::from(mirror.display_status())
                == states::MirrorStatus::PendingSynchronize;
        let is_running = is_pending || work.is_some_and(|work| work.left() > 0);
        let has_all = work.is_some_and(|work| work.finished_partitions >= mirror.partitions.len() as i64);
        row.running |= is_running;
        row.topics += 1;
        row.topics_copied += u64::from(has_all && !is_running);
        row.topics_to_prepare += u64::from(mirror.awaits_preparation());
        unmeasured += u64::from(work.is_none());
        works.extend(
            work.map(|work| if is_running { CopyWork { progressed_ms: i64::MAX, ..work } } else { work }),
        );
    }
    let work = latest_copy(works);
    row.offsets_to_fill = work.offsets_to_fill;
    row.offsets_to_mirror = work.offsets_to_mirror;
    row.seconds_left = work.left().checked_div(work.per_second).map(|seconds| seconds.max(1) as u64);
    row.percent = if row.topics_copied == row.topics {
        100
    } else {
        // Topics without any work only wait to become ACTIVE.
        let of_measured = match work.left() {
            0 => 1.0,
            left => work.done as f64 / work.done.saturating_add(left) as f64,
        };
        let measured = (row.topics - unmeasured) as f64 / row.topics as f64;
        ((of_measured * measured * 100.0) as u8).min(99)
    };
    row.summary = summary(&row, unmeasured);
    row
}

fn reported(link: &Link, mirror: &MirrorTopic, snapshot: &FleetSnapshot) -> Option<CopyWork> {
    let by_node = snapshot.mirrors.get(&link.key(&mirror.name))?;
    owners(mirror).iter().filter_map(|node| by_node.get(node)?.copy).reduce(CopyWork::plus)
}

/// Adds up the latest copies that overlap in time. Topics that were copied long ago would fill a new topic's bar.
fn latest_copy(mut works: Vec<CopyWork>) -> CopyWork {
    works.sort_by_key(|work| Reverse(work.progressed_ms));
    let add = |sum: CopyWork, work: CopyWork| {
        if work.progressed_ms >= sum.started_ms { sum.plus(work) } else { sum }
    };
    works.into_iter().reduce(add).unwrap_or_default()
}

fn summary(row: &CopyProgress, unmeasured: u64) -> String {
    let mut parts = vec![format!("{} of {} topics copied", row.topics_copied, row.topics)];
    let bound = if unmeasured > 0 { "at least" } else { "about" };
    match row.seconds_left {
        Some(seconds) => parts.push(format!("{bound} {} left", rough_time(seconds))),
        None if row.offsets_to_fill > 0 || row.offsets_to_mirror > 0 => {
            parts.push("time left unknown".to_owned())
        }
        None if row.running && unmeasured == 0 => parts.push("waiting until all are ACTIVE".to_owned()),
        None => {}
    }
    let counts = [
        (row.topics_to_prepare, "waiting for prepared directories"),
        (unmeasured.saturating_sub(row.topics_to_prepare), "not measured"),
        (row.offsets_to_fill as u64, "offsets to fill"),
        (row.offsets_to_mirror as u64, "offsets to mirror"),
    ];
    parts
        .extend(counts.iter().filter(|(count, _)| *count > 0).map(|(count, what)| format!("{count} {what}")));
    parts.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_earlier_copy_is_no_part_of_the_bar() {
        let work = |done, started_ms, progressed_ms| CopyWork {
            done,
            started_ms,
            progressed_ms,
            ..CopyWork::default()
        };
        let works = vec![work(1_000, 0, 9), work(100, 10, 25), work(10, 20, 35), work(1, 30, i64::MAX)];
        assert_eq!(latest_copy(works).done, 111);
    }
}
