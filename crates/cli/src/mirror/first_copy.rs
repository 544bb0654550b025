//! `lockstep mirror create --wait`: follows a new mirror until it has the offsets that its plan lists.

use std::collections::BTreeMap;
use std::thread;
use std::time::{Duration, Instant};

use api_model::states::MirrorStatus;
use api_model::text::printable;
use api_model::{LagRow, MirrorRow, PlannedPartition};

use super::{Client, Failure, print_message};
use crate::client::LinkName;
use crate::output;
use crate::terminal::progress::{ProgressBar, Share};

const POLL: Duration = Duration::from_millis(500);

#[derive(Debug, PartialEq, Eq)]
enum FirstCopy {
    Done,
    Running(Option<Share>, String),
    /// The copy cannot finish without a person. The text gives the reason.
    Ended(String),
}

/// Polls the mirror topic until it has caught up with `plan`.
pub fn wait(
    client: &Client,
    link: &LinkName,
    topic: &str,
    plan: &[PlannedPartition],
    limit: Duration,
) -> Result<(), Failure> {
    let (started, mut bar) = (Instant::now(), ProgressBar::start());
    let describe = "run 'lockstep mirror describe' to see each partition";
    loop {
        let state = match client.mirror(link, topic) {
            Ok(row) => assess(&row, plan),
            Err(why) if why.is_transient && started.elapsed() >= limit => {
                return Err(crate::poll::unknown_outcome());
            }
            // A restarting node returns soon, and the copy continues without it.
            Err(why) if why.is_transient => FirstCopy::Running(None, why.message),
            Err(why) => return Err(why),
        };
        match state {
            FirstCopy::Done => {
                print_message(&format!("'{topic}' has the records that its source had at the creation."));
                return Ok(());
            }
            FirstCopy::Ended(why) => {
                return Err(
                    Failure::new(format!("mirror topic '{topic}' {}", printable(&why))).hint(describe)
                );
            }
            FirstCopy::Running(_, doing) if started.elapsed() >= limit => {
                let message = format!(
                    "'{topic}' has not caught up within {} ({}). Mirroring continues in the background",
                    humantime::format_duration(limit),
                    printable(&doing)
                );
                return Err(Failure::new(message).hint(describe));
            }
            FirstCopy::Running(share, doing) => bar.show(share, &doing),
        }
        thread::sleep(POLL);
    }
}

fn assess(row: &MirrorRow, plan: &[PlannedPartition]) -> FirstCopy {
    let status = &row.mirror_status;
    if [
        MirrorStatus::Failed,
        MirrorStatus::LinkFailed,
        MirrorStatus::Paused,
        MirrorStatus::LinkPaused,
        MirrorStatus::Stopped,
    ]
    .contains(status)
    {
        let why = row.mirror_topic_error_message.as_ref().map(|why| format!(": {why}")).unwrap_or_default();
        return FirstCopy::Ended(format!("is {status}{why}"));
    }
    let lags: BTreeMap<u32, &LagRow> = row.mirror_lags.iter().map(|lag| (lag.partition, lag)).collect();
    let (mut fill, mut copy) = (Share { done: 0, total: 0 }, Share { done: 0, total: 0 });
    for planned in plan {
        let Some(end) = lags.get(&planned.partition).and_then(|lag| lag.mirror_end_offset) else {
            let reason = row.waiting_for.as_deref().map(|what| format!("waiting for {what}"));
            let health = || output::health(&row.health, row.health_reason.as_ref());
            return FirstCopy::Running(None, reason.unwrap_or_else(health));
        };
        let to_copy = (planned.source_end_offset - planned.first_offset).max(0);
        fill.done += end.min(planned.first_offset);
        fill.total += planned.first_offset;
        copy.done += (end - planned.first_offset).clamp(0, to_copy);
        copy.total += to_copy;
    }
    let (share, verb) = if fill.done < fill.total { (fill, "filled") } else { (copy, "mirrored") };
    if share.done == share.total && *status == MirrorStatus::Active {
        return FirstCopy::Done;
    }
    let reason = row
        .health_reason
        .as_ref()
        .or(row.first_copy.first())
        .map(|reason| format!("; {reason}"))
        .unwrap_or_default();
    FirstCopy::Running(Some(share), format!("{verb} {} of {} offsets{reason}", share.done, share.total))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{a_lag, a_mirror};

    fn state(status: &str, ends: [Option<i64>; 2]) -> FirstCopy {
        let lag = |(partition, mirror_end_offset)| LagRow { partition, mirror_end_offset, ..a_lag() };
        let mirror_lags = (0..).zip(ends).map(lag).collect();
        let plan = [0, 1].map(|partition| PlannedPartition {
            partition,
            source_start_offset: 100,
            source_end_offset: 110,
            first_offset: 100,
        });
        assess(&MirrorRow { mirror_status: status.into(), mirror_lags, ..a_mirror() }, &plan)
    }

    #[test]
    fn the_fill_is_followed_by_the_copy() {
        let running = |done, total, text: &str| FirstCopy::Running(Some(Share { done, total }), text.into());
        let filling = state("PENDING_SYNCHRONIZE", [Some(50), Some(110)]);
        assert_eq!(filling, running(150, 200, "filled 150 of 200 offsets"));
        assert_eq!(state("ACTIVE", [Some(105), Some(999)]), running(15, 20, "mirrored 15 of 20 offsets"));
        assert_eq!(state("ACTIVE", [Some(110), Some(999)]), FirstCopy::Done);
    }

    #[test]
    fn an_unknown_end_is_waited_for_and_a_failure_is_not() {
        assert!(matches!(state("ACTIVE", [Some(110), None]), FirstCopy::Running(None, _)));
        assert_eq!(state("FAILED", [Some(110); 2]), FirstCopy::Ended("is FAILED".into()));
    }
}
