//! Rates a wait for an open source transaction, on a link with `failover.consistency=ordered` or `transactional`.

use api_model::ProblemKind::{TransactionOpen, TransactionStuck};
use catalog::MirrorTopic;

use super::finding::Finding;
use super::{BEHIND_FROM_MS, Facts, cut};

/// The transactions of a Flink sink last for a checkpoint interval, which is usually shorter.
pub(super) const WARNING_FROM_MS: i64 = 3 * 60_000;
/// This is the default of `transaction.max.timeout.ms`.
const ERROR_FROM_MS: i64 = 15 * 60_000;

/// Returns the risk of a wait, unless its length is ordinary.
pub(super) fn rate(subject: &str, wait_ms: i64, cause: &str) -> Option<Finding> {
    let (kind, from_ms) = match wait_ms {
        ..WARNING_FROM_MS => return None,
        WARNING_FROM_MS..ERROR_FROM_MS => (TransactionOpen, WARNING_FROM_MS),
        _ => (TransactionStuck, ERROR_FROM_MS),
    };
    Some(Finding::new(
        kind,
        format!("{subject} has waited for more than {} minutes, because {cause}", from_ms / 60_000),
    ))
}

/// The greatest lags among a mirror's partitions.
#[derive(Default)]
struct Lags {
    waiting_ms: i64,
    others_ms: i64,
}

fn lags(Facts { link, snapshot, .. }: Facts<'_>, mirror: &MirrorTopic) -> Lags {
    let mut lags = Lags::default();
    if !link.is_mirroring(mirror) || !(link.stages(mirror) || link.orders_offsets()) {
        return lags;
    }
    for (node, report) in snapshot.mirrors.get(&link.key(&mirror.name)).into_iter().flatten() {
        let healthy = report.healthy.iter().zip(&report.healthy_lags).map(|(index, (_, ms))| (*index, *ms));
        for (index, ms) in healthy.chain(report.partitions.iter().map(|row| (row.partition, row.lag_ms))) {
            let owner = mirror.partitions.get(index as usize).and_then(|known| known.assignment.as_ref());
            if owner.is_some_and(|owner| owner.node == *node) {
                let awaits = report.behind_transactions.contains(&index);
                let greatest = if awaits { &mut lags.waiting_ms } else { &mut lags.others_ms };
                *greatest = ms.unwrap_or(0).max(*greatest);
            }
        }
    }
    lags
}

/// Returns true if every partition that is behind waits for a transaction.
pub(super) fn explain_lag(facts: Facts<'_>, mirror: &MirrorTopic) -> bool {
    let lags = lags(facts, mirror);
    lags.waiting_ms >= BEHIND_FROM_MS && lags.others_ms < BEHIND_FROM_MS
}

pub(super) fn of_mirror(facts: Facts<'_>, mirror: &MirrorTopic) -> Option<Finding> {
    let own = rate("the mirror", lags(facts, mirror).waiting_ms, "a source transaction is open")?;
    // One risk is enough if the whole cut has waited as long.
    let of_cut = cut::delay(facts).filter(|_| cut::holds(mirror));
    of_cut.is_none_or(|of_cut| of_cut.kind != own.kind).then_some(own)
}
