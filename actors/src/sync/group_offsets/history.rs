//! The task `PositionHistory` stores the source's positions once a minute, and records an event when a group jumps
//! (ADR 38). It takes the positions from the offset sync.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use api_model::text::{self, counted};
use catalog::{Action, Catalog, Link, LinkId};
use consensus::Applied;
use data_path::clusters::recovery_store::{StoreError, positions};
use data_path::status::problem::{Problem, ProblemKind};
use kafka::Client;
use offset_rules::history::{Jump, Snapshot};
use settings::start_offset::StartOffsetSpec;
use tokio::time::Instant;

use super::stops::affected::members;
use crate::sync::context::LinkContext;
use crate::sync::runner::{LinkTask, Schedule};
use crate::sync::side::Side;

const INTERVAL: Duration = Duration::from_secs(5);
const SAMPLE_INTERVAL: Duration = Duration::from_secs(60);
const FULL_SAMPLE_INTERVAL: Duration = Duration::from_secs(3_600);
/// A group that keeps moving in the same way does so by design, and gets no event until it has stopped for this long.
const HABIT_ENDS_AFTER: Duration = Duration::from_secs(600);
/// This many moves back in a row are no habit yet, because a rescue and a second attempt move a group too.
const MOVES_BACK_REPORTED: u32 = 4;
/// The offset sync sees the commits of a rescue within this time after its end.
const RESCUE_SEEN_WITHIN_MS: i64 = 15_000;
/// The limit for the events of one round. A reset of all groups must not displace the fleet's other events.
const EVENTS_MAX: usize = 20;

/// Returns true if the link stores the positions of its groups.
pub fn is_kept(link: &Link) -> bool {
    link.keeps_record() && link.deletion_delay_ms() > 0
}

/// Returns the last stored positions up to that time, or `None` if the history does not reach back so far.
///
/// # Errors
/// Fails if the history cannot be read.
pub async fn read(destination: &Client, link: &LinkId, at_ms: i64) -> Result<Option<Snapshot>, StoreError> {
    let mut snapshot = Snapshot::default();
    let is_found = positions::read_until(destination, link, at_ms, |sample| snapshot.add(sample)).await?;
    Ok(is_found.then_some(snapshot))
}

#[derive(Default)]
pub(crate) struct PositionHistory {
    previous: Option<Arc<Snapshot>>,
    /// What the history has, and the time of its last full sample.
    stored: Option<(Arc<Snapshot>, Instant)>,
    tried_at: Option<Instant>,
    problem: Option<Problem>,
    /// The time of each group's last move like a reset and the number of such moves, by its id and whether it moved back.
    habits: BTreeMap<(String, bool), (Instant, u32)>,
}

impl LinkTask for PositionHistory {
    const NAME: &'static str = "PositionHistory";
    const IS_LISTED: bool = false;

    fn schedule(&mut self, context: &LinkContext, _: &Catalog, link: &Link) -> Schedule {
        if context.manages(link) && link.deletion_delay_ms() > 0 && !link.mirrors.is_empty() {
            return Schedule::Every(INTERVAL);
        }
        *self = Self::default();
        Schedule::Off
    }

    async fn round(&mut self, context: &LinkContext, _: &Applied, link: &Arc<Link>) -> Vec<Problem> {
        let Some(now) = context.locks.source_positions.lock().clone() else { return Vec::new() };
        if let Some(before) = self.previous.replace(now.clone()) {
            let jumps = self.news(context, link, now.jumps_since(&before)).await;
            if !jumps.is_empty() {
                // The event names this time, so the history gets an exact sample for it.
                let is_stored = self.store(context, link, &before).await;
                let is_near_rescue = link.rescue.as_ref().is_some_and(|rescue| {
                    rescue.ended_at_ms.is_none_or(|at_ms| before.at_ms < at_ms + RESCUE_SEEN_WITHIN_MS)
                });
                // To undo the move of a rescue would skip the rescued records again.
                let text = |jump| match is_near_rescue {
                    true => format!("{} around a rescue", describe(link, jump, None)).into(),
                    false => describe(link, jump, is_stored.then_some(before.at_ms)),
                };
                let jumps = jumps.iter().map(text).collect();
                if let Err(error) =
                    context.catalog.submit(Action::RecordJumps { link: link.id.clone(), jumps }).await
                {
                    tracing::warn!(link = %link.name, %error, "cannot record that a group has jumped");
                }
                self.tried_at = None;
            }
        }
        if self.tried_at.is_none_or(|at| at.elapsed() >= SAMPLE_INTERVAL) {
            self.store(context, link, &now).await;
        }
        Vec::from_iter(self.problem.clone())
    }
}

impl PositionHistory {
    /// Returns the jumps that deserve an event. A member's commit is no reset, so a move forward needs an empty group.
    async fn news(&mut self, context: &LinkContext, link: &Link, mut jumps: Vec<Jump>) -> Vec<Jump> {
        self.habits.retain(|_, (at, _)| at.elapsed() < HABIT_ENDS_AFTER);
        jumps.retain(|jump| {
            let is_back = jump.offsets < 0;
            let habit = self.habits.entry((jump.group.clone(), is_back)).or_insert((Instant::now(), 0));
            *habit = (Instant::now(), habit.1.saturating_add(1));
            if is_back { habit.1 <= MOVES_BACK_REPORTED } else { habit.1 == 1 || jump.follows_consumer }
        });
        if jumps.iter().any(|jump| jump.offsets > 0)
            && let Ok((_, active)) = members(Side::Source, context.clusters.group_source()).await
        {
            jumps.retain(|jump| jump.offsets < 0 || !active.contains_key(id_at_source(link, &jump.group)));
        }
        jumps.truncate(EVENTS_MAX);
        jumps
    }

    /// Returns true if the history has the snapshot.
    async fn store(&mut self, context: &LinkContext, link: &Link, snapshot: &Arc<Snapshot>) -> bool {
        let recent = self.stored.clone().filter(|(_, full_at)| full_at.elapsed() < FULL_SAMPLE_INTERVAL);
        let parts = match &recent {
            _ if !is_kept(link) => return false,
            Some((stored, _)) if stored.at_ms > snapshot.at_ms => return false,
            Some((stored, _)) => snapshot.changes_since(stored),
            None => snapshot.changes_since(&Snapshot::default()),
        };
        if parts.is_empty() {
            return recent.is_some();
        }
        self.tried_at = Some(Instant::now());
        let kept_from_ms = recent.is_none().then(|| snapshot.at_ms - link.deletion_delay_ms());
        let gate = context.permit(|_, link| is_kept(link));
        let result =
            positions::append(context.clusters.destination(), &link.id, &parts, kept_from_ms, gate).await;
        // A part may have arrived, so the next sample is a full one.
        self.stored = result
            .is_ok()
            .then(|| (snapshot.clone(), recent.map_or_else(Instant::now, |(_, full_at)| full_at)));
        self.problem = result.err().map(|error| {
            Problem::of_link(
                ProblemKind::Remark,
                format!("the earlier positions for a rescue are not stored: {error}"),
            )
        });
        self.stored.is_some()
    }
}

fn id_at_source<'a>(link: &Link, group: &'a str) -> &'a str {
    group.strip_prefix(Link::group_prefix(&link.configs)).unwrap_or(group)
}

fn describe(link: &Link, Jump { group, topic, offsets, .. }: &Jump, stored_at_ms: Option<i64>) -> Arc<str> {
    let group = id_at_source(link, group);
    let direction = if *offsets < 0 { "back" } else { "forward" };
    let mut text = format!(
        "group '{}' moved {direction} by {} in topic '{topic}'",
        group.escape_debug(),
        counted(offsets.abs(), "offset")
    );
    if let Some(time_ms) = stored_at_ms {
        let flags =
            text::flag("groups", group) + &text::flag("at", &StartOffsetSpec::At { time_ms }.to_string());
        text.push_str(&format!("; to undo that, run: {}", text::lockstep("link rescue", &link.name, &flags)));
    }
    text.into()
}
