//! One seed's world: hosts on turmoil's network, faults in their time, a look after each step.

mod ambushes;
mod transition;

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, anyhow, bail, ensure};
use catalog::{MirrorStatus, MirrorTopic, TopicId};
use consensus::Applied;
use turmoil::Sim;

use ambushes::Ambushes;
use transition::Staged;

use crate::acls::{self, Administrator};
use crate::catching_up::{self, CatchingUp};
use crate::chance::Chance;
use crate::clusters::{self, DESTINATION, Embedded, Side, UNREACHABLE};
use crate::consumers::{self, Consumers};
use crate::crowd;
use crate::facts::Facts;
use crate::faults::{Fault, Kind};
use crate::fleet::Fleet;
use crate::history::Key;
use crate::invariants;
use crate::judge::{Judge, Logs, Seen, Shown};
use crate::mirrors::Mirror;
use crate::node::{self, Common};
use crate::operator::{self, Operator};
use crate::options::Options;
use crate::oracle::Oracle;
use crate::producer::{self, Producers};
use crate::sizes::Sizes;
use crate::strike::Field;
use crate::time::Time;
use crate::transactions;
use crate::verifier::{self, Ended, Verifier};
use crate::walked::Walked;
use crate::way_back;

/// Hosts run this long one after the other; messages arrive between.
const STEP: Duration = Duration::from_millis(5);
/// What the node shows and what logs hold is looked at this often: each look copies some of it.
const LOOK_EVERY_STEPS: u64 = 2;
/// Segments that wait at a socket, at most; turmoil panics beyond it.
const SOCKET_SEGMENTS_MAX: usize = 65_536;
/// Whether all has come right is looked at this often.
const END_EVERY_STEPS: u64 = 100;
/// The verifier reads everything within that, once all has come right, be it at the last moment.
const READ_MAX: Duration = Duration::from_secs(30);

pub struct World<'a> {
    options: Arc<Options>,
    sim: Sim<'a>,
    time: Time,
    judge: Judge,
    fleet: Fleet,
    operator: Operator,
    field: Field,
    verifier: Verifier,
    /// Not yet struck; the next one last.
    faults: Vec<Fault>,
    ambushes: Ambushes,
    staged: Option<Staged>,
    sizes: Sizes,
    walked: Walked,
    catching_up: CatchingUp,
    /// When north's logs are compacted next.
    compacts_at: Duration,
    steps: u64,
}

fn network<'a>(options: &Options) -> Sim<'a> {
    turmoil::Builder::new()
        .rng_seed(Chance::of(options.seed, "network").next())
        .enable_random_order()
        .tick_duration(STEP)
        .simulation_duration(options.busy + *options.quiet.end() + catching_up::LONGER_MAX + READ_MAX + STEP)
        .min_message_latency(STEP)
        .max_message_latency(options.latency_max)
        .tcp_capacity(SOCKET_SEGMENTS_MAX)
        .build()
}

impl World<'_> {
    pub fn new(options: Options, time: Time) -> Self {
        let mut sim = network(&options);
        let options = Arc::new(options);
        let hosts = &node::HOSTS[..options.nodes as usize];
        let field = field(&options, &time, hosts);
        for side in Side::BOTH {
            for (broker, host) in (1..).zip(side.registered().hosts) {
                let embedded: Embedded = field.side(side).clone();
                sim.host(*host, move || embedded.clone().serve(broker));
            }
        }
        let mood = options.mood;
        sim.host(UNREACHABLE.hosts[0], move || clusters::stand_in(mood));
        let producers = Producers {
            options: options.clone(),
            time: time.clone(),
            oracle: field.oracle.clone(),
            stopped: field.stopped.clone(),
        };
        producers.preload(&field.source);
        let clients = producers.clone();
        sim.host(producer::HOST, move || producers.clone().run());
        let consumers = Consumers {
            options: options.clone(),
            time: time.clone(),
            source: field.source.clone(),
            destination: field.destination.clone(),
        };
        sim.host(consumers::HOST, move || consumers.clone().run());
        if let Some(acls) = options.acls.clone() {
            let administrator = Administrator {
                seed: options.seed,
                busy: options.busy,
                acls,
                topics: options.topics.iter().map(|topic| topic.name.clone()).collect(),
                time: time.clone(),
                source: field.source.clone(),
            };
            administrator.begin(&field.destination);
            sim.host(acls::HOST, move || administrator.clone().run());
        }
        let verifier = Verifier::default();
        let reader = verifier.clone();
        sim.host(verifier::HOST, move || reader.clone().run());
        let judge = Judge::of_all();
        if let Some(crowd) = options.crowd.clone() {
            crowd.begin(&field.destination, &time);
            let judge = judge.clone();
            sim.host(crowd::HOST, move || crowd.clone().run(clients.clone(), judge.clone()));
        }
        options.late.iter().for_each(|scene| scene.begin(&field.destination, &time));
        let staged = options.transition.map(|scene| Staged::on(&field, scene));
        let operator =
            Operator::new(&options, time.clone(), staged.as_ref().map(|staged| staged.play.clone()));
        let common = Common {
            hosts,
            judge: judge.clone(),
            operator: operator.clone(),
            credit: options.memory.credit,
            log: options.log,
            uses_up_fill_ids: options.transactions.uses_up_fill_ids,
        };
        let fleet = Fleet::new(options.seed, &common, &time, &options.rates);
        for place in &fleet.places {
            let seat = place.seat.clone();
            sim.host(seat.name, move || seat.clone().run());
        }
        let seats: Vec<_> = fleet.places.iter().map(|place| place.seat.clone()).collect();
        let (person, hearing) = (operator.clone(), judge.clone());
        sim.host(operator::HOST, move || person.clone().work(seats.clone(), hearing.clone()));
        let faults = options.faults.iter().rev().cloned().collect();
        let ambushes = Ambushes::of(&options);
        let sizes = Sizes::of(options.seed, options.busy);
        Self {
            options,
            sim,
            time,
            judge,
            fleet,
            operator,
            field,
            verifier,
            faults,
            ambushes,
            staged,
            sizes,
            walked: Walked::default(),
            catching_up: CatchingUp::default(),
            compacts_at: Duration::ZERO,
            steps: 0,
        }
    }

    /// One step; false when the time is over.
    ///
    /// # Errors
    /// A violated invariant, a host that ended, or what isn't as it must be at the end.
    pub fn step(&mut self) -> Result<bool> {
        let now = self.sim.elapsed();
        if self.is_over(now) {
            self.check_end()?;
            return Ok(false);
        }
        self.field.end(&mut self.sim, now);
        while let Some(fault) = self.faults.pop_if(|fault| fault.at <= now) {
            self.strike(&fault, now);
        }
        self.sizes.look(now, &self.field.source);
        self.fleet.before_step(&mut self.sim, now, now < self.options.busy);
        self.time.step_begins();
        let stepped = self.sim.step();
        self.time.step_ends(self.sim.elapsed());
        stepped.map_err(|error| anyhow!("a host ended: {error}"))?;
        let now = self.sim.elapsed();
        self.fleet.after_step(&mut self.sim, now);
        self.look();
        self.look_at_transition()?;
        match self.judge.violation() {
            Some(violation) => bail!(violation),
            None => Ok(true),
        }
    }

    /// All has come right and was read, or the time is over. Asks the verifier to read when it is time to.
    fn is_over(&mut self, now: Duration) -> bool {
        let (busy, quiet) = (self.options.busy, &self.options.quiet);
        if now < busy + *quiet.start() || !self.steps.is_multiple_of(END_EVERY_STEPS) {
            return now >= self.last_moment();
        }
        self.look_whether_it_gets_on(now);
        let is_at_rest = self.field.stopped.is_at_rest(self.options.stops.has_clients)
            && self.field.source.cluster.with(|source| transactions::are_over(source));
        let has_come_right = self.operator.is_done() && is_at_rest && self.has_come_right();
        if has_come_right {
            self.operator.rest();
            self.verifier.ask();
        } else {
            self.verifier.forget();
        }
        now >= self.last_moment() || (has_come_right && self.verifier.has_read())
    }

    /// When all must have come right, and so much later where it is being read.
    fn last_moment(&self) -> Duration {
        let latest = self.options.busy + *self.options.quiet.end();
        let latest = self.catching_up.until().clamp(latest, latest + catching_up::LONGER_MAX);
        if self.verifier.is_reading() { latest + READ_MAX } else { latest }
    }

    fn look_whether_it_gets_on(&mut self, now: Duration) {
        let mut catching_up = std::mem::take(&mut self.catching_up);
        catching_up.look(now, || {
            let stands = self.fleet.stands();
            stands
                .map(|(applied, facts)| catching_up::behind(&self.shown(&facts, &applied)))
                .unwrap_or_default()
        });
        self.catching_up = catching_up;
    }

    fn has_come_right(&self) -> bool {
        let Ok((applied, facts)) = self.fleet.stands() else { return false };
        let mut found = false;
        with_logs(&self.field, self.sim.elapsed(), |logs| {
            let shown = self.shown(&facts, &applied);
            found = invariants::has_come_right(logs, &shown).is_ok()
                && self.field.way_back.has_come_right((logs.source, logs.destination), &shown).is_ok();
        });
        found
    }

    pub fn elapsed(&self) -> Duration {
        self.sim.elapsed()
    }

    fn strike(&mut self, fault: &Fault, now: Duration) {
        tracing::info!("fault: {}: {fault}", fault.kind.name());
        // What stands in the logs now may be gone after it.
        self.look_at_logs();
        match fault.kind {
            Kind::Node { which, crash, changes, down_for } => {
                self.fleet.strike_node(&mut self.sim, (which, crash, changes, down_for), now);
            }
            Kind::Fleet(ref fault) => {
                self.fleet.strike(&mut self.sim, &mut self.field, fault, now, self.options.busy);
            }
            Kind::Machine(ref fault) => {
                self.fleet.strike_machine(&mut self.sim, fault, now, self.options.busy)
            }
            _ => {
                self.field.strike(&mut self.sim, &fault.kind, now, self.options.busy);
                self.look_at_logs();
            }
        }
    }

    fn look(&mut self) {
        self.steps += 1;
        let news = self.fleet.look_at_catalogs(&self.judge, &mut self.field, self.sim.elapsed());
        if news.has_prefix {
            self.lay_ambush();
        }
        if news.has_hand_over {
            self.lay_ambush_of_hand_over();
        }
        if news.has_way_back {
            self.lay_ambushes_of_the_way_back();
        }
        for source_topic in news.promoted {
            self.lay_ambush_of_promotion(source_topic);
        }
        for (topic, owner) in news.to_stop {
            self.lay_ambush_of_stop(&topic, owner);
        }
        for key in self.field.destination.mischief.take_marked() {
            self.lay_ambush_of_gap(&key);
        }
        if self.steps.is_multiple_of(LOOK_EVERY_STEPS) {
            self.look_at_logs();
            self.fleet.look(&self.judge, &self.field, self.options.memory);
        }
    }

    fn insert(&mut self, fault: Fault) {
        let place = self.faults.partition_point(|later| later.at > fault.at);
        self.faults.insert(place, fault);
    }

    fn look_at_logs(&mut self) {
        let Field { source, destination, mirrors, history, struck, positions, stopped, way_back, .. } =
            &mut self.field;
        for taken_back in positions.take() {
            self.judge.see(Seen::TakenBack(&taken_back));
        }
        mirrors.remembered_commits = positions.remembered();
        destination.cluster.with(|state| mirrors.look_for_fences(state));
        for given_up in destination.mischief.take_given_up() {
            tracing::info!("cluster south: {given_up:?} is told to be for a person to see to");
            struck.given_up(given_up);
        }
        struck.late_writes(destination.mischief.take_too_late());
        let is_source = |topic: &str| !way_back.has(topic) && !struck.is_deleted(topic);
        let (now, every) = (self.sim.elapsed(), self.options.compaction_every);
        // What nobody had seen before can't be judged; and what is read in the end stays.
        let compacts = now >= self.compacts_at && !self.verifier.is_asked();
        let undeleted = source.cluster.with(|state| {
            let undeleted = history.take(state, is_source);
            if compacts {
                state.compact();
                history.take(state, is_source);
            }
            undeleted
        });
        if compacts {
            self.compacts_at = now + every;
        }
        for key in undeleted {
            tracing::info!("cluster north: {}[{}] shows deleted records again", key.0, key.1);
            struck.undeleted(key);
        }
        let at = self.sim.elapsed();
        let seen = source
            .cluster
            .with(|north| destination.cluster.with(|south| way_back.look((north, south), stopped, at)));
        if let Err(why) = seen {
            self.judge.violated(why);
        }
        with_logs(&self.field, self.sim.elapsed(), |logs| {
            self.judge.see(Seen::Logs(logs));
            self.walked.look_at_logs(logs);
        });
    }

    /// After the quiet time everything has come right.
    fn check_end(&mut self) -> Result<()> {
        ensure!(self.operator.is_done(), "the operator still waits for answers");
        let (applied, facts) = self.fleet.stands().map_err(|why| anyhow!("LV-1 is violated: {why}"))?;
        self.look_at_logs();
        let shown = self.shown(&facts, &applied);
        let mut comes_back = Ok(());
        with_logs(&self.field, self.sim.elapsed(), |logs| {
            self.judge.see(Seen::End(logs, &shown));
            comes_back = self.field.way_back.has_come_right((logs.source, logs.destination), &shown);
        });
        if let Some(violation) = self.judge.violation() {
            bail!(violation);
        }
        comes_back.map_err(|why| anyhow!(why))?;
        let Field { mirrors, oracle, history, struck, stopped, .. } = &self.field;
        let running = running(&applied, mirrors.successor);
        tracing::info!("verifier: compares {} mirror partitions", running.len());
        let compared = self.verifier.compare(&running, mirrors, oracle, (history, struck));
        let compared = compared.map_err(|why| anyhow!("the verifier: {why}"))?;
        tracing::info!("verifier: {compared} records are as at the source");
        let ended = ended(&applied);
        let compared_ended = self.verifier.compare_ended(&ended, (history, struck), stopped);
        let compared_ended = compared_ended.map_err(|why| anyhow!("the verifier: {why}"))?;
        if !ended.is_empty() {
            let count = ended.len();
            tracing::info!(
                "verifier: of {count} partitions that have stopped, {compared_ended} records are, too"
            );
        }
        let back: Vec<_> = way_back::pairs(&applied).map(|(_, pair)| pair).collect();
        if !back.is_empty() {
            let all = self.options.comes_back_whole().then_some(oracle);
            let compared = self.verifier.compare_back(&back, stopped, all);
            let compared = compared.map_err(|why| anyhow!("the verifier, on the way back: {why}"))?;
            tracing::info!("verifier: {compared} records have come back");
        }
        // Faults may have stopped every mirror there was, or they begin where their sources have ended, or those hold
        // nothing; nothing else may leave nothing to compare.
        let has_nothing = |(topic, partition): &Key| {
            let holds_none = |mirror: &Mirror| self.verifier.found_none(&mirror.source_topic, *partition);
            mirrors.get(topic).is_some_and(|mirror| mirror.begins_later() || holds_none(mirror))
        };
        ensure!(
            compared > 0 || running.iter().all(has_nothing),
            "no record was mirrored: this run proves nothing"
        );
        self.staged.iter().try_for_each(|staged| staged.end(&applied.catalog))
    }

    fn shown<'a>(&'a self, facts: &'a Facts, applied: &'a Applied) -> Shown<'a> {
        facts.shown(applied, &self.field, self.options.memory)
    }
}

fn field(options: &Arc<Options>, time: &Time, nodes: &'static [&'static str]) -> Field {
    let embedded = |side| Embedded::new(side, options, time);
    let field = Field::new(embedded(Side::Source), embedded(Side::Destination), Oracle::default(), nodes);
    field.source.create_topics(&options.topics);
    field
}

fn with_logs(field: &Field, at: Duration, act: impl FnOnce(&Logs<'_>)) {
    let Field { source, destination, mirrors, history, struck, stopped, .. } = field;
    source.cluster.with(|source| {
        destination.cluster.with(|destination| {
            act(&Logs { source, destination, mirrors, history, struck, stopped, at });
        });
    });
}

/// Mirror partitions between the two clusters with data that didn't stop, and are judged.
fn running(applied: &Applied, successor: Option<TopicId>) -> Vec<Key> {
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

/// Partitions that were mirrors between the two clusters with data, and where they ended as that.
fn ended(applied: &Applied) -> Vec<Ended> {
    let links = applied.catalog.links.values().filter(|link| *link.destination == *DESTINATION.name);
    let mirrors = links.flat_map(|link| link.mirrors.values());
    let mirrors = mirrors.filter(|mirror| mirror.status == MirrorStatus::Stopped);
    let partitions = mirrors.flat_map(|mirror| {
        let ends = mirror.stop.iter().flat_map(|stop| &stop.ends);
        (0..).zip(ends).zip(&mirror.partitions).map(|((index, end), partition)| Ended {
            key: (mirror.name.to_string(), index),
            source: (mirror.source_topic.to_string(), index),
            begins: partition.prefix.map_or(0, |prefix| prefix.log_start),
            end: *end,
        })
    });
    partitions.collect()
}
