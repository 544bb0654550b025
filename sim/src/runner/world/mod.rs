//! The world of one seed. It creates the hosts on turmoil's network, injects each fault when it is due, and
//! observes the nodes and logs between steps.

mod relays;
mod script;
mod transition;
mod triggers;

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, anyhow, bail, ensure};
use catalog::{MirrorStatus, MirrorTopic, TopicId};
use consensus::Applied;
use turmoil::Sim;

use transition::ActiveTransition;
use triggers::PendingTriggers;

use crate::checks::checker::{Checker, ClusterLogs, Observation, ReportedStatus};
use crate::checks::each_mirror::EachMirror;
use crate::checks::failback::{self, FailbackModel};
use crate::checks::invariants;
use crate::checks::progress::{self, ProgressTracker};
use crate::checks::verifier::{self, StoppedMirrorPartition, Verifier};
use crate::env::clusters::{self, DESTINATION, Side, UNREACHABLE};
use crate::env::network::OPERATOR_HOST;
use crate::env::relays::HOSTS as RELAY_HOSTS;
use crate::env::rng::SeededRng;
use crate::env::time::SimTime;
use crate::faults::cluster::SimCluster;
use crate::faults::inject::FaultInjector;
use crate::faults::plan::{FaultKind, ScheduledFault};
use crate::hosts::fleet::SimFleet;
use crate::hosts::node::{self, SharedNodeConfig};
use crate::hosts::node_snapshot::NodeSnapshot;
use crate::hosts::relay::RelayHosts;
use crate::model::mirrors::MirrorModel;
use crate::model::oracle::Oracle;
use crate::model::relay::RelayModel;
use crate::model::source_history::TopicPartition;
use crate::operator::{Operator, direct};
use crate::scenarios::busy_destination;
use crate::scenarios::options::SimOptions;
use crate::scenarios::scripted::{self, ScriptedScene, stage::Stage};
use crate::trace::marks::CoverageMarks;
use crate::workload::acl_admin::{self, AclAdmin};
use crate::workload::config_admin::ConfigAdmin;
use crate::workload::consumers::{self, Consumers};
use crate::workload::producer::{self, Producers};
use crate::workload::transaction_plan;

/// The time for which each host runs in turn. Messages arrive between steps.
const STEP: Duration = Duration::from_millis(5);
/// The number of steps between observations of status and logs. Each observation copies data.
const OBSERVE_EVERY_STEPS: u64 = 2;
/// Segments that wait at a socket, at most; turmoil panics beyond it.
const SOCKET_SEGMENTS_MAX: usize = 65_536;
/// The number of steps between convergence checks.
const END_EVERY_STEPS: u64 = 100;
/// The time that the verifier gets to read all logs, even if the run converges at the last moment.
const VERIFY_TIMEOUT: Duration = Duration::from_secs(30);

pub struct World<'a> {
    options: Arc<SimOptions>,
    sim: Sim<'a>,
    time: SimTime,
    checker: Checker,
    fleet: SimFleet,
    relays: Option<RelayHosts>,
    operator: Operator,
    injector: FaultInjector,
    failback: FailbackModel,
    /// The checks of a run that stops a whole link, which replace `failback` and `verifier`.
    each_mirror: Option<EachMirror>,
    verifier: Verifier,
    /// The faults not yet injected, with the next one last.
    faults: Vec<ScheduledFault>,
    triggers: PendingTriggers,
    transition: Option<ActiveTransition>,
    stage: Option<Stage>,
    config_admin: ConfigAdmin,
    coverage_marks: CoverageMarks,
    progress: ProgressTracker,
    /// When north's logs are compacted next.
    compacts_at: Duration,
    /// When south's log cleaner runs next.
    cleans_at: Duration,
    steps: u64,
}

pub(super) fn network<'a>(options: &SimOptions) -> Sim<'a> {
    turmoil::Builder::new()
        .rng_seed(SeededRng::new(options.seed, "network").next())
        .enable_random_order()
        .tick_duration(STEP)
        .simulation_duration(
            options.busy + *options.quiet.end() + progress::EXTENSION_MAX + VERIFY_TIMEOUT + STEP,
        )
        .min_message_latency(STEP)
        .max_message_latency(options.latency_max)
        .tcp_capacity(SOCKET_SEGMENTS_MAX)
        .build()
}

impl World<'_> {
    pub fn new(options: SimOptions, time: SimTime) -> Self {
        let mut sim = network(&options);
        let options = Arc::new(options);
        let hosts = &node::HOSTS[..options.nodes as usize];
        let injector = new_injector(&options, &time, hosts);
        for side in Side::BOTH {
            for (broker, host) in (1..).zip(side.spec().hosts) {
                let embedded: SimCluster = injector.side(side).clone();
                sim.host(*host, move || embedded.clone().serve(broker));
            }
        }
        let mode = options.unreachable_mode;
        sim.host(UNREACHABLE.hosts[0], move || clusters::serve_unreachable(mode));
        let workload = Arc::new(options.workload());
        let producers = Producers {
            options: workload.clone(),
            time: time.clone(),
            oracle: injector.oracle.clone(),
            stopped: injector.stopped.clone(),
        };
        producers.preload(&injector.source);
        let clients = producers.clone();
        sim.host(producer::HOST, move || producers.clone().run());
        let consumers = Consumers {
            options: workload.clone(),
            time: time.clone(),
            source: injector.source.clone(),
            destination: injector.destination.clone(),
        };
        let stage = options.script.map(|scene| {
            let stage = Stage::new(clients.clone(), consumers.clone(), options.nodes);
            let for_script = stage.clone();
            sim.host(scripted::HOST, move || scene.run(for_script.clone()));
            if scene == ScriptedScene::Split {
                let stage = stage.clone();
                sim.host(direct::HOST, move || direct::run(stage.clone()));
            }
            stage
        });
        sim.host(consumers::HOST, move || consumers.clone().run());
        if let Some(acls) = options.acls.clone() {
            let administrator = AclAdmin {
                seed: options.seed,
                busy: options.busy,
                acls,
                topics: options.topics.iter().map(|topic| topic.name.clone()).collect(),
                time: time.clone(),
                source: injector.source.clone(),
            };
            administrator.create_initial_acls(&injector.destination);
            sim.host(acl_admin::HOST, move || administrator.clone().run());
        }
        let verifier = Verifier::default();
        let reader = verifier.clone();
        sim.host(verifier::HOST, move || reader.clone().run());
        let each_mirror = matches!(
            options.script,
            Some(
                ScriptedScene::RoundTrip
                    | ScriptedScene::Ordered
                    | ScriptedScene::Cuts
                    | ScriptedScene::Company
                    | ScriptedScene::Split
            )
        )
        .then(EachMirror::default);
        let checker = Checker::new(match &stage {
            Some(stage) if each_mirror.is_some() => invariants::of_whole_link(stage.journal.clone()),
            _ => invariants::all(),
        });
        if let Some(scenario) = options.busy_destination.clone() {
            scenario.limit_brokers(&injector.destination, &time);
            let checker = checker.clone();
            let on_latency = move |latency| {
                checker.observe(Observation::ClientLatency(latency));
            };
            sim.host(busy_destination::HOST, move || {
                scenario.clone().run(clients.clone(), on_latency.clone())
            });
        }
        options.time_limit.iter().for_each(|scenario| scenario.begin(&injector.destination, &time));
        let staged = options.transition.map(|scene| ActiveTransition::install(&injector, scene));
        let relay = (options.relay_processes > 0).then(RelayModel::default);
        let operator = Operator::new(
            &options,
            time.clone(),
            staged.as_ref().map(|staged| staged.driver.clone()),
            stage.clone(),
            relay.clone(),
        );
        let common = SharedNodeConfig {
            hosts,
            checker: checker.clone(),
            operator: Arc::new(operator.clone()),
            credit: options.memory.credit,
            snapshot_policy: options.snapshot_policy,
            uses_up_fill_ids: options.transactions.uses_up_fill_ids,
            relay: relay.clone(),
        };
        let fleet = SimFleet::new(options.seed, &common, &time, &options.clock_rates);
        for place in &fleet.slots {
            let node_host = place.node_host.clone();
            sim.host(node_host.name, move || node_host.clone().run());
        }
        let node_hosts: Vec<_> = fleet.slots.iter().map(|place| place.node_host.clone()).collect();
        let (host_operator, host_checker) = (operator.clone(), checker.clone());
        sim.host(OPERATOR_HOST, move || host_operator.clone().run(node_hosts.clone(), host_checker.clone()));
        let relays = relay
            .map(|model| RelayHosts::new(&mut sim, options.seed, (injector.relays, hosts), model, &checker));
        let faults = options.faults.iter().rev().cloned().collect();
        let triggers = PendingTriggers::from_options(&options);
        let sizes = ConfigAdmin::from_seed(options.seed, options.busy);
        Self {
            options,
            sim,
            time,
            checker,
            fleet,
            relays,
            operator,
            injector,
            failback: FailbackModel::default(),
            each_mirror,
            verifier,
            faults,
            triggers,
            transition: staged,
            stage,
            config_admin: sizes,
            coverage_marks: CoverageMarks::default(),
            progress: ProgressTracker::default(),
            compacts_at: Duration::ZERO,
            cleans_at: Duration::ZERO,
            steps: 0,
        }
    }

    /// Runs one step. Returns false when the run is over.
    ///
    /// # Errors
    /// Returns an error if an invariant is violated, a host ends or a final check fails.
    pub fn step(&mut self) -> Result<bool> {
        let now = self.sim.elapsed();
        if self.has_script_ended_run() {
            return Ok(false);
        }
        if self.is_over(now) {
            self.check_end()?;
            return Ok(false);
        }
        self.injector.end_due_faults(&mut self.sim, now);
        while let Some(fault) = self.faults.pop_if(|fault| fault.at <= now) {
            self.inject(&fault, now);
        }
        // In a round trip, the topics at north are mirrors at times.
        if self.each_mirror.is_none() {
            self.config_admin.alter_if_due(now, &self.injector.source);
        }
        self.fleet.before_step(&mut self.sim, now, now < self.options.busy);
        if let Some(relays) = &mut self.relays {
            relays.before_step(&mut self.sim, now);
        }
        self.time.step_begins();
        let stepped = self.sim.step();
        self.time.step_ends(self.sim.elapsed());
        stepped.map_err(|error| anyhow!("a host ended: {error}"))?;
        let now = self.sim.elapsed();
        self.fleet.after_step(&mut self.sim, now);
        self.advance_script()?;
        self.observe();
        self.observe_relays();
        self.advance_transition()?;
        match self.checker.violation() {
            Some(violation) => bail!(violation),
            None => Ok(true),
        }
    }

    /// Returns true if the run has converged and its logs were read, or time is up. Starts the verifier when due.
    fn is_over(&mut self, now: Duration) -> bool {
        let (busy, quiet) = (self.options.busy, &self.options.quiet);
        if now < busy + *quiet.start() || !self.steps.is_multiple_of(END_EVERY_STEPS) {
            return now >= self.deadline();
        }
        self.track_progress(now);
        let is_at_rest = self.injector.stopped.clients_are_done(self.options.stops.has_clients)
            && self.relays.iter().all(RelayHosts::is_settled)
            && self.injector.source.cluster.with(|source| transaction_plan::all_transactions_ended(source));
        let has_come_right = self.operator.is_done() && is_at_rest && self.has_converged();
        if has_come_right {
            self.operator.stop();
            self.verifier.request_read();
        } else {
            self.verifier.invalidate();
        }
        now >= self.deadline() || (has_come_right && self.verifier.has_read())
    }

    /// Returns the deadline for convergence, which is extended while the verifier reads.
    fn deadline(&self) -> Duration {
        let latest = self.options.busy + *self.options.quiet.end();
        let latest = self.progress.until().clamp(latest, latest + progress::EXTENSION_MAX);
        if self.verifier.is_reading() { latest + VERIFY_TIMEOUT } else { latest }
    }

    fn track_progress(&mut self, now: Duration) {
        let mut catching_up = std::mem::take(&mut self.progress);
        catching_up.update(now, || {
            let converged = self.fleet.check_converged();
            converged
                .map(|(applied, snapshot)| {
                    progress::lagging_partitions(&self.reported_status(&snapshot, &applied))
                })
                .unwrap_or_default()
        });
        self.progress = catching_up;
    }

    fn has_converged(&self) -> bool {
        let Ok((applied, snapshot)) = self.fleet.check_converged() else { return false };
        let mut found = false;
        with_logs(&self.injector, self.sim.elapsed(), |logs| {
            let reported = self.reported_status(&snapshot, &applied);
            found = invariants::check_converged(logs, &reported).is_ok()
                && self.failback.check_converged((logs.source, logs.destination), &reported).is_ok();
        });
        found
    }

    pub fn elapsed(&self) -> Duration {
        self.sim.elapsed()
    }

    fn inject(&mut self, fault: &ScheduledFault, now: Duration) {
        fault.kind.mark();
        tracing::info!("fault: {}: {fault}", fault.kind.name());
        // The fault may remove records, so the logs are observed first.
        self.observe_logs();
        match fault.kind {
            FaultKind::Node { which, crash, changes, down_for } => {
                self.fleet.inject_node_crash(&mut self.sim, (which, crash, changes, down_for), now);
            }
            FaultKind::Fleet(ref fault) => {
                self.fleet.inject(&mut self.sim, &mut self.injector, fault, now, self.options.busy);
            }
            FaultKind::Machine(ref fault) => {
                self.fleet.inject_machine_fault(&mut self.sim, fault, now, self.options.busy)
            }
            FaultKind::Relay(fault) => self.inject_relay_fault(fault, now),
            _ => {
                self.injector.inject(&mut self.sim, &fault.kind, now, self.options.busy);
                self.observe_logs();
            }
        }
    }

    fn observe(&mut self) {
        self.steps += 1;
        let events = self.fleet.observe_catalogs(
            &self.checker,
            &mut self.injector,
            &mut self.failback,
            self.sim.elapsed(),
        );
        if events.has_prefix {
            self.trigger_on_prefix_fill();
        }
        if events.has_handover {
            self.trigger_on_handover();
        }
        if events.has_failback {
            self.trigger_on_failback();
        }
        for source_topic in events.promoted {
            self.trigger_on_promotion(source_topic);
        }
        for (topic, owner) in events.to_stop {
            self.trigger_on_stop(&topic, owner);
        }
        let mut filled = events.fillers_changed;
        filled.extend(self.injector.destination.interceptor.take_marked());
        // A request can name many partitions, and each of them should be a target at times.
        if let Some(key) = filled.get(self.steps as usize % filled.len().max(1)) {
            self.trigger_on_gap_fill(key);
        }
        if self.steps.is_multiple_of(OBSERVE_EVERY_STEPS) {
            self.observe_logs();
            self.fleet.observe_status(&self.checker, &self.injector, self.options.memory);
            self.clean_destination();
        }
    }

    /// Runs the destination's log cleaner if it is due. The logs must not change while the verifier reads them.
    fn clean_destination(&mut self) {
        let now = self.sim.elapsed();
        if let Some(every) = self.options.cleaning_every
            && now >= self.cleans_at
            && !self.verifier.is_requested()
        {
            self.cleans_at = now + every;
            self.injector.destination.cluster.with(|state| self.injector.mirrors.clean(state));
        }
    }

    fn insert(&mut self, fault: ScheduledFault) {
        let place = self.faults.partition_point(|later| later.at > fault.at);
        self.faults.insert(place, fault);
    }

    fn observe_logs(&mut self) {
        if let Some((mirrors, applied)) = self.each_mirror.as_mut().zip(self.fleet.applied.as_ref()) {
            return with_logs(&self.injector, self.sim.elapsed(), |logs| {
                self.checker.observe(Observation::Logs(logs));
                if let Err(why) = mirrors.check(applied, logs) {
                    self.checker.report_violation(why);
                }
            });
        }
        let FaultInjector {
            source,
            destination,
            mirrors,
            history,
            expected_failures,
            offset_monitor: positions,
            stopped,
            ..
        } = &mut self.injector;
        for rewind in positions.take_rewinds() {
            self.checker.observe(Observation::OffsetRewound(&rewind));
        }
        mirrors.remembered_commits = positions.remembered();
        destination.cluster.with(|state| mirrors.find_fences(state));
        for fatal_error in destination.interceptor.take_fatal_errors() {
            tracing::trace!(mark = "error-needs-operator");
            tracing::info!("cluster south: returned {fatal_error:?}, which needs an operator");
            expected_failures.record_fatal_error(fatal_error);
        }
        expected_failures.record_late_writes(destination.interceptor.take_too_late());
        let is_source = |topic: &str| !self.failback.has(topic) && !expected_failures.is_deleted(topic);
        let (now, every) = (self.sim.elapsed(), self.options.compaction_every);
        // Records must be observed before they are compacted, and the logs must not change while the verifier reads.
        let compacts = now >= self.compacts_at && !self.verifier.is_requested();
        let undeleted = source.cluster.with(|state| {
            let undeleted = history.update(state, is_source);
            if compacts {
                state.compact();
                history.update(state, is_source);
            }
            undeleted
        });
        if compacts {
            self.compacts_at = now + every;
        }
        for key in undeleted {
            tracing::trace!(mark = "source-deletion-undone");
            tracing::info!("cluster north: {}[{}] shows deleted records again", key.0, key.1);
            expected_failures.record_undeleted(key);
        }
        let at = self.sim.elapsed();
        let seen = source
            .cluster
            .with(|north| destination.cluster.with(|south| self.failback.check((north, south), stopped, at)));
        if let Err(why) = seen {
            self.checker.report_violation(why);
        }
        with_logs(&self.injector, self.sim.elapsed(), |logs| {
            self.checker.observe(Observation::Logs(logs));
            self.coverage_marks.observe_logs(logs);
        });
    }

    /// Checks that everything has converged after the quiet time.
    fn check_end(&mut self) -> Result<()> {
        ensure!(self.stage.iter().all(Stage::is_complete), "the script has not ended");
        ensure!(self.operator.is_done(), "the operator still waits for responses");
        let (applied, snapshot) =
            self.fleet.check_converged().map_err(|why| anyhow!("LV-1 is violated: {why}"))?;
        self.observe_logs();
        let reported = self.reported_status(&snapshot, &applied);
        let mut comes_back = Ok(());
        with_logs(&self.injector, self.sim.elapsed(), |logs| {
            self.checker.observe(Observation::End(logs, &reported));
            for link in applied.catalog.links.values() {
                self.checker.observe(Observation::Assessed(
                    logs,
                    link,
                    &self.fleet.assess(&applied.catalog, link),
                ));
            }
            comes_back = self.failback.check_converged((logs.source, logs.destination), &reported);
        });
        if let Some(violation) = self.checker.violation() {
            bail!(violation);
        }
        comes_back.map_err(|why| anyhow!(why))?;
        let FaultInjector { mirrors, oracle, history, expected_failures, stopped, .. } = &self.injector;
        let running = running_partitions(&applied, mirrors.recreated_topic_id);
        tracing::info!("verifier: compares {} mirror partitions", running.len());
        let compared = self.verifier.compare(&running, mirrors, oracle, (history, expected_failures));
        let compared = compared.map_err(|why| anyhow!("the verifier: {why}"))?;
        tracing::info!("verifier: {compared} records match the source");
        let ended = stopped_partitions(&applied);
        let compared_ended =
            self.verifier.compare_stopped(&ended, mirrors, (history, expected_failures), stopped);
        let compared_ended = compared_ended.map_err(|why| anyhow!("the verifier: {why}"))?;
        if !ended.is_empty() {
            let count = ended.len();
            tracing::info!(
                "verifier: in {count} stopped partitions, {compared_ended} records match the source"
            );
        }
        let back: Vec<_> = failback::pairs(&applied).map(|(_, pair)| pair).collect();
        if !back.is_empty() {
            let all = self.options.failback_is_lossless().then_some(oracle);
            let compared = self.verifier.compare_failback(&back, stopped, all);
            let compared = compared.map_err(|why| anyhow!("the verifier, after the failback: {why}"))?;
            tracing::info!("verifier: {compared} records match after the failback");
        }
        // There may be nothing to compare only if faults stopped every mirror, the mirrors start at the ends of their
        // sources, or the sources are empty.
        let has_nothing = |(topic, partition): &TopicPartition| {
            let holds_none = |mirror: &MirrorModel| self.verifier.was_empty(&mirror.source_topic, *partition);
            mirrors.get(topic).is_some_and(|mirror| mirror.has_custom_start() || holds_none(mirror))
        };
        ensure!(
            compared > 0 || running.iter().all(has_nothing),
            "no record was mirrored: this run proves nothing"
        );
        self.transition.iter().try_for_each(|staged| staged.end(&applied.catalog))
    }

    fn reported_status<'a>(&'a self, snapshot: &'a NodeSnapshot, applied: &'a Applied) -> ReportedStatus<'a> {
        snapshot.as_reported_status(applied, &self.injector, self.options.memory)
    }
}

fn new_injector(options: &Arc<SimOptions>, time: &SimTime, nodes: &'static [&'static str]) -> FaultInjector {
    let embedded = |side| SimCluster::new(side, options.cluster(side), time);
    let mut injector =
        FaultInjector::new(embedded(Side::Source), embedded(Side::Destination), Oracle::default(), nodes);
    injector.relays = &RELAY_HOSTS[..options.relay_processes];
    if !options.transactions.producers.is_empty() {
        injector.source.cluster.with(broker::State::keep_coordinator_logs);
    }
    injector.source.create_topics(&options.topics);
    injector
}

fn with_logs(injector: &FaultInjector, at: Duration, act: impl FnOnce(&ClusterLogs<'_>)) {
    let FaultInjector { source, destination, mirrors, history, expected_failures, stopped, .. } = injector;
    source.cluster.with(|source| {
        destination.cluster.with(|destination| {
            act(&ClusterLogs { source, destination, mirrors, history, expected_failures, stopped, at });
        });
    });
}

/// Mirror partitions between the two clusters with data that didn't stop, and are judged.
fn running_partitions(applied: &Applied, successor: Option<TopicId>) -> Vec<TopicPartition> {
    let links = applied.catalog.links.values().filter(|link| *link.destination == *DESTINATION.name);
    let runs =
        |mirror: &&Arc<MirrorTopic>| !matches!(mirror.status, MirrorStatus::Paused | MirrorStatus::Stopped);
    let mirrors = links.flat_map(|link| link.mirrors.values()).filter(runs);
    let mirrors = mirrors.filter(|mirror| Some(mirror.source_topic_id) != successor);
    let partitions = mirrors.flat_map(|mirror| {
        let partitions = (0..).zip(&mirror.partitions).filter(|(_, partition)| partition.failure.is_none());
        partitions.map(|(index, _)| (mirror.name.to_string(), index))
    });
    partitions.collect()
}

/// Returns the partitions of stopped mirrors between the clusters with data, with their recorded ends.
fn stopped_partitions(applied: &Applied) -> Vec<StoppedMirrorPartition> {
    let links = applied.catalog.links.values().filter(|link| *link.destination == *DESTINATION.name);
    let mirrors = links.flat_map(|link| link.mirrors.values());
    let mirrors = mirrors.filter(|mirror| mirror.status == MirrorStatus::Stopped);
    let partitions = mirrors.flat_map(|mirror| {
        let ends = mirror.stop.iter().flat_map(|stop| &stop.ends);
        (0..).zip(ends).zip(&mirror.partitions).map(|((index, end), partition)| StoppedMirrorPartition {
            key: (mirror.name.to_string(), index),
            source: (mirror.source_topic.to_string(), index),
            start_offset: partition.prefix.map_or(0, |prefix| prefix.log_start),
            end: *end,
        })
    });
    partitions.collect()
}
