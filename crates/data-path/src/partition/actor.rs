//! The actor of one mirror partition. It performs the effects that the state machine returns. Record data
//! never passes through its mailbox, and it never decides what follows an error.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use catalog::{Action, Failure, MirrorKey};
use kafka::record::filler_timestamp::GapTimestamps;
use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::task::AbortHandle;
use tokio::time::Instant;
use tokio_util::task::AbortOnDrop;

use crate::config::timeouts::AMBIGUITY_WAIT;
use crate::lease::LeaseGeneration;
use crate::partition::arguments::PartitionArguments;
use crate::partition::lost_offsets::LossReporter;
use crate::partition::machine::{PartitionEffect, PartitionEvent, PartitionStateMachine, ReportedPhase};
use crate::partition::messages::{Feeder, PartitionMessage, Resumed};
use crate::partition::prefix::Feed;
use crate::partition::resume::task::{self, ResumeTask};
use crate::partition::resume_point::ResumePoint;
use crate::partition::staged::StagedFeed;
use crate::partition::{
    cleaning, deleted_keys, error_policy, first_copy, leader, logging, prefix_trim, readers, tasks,
};
use crate::pipeline::RunObserver;
use crate::pipeline::append_queue::{AppendQueue, LateWrites, QueueEnd, QueueStopReason};
use crate::pipeline::appender::{Appender, AppenderCommand, OpenQueue, QueueKey, QueueOwner};
use crate::pipeline::fetcher::{FetchAssignment, FetchOwner, FetchStopReason, FetcherCommand};
use crate::pipeline::filler::{self, PrefixFill};
use crate::pipeline::transaction_gate::TransactionGate;
use crate::status::load::BrokerPair;
use crate::status::metrics::AppendMetrics;
use crate::status::registry::{FillerKind, PartitionState};
use crate::support::supervision::named;

/// The handle through which append queues and fetchers report to their partition.
struct PartitionHandle(ActorRef<PartitionMessage>);

impl RunObserver for PartitionHandle {
    fn queue_ended(&self, run: u64, end: QueueEnd) {
        // A partition that has stopped needs no report.
        let _ = self.0.cast(PartitionMessage::Event(PartitionEvent::QueueEnded { run, end }));
    }

    fn fetch_stopped(&self, run: u64, stop: &FetchStopReason) {
        let action = error_policy::on_fetch_stop(stop);
        let _ = self.0.cast(PartitionMessage::Event(PartitionEvent::FetchStopped { run, action }));
    }
}

struct CurrentRun {
    run: u64,
    resume_point: ResumePoint,
    trim_task: Option<AbortOnDrop>,
    /// The tasks that follow cleaner fillers, a first copy, planned tombstones, or the readers of prefix fillers.
    watch_tasks: Vec<AbortOnDrop>,
    feeder: Feeder,
    appender: Appender,
    lease_generation: Option<LeaseGeneration>,
}

pub struct PartitionMirror;

pub struct PartitionActorState {
    arguments: PartitionArguments,
    machine: PartitionStateMachine,
    /// Batches below this offset were in flight on a lost connection. A lost response may have announced a
    /// mute, so they stay in doubt even after the wait. The mirror's log end must also have passed them.
    lost_in_flight_to: i64,
    resume_task: ResumeTask,
    /// The task that waits for a lease.
    lease_wait: Option<AbortHandle>,
    current: Option<CurrentRun>,
    /// The offset up to which losses to source retention have been reported.
    loss_reported_to: i64,
    /// The mirror's log end at the previous event. It is used to detect progress.
    last_end: i64,
    /// The number of runs that have ended so that their cleaner fillers could be removed.
    cleanings: u32,
    waiting_for_stop: Vec<oneshot::Sender<bool>>,
    failure: Option<(catalog::MirrorError, String)>,
}

impl Actor for PartitionMirror {
    type Msg = PartitionMessage;
    // State and arguments are boxed, because the actor's future keeps the size of the largest value it moves
    // for its whole life.
    type State = Box<PartitionActorState>;
    type Arguments = Box<PartitionArguments>;

    async fn pre_start(
        &self,
        myself: ActorRef<Self::Msg>,
        mut arguments: Box<PartitionArguments>,
    ) -> Result<Box<PartitionActorState>, ActorProcessingErr> {
        let PartitionArguments { unclean, wait, instance, .. } = *arguments;
        arguments.context.displaced_at = *arguments.stats.displaced_at.lock();
        if unclean {
            // The part of the wait that exceeds the ambiguity wait covers the former owner's lease.
            arguments.context.late_writes =
                LateWrites::after_takeover(Instant::now() + wait.saturating_sub(AMBIGUITY_WAIT));
        }
        let missing_max = arguments.clusters.topic_missing_max();
        let (machine, effects) =
            PartitionStateMachine::start(Instant::now(), unclean, wait, missing_max, instance);
        let mut state = Box::new(PartitionActorState {
            arguments: *arguments,
            machine,
            lost_in_flight_to: -1,
            resume_task: ResumeTask::default(),
            lease_wait: None,
            current: None,
            loss_reported_to: 0,
            last_end: -1,
            cleanings: 0,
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
            PartitionMessage::Resumed { run, resumed, in_flight_expires_at } => {
                let Resumed { resume_point, feeder, appender, lease_generation } = *resumed;
                if state.arguments.context.divergence.take().is_some() {
                    state.submit_in_background(|mirror, partition, assignment_epoch| {
                        Action::ClearDivergence { mirror, partition, assignment_epoch }
                    });
                }
                state.arguments.context.on_resumed(&resume_point, lease_generation.is_some());
                state.report_retention_loss(&resume_point);
                state.current = Some(CurrentRun {
                    run,
                    resume_point,
                    feeder,
                    appender,
                    lease_generation,
                    trim_task: None,
                    watch_tasks: Vec::new(),
                });
                PartitionEvent::Resumed { run, in_flight_expires_at }
            }
            PartitionMessage::MetadataChanged if state.leader_moved() => PartitionEvent::LeaderMoved,
            PartitionMessage::MetadataChanged => return Ok(()),
            PartitionMessage::TaskPanicked(message) => return Err(message.into()),
            PartitionMessage::Stop(reply) => {
                state.waiting_for_stop.push(reply);
                PartitionEvent::Stop
            }
        };
        if let PartitionEvent::Resumed { run, .. } | PartitionEvent::ResumeFailed { run, .. } = &event {
            state.resume_task.on_result(*run);
        }
        state.arguments.context.readers.on_event(&mut event);
        if let PartitionEvent::QueueEnded { end, .. } = &mut event {
            state.arguments.context.keyless.on_queue_stop(&mut end.reason);
            state.arguments.context.on_queue_ended(end);
            if end.in_doubt && matches!(end.reason, QueueStopReason::ConnectionLost { .. }) {
                let sent_to = state.arguments.stats.fetch_offset.load(Ordering::Relaxed);
                state.lost_in_flight_to = state.lost_in_flight_to.max(sent_to);
            }
        }
        *state.arguments.stats.displaced_at.lock() = state.arguments.context.displaced_at;
        state.cleanings += u32::from(matches!(event, PartitionEvent::FillersEnded { .. }));
        logging::log_event(&state.arguments.mirror.topic, state.arguments.partition, &event);
        let end = state.arguments.stats.mirror_end.load(Ordering::Relaxed);
        let progressed = std::mem::replace(&mut state.last_end, end) < end;
        let effects = state.machine.on(event, Instant::now(), progressed);
        Box::pin(named("PartitionMirror", state.perform(&myself, effects))).await;
        Ok(())
    }
}

/// Closes the run that a failed actor leaves open. The fetcher and the appender are shared, and would
/// otherwise continue that run while the partition's next owner waits for earlier requests to expire.
impl Drop for PartitionActorState {
    fn drop(&mut self) {
        self.resume_task.stop();
        self.lease_wait.iter().for_each(AbortHandle::abort);
        let (Some(current), Ok(runtime)) = (self.current.take(), Handle::try_current()) else { return };
        let key = self.queue_key();
        let run = current.run;
        runtime.spawn(async move {
            current.appender.send(AppenderCommand::Close { key: key.clone(), run }).await;
            if let Feeder::Fetcher(fetcher) = &current.feeder {
                fetcher
                    .send(FetcherCommand::Remove {
                        source: current.resume_point.source.clone(),
                        queue_key: key,
                        run,
                    })
                    .await;
            }
            // The run's tasks are aborted only after its queue is closed.
            drop(current);
        });
    }
}

impl PartitionActorState {
    async fn perform(&mut self, myself: &ActorRef<PartitionMessage>, effects: Vec<PartitionEffect>) {
        for effect in effects {
            match effect {
                PartitionEffect::FindResumePoint { run, in_flight_expiry } => {
                    self.current.iter_mut().for_each(|ended| ended.watch_tasks.clear());
                    self.resume_task.begin(run, task::start(&self.arguments, myself, run, in_flight_expiry));
                }
                PartitionEffect::AbortResumeCheck => self.resume_task.stop(),
                PartitionEffect::Begin { run } => self.begin(myself, run).await,
                PartitionEffect::StopFetch => self.stop_feed().await,
                PartitionEffect::FinishQueue => {
                    self.send_to_queue(|key, run| AppenderCommand::Finish { key, run }).await
                }
                PartitionEffect::CloseQueue => {
                    self.send_to_queue(|key, run| AppenderCommand::Close { key, run }).await
                }
                PartitionEffect::Wake { at, token } => {
                    self.current = None;
                    let myself = myself.clone();
                    tasks::spawn("PartitionWake", myself.clone(), async move {
                        tokio::time::sleep_until(at).await;
                        let _ = myself.cast(PartitionMessage::Event(PartitionEvent::Woken { token }));
                    });
                }
                PartitionEffect::AwaitLease { token } => self.await_lease(myself, token),
                PartitionEffect::Fail { error, offset, message } => self.fail(error, offset, message),
                PartitionEffect::Stopped => {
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
        self.publish_state();
    }

    /// Reports the offsets that source retention deleted before they were mirrored.
    fn report_retention_loss(&mut self, resume_point: &ResumePoint) {
        let Some(lost) = resume_point.lost_to_retention().filter(|lost| lost.end > self.loss_reported_to)
        else {
            return;
        };
        let from = lost.start.max(self.loss_reported_to);
        self.loss_reported_to = lost.end;
        let reporter = LossReporter::of(&self.arguments);
        tokio::spawn(async move { reporter.report(from..lost.end).await });
    }

    /// Submits an action in the background, and retries until the catalog accepts or rejects it. The catalog
    /// rejects it once the partition has another owner, which then detects the same condition.
    fn submit_in_background(&self, action: impl FnOnce(MirrorKey, u32, u64) -> Action) {
        let PartitionArguments { mirror, partition, assignment_epoch, catalog, .. } = &self.arguments;
        let action = action(mirror.clone(), *partition, *assignment_epoch);
        let catalog = catalog.clone();
        tokio::spawn(async move { catalog.submit_with_retry(action).await });
    }

    fn queue_key(&self) -> QueueKey {
        let mirror = &self.arguments.context.mirror;
        QueueKey { topic: mirror.topic.clone(), partition: mirror.partition }
    }

    async fn send_to_queue(&self, command: impl FnOnce(QueueKey, u64) -> AppenderCommand) {
        if let Some(CurrentRun { run, appender, .. }) = &self.current {
            appender.send(command(self.queue_key(), *run)).await;
        }
    }

    fn await_lease(&mut self, myself: &ActorRef<PartitionMessage>, token: u64) {
        self.current = None;
        let lease = self.arguments.clusters.lease().clone();
        let myself = myself.clone();
        let wait = tasks::spawn("PartitionLeaseWait", myself.clone(), async move {
            lease.wait_until_held().await;
            let _ = myself.cast(PartitionMessage::Event(PartitionEvent::Woken { token }));
        });
        self.lease_wait = Some(wait);
    }

    /// Starts the run. The append queue is opened first, so that it exists when the first data is fetched.
    async fn begin(&mut self, myself: &ActorRef<PartitionMessage>, run: u64) {
        let queue_key = self.queue_key();
        let Some(CurrentRun {
            resume_point, feeder, appender, lease_generation, trim_task, watch_tasks, ..
        }) = &mut self.current
        else {
            return;
        };
        let PartitionArguments { clusters, pipeline, stats, metrics, context, .. } = &self.arguments;
        let position = resume_point.queue_start.position;
        let queue = AppendQueue::new(resume_point.queue_start);
        stats.guarded.store(queue.is_guarded(clusters.now_ms()), Ordering::Relaxed);
        stats.fetch_offset.store(position, Ordering::Relaxed);
        match feeder {
            Feeder::Staged(..) => stats.mirror_end.store(position, Ordering::Relaxed),
            _ => stats.record_log_ends(position, resume_point.source_high_watermark, clusters.now_ms()),
        }
        stats.begin_run(resume_point.first_offset, clusters.now_ms());
        let brokers =
            BrokerPair { source: resume_point.source_leader, destination: resume_point.destination_leader };
        *stats.brokers.lock() = matches!(feeder, Feeder::Fetcher(_)).then_some(brokers);
        self.last_end = position;
        let handle = Arc::new(PartitionHandle(myself.clone()));
        let filler_kind = match resume_point.feed {
            Feed::Source if queue.writes_cleaner_fillers() => FillerKind::Cleaner,
            Feed::Source => FillerKind::Record,
            Feed::Filler { .. } | Feed::Markers { .. } | Feed::Nothing => FillerKind::Prefix,
        };
        let open = OpenQueue {
            key: queue_key.clone(),
            queue,
            stats: stats.clone(),
            owner: QueueOwner::new(handle.clone(), run),
            metrics: AppendMetrics { mirror: metrics.clone(), filler_kind },
            lease_generation: *lease_generation,
            leader_epoch: resume_point.destination_leader_epoch,
        };
        appender.send(AppenderCommand::Open(Box::new(open))).await;
        let owner = FetchOwner::new(handle, run);
        let appender = appender.clone();
        let stats = stats.clone();
        let key = queue_key;
        match (&mut *feeder, resume_point.feed) {
            (Feeder::Fetcher(_) | Feeder::Staged(..), Feed::Source) => {}
            (Feeder::Filler(task), Feed::Filler { to } | Feed::Markers { to }) => {
                let uses_markers = matches!(resume_point.feed, Feed::Markers { .. });
                watch_tasks.extend((!uses_markers).then(|| readers::watch(&self.arguments, myself, run)));
                let credit = pipeline.broker_credit(resume_point.destination_leader);
                *task = Some(AbortOnDrop::new(filler::start(PrefixFill {
                    queue_key: key,
                    run,
                    from: position,
                    to,
                    uses_markers,
                    batch_bytes_max: context.batch_bytes.max,
                    is_compacted: resume_point.is_compacted,
                    timestamp_ms: resume_point.filler_timestamp_ms,
                    appender,
                    credit,
                    order: pipeline.fill_order(resume_point.destination_leader),
                    clock: clusters.clock().clone(),
                    stats,
                    owner,
                })));
                return;
            }
            (Feeder::Filler(task), Feed::Nothing) => {
                *task = Some(AbortOnDrop::new(
                    tokio::spawn(prefix_trim::keep_empty(&self.arguments, resume_point, owner))
                        .abort_handle(),
                ));
                return;
            }
            _ => unreachable!("the feeder always matches the resume point's feed"),
        }
        *trim_task = prefix_trim::maintain_trim(&self.arguments, resume_point)
            .map(|task| AbortOnDrop::new(tasks::spawn("PrefixCut", myself.clone(), task)));
        watch_tasks.extend(cleaning::start(&self.arguments, myself, run, resume_point, self.cleanings));
        watch_tasks.extend(first_copy::start(&self.arguments, myself, run, resume_point));
        let freeing = deleted_keys::free_when_written(&context.tombstones, &stats);
        watch_tasks.extend(
            freeing.map(|task| AbortOnDrop::new(tasks::spawn("TombstonePlan", myself.clone(), task))),
        );
        let assignment = FetchAssignment {
            source: resume_point.source.clone(),
            position: kafka::api::fetch::FetchPosition {
                topic_id: resume_point.source_topic_id,
                // Offsets below `first_offset` are deleted or skipped. The batch that contains it is still
                // returned whole.
                offset: position.max(resume_point.first_offset),
                leader_epoch: resume_point.source_leader_epoch,
                bytes_max: None,
            },
            next_offset: position,
            deferred_offset: None,
            newest_ms: resume_point.newest_ms,
            visible_from: resume_point.visible_from(),
            continuity: resume_point.continuity,
            split_options: resume_point.split_options(),
            tombstone_guard: resume_point.tombstone_guard.clone(),
            transaction_gate: matches!(feeder, Feeder::Fetcher(_)).then(|| TransactionGate {
                catalog: self.arguments.catalog.clone(),
                mirror: self.arguments.mirror.clone(),
            }),
            gap_dating: GapTimestamps::after(resume_point.newest_ms),
            queue_key: key,
            appender,
            stats,
            owner,
            is_requested: false,
            fills_gaps: false,
            catch_up: Default::default(),
            growth: Default::default(),
            hurry: None,
        };
        if let Feeder::Fetcher(fetcher) = feeder {
            fetcher.send(FetcherCommand::Assign(Box::new(assignment))).await;
        } else if let Feeder::Staged(topic, task) = feeder {
            let credit = pipeline.broker_credit(resume_point.destination_leader);
            let feed = StagedFeed::new(&self.arguments, topic, assignment, credit);
            *task = Some(AbortOnDrop::new(tasks::spawn("StagedFeed", myself.clone(), feed.run())));
        }
    }

    /// Stops the fetch or the filler task of the run that has ended. The state machine may already be at the
    /// next run.
    async fn stop_feed(&self) {
        match &self.current {
            Some(CurrentRun { run, resume_point, feeder: Feeder::Fetcher(fetcher), .. }) => {
                let source = resume_point.source.clone();
                let key = self.queue_key();
                fetcher.send(FetcherCommand::Remove { source, queue_key: key, run: *run }).await;
            }
            Some(CurrentRun {
                feeder: Feeder::Filler(Some(task)) | Feeder::Staged(_, Some(task)), ..
            }) => task.abort(),
            _ => {}
        }
    }

    fn leader_moved(&self) -> bool {
        let Some(CurrentRun { resume_point, .. }) = &self.current else { return false };
        leader::has_moved(resume_point, &self.arguments.context, &self.arguments.clusters.metadata())
    }

    fn fail(&mut self, error: catalog::MirrorError, offset: i64, message: String) {
        let PartitionArguments { mirror, partition, clusters, .. } = &self.arguments;
        tracing::trace!(mark = "partition-failed", error = error.name());
        tracing::error!(topic = %mirror.topic, partition, offset, error = error.name(), "{message}");
        let failure = Failure { error, offset, message: message.clone(), at_ms: clusters.now_ms() };
        if error == catalog::MirrorError::ForeignWrite {
            self.arguments.metrics.foreign_writes.increment(1);
        }
        self.current = None;
        self.failure = Some((error, message));
        self.submit_in_background(|mirror, partition, assignment_epoch| Action::FailPartition {
            mirror,
            partition,
            assignment_epoch,
            failure,
        });
    }

    fn publish_state(&self) {
        let now_ms = self.arguments.clusters.now_ms();
        let at_ms = |at: Instant| now_ms + at.saturating_duration_since(Instant::now()).as_millis() as i64;
        let unread_until = self.machine.unread_until().filter(|until| *until > Instant::now());
        self.arguments.stats.throttle.set_unread(unread_until.map_or(0, at_ms));
        let state = match self.machine.reported_phase() {
            ReportedPhase::Checking => PartitionState::Checking,
            ReportedPhase::AmbiguityWait { until } => PartitionState::Quieting { until_ms: at_ms(until) },
            ReportedPhase::WaitingForLease => PartitionState::WaitingForLease,
            ReportedPhase::Running => match self.current.as_ref().map(|c| c.resume_point.feed) {
                Some(Feed::Filler { to } | Feed::Markers { to }) => PartitionState::Filling { to },
                Some(Feed::Nothing) => PartitionState::Filling { to: self.last_end },
                _ => PartitionState::Running,
            },
            ReportedPhase::Parked { error, message, until } => {
                PartitionState::Parked { error, message, retry_at_ms: at_ms(until) }
            }
            ReportedPhase::Failed | ReportedPhase::Stopped => PartitionState::Stopped,
        };
        // A failed partition is still reported as failed after it has stopped.
        let state = match &self.failure {
            Some((error, message)) => PartitionState::Failed { error: *error, message: message.clone() },
            None => state,
        };
        self.arguments.stats.set_state(state, now_ms);
    }
}
