//! Keeps `retention.bytes` unlimited on a mirror that can be larger than its source.

use catalog::MirrorTopic;
use data_path::clusters::topic_configs::alter::Altered;
use data_path::config::topic::size_limit::{self, KEY, UNLIMITED};
use data_path::config::topic::{self, Changes, same};
use data_path::status::problem::Problem;

use super::{ConfigSyncRound, Configs};
use crate::sync::SyncWriter;

impl ConfigSyncRound<'_> {
    /// Replaces the source's limit in `changes` if the mirror needs the hold. Returns that limit if `changes` lifts it.
    pub(super) async fn hold_size_limit(
        &self,
        mirror: &MirrorTopic,
        source: &Configs,
        actual: &Configs,
        changes: &mut Changes,
    ) -> Option<i64> {
        let has = &actual.get(KEY)?.value;
        let applied = self.catalog.applied();
        let link = applied.catalog.links.get(self.link)?;
        let current = link.mirrors.get(&mirror.name)?;
        let limit = size_limit::to_hold(&applied.catalog, link, current, &topic::values(source))?;
        let is_lifted = size_limit::bytes(has).is_none();
        if matches!(self.writer, SyncWriter::Stop(_)) {
            // The stop sets the limit when it knows the topic's size.
            if is_lifted && size_limit::held(link, current).is_some() {
                changes.remove(KEY);
            }
            return None;
        }
        let is_recorded = current.replaced_configs.contains_key(KEY)
            || self.record_replaced(mirror, size_limit::entry(limit)).await;
        if is_lifted {
            changes.remove(KEY);
        }
        (is_recorded && !is_lifted).then(|| {
            changes.insert(KEY.to_owned(), Some(UNLIMITED.to_owned()));
            limit
        })
    }

    /// Gives the source's `limit` to a topic whose destination has refused the hold. The refusal is still reported.
    pub(super) async fn follow_size_limit(
        &self,
        mirror: &MirrorTopic,
        limit: i64,
        altered: &Altered,
    ) -> Result<(), Problem> {
        let limit = limit.to_string();
        let is_set = altered.before.get(KEY).is_some_and(|has| same(KEY, has, &limit));
        if altered.reasons.get(KEY).is_some_and(|reason| !reason.is_retriable()) && !is_set {
            self.alter(mirror, altered.before.clone(), [(KEY.to_owned(), Some(limit))].into()).await?;
        }
        Ok(())
    }
}
