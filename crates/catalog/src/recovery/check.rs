//! Refuses the values that no command could have stored, because the rest of the code relies on their absence.

use super::LinkRecord;
use crate::acls::{ACLS_MAX, AclBinding};
use crate::apply::PARTITIONS_MAX;
use crate::homes::{OWN_MAX, OwnResources, WayBack};
use crate::latest::LatestTopics;
use crate::link_operation::CARRIED_GROUPS_MAX;
use crate::own_readers::OWN_READERS_MAX;
use crate::{Link, MirrorStatus, MirrorTopic, defaults, following, share_groups, stop_offsets};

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

/// Checks the fields that only a record of the current format has. A release accepts any list of a way back.
pub(super) fn newer_fields(link: &Link) -> Result<(), String> {
    if !has_bounded_lists(link) {
        return Err("its lists of topics, ACLs or groups exceed the limits of a link".into());
    }
    if let Some(relation) = &link.following
        && (relation.original == link.id
            || !relation.own_keys.iter().all(|own| following::keys().any(|key| key == own)))
    {
        return Err("its relation to another link is not valid".into());
    }
    let is_default =
        |key: &String| link.configs.get(key).is_some_and(|value| defaults::is_default(key, value));
    if !link.defaulted.iter().flatten().all(is_default) {
        return Err("it lists a config as a default that is none".into());
    }
    match link.mirrors.values().chain(link.kept_copies.values()).find(|mirror| !has_valid_history(mirror)) {
        Some(mirror) => Err(format!("the history of mirror topic {:?} contradicts its state", mirror.name)),
        None => Ok(()),
    }
}

fn has_bounded_lists(link: &Link) -> bool {
    let is_bounded = |own: &OwnResources| {
        own.topics.len().max(own.acls.len()) <= OWN_MAX && own.acls.keys().all(AclBinding::is_bounded)
    };
    let left_behind = match &link.homes.way_back {
        Some(WayBack::OfDeleted(list)) => list.as_ref(),
        _ => None,
    };
    let differences = &link.access.differences;
    let share_group_bytes: usize = link.share_groups.iter().map(|(group, record)| record.bytes(group)).sum();
    link.homes.own.iter().chain(left_behind).all(is_bounded)
        && link.homes.acl_routes.keys().all(AclBinding::is_bounded)
        && link.homes.own_readers.len() <= OWN_READERS_MAX
        && link.latest_topics.as_ref().is_none_or(LatestTopics::is_bounded)
        && link.guests.topics.len() <= OWN_MAX
        && link.carried_groups.len() <= CARRIED_GROUPS_MAX
        && link.awaited_topics.keys().all(|group| link.carried_groups.contains(group))
        && share_group_bytes <= share_groups::LINK_BYTES_MAX
        && differences.refused.unlisted.max(differences.writers.unlisted) <= COUNTER_MAX
}

/// Checks what the mirror remembers of its set-up and of its stop.
fn has_valid_history(mirror: &MirrorTopic) -> bool {
    let exists = |partition: u32| (partition as usize) < mirror.partitions.len();
    mirror.kept_starts.keys().copied().all(exists)
        && mirror
            .emptied_partitions()
            .all(|(partition, emptied)| exists(partition) && (0..=emptied.end).contains(&emptied.records_end))
        && mirror.offsets_at_stop.as_ref().is_none_or(|groups| {
            mirror.is_fenced() && stop_offsets::bytes(&mirror.name, groups) <= stop_offsets::LINK_BYTES_MAX
        })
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
