//! Whether a mirror may hold keys that are deleted at the source (ADR 13).
//!
//! A source's cleaner takes a tombstone `delete.retention.ms` after it was written. Who reads later than that finds a gap,
//! and keeps what the tombstone deleted. Which gaps held one can't be told any more: the first that may have is
//! recorded in the catalog, for people to judge. Nothing is asked while no records are found gone.

use std::sync::Arc;
use std::time::Duration;

use catalog::{Action, LinkId, MirrorKey, MirrorTopic, MissedDeletions};
use kafka::topics;

use crate::catalog_port::CatalogPort;
use crate::observe::{LateGap, Observatory};
use crate::plane::LinkPlane;
use crate::sync::configs::{Configs, TOPICS_A_REQUEST};

const EVERY: Duration = Duration::from_secs(5);
const KEYS: [&str; 2] = ["cleanup.policy", "delete.retention.ms"];

pub struct DeletionWatch {
    pub link: LinkId,
    pub plane: Arc<LinkPlane>,
    pub catalog: Arc<dyn CatalogPort>,
    pub observatory: Arc<Observatory>,
}

impl DeletionWatch {
    /// Until the task is aborted.
    pub async fn run(self) {
        loop {
            tokio::time::sleep(EVERY).await;
            let late = self.observatory.late_mirrors(&self.link);
            let link = self.catalog.watch().borrow().catalog.links.get(&self.link).cloned();
            let Some(link) = link.filter(|_| !late.is_empty()) else { continue };
            let late: Vec<&MirrorTopic> =
                late.iter().filter_map(|topic| link.mirrors.get(topic).map(|m| &**m)).collect();
            for some in late.chunks(TOPICS_A_REQUEST) {
                self.judge(some).await;
            }
        }
    }

    /// A source that doesn't tell how long it keeps tombstones is asked again with the next round; who may not ask is told
    /// so by the topic config sync.
    async fn judge(&self, mirrors: &[&MirrorTopic]) {
        let names: Vec<&str> = mirrors.iter().map(|mirror| &*mirror.source_topic).collect();
        let Ok(told) = topics::topics_configs(self.plane.source(), &names, &KEYS).await else { return };
        for mirror in mirrors {
            let Some(Ok(configs)) = told.get(&*mirror.source_topic) else { continue };
            let key = MirrorKey { link: self.link.clone(), topic: mirror.name.clone() };
            for (partition, gap) in self.observatory.take_late_gaps(&key) {
                if let Some(missed) = missed(gap, begun_ms(mirror), configs) {
                    self.record(mirror, &key, partition, missed).await;
                }
            }
        }
    }

    async fn record(&self, of: &MirrorTopic, mirror: &MirrorKey, partition: u32, missed: MissedDeletions) {
        let unknown = of.partitions.get(partition as usize).filter(|partition| partition.missed.is_none());
        let Some(assignment) = unknown.and_then(|partition| partition.assignment.as_ref()) else { return };
        let MissedDeletions { offset, behind_ms, kept_ms, .. } = missed;
        tracing::warn!(
            topic = %mirror.topic,
            partition,
            offset,
            behind_ms,
            "keys that are deleted at the source may stay in the mirror: it was behind by more than the source topic's \
             delete.retention.ms={kept_ms}"
        );
        metrics::counter!("lockstep_missed_deletions_total").increment(1);
        let (mirror, assignment_epoch) = (mirror.clone(), assignment.epoch);
        let action = Action::MissDeletions { mirror, partition, assignment_epoch, missed };
        // Refused once the partition is another's, or while a member of the fleet is too old: what was said above stays.
        let _ = self.catalog.submit_until_taken(action).await;
    }
}

/// Since when it may hold records: as far back as is known.
fn begun_ms(mirror: &MirrorTopic) -> i64 {
    mirror.history.front().map_or(mirror.status_since_ms, |first| first.at_ms.min(mirror.status_since_ms))
}

/// A deletion is missed only where the mirror had the key's record for longer than the tombstone was kept.
fn missed(gap: LateGap, begun_ms: i64, source: &Configs) -> Option<MissedDeletions> {
    let value = |key: &str| source.get(key).map(|config| config.value.as_str());
    let is_compacted = value(KEYS[0]).is_some_and(|policy| policy.contains("compact"));
    let kept_ms: i64 = value(KEYS[1])?.parse().ok().filter(|_| is_compacted)?;
    let behind_ms = gap.at_ms.saturating_sub(gap.after_ms.max(begun_ms));
    (behind_ms > kept_ms).then_some(MissedDeletions {
        offset: gap.offset,
        behind_ms,
        kept_ms,
        at_ms: gap.at_ms,
    })
}

#[cfg(test)]
mod tests {
    use kafka::topics::ConfigValue;

    use super::*;

    fn configs(policy: &str) -> Configs {
        let value =
            |value: &str| ConfigValue { value: value.to_owned(), source: kafka::topics::ConfigSource::Topic };
        KEYS.into_iter().map(str::to_owned).zip([value(policy), value("100")]).collect()
    }

    #[test]
    fn what_was_written_longer_ago_than_tombstones_are_kept_may_have_been_one() {
        let gap = |after_ms| LateGap { offset: 7, after_ms, at_ms: 1_000 };
        let behind =
            |gap, begun_ms, policy| missed(gap, begun_ms, &configs(policy)).map(|missed| missed.behind_ms);
        assert_eq!(behind(gap(899), 0, "compact"), Some(101));
        assert_eq!(behind(gap(899), 0, "compact,delete"), Some(101));
        assert_eq!(behind(gap(900), 0, "compact"), None, "the tombstone would still be there");
        assert_eq!(behind(gap(0), 899, "compact"), Some(101));
        assert_eq!(behind(gap(0), 900, "compact"), None, "the mirror is younger than that");
        assert_eq!(behind(gap(0), 0, "delete"), None);
    }
}
