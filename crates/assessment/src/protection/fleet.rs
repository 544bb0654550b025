//! Finds what would keep the fleet itself from carrying out a failover.

use api_model::ProblemKind::{NodeUnfit, RecoveryRecordNotWritten};
use catalog::Link;

use super::Facts;
use super::finding::Finding;
use crate::snapshot::node_name;

pub(super) fn unfit_nodes(Facts { catalog, snapshot, .. }: Facts<'_>) -> Vec<Finding> {
    let describe = |(node, why): &(_, String)| {
        Finding::new(NodeUnfit, format!("node '{}' {why}", node_name(catalog, *node)))
    };
    snapshot.unfit_nodes.iter().map(describe).collect()
}

/// A link from before the default has no record, although no operator has decided that.
pub(super) fn without_record(link: &Link) -> Option<Finding> {
    let key = Link::RECOVERY_RECORD_KEY;
    let detail = format!(
        "the link is older than the default {key}=true, so a node that is restored from a backup might not notice a later \
         failover; set that key"
    );
    link.keeps_old_value(key).then(|| Finding::new(RecoveryRecordNotWritten, detail))
}
