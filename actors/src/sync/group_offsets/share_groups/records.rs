//! Reads and saves the records of share groups. A round and a stop may both change them, so each access takes the newest
//! catalog.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use catalog::share_groups::ShareGroupRecord;
use catalog::{Action, Link};
use offset_rules::share_records::ShareRecords;

use crate::sync::group_offsets::OffsetSyncContext;

/// A pass waits this long for a save.
const SAVE_LIMIT: Duration = Duration::from_secs(2);

fn with_records<T>(context: &OffsetSyncContext, work: impl FnOnce(&mut ShareRecords, &Link) -> T) -> T {
    let applied = context.catalog.applied();
    let deleted = Link::default();
    let link = applied.catalog.links.get(&context.link).map_or(&deleted, |link| &**link);
    work(&mut context.locks.share_records.lock(), link)
}

pub fn groups(context: &OffsetSyncContext) -> BTreeSet<Arc<str>> {
    with_records(context, |records, link| records.groups(link))
}

pub fn get(context: &OffsetSyncContext, group: &str) -> ShareGroupRecord {
    with_records(context, |records, link| records.get(link, group))
}

pub fn update<T>(
    context: &OffsetSyncContext,
    group: &str,
    change: impl FnOnce(&mut ShareGroupRecord) -> T,
) -> T {
    with_records(context, |records, link| records.update(link, group, change))
}

/// The records that are not saved now stay in memory, and are part of the next save.
pub async fn save(context: &OffsetSyncContext) {
    let records = with_records(context, ShareRecords::unsaved);
    if records.is_empty() {
        return;
    }
    let saving = context.catalog.submit(Action::RecordShareGroups { link: context.link.clone(), records });
    if !matches!(tokio::time::timeout(SAVE_LIMIT, saving).await, Ok(Ok(_))) {
        tracing::info!("cannot save the records of share groups in the catalog yet");
    }
}
