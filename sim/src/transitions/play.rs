//! One mirror on its way to a transition and through it: what the operator asks for next, and what the destination refuses
//! meanwhile. It goes by the catalog alone, so whatever a fault has swallowed is asked for again.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use catalog::fail_back::Way;
use catalog::{Catalog, MirrorStatus, MirrorTopic, NodeId};
use kafka_protocol::messages::ApiKey;

use super::steps::LASTS;
use super::{Event, NODES, Transition, WRITTEN_BY};
use crate::clusters::{DESTINATION, SOURCE};
use crate::requests::Request;
use crate::round_trip::{self, TOPIC, link};
use crate::states;

/// In each status that somebody has to lead it out of.
const STAYS: Duration = Duration::from_secs(1);
/// What the new status sets off has begun by then, and is over unless it is a transition of its own.
const SETTLES: Duration = Duration::from_millis(500);

/// A kind of request, and the error code that all of them get.
pub type Refusal = (ApiKey, i16);
/// COORDINATOR_LOAD_IN_PROGRESS keeps a set-up from finishing.
const HOLDS_SET_UP: Refusal = (ApiKey::InitProducerId, 14);
/// REQUEST_TIMED_OUT keeps a stop from finishing. Every stop resets the held configs, whether or not it needs a fence.
const HOLDS_STOP: Refusal = (ApiKey::IncrementalAlterConfigs, 7);
/// INVALID_CONFIG.
const FAILS_SET_UP: Refusal = (ApiKey::CreateTopics, 40);
/// UNSUPPORTED_FOR_MESSAGE_FORMAT.
const FAILS_PARTITIONS: Refusal = (ApiKey::Produce, 43);

/// Cheap to clone.
#[derive(Clone)]
pub struct Play(Arc<Mutex<State>>);

struct State {
    transition: Transition,
    /// Still to happen.
    events: VecDeque<Event>,
    /// Before the first of them; None until the mirror is there.
    row: Option<&'static str>,
    /// When the first of them may; after the last, when all has settled.
    due: Duration,
    now: Duration,
    /// Its source is to come back, and hasn't.
    is_away: bool,
}

impl Play {
    pub fn of(transition: Transition) -> Self {
        let (events, now) = (transition.way().into(), Duration::ZERO);
        Self(Arc::new(Mutex::new(State { transition, events, row: None, due: now, now, is_away: false })))
    }

    /// At the furthest catalog.
    ///
    /// # Errors
    /// The transition has begun or ended elsewhere than the table says, and no fault excuses that.
    pub fn look(&self, catalog: &Catalog, now: Duration, is_struck: bool) -> Result<(), String> {
        let mut state = self.state();
        state.now = now;
        let row = away(catalog).map(states::row);
        let Some(&event) = state.events.front() else {
            state.is_away = state.transition.event().brings_back() && !is_home(catalog);
            // Up to its fence a reversal is a promotion.
            if state.is_away && [states::FENCED, "STOPPED"].contains(&state.transition.0.status) {
                state.due = now + SETTLES;
            }
            return Ok(());
        };
        let has_happened = match event.brings_back() {
            true => is_coming_back(catalog),
            false => row != state.row,
        };
        if !has_happened {
            return Ok(());
        }
        let before = std::mem::replace(&mut state.row, row);
        if before.is_some() {
            tracing::info!("transition: {event:?}: {}", row.unwrap_or(states::GONE));
            state.events.pop_front();
        }
        state.due = match state.events.front() {
            None => now + SETTLES,
            Some(next) if next.is_own() || *next == Event::SetUpFailed => now,
            Some(next) if next.brings_back() => WRITTEN_BY.max(now + STAYS),
            Some(_) => now + STAYS,
        };
        let (cell, after) = (state.transition.0, row.unwrap_or(states::GONE));
        match is_struck || !state.events.is_empty() || (before, after) == (Some(cell.status), cell.written) {
            true => Ok(()),
            false => Err(format!("{} led from {before:?} to {after}", state.transition)),
        }
    }

    /// The transition itself is under way, or what it has set off.
    pub fn is_under_way(&self) -> bool {
        let state = self.state();
        match state.events.len() {
            0 => state.now < state.due,
            1 => state.next().is_some(),
            _ => false,
        }
    }

    /// And so is a fault at its last step: until then the mirror is left as the transition has left it.
    pub fn is_over(&self) -> bool {
        let state = self.state();
        state.events.is_empty() && !state.is_away && state.now >= state.due + LASTS
    }

    /// At the destination, for now.
    pub fn refusal(&self) -> Option<Refusal> {
        let state = self.state();
        let cell = state.transition.0;
        let passes_by_itself = ["PENDING_MIRROR", states::FENCED, states::FAILED_OVER].contains(&cell.status);
        match state.next() {
            Some(Event::SetUpFailed) => Some(FAILS_SET_UP),
            Some(Event::Failed) => Some(FAILS_PARTITIONS),
            _ if !passes_by_itself || state.transition.event().is_own() => None,
            _ if !(1..=2).contains(&state.events.len()) => None,
            _ if cell.status == "PENDING_MIRROR" => Some(HOLDS_SET_UP),
            _ => Some(HOLDS_STOP),
        }
    }

    /// Of the operator, by the catalog that it finds.
    pub fn wish(&self, catalog: &Catalog) -> Option<Request> {
        let state = self.state();
        let (there, back) = (link(catalog, &SOURCE, &DESTINATION)?, link(catalog, &DESTINATION, &SOURCE));
        if back.is_none() && state.transition.event().brings_back() {
            return Some(Request::create_link(&DESTINATION, &SOURCE, &BTreeMap::new(), false));
        }
        let name = round_trip::away();
        if state.row.is_none() && !state.events.is_empty() {
            let is_complete = catalog.nodes.len() as u64 == NODES;
            return is_complete.then(|| Request::create_mirror(there, &name, TOPIC, None));
        }
        Some(match state.next()? {
            Event::Ready | Event::Failed | Event::SetUpFailed | Event::CaughtUp | Event::Fenced => {
                return None;
            }
            Event::Pause => Request::pause(there, &name),
            Event::Resume => Request::resume(there, &name),
            Event::Promote => Request::promote(there, &[&name]),
            Event::Cancel => Request::cancel_promotion(there, &[&name]),
            Event::FailOver => Request::fail_over(there, &[&name]),
            // A topic that stays is fenced; one of a mirror that has failed is of no use.
            Event::Delete => Request::delete_mirror(there, &name, state.row == Some("FAILED")),
            Event::Abandon => Request::abandon(there, &name),
            Event::Reverse => Request::bring_back((there, &name), (back?, TOPIC), Way::Reverse, false),
            Event::Restore => Request::bring_back((there, &name), (back?, TOPIC), Way::Restore, false),
        })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    /// If it is time for it.
    fn next(&self) -> Option<Event> {
        self.events.front().copied().filter(|_| self.row.is_some() && self.now >= self.due)
    }
}

/// Who sees to the mirror; or to its source, once that is to come back.
pub fn owner(catalog: &Catalog) -> Option<NodeId> {
    Some(home(catalog).or(away(catalog))?.first_assignment()?.node)
}

/// Of both topics, in words: no fault may change how they end.
pub fn outcome(catalog: &Catalog) -> String {
    let [away, home] = [away(catalog), home(catalog)].map(|mirror| mirror.map_or("no mirror", states::row));
    format!("{away} at {}, {home} at {}", DESTINATION.name, SOURCE.name)
}

fn away(catalog: &Catalog) -> Option<&MirrorTopic> {
    link(catalog, &SOURCE, &DESTINATION)?.mirrors.get(&*round_trip::away()).map(Arc::as_ref)
}

fn home(catalog: &Catalog) -> Option<&MirrorTopic> {
    link(catalog, &DESTINATION, &SOURCE)?.mirrors.get(TOPIC).map(Arc::as_ref)
}

fn is_coming_back(catalog: &Catalog) -> bool {
    let stop = away(catalog).and_then(|mirror| mirror.stop.as_ref());
    home(catalog).is_some() || stop.is_some_and(|stop| stop.reversal.is_some())
}

fn is_home(catalog: &Catalog) -> bool {
    home(catalog).is_some_and(|mirror| mirror.status == MirrorStatus::Active)
}
