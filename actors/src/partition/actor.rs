//! The actor of one mirror partition: performs what the machine decides. Bytes never pass through
//! its mailbox, and it never decides itself what comes after an error.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use catalog::{Action, Failure, MirrorKey};
use kafka::filler_age::GapDating;
use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::task::AbortHandle;
use tokio::time::Instant;

use crate::appender::{Appender, LaneKey, LaneOwner, OpenLane, Order};
use crate::catalog_port::CatalogPort;
use crate::fetcher::{Assign, FetchOrder, FetchOwner, FetchStop};
use crate::filler::{self, Fill};
use crate::fleet::lease::Pass;
use crate::lane::{Lane, LaneEnd, LaneStop};
use crate::meters::MirrorMeters;
use crate::observe::{PartitionState, PartitionStats};
use crate::partition::footing::{Feed, Footing};
use crate::partition::look::{self, Footed, Looking, Source};
use crate::partition::machine::{Effect, Event, Machine, Shown};
use crate::partition::question::Question;
use crate::partition::{cut, leader, tasks, told};
use crate::plane::LinkPlane;
use crate::supervision::named;
use crate::verdict;

/// How lanes and fetches talk to the partition they run for.
#[derive(Clone)]
pub struct Runner(ActorRef<PartitionMessage>);

impl Runner {
    pub fn lane_ended(&self, run: u64, end: LaneEnd) {
        // A partition that is gone needs no telling.
        let _ = self.0.cast(PartitionMessage::Event(Event::LaneEnded { run, end }));
    }

    pub fn fetch_stopped(&self, run: u64, stop: &FetchStop) {
        let verdict = verdict::on_fetch_stop(stop);
        let _ = self.0.cast(PartitionMessage::Event(Event::FetchStopped { run, verdict }));
    }
}

#[derive(Debug)]
pub enum PartitionMessage {
    Event(Event),
    /// The look at both logs is done, both brokers are connected.
    Footed {
        run: u64,
        footed: Box<Footed>,
        quiet_from: Option<Instant>,
    },
    /// The supervisor has new metadata.
    MetadataChanged,
    /// A helper task has panicked, with this message.
    TaskPanicked(String),
    /// Stop in an orderly way; answered when nothing is awaited any more, with whether a request from
    /// before may still arrive.
    Stop(oneshot::Sender<bool>),
}

pub struct PartitionArguments {
    pub mirror: MirrorKey,
    pub partition: u32,
    pub assignment_epoch: u64,
    /// Of all actors that this link's supervisor has started.
    pub instance: u32,
    /// The owner before may have requests under way.
    pub unclean: bool,
    /// How long requests from before may still arrive once the partition leader has answered.
    pub wait: Duration,
    /// What to look at; `quiet` and `has_lease` are set for each look.
    pub question: Question,
    pub plane: Arc<LinkPlane>,
    pub stats: Arc<PartitionStats>,
    pub meters: MirrorMeters,
    pub catalog: Arc<dyn CatalogPort>,
}

struct Current {
    run: u64,
    footing: Footing,
    source: Source,
    appender: Appender,
    pass: Option<Pass>,
    cut_keeper: Option<AbortHandle>,
}

impl Drop for Current {
    fn drop(&mut self) {
        if let Source::Filler(Some(task)) = &self.source {
            task.abort();
        }
        self.cut_keeper.iter().for_each(AbortHandle::abort);
    }
}

pub struct PartitionMirror;

pub struct PartitionActorState {
    arguments: PartitionArguments,
    machine: Machine,
    /// Batches below this offset were in a connection that was lost. A lost response may have announced a mute, so time
    /// alone does not end the doubt about them. The mirror must also have passed them.
    lost_in_flight_to: i64,
    look: Looking,
    /// Waits for a lease.
    lease_wait: Option<AbortHandle>,
    /// Of the current run.
    current: Option<Current>,
    /// Up to where what retention took before it was mirrored has been told.
    lost_to: i64,
    /// Mirror end when the last event was taken: has there been progress?
    last_end: i64,
    waiting_for_stop: Vec<oneshot::Sender<bool>>,
    failure: Option<(catalog::MirrorError, String)>,
}

impl Actor for PartitionMirror {
    type Msg = PartitionMessage;
    // Boxed: an actor's task is as large as all that it ever passes on, for as long as it lives.
    type State = Box<PartitionActorState>;
    type Arguments = Box<PartitionArguments>;

    async fn pre_start(
        &self,
        myself: ActorRef<Self::Msg>,
        arguments: Box<PartitionArguments>,
    ) -> Result<Box<PartitionActorState>, ActorProcessingErr> {
        let PartitionArguments { unclean, wait, instance, .. } = *arguments;
        let waits = (wait, arguments.plane.topic_missing_max());
        let (machine, effects) = Machine::start(Instant::now(), unclean, waits, instance);
        let mut state = Box::new(PartitionActorState {
            arguments: *arguments,
            machine,
            lost_in_flight_to: -1,
            look: Looking::default(),
            lease_wait: None,
            current: None,
            lost_to: 0,
            last_end: -1,
            waiting_for_stop: Vec::new(),
            failure: None,
        });
        Box::pin(state.perform(&myself, effects)).await;
        Ok(state)
    }

    async fn handle(
        &self,
        myself: ActorRef<Self::Msg>,
        message: PartitionMessage,
        state: &mut Box<PartitionActorState>,
    ) -> Result<(), ActorProcessingErr> {
        let mut event = match message {
            PartitionMessage::Event(event) => event,
            PartitionMessage::Footed { run, footed, quiet_from } => {
                let Footed { footing, source, appender, pass } = *footed;
                if state.arguments.question.parted.take().is_some() {
                    state.tell(|mirror, partition, assignment_epoch| Action::MendPartition {
                        mirror,
                        partition,
                        assignment_epoch,
                    });
                }
                state.arguments.question.footed(&footing);
                state.tell_lost(&footing);
                state.current = Some(Current { run, footing, source, appender, pass, cut_keeper: None });
                Event::Footed { run, quiet_from }
            }
            PartitionMessage::MetadataChanged if state.leader_moved() => Event::LeaderMoved,
            PartitionMessage::MetadataChanged => return Ok(()),
            PartitionMessage::TaskPanicked(message) => return Err(message.into()),
            PartitionMessage::Stop(answer) => {
                state.waiting_for_stop.push(answer);
                Event::Stop
            }
        };
        if let Event::Footed { run, .. } | Event::NotFooted { run, .. } = &event {
            state.look.answered(*run);
        }
        if let Event::LaneEnded { end, .. } = &mut event {
            state.arguments.question.keyless.on_lane_stop(&mut end.stop);
            state.arguments.question.ended(end);
            if end.in_doubt && matches!(end.stop, LaneStop::Lost { .. }) {
                let sent_to = state.arguments.stats.fetch_offset.load(Ordering::Relaxed);
                state.lost_in_flight_to = state.lost_in_flight_to.max(sent_to);
            }
        }
        told::event(&state.arguments.mirror.topic, state.arguments.partition, &event);
        let end = state.arguments.stats.mirror_end.load(Ordering::Relaxed);
        let progressed = std::mem::replace(&mut state.last_end, end) < end;
        let effects = state.machine.on(event, Instant::now(), progressed);
        Box::pin(named("PartitionMirror", state.perform(&myself, effects))).await;
        Ok(())
    }
}

/// An actor that fails leaves its run open. The fetcher and the appender are shared, and would go on with that run
/// while the partition's next owner waits for the log to be quiet.
impl Drop for PartitionActorState {
    fn drop(&mut self) {
        self.look.stop();
        self.lease_wait.iter().for_each(AbortHandle::abort);
        let (Some(current), Ok(runtime)) = (self.current.take(), Handle::try_current()) else { return };
        let (lane, run) = (self.lane_key(), current.run);
        runtime.spawn(async move {
            current.appender.order(Order::Close { key: lane.clone(), run }).await;
            if let Source::Fetcher(fetcher) = &current.source {
                fetcher.order(FetchOrder::Remove { source: current.footing.source.clone(), lane, run }).await;
            }
        });
    }
}

impl PartitionActorState {
    async fn perform(&mut self, myself: &ActorRef<PartitionMessage>, effects: Vec<Effect>) {
        for effect in effects {
            match effect {
                Effect::Look { run, quiet } => {
                    self.look.begin(run, look::start(&self.arguments, myself, run, quiet));
                }
                Effect::StopLook => self.look.stop(),
                Effect::Begin { run } => self.begin(myself, run).await,
                Effect::StopFetch => self.stop_feed().await,
                Effect::FinishLane => self.order_lane(|key, run| Order::Finish { key, run }).await,
                Effect::CloseLane => self.order_lane(|key, run| Order::Close { key, run }).await,
                Effect::Wake { at, token } => {
                    self.current = None;
                    let myself = myself.clone();
                    tasks::spawn("PartitionWake", myself.clone(), async move {
                        tokio::time::sleep_until(at).await;
                        let _ = myself.cast(PartitionMessage::Event(Event::Woken { token }));
                    });
                }
                Effect::AwaitLease { token } => self.await_lease(myself, token),
                Effect::Fail { error, offset, message } => self.fail(error, offset, message),
                Effect::Stopped => {
                    self.current = None;
                    self.lease_wait.iter().for_each(AbortHandle::abort);
                    let in_doubt = self.machine.is_in_doubt(Instant::now());
                    let in_doubt = in_doubt || self.last_end < self.lost_in_flight_to;
                    for waiting in self.waiting_for_stop.drain(..) {
                        let _ = waiting.send(in_doubt);
                    }
                    myself.stop(None);
                }
            }
        }
        self.show();
    }

    /// Retention at the source was quicker than the mirror.
    fn tell_lost(&mut self, footing: &Footing) {
        let Some(lost) = footing.lost().filter(|lost| lost.end > self.lost_to) else { return };
        let from = lost.start.max(self.lost_to);
        self.lost_to = lost.end;
        let PartitionArguments { mirror, partition, meters, .. } = &self.arguments;
        tracing::error!(
            topic = %mirror.topic,
            partition,
            "retention at the source passed the mirror: offsets {from} to {} are lost and will be filled",
            lost.end - 1
        );
        meters.lost_to_retention.increment((lost.end - from) as u64);
        let offsets = from..lost.end;
        self.tell(|mirror, partition, assignment_epoch| Action::LoseOffsets {
            mirror,
            partition,
            assignment_epoch,
            offsets,
        });
    }

    /// Until the catalog has taken it, or refuses it: once the partition is another's, which finds the same.
    fn tell(&self, action: impl FnOnce(MirrorKey, u32, u64) -> Action) {
        let PartitionArguments { mirror, partition, assignment_epoch, catalog, .. } = &self.arguments;
        let (action, catalog) = (action(mirror.clone(), *partition, *assignment_epoch), catalog.clone());
        tokio::spawn(async move { catalog.submit_until_taken(action).await });
    }

    fn lane_key(&self) -> LaneKey {
        let mirror = &self.arguments.question.mirror;
        LaneKey { topic: mirror.topic.clone(), partition: mirror.partition }
    }

    async fn order_lane(&self, order: impl FnOnce(LaneKey, u64) -> Order) {
        if let Some(Current { run, appender, .. }) = &self.current {
            appender.order(order(self.lane_key(), *run)).await;
        }
    }

    fn await_lease(&mut self, myself: &ActorRef<PartitionMessage>, token: u64) {
        self.current = None;
        let (lease, myself) = (self.arguments.plane.lease().clone(), myself.clone());
        let wait = tasks::spawn("PartitionLeaseWait", myself.clone(), async move {
            lease.held().await;
            let _ = myself.cast(PartitionMessage::Event(Event::Woken { token }));
        });
        self.lease_wait = Some(wait);
    }

    /// Opens the lane first: what is fetched must have where to go.
    async fn begin(&mut self, myself: &ActorRef<PartitionMessage>, run: u64) {
        let lane_key = self.lane_key();
        let Some(Current { footing, source, appender, pass, cut_keeper, .. }) = &mut self.current else {
            return;
        };
        let PartitionArguments { plane, stats, meters, question, .. } = &self.arguments;
        let position = footing.lane.position;
        let lane = Lane::new(footing.lane);
        stats.guarded.store(lane.is_guarded(plane.now_ms()), Ordering::Relaxed);
        stats.fetch_offset.store(position, Ordering::Relaxed);
        stats.looked(position, footing.source_high_watermark, plane.now_ms());
        self.last_end = position;
        let runner = Runner(myself.clone());
        let open = OpenLane {
            key: lane_key.clone(),
            lane,
            stats: stats.clone(),
            owner: LaneOwner::new(runner.clone(), run),
            meters: match footing.feed {
                Feed::Source => meters.raw.clone(),
                Feed::Filler { .. } | Feed::Nothing => meters.filler.clone(),
            },
            pass: *pass,
            leader_epoch: footing.destination_leader_epoch,
        };
        appender.order(Order::Open(Box::new(open))).await;
        let owner = FetchOwner::new(runner, run);
        let (appender, stats, lane) = (appender.clone(), stats.clone(), lane_key);
        let fetcher = match (source, footing.feed) {
            (Source::Fetcher(fetcher), Feed::Source) => fetcher,
            (Source::Filler(task), Feed::Filler { to }) => {
                let credit = plane.broker_credit(footing.destination_leader);
                *task = Some(filler::start(Fill {
                    lane,
                    run,
                    from: position,
                    to,
                    batch_bytes_max: question.batch_bytes.max,
                    is_compacted: footing.is_compacted,
                    timestamp_ms: footing.filler_timestamp_ms,
                    appender,
                    credit,
                    stats,
                    owner,
                }));
                return;
            }
            (Source::Filler(task), Feed::Nothing) => {
                *task = Some(tokio::spawn(cut::keep_empty(&self.arguments, footing, owner)).abort_handle());
                return;
            }
            _ => unreachable!("a footing comes with its feed"),
        };
        *cut_keeper = cut::keep_cut(&self.arguments, footing)
            .map(|task| tasks::spawn("PrefixCut", myself.clone(), task));
        let assign = Assign {
            source: footing.source.clone(),
            position: kafka::fetch::Position {
                topic_id: footing.source_topic_id,
                // Below that nothing is there or wanted, but the batch that holds it comes whole.
                offset: position.max(footing.first_offset),
                leader_epoch: footing.source_leader_epoch,
                bytes_max: None,
            },
            next_offset: position,
            left: None,
            newest_ms: footing.newest_ms,
            shown_from: footing.shown_from(),
            keyless_below: footing.keyless_below,
            gap_dating: GapDating::after(footing.newest_ms),
            lane,
            appender,
            stats,
            owner,
            is_asking: false,
            fills_gaps: false,
        };
        fetcher.order(FetchOrder::Assign(Box::new(assign))).await;
    }

    /// Of the run that has ended: the machine may be at the next one already.
    async fn stop_feed(&self) {
        match &self.current {
            Some(Current { run, footing, source: Source::Fetcher(fetcher), .. }) => {
                let (source, lane) = (footing.source.clone(), self.lane_key());
                fetcher.order(FetchOrder::Remove { source, lane, run: *run }).await;
            }
            Some(Current { source: Source::Filler(Some(task)), .. }) => task.abort(),
            _ => {}
        }
    }

    fn leader_moved(&self) -> bool {
        let Some(Current { footing, .. }) = &self.current else { return false };
        leader::has_moved(footing, &self.arguments.question, &self.arguments.plane.metadata())
    }

    fn fail(&mut self, error: catalog::MirrorError, offset: i64, message: String) {
        let PartitionArguments { mirror, partition, plane, .. } = &self.arguments;
        tracing::error!(topic = %mirror.topic, partition, offset, error = error.name(), "{message}");
        let failure = Failure { error, offset, message: message.clone(), at_ms: plane.now_ms() };
        if error == catalog::MirrorError::ForeignWrite {
            self.arguments.meters.foreign_writes.increment(1);
        }
        self.current = None;
        self.failure = Some((error, message));
        self.tell(|mirror, partition, assignment_epoch| Action::FailPartition {
            mirror,
            partition,
            assignment_epoch,
            failure,
        });
    }

    fn show(&self) {
        let now_ms = self.arguments.plane.now_ms();
        let at_ms = |at: Instant| now_ms + at.saturating_duration_since(Instant::now()).as_millis() as i64;
        let unread_until = self.machine.unread_until().filter(|until| *until > Instant::now());
        self.arguments.stats.throttle.set_unread(unread_until.map_or(0, at_ms));
        let state = match self.machine.shown() {
            Shown::Checking => PartitionState::Checking,
            Shown::Quieting { until } => PartitionState::Quieting { until_ms: at_ms(until) },
            Shown::WaitingForLease => PartitionState::WaitingForLease,
            Shown::Running => match self.current.as_ref().map(|c| c.footing.feed) {
                Some(Feed::Filler { to }) => PartitionState::Filling { to },
                Some(Feed::Nothing) => PartitionState::Filling { to: self.last_end },
                _ => PartitionState::Running,
            },
            Shown::Parked { error, message, until } => {
                PartitionState::Parked { error, message, retry_at_ms: at_ms(until) }
            }
            Shown::Failed | Shown::Stopped => PartitionState::Stopped,
        };
        // A failed partition that is stopped is still a failed one.
        let state = match &self.failure {
            Some((error, message)) => PartitionState::Failed { error: *error, message: message.clone() },
            None => state,
        };
        self.arguments.stats.set_state(state, now_ms);
    }
}
