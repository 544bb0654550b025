//! The loop that sets up the new mirrors of one link on this node (ADR 28).
//!
//! The mirrors that are due form a set, which takes each step together. A mirror with an error leaves its set, and
//! joins a later one. The loop keeps only timers and readings, so another node can start again at any step.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use catalog::{Link, MirrorKey, MirrorStatus, MirrorTopic, NodeId};
use futures_util::StreamExt;
use futures_util::stream::{BoxStream, SelectAll};
use kafka::net::connection::Gate;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::state::{Kind, Next, SetUp};
use super::{SetupError, steps};
use crate::sync::context::LinkContext;

/// The limits of a set. They bound its memory and the size of its requests.
const SET_TOPICS_MAX: usize = 1_000;
const SET_PARTITIONS_MAX: usize = 10_000;
/// No set starts while more topics of its kind are in an attempt, so a request waits behind few others.
const RUNNING_TOPICS_MAX: usize = 1_000;
/// A set also takes the mirrors that are due within this time.
const DUE_WITHIN: Duration = Duration::from_millis(100);

/// The mirrors that a node must set up, by name.
pub(crate) type PendingMirrors = BTreeMap<Arc<str>, Arc<MirrorTopic>>;

pub(crate) fn is_set_up_by(link: &Link, mirror: &MirrorTopic, node: NodeId) -> bool {
    mirror.status == MirrorStatus::PendingMirror
        && mirror.producer.is_none()
        && !mirror.awaits_preparation()
        && mirror.is_managed_by(node)
        && !link.is_paused()
}

/// Returns false if the mirror was resumed, or deleted and created again. A node can miss the state in between.
fn is_same_request(before: &MirrorTopic, now: &MirrorTopic) -> bool {
    before.status_since_ms == now.status_since_ms
        && before.source_topic == now.source_topic
        && before.source_topic_id == now.source_topic_id
        && before.adopted == now.adopted
        && before.preparation == now.preparation
        && before.former_source == now.former_source
}

/// Runs until the sender of `pending` or the future is dropped.
pub(crate) async fn run(context: LinkContext, mut pending: watch::Receiver<Arc<PendingMirrors>>) {
    let mut set_ups = SetUpLoop {
        context: &context,
        known: BTreeMap::new(),
        queues: BTreeMap::new(),
        steps: SelectAll::new(),
    };
    pending.mark_changed();
    loop {
        let due_at = set_ups.queues.values().filter_map(Queue::due_at).min();
        tokio::select! {
            biased;
            changed = pending.changed() => {
                if changed.is_err() {
                    return;
                }
                let mirrors = pending.borrow_and_update().clone();
                set_ups.follow(&mirrors);
            }
            Some(set) = set_ups.steps.next() => set_ups.advance(set),
            () = sleep_until(due_at.unwrap_or_else(Instant::now)), if due_at.is_some() => set_ups.start_sets(),
        }
    }
}

struct SetUpLoop<'a> {
    context: &'a LinkContext,
    known: BTreeMap<Arc<str>, KnownMirror>,
    /// Each kind has its own queue, so that long adoption checks take no place of other mirrors.
    queues: BTreeMap<Kind, Queue>,
    steps: SelectAll<BoxStream<'a, Vec<SetUp>>>,
}

struct KnownMirror {
    mirror: Arc<MirrorTopic>,
    /// Dropping the guard ends the set-up, and withdraws its requests that have not been sent.
    _guard: DropGuard,
}

#[derive(Default)]
struct Queue {
    /// The set-ups by the time of their next attempt.
    waiting: BTreeMap<(Instant, Arc<str>), SetUp>,
    running: usize,
}

impl Queue {
    fn add(&mut self, set_up: SetUp, due_at: Instant) {
        self.waiting.insert((due_at, set_up.key.topic.clone()), set_up);
    }

    fn due_at(&self) -> Option<Instant> {
        if self.running > RUNNING_TOPICS_MAX {
            return None;
        }
        self.waiting.keys().next().map(|(due_at, _)| *due_at)
    }

    fn take_set(&mut self, now: Instant) -> Vec<SetUp> {
        let mut set = Vec::new();
        let mut partitions = 0;
        while set.len() < SET_TOPICS_MAX
            && partitions < SET_PARTITIONS_MAX
            && self.due_at().is_some_and(|due_at| due_at <= now + DUE_WITHIN)
            && let Some((_, set_up)) = self.waiting.pop_first()
        {
            if !set_up.cancellation.is_cancelled() {
                partitions += set_up.mirror.partitions.len();
                set.push(set_up);
            }
        }
        self.running += set.len();
        set
    }
}

impl SetUpLoop<'_> {
    fn follow(&mut self, pending: &PendingMirrors) {
        let context = self.context;
        self.known.retain(|name, known| {
            let is_kept = pending.get(name).is_some_and(|now| is_same_request(&known.mirror, now));
            if !is_kept {
                context.registry.set_waiting(&context.key(name), None);
            }
            is_kept
        });
        let now = Instant::now();
        for (name, mirror) in pending {
            if !self.known.contains_key(name) {
                let token = CancellationToken::new();
                let set_up = SetUp::new(context.key(name), mirror.clone(), token.clone());
                self.queues.entry(Kind::of(mirror)).or_default().add(set_up, now);
                self.known
                    .insert(name.clone(), KnownMirror { mirror: mirror.clone(), _guard: token.drop_guard() });
            }
        }
    }

    fn start_sets(&mut self) {
        let context = self.context;
        let link = context.applied_link();
        let mut due: Vec<SetUp> =
            self.queues.values_mut().flat_map(|queue| queue.take_set(Instant::now())).collect();
        for set_up in &mut due {
            match link.as_ref().and_then(|link| current(link, &set_up.mirror, context.node)) {
                Some(mirror) => set_up.begin_attempt(mirror.clone(), gate(context, mirror)),
                // The supervisor has not seen the change yet.
                None => set_up.next = Next::Retry { after: 2 * DUE_WITHIN },
            }
        }
        self.advance(due);
    }

    /// Sorts the set-ups by their next step, and starts each step once.
    fn advance(&mut self, set_ups: Vec<SetUp>) {
        let now = Instant::now();
        let mut sets: BTreeMap<(Kind, Next), Vec<SetUp>> = BTreeMap::new();
        for mut set_up in set_ups {
            let kind = Kind::of(&set_up.mirror);
            let queue = self.queues.entry(kind).or_default();
            if set_up.cancellation.is_cancelled() {
                queue.running -= 1;
            } else if let Next::Retry { after } = set_up.next {
                if let Some(SetupError::Retriable(wait)) = set_up.error.take() {
                    show_wait(self.context, &set_up.key, wait.to_string());
                }
                queue.running -= 1;
                queue.add(set_up, now + after);
            } else {
                sets.entry((kind, set_up.next)).or_default().push(set_up);
            }
        }
        for ((_, next), set) in sets {
            self.steps.push(steps::start(self.context, next, set));
        }
    }
}

fn show_wait(context: &LinkContext, key: &MirrorKey, text: String) {
    if context.registry.waiting_for(key).as_ref() != Some(&text) {
        tracing::info!(topic = %key.topic, "mirror topic is not ready yet: {text}");
        context.registry.set_waiting(key, Some(text));
    }
}

/// Returns the mirror's current state, if `node` must still set it up.
fn current<'a>(link: &'a Link, requested: &MirrorTopic, node: NodeId) -> Option<&'a Arc<MirrorTopic>> {
    link.mirrors
        .get(&requested.name)
        .filter(|now| is_same_request(requested, now) && is_set_up_by(link, now, node))
}

/// Returns a gate that is open while this node holds its lease and must set up this mirror.
fn gate(context: &LinkContext, requested: &Arc<MirrorTopic>) -> Gate {
    let node = context.node;
    let requested = requested.clone();
    context.permit(move |_, link| current(link, &requested, node).is_some())
}

#[cfg(test)]
mod tests {
    use data_path::support::fixture::{self, HERE, owned_by};

    use super::*;

    #[test]
    fn only_its_manager_sets_up_a_mirror_and_not_while_the_link_is_paused() {
        let mut link = fixture::managed(fixture::link(&[("orders", vec![owned_by(HERE, false)])]));
        let mut mirror = MirrorTopic::clone(&link.mirrors["orders"]);
        mirror.status = MirrorStatus::PendingMirror;
        mirror.producer = None;
        assert!(is_set_up_by(&link, &mirror, HERE));
        assert!(!is_set_up_by(&link, &mirror, NodeId(77)));
        let unmanaged = MirrorTopic { manager: Default::default(), ..mirror.clone() };
        assert!(!is_set_up_by(&link, &unmanaged, HERE), "the owner of partition 0 waits for a manager");
        link.configs.insert(Link::PAUSED_KEY.into(), "true".into());
        assert!(!is_set_up_by(&link, &mirror, HERE));
    }

    #[test]
    fn two_full_sets_run_at_a_time() {
        let now = Instant::now();
        let mut queue = Queue::default();
        for number in 0..3 * SET_TOPICS_MAX {
            let key = Link::default().key(&number.to_string().into());
            queue.add(SetUp::new(key, Arc::default(), CancellationToken::new()), now);
        }
        assert_eq!([(); 3].map(|()| queue.take_set(now).len()), [SET_TOPICS_MAX, SET_TOPICS_MAX, 0]);
        assert_eq!(queue.due_at(), None);
    }
}
