//! CT-12: after a consistent failover, each source transaction is at the destination whole, with its offsets and its
//! dependencies, or not at all. Every transaction that was committed before the stated time is there.
//!
//! While a link forecasts a consistent failover, the same holds for its mirrors together with the rest of its sealed cut.
//! The reference is the application's own journal. DP-1 compares the contents of the records.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use broker::State;
use catalog::cuts::{STAGING_PREFIX, Verdict};
use catalog::{Link, MirrorTopic};

use super::Invariant;
use crate::checks::checker::{ClusterLogs, Observation};
use crate::env::clusters::DESTINATION;
use crate::model::journal::{Journal, Place, Read, SharedJournal, Transaction, Write};
use crate::model::topology::{BOOK, CHANGELOG, INPUT, PARTITIONS, REPARTITION, keys};

/// The longest time between two checks under one catalog.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

pub struct TransactionsAreWhole {
    journal: SharedJournal,
    link: Option<Arc<Link>>,
    due: Duration,
}

impl TransactionsAreWhole {
    pub fn new(journal: SharedJournal) -> Self {
        Self { journal, link: None, due: Duration::ZERO }
    }
}

impl Invariant for TransactionsAreWhole {
    fn id(&self) -> &'static str {
        "CT-12"
    }

    fn observe(&mut self, observation: Observation<'_>) -> Result<(), String> {
        match observation {
            Observation::Owners(applied, _) => {
                let mut links = applied.catalog.links.values();
                self.link = links.find(|link| *link.destination == *DESTINATION.name).cloned();
                self.due = Duration::ZERO;
            }
            Observation::Logs(logs) if logs.at >= self.due => {
                self.due = logs.at + CHECK_INTERVAL;
                if let Some(claim) = self.link.as_ref().and_then(|link| Claim::of(link, logs)) {
                    claim.check(&self.journal.lock()).map_err(|why| format!("in {}, {why}", claim.name))?;
                }
            }
            _ => {}
        }
        Ok(())
    }
}

/// A state of the destination that Lockstep calls consistent.
#[derive(Default)]
struct Claim<'a> {
    name: &'static str,
    as_of_ms: i64,
    /// The offsets that hold records, in ascending order.
    records: BTreeMap<(&'a str, i32), Vec<i64>>,
    /// The committed offsets, by group and partition.
    offsets: BTreeMap<(&'a str, (&'a str, i32)), i64>,
}

impl<'a> Claim<'a> {
    fn of(link: &'a Link, logs: &ClusterLogs<'a>) -> Option<Self> {
        let destination = logs.destination;
        let mut fenced = link.mirrors.values().filter(|mirror| mirror.is_fenced());
        let landed = fenced.find_map(|mirror| match mirror.cut.verdict {
            Some(Verdict::Consistent { as_of_ms }) => Some(as_of_ms),
            _ => None,
        });
        if let Some(as_of_ms) = landed {
            return Some(Self::read("the result of the failover", as_of_ms, destination));
        }
        // No forecast can know of a foreign record at once.
        let is_altered = |topic: &Arc<str>| {
            (0..PARTITIONS).any(|index| logs.expected_failures.is_unclean_mirror(topic, index))
        };
        // Mirrors that wait at their first transaction have no part of any.
        let has_caught_up = link.mirrors.values().all(|mirror| !mirror.ordering.withdraws_promise());
        if link.uses_cut() && !link.depends_on_cut() && has_caught_up {
            return Some(Self::read("the mirrors without a cut", 0, destination));
        }
        if !link.has_consistent_cut() || link.mirrors.keys().any(is_altered) {
            return None;
        }
        let mut claim = Self::read("the sealed cut", link.cuts.as_of_ms, destination);
        link.mirrors.values().for_each(|mirror| claim.add_sealed(mirror, destination));
        Some(claim)
    }

    fn read(name: &'static str, as_of_ms: i64, destination: &'a State) -> Self {
        let mut claim = Self { name, as_of_ms, ..Self::default() };
        for (topic, _) in destination.topics().filter(|(topic, _)| !topic.starts_with(STAGING_PREFIX)) {
            for index in 0..PARTITIONS {
                let offsets = keys(destination, topic, index, 0).into_iter().map(|(offset, _)| offset);
                claim.records.insert((topic, index), offsets.collect());
            }
        }
        for (group, found) in destination.groups.iter() {
            for ((topic, index), committed) in found.offsets.iter() {
                claim.offsets.insert((group, (topic, *index)), committed.offset);
            }
        }
        claim
    }

    /// Adds what a failover would still write.
    fn add_sealed(&mut self, mirror: &'a MirrorTopic, destination: &State) {
        let (topic, Some(sealed)) = (&*mirror.name, &mirror.cut.sealed) else { return };
        for (index, partition) in (0..).zip(&sealed.partitions) {
            // The claim was read up to the high watermark, which trails the log end while followers stall.
            let replicated = destination.partition(topic, index).map_or(0, |found| found.high_watermark());
            let rest = replicated..partition.end;
            let kept = rest.filter(|offset| !partition.left_out.iter().any(|range| range.contains(offset)));
            self.records.entry((topic, index)).or_default().extend(kept);
        }
        for (group, offsets) in &sealed.offsets {
            self.offsets
                .extend(offsets.iter().map(|(index, at)| ((&**group, (topic, *index as i32)), at.offset)));
        }
    }

    fn has_record(&self, place: Place, offset: i64) -> bool {
        self.records.get(&place).is_some_and(|offsets| offsets.binary_search(&offset).is_ok())
    }

    fn offset(&self, group: &'static str, place: Place) -> i64 {
        self.offsets.get(&(group, place)).copied().unwrap_or_default()
    }

    fn is_consumed(&self, write: &Write) -> bool {
        write.place.0 == REPARTITION && write.offset < self.offset(BOOK.group, write.place)
    }

    fn check(&self, journal: &Journal) -> Result<(), String> {
        for (name, transaction) in journal {
            if let Some(reason) = self.why_needed(transaction) {
                self.check_whole(transaction, journal)
                    .map_err(|lack| format!("transaction {name:?} {reason}, but {lack}"))?;
            }
        }
        Ok(())
    }

    /// Returns the reason why the transaction must be there. A transaction depends on those whose records it has read,
    /// and on the earlier ones of its tasks. Its offsets pass them all, which makes them needed too.
    fn why_needed(&self, Transaction { reads, writes, committed_ms }: &Transaction) -> Option<&'static str> {
        if reads.iter().any(|read| self.offset(read.group, read.place) > read.offsets.start) {
            Some("has its input consumed")
        } else if writes.iter().any(|write| self.has_record(write.place, write.offset)) {
            Some("has a record")
        } else if writes.iter().any(|write| self.is_consumed(write)) {
            Some("has a result consumed")
        } else {
            committed_ms
                .filter(|at_ms| *at_ms < self.as_of_ms)
                .map(|_| "was committed before the stated time")
        }
    }

    fn check_whole(&self, transaction: &Transaction, journal: &Journal) -> Result<(), String> {
        for Read { group, place, offsets } in &transaction.reads {
            let ((topic, index), found) = (place, self.offset(group, *place));
            if found < offsets.end {
                return Err(format!(
                    "{group} is at offset {found} of {topic}[{index}] instead of {}",
                    offsets.end
                ));
            }
            if *topic == INPUT && !offsets.clone().all(|offset| self.has_record(*place, offset)) {
                return Err(format!("{topic}[{index}] lacks some of its input at offsets {offsets:?}"));
            }
        }
        // The source may have purged or compacted a record that the application no longer needs.
        let is_missing = |write: &&Write| {
            !self.has_record(write.place, write.offset)
                && !self.is_consumed(write)
                && !self.is_replaced(write, journal)
        };
        match transaction.writes.iter().find(is_missing) {
            Some(Write { place: (topic, index), offset, .. }) => {
                Err(format!("{topic}[{index}] lacks its record at offset {offset}"))
            }
            None => Ok(()),
        }
    }

    fn is_replaced(&self, write: &Write, journal: &Journal) -> bool {
        let all = journal.values().flat_map(|transaction| &transaction.writes);
        let mut later = all.filter(|other| {
            other.offset > write.offset && (other.place, &other.key) == (write.place, &write.key)
        });
        write.place.0 == CHANGELOG && later.any(|other| self.has_record(other.place, other.offset))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::topology::OUTPUT;

    /// Checks a destination after two transactions, which carry one record through both steps at the time 10.
    fn check(with_record: &[&'static str], consumed: &[&'static str], as_of_ms: i64) -> Result<(), String> {
        let step = |from, to| Transaction {
            reads: vec![Read { group: BOOK.group, place: (from, 0), offsets: 0..1 }],
            writes: vec![Write { place: (to, 0), offset: 0, key: Vec::new() }],
            committed_ms: Some(10),
        };
        let journal = [((0, 0), step(INPUT, REPARTITION)), ((1, 0), step(REPARTITION, OUTPUT))].into();
        let records = with_record.iter().map(|topic| ((*topic, 0), vec![0])).collect();
        let offsets = consumed.iter().map(|topic| ((BOOK.group, (*topic, 0)), 1)).collect();
        Claim { name: "the test", as_of_ms, records, offsets }.check(&journal)
    }

    #[test]
    fn whole_transactions_pass_even_if_a_consumed_record_was_purged() {
        assert_eq!(check(&[INPUT], &[], 0), Ok(()));
        assert_eq!(check(&[INPUT, REPARTITION], &[INPUT], 0), Ok(()));
        assert_eq!(check(&[INPUT, OUTPUT], &[INPUT, REPARTITION], 20), Ok(()));
    }

    #[test]
    fn each_kind_of_violation_is_named() {
        for (outcome, wanted) in [
            (check(&[INPUT, REPARTITION], &[], 0), "has a record, but ledger is at offset 0"),
            (check(&[INPUT], &[INPUT], 0), "lacks its record"),
            (check(&[REPARTITION], &[INPUT], 0), "lacks some of its input"),
            (check(&[INPUT, OUTPUT], &[REPARTITION], 0), "has a result consumed"),
            (check(&[INPUT], &[], 20), "before the stated time"),
        ] {
            assert!(outcome.as_ref().is_err_and(|why| why.contains(wanted)), "{wanted}: {outcome:?}");
        }
    }
}
