//! Takes from the API which partitions are being copied, and which selected topics have no mirror.

use std::collections::BTreeSet;

use api_model::states::{Health, MirrorStatus};
use api_model::{LagRow, MirrorRow, ProblemKind, Risk};
use verify::report::Unmirrored;

/// The risks that stand for selected topics without a mirror.
const WITHOUT_MIRROR: [ProblemKind; 7] = [
    ProblemKind::TopicNotMirrored,
    ProblemKind::ChainNotMirrored,
    ProblemKind::TopicSkipped,
    ProblemKind::MirrorDeleted,
    ProblemKind::SourceTopicRecreated,
    ProblemKind::PossibleSuccessor,
    ProblemKind::TopicsHidden,
];

/// Returns the partitions that will get the source's newer records without an operator.
pub fn running_partitions(row: &MirrorRow) -> BTreeSet<i32> {
    let is_running = match row.mirror_status {
        MirrorStatus::Active
        | MirrorStatus::PendingMirror
        | MirrorStatus::PendingSynchronize
        | MirrorStatus::PendingSetupForRestore
        | MirrorStatus::PendingRestore => true,
        MirrorStatus::PendingStopped => row.promotion_waits == Some(true),
        _ => false,
    };
    let is_copied = |lag: &&LagRow| is_running && lag.health.reported() <= Health::Degraded;
    row.mirror_lags.iter().filter(is_copied).map(|lag| lag.partition as i32).collect()
}

/// Returns the link's risks about selected topics without a mirror. If two have the same code, the first one counts.
///
/// `mirrors` were listed after the risks, so a risk ends if all its topics have got a mirror in between.
pub fn unmirrored<'a>(risks: impl Iterator<Item = &'a Risk>, mirrors: &[MirrorRow]) -> Vec<Unmirrored> {
    let mirrored: BTreeSet<&String> = mirrors.iter().map(|row| &row.source_topic_name).collect();
    let mut found: Vec<Unmirrored> = Vec::new();
    for risk in risks {
        let code = risk.code.as_str();
        let has_ended = code == ProblemKind::TopicNotMirrored.code()
            && risk.topic_count > 0
            && risk.topics.iter().filter(|topic| mirrored.contains(topic)).count() as u64 == risk.topic_count;
        if WITHOUT_MIRROR.iter().any(|kind| kind.code() == code)
            && !has_ended
            && !found.iter().any(|other| other.code == code)
        {
            found.push(Unmirrored {
                code: code.to_owned(),
                message: risk.message.clone(),
                topics: risk.topics.clone(),
            });
        }
    }
    found
}

/// Returns the risk that says that the source's topics were not listed, so that any of them may lack a mirror.
pub fn not_listed(risks: &[Risk]) -> Option<&Risk> {
    risks.iter().find(|risk| risk.code == ProblemKind::LossNotChecked.code() && risk.topic_count == 0)
}
