//! Keeps a retention limit off the brokers of a mirror that would delete more by it than its source.

use catalog::MirrorTopic;
use data_path::clusters::topic_configs::alter::Altered;
use data_path::config::topic::size_limit::{self, UNLIMITED};
use data_path::config::topic::{self, Changes, age_limit, same};
use data_path::status::problem::Problem;

use super::{ConfigSyncRound, Configs};
use crate::sync::SyncWriter;

impl ConfigSyncRound<'_> {
    /// Replaces the source's limits in `changes` where the mirror needs a hold. Returns the limits that `changes` lifts.
    pub(super) async fn hold_retention(
        &self,
        mirror: &MirrorTopic,
        source: &Configs,
        actual: &Configs,
        changes: &mut Changes,
    ) -> Changes {
        let (mut lifted, applied) = (Changes::new(), self.catalog.applied());
        let Some(link) = applied.catalog.links.get(self.link) else { return lifted };
        let Some(current) = link.mirrors.get(&mirror.name) else { return lifted };
        let source = topic::values(source);
        let holds = [
            (
                size_limit::KEY,
                size_limit::to_hold(&applied.catalog, link, current, &source),
                size_limit::held(link, current),
            ),
            (
                age_limit::KEY,
                age_limit::to_hold(&applied.catalog, link, current, &source),
                age_limit::held(link, current),
            ),
        ];
        for (key, limit, held) in holds {
            let Some((limit, has)) = limit.zip(actual.get(key)) else { continue };
            let is_lifted = has.value == UNLIMITED;
            if matches!(self.writer, SyncWriter::Stop(_)) {
                // The stop decides about a held limit itself.
                if is_lifted && held.is_some() {
                    changes.remove(key);
                }
                continue;
            }
            // A hold on the age begins with its entry.
            let is_recorded = current.replaced_configs.contains_key(key)
                || self.record_replaced(mirror, size_limit::entry(limit)).await;
            if is_lifted {
                changes.remove(key);
            } else if is_recorded {
                changes.insert(key.to_owned(), Some(UNLIMITED.to_owned()));
                lifted.insert(key.to_owned(), Some(limit.to_string()));
            }
        }
        lifted
    }

    /// Gives the source's `limits` to a topic whose destination has refused their holds. The refusal is still reported.
    pub(super) async fn follow_refused_holds(
        &self,
        mirror: &MirrorTopic,
        mut limits: Changes,
        altered: &Altered,
    ) -> Result<(), Problem> {
        limits.retain(|key, limit| {
            let is_set =
                altered.before.get(key).zip(limit.as_ref()).is_some_and(|(has, limit)| same(key, has, limit));
            altered.reasons.get(key).is_some_and(|reason| !reason.is_retriable()) && !is_set
        });
        if !limits.is_empty() {
            self.alter(mirror, altered.before.clone(), limits).await?;
        }
        Ok(())
    }
}
