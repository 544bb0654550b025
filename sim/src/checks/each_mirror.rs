//! Checks a run in which topics change their roles again and again. The invariants of a mirror assume that it is at
//! south and that its name is never reused. Each mirror therefore gets its own invariants and models for as long as it
//! exists, and they see a catalog in which it is the only mirror and is at south.

use std::collections::BTreeMap;
use std::sync::Arc;

use catalog::{Link, MirrorKey, MirrorStatus, MirrorTopic};
use consensus::Applied;

use crate::checks::checker::{Checker, ClusterLogs, Observation};
use crate::checks::invariants;
use crate::env::clusters::{DESTINATION, SOURCE};
use crate::model::mirrors::MirrorModels;
use crate::model::source_history::SourceHistory;

#[derive(Default)]
pub struct EachMirror {
    index: u64,
    mirrors: BTreeMap<MirrorKey, CheckedMirror>,
}

struct CheckedMirror {
    mirror: Arc<MirrorTopic>,
    is_at_north: bool,
    checker: Checker,
    models: MirrorModels,
    history: SourceHistory,
}

impl EachMirror {
    /// # Errors
    /// Names a violated invariant and its mirror.
    pub fn check(&mut self, applied: &Applied, logs: &ClusterLogs<'_>) -> Result<(), String> {
        if std::mem::replace(&mut self.index, applied.index) != applied.index {
            self.record_catalog(applied);
        }
        self.mirrors.values_mut().try_for_each(|mirror| mirror.check(logs))
    }

    fn record_catalog(&mut self, applied: &Applied) {
        // A revert puts a new mirror in the place of a stopped one.
        self.mirrors.retain(|key, checked| {
            applied.catalog.mirror(key).is_some_and(|now| now.producer == checked.mirror.producer)
        });
        for link in applied.catalog.links.values() {
            // A former source holds its own records until it is set up as a mirror.
            for mirror in link.mirrors_with_source().filter(|mirror| mirror.producer.is_some()) {
                let checked = self.mirrors.entry(link.key(&mirror.name));
                let checked = checked.or_insert_with(|| CheckedMirror::new(link, mirror));
                let alone = alone_at_south(applied, link, mirror);
                checked.mirror = mirror.clone();
                checked.models.record_catalog(&alone, &DESTINATION);
                checked.checker.observe(Observation::Applied(&alone));
                checked.checker.observe(Observation::Owners(&alone, &Default::default()));
            }
        }
    }
}

impl CheckedMirror {
    fn new(link: &Link, mirror: &Arc<MirrorTopic>) -> Self {
        let is_reversed = mirror.existing_topic().is_some();
        Self {
            mirror: mirror.clone(),
            is_at_north: *link.destination == *SOURCE.name,
            checker: Checker::new(invariants::of_one_mirror(is_reversed)),
            models: MirrorModels::default(),
            history: SourceHistory::default(),
        }
    }

    fn check(&mut self, logs: &ClusterLogs<'_>) -> Result<(), String> {
        let Self { mirror, is_at_north, checker, models, history } = self;
        let (source, destination, at) = match is_at_north {
            true => (logs.destination, logs.source, SOURCE.name),
            false => (logs.source, logs.destination, DESTINATION.name),
        };
        // After the stop, a restore may replace the source topic.
        let has_source = source
            .topic(&mirror.source_topic)
            .is_some_and(|topic| mirror.source_topic_id.may_match(topic.id.as_bytes()));
        if has_source && mirror.status != MirrorStatus::Stopped {
            history.update(source, |topic| *topic == *mirror.source_topic);
        }
        models.find_fences(destination);
        checker.observe(Observation::Logs(&ClusterLogs {
            source,
            destination,
            mirrors: models,
            history,
            ..*logs
        }));
        checker.violation().map_or(Ok(()), |why| Err(format!("{why} (the mirror {} at {at})", mirror.name)))
    }
}

fn alone_at_south(applied: &Applied, link: &Link, mirror: &Arc<MirrorTopic>) -> Applied {
    let mirrors = [(mirror.name.clone(), mirror.clone())].into_iter().collect();
    let link = Link { destination: DESTINATION.name.into(), mirrors, ..link.clone() };
    let mut alone = applied.clone();
    alone.catalog.links = [(link.id.clone(), Arc::new(link))].into_iter().collect();
    alone
}
