//! Schedules the rounds of the offset sync, and publishes their results.

use std::sync::Arc;
use std::time::Duration;

use catalog::{Catalog, Link, MirrorStatus, MirrorTopic};
use consensus::Applied;
use data_path::config::link_size::LinkSize;
use data_path::status::group_states::GroupStates;
use data_path::status::problem::{Problem, ProblemKind, Subject};
use data_path::status::readings::{Check, Reading};
use offset_rules::revert;
use offset_rules::settings::OffsetSettings;
use settings::link_keys::OFFSET_SYNC_MS;
use tokio::time::Instant;

use super::back::BackSync;
use super::cache::GroupCache;
use super::maintenance::{self, Maintenance, RoundLock};
use super::opposite::OppositeWatch;
use super::round::{RoundOutcome, round};
use super::stop_record::StopRecord;
use super::unsynced::UnsyncedWatch;
use crate::sync::context::LinkContext;
use crate::sync::group_offsets::findings::{self, Findings};
use crate::sync::group_offsets::requests::scan::GroupScan;
use crate::sync::group_offsets::{OffsetSyncContext, TASK, record_risks};
use crate::sync::runner::{self, LinkTask, Schedule};
use crate::sync::{is_synced_by, problems};

/// The longest interval between rounds during a promotion. A promotion relies on the result of the latest
/// round, so a round must fall within its quiet period. It also applies to ordered offsets, which a later round releases.
const FREQUENT_INTERVAL: Duration = Duration::from_secs(5);

/// Slow rounds start no closer together than this, unless the interval is shorter. That makes 80 rounds a minute.
const HURRIED_PERIOD_MIN: Duration = Duration::from_millis(750);

/// The longest period that a link gets for its size. Ordered offsets can wait for the next round, which then has 3 s
/// left before the wait is reported.
const LARGE_PERIOD_MAX: Duration = Duration::from_secs(4);

/// A link is in a bulk set-up if this many mirrors become ready between two rounds.
const BULK_MIRRORS_MIN: usize = 100;
/// A round then reads the metadata and log ends of all mirrors. This period leaves most of the CPU to the set-up.
const BULK_PERIOD_PER_MIRROR: Duration = Duration::from_micros(500);

/// The interval between attempts to clear the risks of a sync that was turned off.
const CLEAN_UP_INTERVAL: Duration = Duration::from_secs(1);

/// Runs the sync and its companions until the future is dropped.
pub(crate) async fn run(context: LinkContext) {
    let lock = RoundLock::default();
    let sync = OffsetSync { lock: lock.clone(), state: None };
    tokio::join!(
        Box::pin(runner::run(context.clone(), sync)),
        Box::pin(runner::run(context.clone(), Maintenance::new(lock))),
        Box::pin(runner::run(context.clone(), StopRecord)),
        Box::pin(runner::run(context, UnsyncedWatch::default())),
    );
}

struct OffsetSync {
    lock: RoundLock,
    /// `None` until the first round after the sync was turned on.
    state: Option<State>,
}

struct State {
    settings: OffsetSettings,
    /// The duration of the last round.
    took: Duration,
    /// The number of the link's mirrors that were set up when the last round began.
    ready_mirrors: Option<usize>,
    period_min: Duration,
    /// The number of mirrors that the last round has synced, and that this node still syncs.
    synced_mirrors: usize,
    cache: GroupCache,
    back: BackSync,
    opposite: OppositeWatch,
}

impl LinkTask for OffsetSync {
    const NAME: &'static str = TASK;

    fn schedule(&mut self, context: &LinkContext, catalog: &Catalog, link: &Link) -> Schedule {
        let Some(settings) = OffsetSettings::of(&link.configs) else {
            self.state = None;
            context.locks.source_positions.lock().take();
            context.registry.set_group_states(&link.id, GroupStates::default());
            context.locks.group_sync_error().send_replace(None);
            context.locks.share_group_remark.lock().take();
            *context.locks.share_repeats.lock() = Default::default();
            let has_risks = context.manages(link) && !findings::clear_risks(link).is_empty();
            return if has_risks { Schedule::CleanUp(CLEAN_UP_INTERVAL) } else { Schedule::Off };
        };
        match &mut self.state {
            Some(state) if state.settings == settings => {
                let mut period = round_period(effective_interval(settings.interval, link), state.took);
                // A new mirror is not protected until a round has read its groups.
                let synced =
                    link.mirrors.values().filter(|mirror| is_synced_by(link, mirror, context.node)).count();
                state.synced_mirrors = state.synced_mirrors.min(synced);
                if synced > state.synced_mirrors {
                    period = period.min(HURRIED_PERIOD_MIN);
                }
                period = period.max(large_link_period(state.cache.slowdown));
                if state.cache.slowdown > 1 && synced > 0 && has_set_ups_or_stops(link) {
                    period = period.max(runner::rest_after(state.took));
                }
                // The groups of reverted topics have no offset until a round has run.
                if catalog.is_finishing_revert(link) {
                    period = period.min(HURRIED_PERIOD_MIN);
                }
                Schedule::Every(period.max(state.period_min))
            }
            _ => {
                context.registry.readings.withdraw(&link.id, Check::Offsets);
                Schedule::Now
            }
        }
    }

    async fn round(&mut self, link_context: &LinkContext, _: &Applied, _: &Arc<Link>) -> Vec<Problem> {
        let _in_round = self.lock.clone().lock_owned().await;
        // The lock may have waited for a save, so the round reads the catalog again.
        let context = OffsetSyncContext::of_round(link_context);
        let Some(link) = context.applied.catalog.links.get(&context.link) else { return Vec::new() };
        let settings = OffsetSettings::of(&link.configs);
        if settings.as_ref().is_none_or(|settings| settings.filters.is_empty()) {
            record_risks(link_context, findings::clear_risks(link)).await;
        }
        let Some(settings) = settings else { return Vec::new() };
        let state = State::following(self.state.take(), settings);
        let state = self.state.insert(state);
        let ready = link.mirrors.values().filter(|mirror| mirror.producer.is_some()).count();
        state.period_min = set_up_period(state.ready_mirrors.replace(ready), ready);
        state.cache.slowdown = LinkSize::of(link).slowdown(link, OFFSET_SYNC_MS.name);
        let begun = Instant::now();
        let RoundOutcome { found, blocker } = state.both_directions(link_context, &context, link).await;
        state.took = begun.elapsed();

        let reading = state.cache.oldest_read(begun).map(|at| Reading::new(at, state.settings.interval));
        let Findings { problems, states, risks, .. } = found;
        context.locks.group_sync_error().send_replace(blocker);
        link_context.registry.set_group_states(&link.id, states);
        record_risks(link_context, risks).await;
        // A round without a lease has committed nothing.
        if context.clusters.lease().current_generation().is_some() {
            state.synced_mirrors = publish(link_context, link, reading, &problems);
        }
        if context.locks.commit_ledger().has_urgent_update() {
            maintenance::save(link_context).await;
        }
        problems::merge(problems)
    }
}

impl State {
    /// Returns the state for the next round. After a change of the settings, that round reads everything.
    fn following(earlier: Option<Self>, settings: OffsetSettings) -> Self {
        let mut cache = match earlier {
            Some(state) if state.settings == settings => return state,
            Some(state) => state.cache,
            None => GroupCache::default(),
        };
        cache.scan = GroupScan::default();
        cache.strays.restart();
        cache.invalidate();
        Self {
            settings,
            took: Duration::ZERO,
            ready_mirrors: None,
            period_min: Duration::ZERO,
            synced_mirrors: 0,
            cache,
            back: BackSync::default(),
            opposite: OppositeWatch::default(),
        }
    }

    /// Runs one round for this node's mirrors. Positions are synced back first, so that the round finds them at the
    /// source. An error in that direction does not delay a promotion.
    async fn both_directions(
        &mut self,
        link_context: &LinkContext,
        context: &OffsetSyncContext,
        link: &Link,
    ) -> RoundOutcome {
        let settings = &self.settings;
        let owned = link.mirrors.values().filter(|mirror| is_synced_by(link, mirror, link_context.node));
        let mirrors: Vec<Arc<MirrorTopic>> = owned.cloned().collect();
        context.locks.commit_ledger().open(&mirrors);
        let sent_back = self.back.run(context, (link, settings), &mirrors).await;
        let RoundOutcome { mut found, blocker } = round(context, &mirrors, settings, &mut self.cache).await;
        if sent_back.is_complete() && found.errors().all(spares_other_topics) {
            let failed = problems::by_topic(&found.problems);
            for mirror in mirrors.iter().filter(|mirror| !failed.contains_key(&mirror.name)) {
                context.locks.commit_ledger().set_watched(&mirror.name);
            }
        }
        found.merge(sent_back);
        found.risks.extend(revert::end_risks(link, |group| settings.at_source(group).is_none()));
        if !link.is_paused() && link_context.manages(link) {
            self.opposite.run(context, (link, settings), self.cache.slowdown, &mut found).await;
        }
        RoundOutcome { found, blocker }
    }
}

fn spares_other_topics(error: &Problem) -> bool {
    error.kind == ProblemKind::GroupInUse || matches!(error.subject, Subject::Topic(_))
}

/// Gives the reading to the round's mirrors that no error concerns. Returns the number of all its mirrors.
fn publish(context: &LinkContext, link: &Link, reading: Option<Reading>, found: &[Problem]) -> usize {
    let is_read = found.iter().filter(|problem| problem.is_error()).all(spares_other_topics);
    let failed = problems::by_topic(found);
    let mut readings = Vec::new();
    for mirror in link.mirrors.values().filter(|mirror| is_synced_by(link, mirror, context.node)) {
        let is_covered = is_read && !failed.contains_key(&mirror.name);
        readings.push((&mirror.name, if is_covered { reading } else { None }));
    }
    let count = readings.len();
    context.registry.readings.set_mirrors(&link.id, Check::Offsets, readings);
    count
}

/// Returns the time from the start of one round to the start of the next.
///
/// An offset that changes just after a round starts must be synced by the end of the next round, within
/// `every`. A quarter of `every` is held in reserve, because a round takes longer when many offsets have
/// changed. The result is at least half of `every`, however long the rounds take.
fn round_period(every: Duration, took: Duration) -> Duration {
    every.saturating_sub(took + every / 4).max(every / 2).max(HURRIED_PERIOD_MIN.min(every * 3 / 4))
}

/// Returns the shortest period for a link with these numbers of ready mirrors in its last two rounds.
fn set_up_period(before: Option<usize>, now: usize) -> Duration {
    match before {
        Some(before) if now >= before + BULK_MIRRORS_MIN => {
            (BULK_PERIOD_PER_MIRROR * now as u32).min(FREQUENT_INTERVAL)
        }
        _ => Duration::ZERO,
    }
}

/// Returns the shortest period that the link's size allows.
fn large_link_period(slowdown: u32) -> Duration {
    if slowdown > 1 { (HURRIED_PERIOD_MIN * slowdown).min(LARGE_PERIOD_MAX) } else { Duration::ZERO }
}

fn has_set_ups_or_stops(link: &Link) -> bool {
    let is_changing = |status| matches!(status, MirrorStatus::PendingMirror | MirrorStatus::PendingStopped);
    link.mirrors.values().any(|mirror| is_changing(mirror.status))
}

fn effective_interval(wanted: Duration, link: &Link) -> Duration {
    let is_promoting = || link.mirrors.values().any(|mirror| mirror.status == MirrorStatus::PendingStopped);
    if wanted > FREQUENT_INTERVAL && (link.orders_offsets() || is_promoting()) {
        FREQUENT_INTERVAL
    } else {
        wanted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rounds_come_sooner_while_a_mirror_is_promoted() {
        let (second, hour) = (Duration::from_secs(1), Duration::from_secs(3_600));
        let mut link = data_path::support::fixture::link(&[("orders", vec![])]);
        assert_eq!(effective_interval(hour, &link), hour);
        link.mirrors
            .values_mut()
            .for_each(|mirror| Arc::make_mut(mirror).status = MirrorStatus::PendingStopped);
        assert_eq!(
            [effective_interval(second, &link), effective_interval(hour, &link)],
            [second, FREQUENT_INTERVAL]
        );
    }

    #[test]
    fn only_a_bulk_set_up_delays_the_rounds_of_a_large_link() {
        let seconds = [None, Some(20_000), Some(19_990), Some(19_000)]
            .map(|before| set_up_period(before, 20_000).as_secs());
        assert_eq!(seconds, [0, 0, 0, 5]);
        assert!(set_up_period(Some(0), 1_500) <= HURRIED_PERIOD_MIN);
    }

    #[test]
    fn the_period_of_a_large_link_is_bounded() {
        assert_eq!([1, 2, 8].map(|slowdown| large_link_period(slowdown).as_millis()), [0, 1_500, 4_000]);
    }

    #[test]
    fn rounds_begin_early_enough_to_end_in_time() {
        let ms = Duration::from_millis;
        assert_eq!(
            [0, 2_000, 9_000].map(|took| round_period(ms(10_000), ms(took))),
            [7_500, 5_500, 5_000].map(ms)
        );
        assert_eq!([1_000, 100].map(|every| round_period(ms(every), ms(900))), [750, 75].map(ms));
    }
}
