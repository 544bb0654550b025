//! Refuses the values that no command could have stored, because the rest of the code relies on their absence.

use super::LinkRecord;
use crate::acls::{ACLS_MAX, AclBinding};
use crate::apply::PARTITIONS_MAX;
use crate::{MirrorStatus, MirrorTopic};

/// No fleet counts this far, and a counter below it cannot overflow.
const COUNTER_MAX: u64 = 1 << 48;

pub(super) fn record(record: &LinkRecord) -> Result<(), String> {
    let LinkRecord { link, rest } = record;
    if link.source.is_some()
        && record.source().is_none_or(|source| source.cluster_id != link.source_cluster_id)
    {
        return Err("it lacks the registration of its source".into());
    }
    if link.cuts.term.max(rest.fleet.deleted_epoch_max) > COUNTER_MAX {
        return Err("a counter is out of range".into());
    }
    if rest.acls.values().any(|acls| acls.acls.len() > ACLS_MAX) || !record.acls().all(AclBinding::is_bounded)
    {
        return Err("its ACLs exceed the limits of a link".into());
    }
    for (name, mirror) in link.mirrors.iter().chain(&link.kept_copies) {
        if *name != mirror.name || !has_valid_partitions(mirror) || !fits_its_status(mirror) {
            return Err(format!("the state of mirror topic {name:?} contradicts itself"));
        }
    }
    Ok(())
}

fn has_valid_partitions(mirror: &MirrorTopic) -> bool {
    (1..=PARTITIONS_MAX as usize).contains(&mirror.partitions.len())
        && mirror.partitions.iter().all(|partition| {
            partition.fill.as_ref().is_none_or(|fill| fill.producer_id >= 0 && fill.next_epoch >= 0)
                && partition.lost.is_none_or(|lost| lost.last < i64::MAX)
        })
}

fn fits_its_status(mirror: &MirrorTopic) -> bool {
    let is_set_up = mirror.producer.is_some();
    match (mirror.status, &mirror.stop) {
        (MirrorStatus::Stopped, Some(stop)) => is_set_up && stop.ends.len() == mirror.partitions.len(),
        (MirrorStatus::PendingStopped, Some(_)) | (MirrorStatus::Active, None) => is_set_up,
        (MirrorStatus::PendingMirror, None) => !is_set_up,
        (MirrorStatus::Paused | MirrorStatus::Failed, None) => true,
        _ => false,
    }
}
