//! Looks at partitions that nothing of ours moves: idle ones, which others may write to, and those at rest.

use std::sync::Arc;
use std::time::Duration;

use catalog::MirrorTopic;
use kafka::Metadata;

use super::{LinkState, RunningPartition, Surroundings};
use crate::growth;
use crate::observe::PartitionState;
use crate::partition::topic_partition;
use crate::plan::PartitionKey;
use crate::rest::{self, HeldBack, Resting};
use crate::supervision::Label;
use crate::watch::{self, Round, Watched};

/// What was told of a mirror at rest is unknown again after 15 s.
const REST_EVERY_MAX: Duration = Duration::from_secs(5);
/// A partition that is fetched hears of its source several times a second.
const UNHEARD_MS: i64 = 3_000;

impl LinkState {
    pub(super) fn watch_idle(&mut self) {
        let pause = self.plane.metadata_max_age() / 2;
        if self.watch.as_ref().is_some_and(|round| round.delays_next(pause)) {
            return;
        }
        let watched = |((topic, partition), p): (&PartitionKey, &RunningPartition)| Watched {
            mirror: topic_partition(topic, *partition),
            stats: p.stats.clone(),
            actor: p.actor.clone(),
        };
        let watched = self.partitions.iter().map(watched).collect();
        let label = Label::of_link("IdleCheck", &self.link.name);
        self.watch = Some(Round::begin(label.run_round(watch::run(self.plane.clone(), watched))));
    }

    pub(super) fn look_at_rest(&mut self) {
        let pause = (self.plane.metadata_max_age() / 2).min(REST_EVERY_MAX);
        if self.rest.as_ref().is_some_and(|round| round.delays_next(pause)) {
            return;
        }
        let Surroundings { node, observatory, .. } = &self.surroundings;
        let keys = rest::at_rest(&self.link, *node).into_iter();
        let keys = keys.filter(|key| !self.partitions.contains_key(key));
        let resting = keys.filter_map(|(topic, partition)| {
            let known = self.link.mirrors.get(&topic)?;
            let stats = observatory.enter(&self.link.key(&topic), known, partition);
            stats.set_state(PartitionState::Stopped, self.plane.now_ms());
            let source = (topic_partition(&known.source_topic, partition), known.source_topic_id);
            let mirror = (topic_partition(&topic, partition), known.destination_topic_id);
            let since_ms = stats.stopped_since()?;
            Some(Resting { source, mirror, stats, since_ms })
        });
        let resting: Vec<Resting> = resting.collect();
        let held_back = self.held_back();
        let label = Label::of_link("LagCheck", &self.link.name);
        self.rest = (!resting.is_empty() || !held_back.is_empty())
            .then(|| Round::begin(label.run_round(rest::look(self.plane.clone(), resting, held_back))));
    }

    fn held_back(&self) -> Vec<HeldBack> {
        let since_ms = self.plane.now_ms() - UNHEARD_MS;
        let unheard = self.partitions.iter().filter(|(_, running)| running.stats.is_unheard_since(since_ms));
        let held_back = unheard.filter_map(|((topic, partition), running)| {
            let known = self.link.mirrors.get(topic)?;
            let source = (topic_partition(&known.source_topic, *partition), known.source_topic_id);
            Some(HeldBack { source, stats: running.stats.clone() })
        });
        held_back.collect()
    }

    /// No lag counts the partitions that the source of a mirror at rest has got meanwhile.
    pub(super) fn tell_growth_at_rest(&self, source: &Metadata) {
        let Surroundings { node, observatory, .. } = &self.surroundings;
        let is_paused = |m: &&Arc<MirrorTopic>| rest::may_go_on(m) && !self.link.mirrors_now(m);
        for mirror in self.link.mirrors.values().filter(is_paused) {
            // A promotion says by itself what it waits for.
            if mirror.stop.is_none() && mirror.is_seen_to_by(*node) {
                let told = growth::of(mirror, source).map(|partitions| {
                    format!("to be resumed: its source has {partitions} partitions by now, and its lag leaves the new ones out")
                });
                observatory.set_waiting(&self.link.key(&mirror.name), told);
            }
        }
    }
}
