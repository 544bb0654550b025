//! Decides when Lockstep removes its positions in the topics that a living group no longer reads at the source (ADR 9).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use catalog::Link;
use tokio::time::Instant;

use crate::plan::Positions;

/// The source must lack the offsets for this long. A deleted topic's mirror is retired sooner, and its copy keeps them.
const WAIT: Duration = Duration::from_secs(30);

/// If this many groups lose offsets within [`WAIT`], the source may be damaged, so the destination keeps them.
const MASS_LOSS_GROUPS: usize = 10;

/// The losses by group and mirror topic.
#[derive(Default)]
pub struct Removals(BTreeMap<(String, Arc<str>), Loss>);

#[derive(Clone, Copy)]
struct Loss {
    found_at: Instant,
    /// It is `None` for a part of a mass loss.
    due_at: Option<Instant>,
}

impl Removals {
    /// Returns those of the `obsolete` positions that are to be removed now. `listed` is a complete read of the source.
    pub fn take_due(
        &mut self,
        link: &Link,
        obsolete: &Positions,
        listed: &Positions,
        now: Instant,
    ) -> Positions {
        self.follow(obsolete, now);
        let mut due = Positions::new();
        for ((group, topic), loss) in &mut self.0 {
            let Some((mirror, at_source)) = link.mirrors.get(topic).zip(listed.get(group)) else { continue };
            let reads_only_others =
                !at_source.is_empty() && at_source.keys().all(|at| at.topic != mirror.source_topic);
            if reads_only_others
                && mirror.first_failure().is_none()
                && loss.due_at.is_some_and(|at| at <= now)
            {
                loss.due_at = Some(now + WAIT);
                let in_topic = obsolete[group].iter().filter(|(at, _)| at.topic == *topic);
                due.entry(group.clone())
                    .or_default()
                    .extend(in_topic.map(|(at, found)| (at.clone(), found.clone())));
            }
        }
        due
    }

    fn follow(&mut self, obsolete: &Positions, now: Instant) {
        let before = std::mem::take(&mut self.0);
        let is_recent = |loss: &Loss| now - loss.found_at < WAIT;
        let mut recent_groups = BTreeSet::new();
        for (group, offsets) in obsolete {
            for at in offsets.keys() {
                let key = (group.clone(), at.topic.clone());
                let loss =
                    before.get(&key).copied().unwrap_or(Loss { found_at: now, due_at: Some(now + WAIT) });
                if is_recent(&loss) {
                    recent_groups.insert(group);
                }
                self.0.insert(key, loss);
            }
        }
        if recent_groups.len() >= MASS_LOSS_GROUPS {
            self.0.values_mut().filter(|loss| is_recent(loss)).for_each(|loss| loss.due_at = None);
        }
    }
}
