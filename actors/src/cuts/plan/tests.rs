//! The planner against a model of a source whose transactions go on while the sweeps are taken.

use catalog::cuts::SealedOffset;
use kafka::record::coordinator_logs::CONSUMER_OFFSETS;
use proptest::prelude::*;

use super::*;

mod open_transactions;

const PRODUCERS: usize = 3;
/// The logs are three partitions of a topic, one of `__consumer_offsets`, and a state log for each producer.
const OFFSETS: usize = 3;
const STATES: Range<usize> = 4..4 + PRODUCERS;

fn at(log: usize) -> TopicPartition {
    TopicPartition {
        topic: if log == OFFSETS { CONSUMER_OFFSETS } else { "t" }.into(),
        partition: log as i32,
    }
}

fn commit(group: &str, position: i64, offset: i64) -> Commit {
    Commit {
        group: group.into(),
        partition: at(0),
        position,
        committed: Some(SealedOffset { offset, metadata: "".into() }),
    }
}

fn planner(positions: impl Fn(usize) -> usize) -> Planner {
    Planner::new(
        (0..=OFFSETS).map(|log| (at(log), positions(log) as i64)).collect(),
        Vec::new(),
        Uncovered::default(),
    )
}

#[derive(Clone, Copy, PartialEq)]
enum Entry {
    Record,
    Marker,
    Prepare,
    Complete,
}

#[derive(Default)]
struct Modelled {
    producer: usize,
    identity: (i64, i16),
    is_aborted: bool,
    logs: BTreeSet<usize>,
    /// The log and the offset of each record.
    records: Vec<(usize, usize)>,
    /// The offset in log 0 that the transaction commits.
    consumed: usize,
    depends_on: BTreeSet<usize>,
    prepared_in_round: Option<u64>,
}

#[derive(Default)]
struct Source {
    dice: Vec<u8>,
    round: u64,
    logs: [Vec<(Entry, usize)>; STATES.end],
    transactions: Vec<Modelled>,
    /// The logs and offsets that were read with `read_uncommitted`.
    uncommitted: BTreeSet<(usize, usize)>,
    /// The remaining appends of each producer's transaction, last first.
    scripts: [Vec<(usize, Entry, usize)>; PRODUCERS],
}

impl Source {
    fn roll(&mut self, sides: usize) -> usize {
        usize::from(self.dice.pop().unwrap_or(1)) % sides
    }

    fn last_stable_offset(&self, log: usize) -> usize {
        let log = &self.logs[log];
        log.iter().position(|(_, id)| !log.contains(&(Entry::Marker, *id))).unwrap_or(log.len())
    }

    /// Producer 0 uses transaction version 2. Some partitions get no record, and some get their marker twice.
    fn begin(&mut self, producer: usize) {
        let (id, is_aborted) = (self.transactions.len(), self.roll(8) == 0);
        let logs: BTreeSet<_> = (0..3).map(|_| self.roll(OFFSETS + 1)).collect();
        let mut script: Vec<_> =
            logs.iter().filter(|_| self.roll(10) > 0).map(|log| (*log, Entry::Record, id)).collect();
        let mut markers: Vec<_> = logs.iter().map(|log| (*log, Entry::Marker, id)).collect();
        markers.rotate_left(self.roll(logs.len()));
        markers.extend((self.roll(6) == 0).then_some(markers[0]));
        let state = |entry| (!is_aborted).then_some((STATES.start + producer, entry, id));
        script.extend(state(Entry::Prepare).into_iter().chain(markers).chain(state(Entry::Complete)));
        self.scripts[producer] = script.into_iter().rev().collect();
        let depends_on = (0..id).filter(|other| self.transactions[*other].producer == producer).collect();
        let identity = (producer as i64, if producer == 0 { id as i16 } else { 0 });
        self.transactions.push(Modelled {
            producer,
            identity,
            is_aborted,
            logs,
            depends_on,
            ..Modelled::default()
        });
    }

    fn step(&mut self, producer: usize) {
        let Some((log, entry, id)) = self.scripts[producer].pop() else {
            if !self.dice.is_empty() {
                self.begin(producer);
            }
            return;
        };
        let consumed = if log == OFFSETS { self.last_stable_offset(0) } else { 0 };
        let (transaction, entries) = (&mut self.transactions[id], &self.logs[log]);
        match entry {
            Entry::Record => {
                transaction.records.push((log, entries.len()));
                transaction.consumed = transaction.consumed.max(consumed);
                let ended = entries.iter().filter(|(_, other)| entries.contains(&(Entry::Marker, *other)));
                let seen =
                    ended.chain(&self.logs[0][..consumed]).filter(|(entry, _)| *entry == Entry::Record);
                transaction.depends_on.extend(seen.map(|(_, other)| *other));
            }
            Entry::Prepare => transaction.prepared_in_round = Some(self.round),
            Entry::Marker | Entry::Complete => {}
        }
        self.logs[log].push((entry, id));
    }

    fn sweep(&mut self, logs: Range<usize>, pace: usize) -> BTreeMap<usize, usize> {
        let end = |log: usize| {
            for _ in 0..self.roll(pace) {
                let producer = if self.dice.is_empty() { log % PRODUCERS } else { self.roll(PRODUCERS) };
                self.step(producer);
            }
            (log, self.logs[log].len())
        };
        logs.map(end).collect()
    }

    fn report(&self, planner: &mut Planner, log: usize, offset: usize, is_before_round: bool) {
        let (entry, id) = self.logs[log][offset];
        let (Modelled { producer, identity, is_aborted, logs, consumed, .. }, offset) =
            (&self.transactions[id], offset as i64);
        let partitions = logs
            .iter()
            .map(|log| (if *log == OFFSETS { CONSUMER_OFFSETS } else { "t" }, *log as i32))
            .collect();
        let name = producer.to_string();
        match entry {
            Entry::Record
                if *is_aborted && log != OFFSETS && !self.uncommitted.contains(&(log, offset as usize)) => {}
            Entry::Record => {
                let commits = Vec::from_iter(
                    (log == OFFSETS).then(|| commit(&id.to_string(), offset, *consumed as i64)),
                );
                planner.on_transactional_batch(&at(log), identity.0, offset..offset + 1, commits);
            }
            Entry::Marker if *is_aborted => planner.on_abort_marker(&at(log), identity.0, offset),
            Entry::Marker => planner.on_commit_marker(&at(log), *identity, offset),
            Entry::Prepare => planner
                .on_state(
                    &name,
                    TransactionState::PrepareCommit { producer: *identity, partitions },
                    is_before_round,
                )
                .unwrap(),
            Entry::Complete => {
                planner.on_state(&name, TransactionState::CompleteCommit, is_before_round).unwrap()
            }
        }
    }

    /// Checks that exactly the aborted records of the cut are listed, among those that were read while open.
    fn check_aborts(&self, planner: &Planner) {
        for &(log, offset) in &self.uncommitted {
            let (entry, id) = self.logs[log][offset];
            let Modelled { identity, is_aborted, .. } = self.transactions[id];
            let (end, left_out) = planner.cut(&at(log));
            let offset = offset as i64;
            if entry == Entry::Record && offset < end && !left_out.iter().any(|range| range.contains(&offset))
            {
                let aborted = planner.outcomes(&at(log)).aborted;
                let is_listed = aborted
                    .iter()
                    .any(|part| part.producer_id == identity.0 && part.offsets.contains(&offset));
                assert_eq!(is_listed, is_aborted, "transaction {id} at offset {offset} of log {log}");
            }
        }
    }

    /// Checks a cut, and returns the number of committed transactions that it lacks.
    fn check(&self, planner: &Planner, complete_round: u64) -> usize {
        self.check_aborts(planner);
        let is_present = |id: usize| {
            let present = self.transactions[id].records.iter().map(|&(log, offset)| {
                let ((end, left_out), offset) = (planner.cut(&at(log)), offset as i64);
                match log {
                    OFFSETS => planner.offsets().any(|commit| commit.position == offset),
                    _ => offset < end && !left_out.iter().any(|range| range.contains(&offset)),
                }
            });
            let present: BTreeSet<bool> = present.filter(|_| !self.transactions[id].is_aborted).collect();
            assert!(present.len() < 2, "transaction {id} is split");
            present.first().copied()
        };
        let present: Vec<_> = (0..self.transactions.len()).map(is_present).collect();
        for (id, transaction) in self.transactions.iter().enumerate() {
            let is_old = transaction.prepared_in_round.is_some_and(|round| round < complete_round);
            let lacks_dependency = transaction.depends_on.iter().any(|other| present[*other] == Some(false));
            assert!(!(is_old && present[id] == Some(false)), "transaction {id} is older than the cut");
            assert!(!(lacks_dependency && present[id] == Some(true)), "transaction {id} lacks a dependency");
        }
        assert!(
            planner
                .offsets()
                .all(|commit| !self.transactions[commit.group.parse::<usize>().unwrap()].is_aborted)
        );
        present.iter().filter(|present| **present == Some(false)).count()
    }
}

proptest! {
    #[test]
    fn every_cut_has_whole_transactions_with_their_dependencies_and_the_last_has_all(
        dice in prop::collection::vec(any::<u8>(), 900),
        pace in 2..6usize,
    ) {
        let mut source = Source { dice, ..Source::default() };
        source.sweep(STATES, 10);
        let mut positions = source.sweep(STATES, pace);
        let first_states = positions.clone();
        let (mut planner, mut missing, mut quiet_rounds) = (planner(|_| 0), None, 0);
        while quiet_rounds < 10 {
            quiet_rounds += usize::from(source.dice.is_empty());
            source.round = planner.round();
            let [first, second, third] = [STATES, 0..OFFSETS + 1, STATES].map(|logs| source.sweep(logs, pace));
            for (log, end) in third.into_iter().chain(second) {
                let mut from = positions.insert(log, end).unwrap_or(0);
                let waits = log >= OFFSETS || source.roll(3) == 1;
                if !waits {
                    planner.on_uncommitted_read(&at(log), end as i64);
                    source.uncommitted.extend((from..end).map(|offset| (log, offset)));
                }
                // The wait in the first round stands for the read of the stable offsets.
                while waits && (log < OFFSETS || (log, source.round) == (OFFSETS, 1)) && source.last_stable_offset(log) < end {
                    let (_, open) = source.logs[log][source.last_stable_offset(log)];
                    source.step(source.transactions[open].producer);
                }
                let is_decided = waits && log < OFFSETS && planner.logs[&at(log)].first_undecided().is_none();
                if is_decided && from < end && source.roll(30) == 0 {
                    planner.on_removal(&at(log)).unwrap();
                    from += 1 + source.roll(end - from);
                    planner.on_plain_batch(&at(log), from as i64, Vec::new());
                }
                (from..end).for_each(|offset| source.report(&mut planner, log, offset, Some(&offset) < first.get(&log)));
                if log <= OFFSETS {
                    planner.advance(&at(log), end as i64);
                }
            }
            // This stands for the search of the first round, which lets no commit from before the term stay incomplete.
            for producer in planner.unproven_producers().into_iter().map(|id| id as usize) {
                let log = STATES.start + producer;
                while source.logs[log].len() == first_states[&log] && matches!(source.logs[log].last(), Some((Entry::Prepare, _))) {
                    source.step(producer);
                }
            }
            missing = planner.finish_round().unwrap().map(|complete_round| source.check(&planner, complete_round));
        }
        prop_assert_eq!(missing, Some(0));
        prop_assert!(planner.pending.is_empty() && planner.logs.values().all(|log| log.counts.is_empty()));
    }
}

fn warmed_up() -> Planner {
    let mut planner = planner(|_| 10);
    assert_eq!([(); 4].map(|()| planner.finish_round().unwrap()), [None, None, None, Some(4)]);
    planner
}

fn prepare(planner: &mut Planner, partitions: &[(&str, i32)]) -> Result<(), String> {
    planner.on_state(
        "app",
        TransactionState::PrepareCommit { producer: (7, 0), partitions: partitions.to_vec() },
        true,
    )
}

#[test]
fn a_former_leader_of_a_partition_or_of_the_state_log_gives_no_cut() {
    let mut without_marker = warmed_up();
    prepare(&mut without_marker, &[("t", 0)]).unwrap();
    without_marker.on_state("app", TransactionState::CompleteCommit, true).unwrap();
    let mut without_state = warmed_up();
    without_state.on_transactional_batch(&at(0), 7, 10..11, Vec::new());
    without_state.on_commit_marker(&at(0), (7, 0), 11);
    for mut planner in [without_marker, without_state] {
        assert!(planner.finish_round().unwrap_err().contains("producer id 7 in t[0]"));
    }
}

#[test]
fn a_commit_beyond_the_sweep_gives_no_cut() {
    let mut planner = warmed_up();
    prepare(&mut planner, &[(CONSUMER_OFFSETS, 3)]).unwrap();
    planner.on_state("app", TransactionState::CompleteCommit, true).unwrap();
    planner.on_transactional_batch(&at(OFFSETS), 7, 10..11, vec![commit("g", 10, 11)]);
    planner.on_commit_marker(&at(OFFSETS), (7, 0), 11);
    assert!(planner.finish_round().unwrap_err().contains("beyond the end of t[0]"));
}

#[test]
fn a_prepared_commit_may_be_repeated_but_not_changed() {
    let mut planner = warmed_up();
    prepare(&mut planner, &[("t", 0), ("t", 1)]).unwrap();
    prepare(&mut planner, &[("t", 1), ("t", 0)]).unwrap();
    assert_eq!(planner.pending.len(), 1);
    assert!(prepare(&mut planner, &[("t", 0)]).is_err());
    assert!(planner.on_state("app", TransactionState::Other, true).is_err());
}

#[test]
fn a_plain_commit_waits_for_the_transactions_before_the_next_round() {
    let mut planner = warmed_up();
    planner.on_plain_batch(&at(OFFSETS), 11, vec![commit("g", 10, 5)]);
    assert_eq!((planner.finish_round(), planner.offsets().count()), (Ok(Some(5)), 0));
    prepare(&mut planner, &[("t", 1)]).unwrap();
    assert_eq!([(); 3].map(|()| planner.finish_round().unwrap()), [None; 3]);
    assert_eq!(planner.offsets().count(), 0);
    assert!(planner.obstacle().unwrap().contains("does not complete the commit of transactional id 'app'"));
    planner.on_state("app", TransactionState::CompleteCommit, true).unwrap();
    planner.on_commit_marker(&at(1), (7, 0), 10);
    assert_eq!((planner.finish_round(), planner.offsets().count()), (Ok(Some(9)), 1));
}

#[test]
fn the_topics_and_groups_of_a_transaction_that_the_link_lacks_are_named() {
    let mut planner = warmed_up();
    prepare(&mut planner, &[("t", 0), ("other", 0), (CONSUMER_OFFSETS, 3)]).unwrap();
    planner.on_uncovered_group(&at(OFFSETS), 7, "g");
    planner.on_commit_marker(&at(OFFSETS), (7, 0), 11);
    planner.finish_round().unwrap();
    assert_eq!(
        *planner.uncovered(),
        Uncovered { topics: ["other".into()].into(), groups: ["g".into()].into() }
    );
}

#[test]
fn an_input_outside_the_cut_is_named_only_if_the_cut_has_a_part_of_its_transaction() {
    let named = |output: &[(&str, i32)], commits: Vec<Commit>| {
        let mut planner = warmed_up();
        prepare(&mut planner, &[output, &[(CONSUMER_OFFSETS, 3)]].concat()).unwrap();
        planner.on_uncovered_input(&at(OFFSETS), 7, "clicks");
        if !commits.is_empty() {
            planner.on_transactional_batch(&at(OFFSETS), 7, 10..11, commits);
        }
        planner.on_commit_marker(&at(OFFSETS), (7, 0), 11);
        planner.finish_round().unwrap();
        Vec::from_iter(planner.uncovered().topics.clone()).join(",")
    };
    assert_eq!(named(&[("t", 0)], Vec::new()), "clicks");
    assert_eq!(named(&[], vec![commit("g", 10, 5)]), "clicks");
    assert_eq!(named(&[("other", 0)], vec![commit("g", 10, 5)]), "clicks,other");
    assert_eq!(named(&[("other", 0)], Vec::new()), "");
}

#[test]
fn a_later_transaction_of_the_same_epoch_does_not_hide_an_input_outside_the_cut() {
    let mut planner = warmed_up();
    prepare(&mut planner, &[("t", 0), (CONSUMER_OFFSETS, 3)]).unwrap();
    planner.on_state("app", TransactionState::CompleteCommit, false).unwrap();
    prepare(&mut planner, &[(CONSUMER_OFFSETS, 3)]).unwrap();
    planner.on_uncovered_input(&at(OFFSETS), 7, "clicks");
    planner.on_commit_marker(&at(OFFSETS), (7, 0), 11);
    planner.finish_round().unwrap();
    assert!(planner.uncovered().topics.contains("clicks"));
}
