//! The script in which the destination never saves its log starts, and crashes after Lockstep has stopped watching its
//! prefix cuts. The next run cuts the fillers again. A topic that is only compacted keeps them, and goes on.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use broker::{State, Stop};

use super::stage::{Effect, STEP_TIMEOUT, Stage, mirror_name, wait_for, wait_until, watch};
use super::{OTHER_TOPIC, TOPIC};
use crate::env::clusters::Side;
use crate::faults::plan::FaultKind;
use crate::model::expected_failures::Excuse;
use crate::model::source_topic::{CompactionPlan, DeletedPrefix, SourceTopic};
use crate::scenarios::options::SimOptions;

const COMPACTED_TOPIC: &str = OTHER_TOPIC;
const TOPICS: [&str; 2] = [TOPIC, COMPACTED_TOPIC];

/// The set-up, the 70 s for which Lockstep watches a cut, and the return of the cleanup policy.
const SETTLES_WITHIN: Duration = Duration::from_secs(110);
/// Producers must still write after the crash.
const BUSY: Duration = Duration::from_secs(120);
const PRODUCER_PAUSE: Duration = Duration::from_secs(3);
const DOWN_FOR: Duration = Duration::from_secs(1);

pub fn configure(options: &mut SimOptions) {
    let deleted_prefix = Some(DeletedPrefix { batches: 3, percent: 0 });
    let topic = |name| SourceTopic { deleted_prefix, ..SourceTopic::plain(name, PRODUCER_PAUSE) };
    // No key occurs twice, so compaction leaves no holes that would move the prefix.
    let compacted = Some(CompactionPlan { keys: u64::MAX, deletes: false, overwritten_batches: 0 });
    options.topics = vec![topic(TOPIC), SourceTopic { compacted, ..topic(COMPACTED_TOPIC) }];
    // The compacted mirror then gets filler records and a cut, instead of markers.
    options.link_configs.insert("gap.fill.markers.max".to_owned(), "0".to_owned());
    // Under that limit, a first copy would write tombstones into any hole, and this scene has no log cleaner to remove them.
    options.link_configs.insert("gap.fill".to_owned(), "auto".to_owned());
    options.busy = BUSY;
    // A producer's last batch can follow the busy period by twice its pause, and the verifier must read after that.
    options.quiet = 3 * PRODUCER_PAUSE..=*options.quiet.end();
}

pub async fn run(stage: &Stage) -> Result<()> {
    stage.destination.with(State::stop_saving_log_starts);
    TOPICS.into_iter().for_each(|topic| stage.request_mirror(topic));
    let log_start = |topic| stage.read_partition(topic, 0, |found| found.log.start());
    let log_end = |topic| stage.read_partition(topic, 0, |found| found.log.end());
    let settled_cut = |topic| {
        let prefix = stage.mirror(topic)?.partitions.first()?.prefix.filter(|prefix| prefix.settled)?;
        let cut = Some(prefix.log_start);
        cut.filter(|offset| *offset > 0 && log_start(topic) == cut && log_end(topic) > cut)
    };
    let (cut, _) = wait_for("records behind two settled cuts", SETTLES_WITHIN, || {
        settled_cut(TOPIC).zip(settled_cut(COMPACTED_TOPIC))
    })
    .await?;

    stage.excuse(Excuse::VisibleFillers((mirror_name(COMPACTED_TOPIC), 0)));
    let leader = |topic| stage.read_partition(topic, 0, |found| found.leader).flatten();
    let leaders: Option<BTreeSet<i32>> = TOPICS.into_iter().map(leader).collect();
    for broker in leaders.context("a mirror has no leader")? {
        let (side, stop, down_for) = (Side::Destination, Stop::Crash, DOWN_FOR);
        stage.cause(Effect::Fault(FaultKind::Broker { side, broker, stop, down_for }));
    }
    let shows_fillers = |topic| log_start(topic) == Some(0);
    wait_until("the crash undo both cuts", STEP_TIMEOUT, || TOPICS.into_iter().all(shows_fillers)).await?;
    let end_at_crash = log_end(COMPACTED_TOPIC);

    wait_until("the next run cut the fillers again", STEP_TIMEOUT, || log_start(TOPIC) == Some(cut)).await?;
    wait_until("the compacted mirror go on", STEP_TIMEOUT, || log_end(COMPACTED_TOPIC) > end_at_crash)
        .await?;
    watch("the compacted mirror keeps its fillers", || shows_fillers(COMPACTED_TOPIC)).await?;
    let mirror = stage.mirror(COMPACTED_TOPIC).context("the compacted mirror is gone")?;
    ensure!(mirror.first_failure().is_none(), "the compacted mirror failed: {:?}", mirror.first_failure());
    Ok(())
}
