//! Compares the exported records of one partition with the records that the partition has.
//!
//! The caller [observes](observe) the partition's records in their order, and then [judges](judge) the exported ones in
//! theirs. It may do both again. In a compacted topic, the verdicts of the first *pass* over the export are not final,
//! because a record is superseded if a later one of its key is present.

use std::collections::BTreeMap;
use std::convert::Infallible;

use api_model::ReplayCounts;

use crate::record::{Fingerprint, Identity, Unfit};

/// Stores what a comparison knows about one partition.
pub trait Index {
    type Error;

    fn copies(&self, identity: Identity) -> Result<Option<Copies>, Self::Error>;
    fn set_copies(&mut self, identity: Identity, copies: Copies) -> Result<(), Self::Error>;
    fn key(&self, key: u128) -> Result<Option<KeyState>, Self::Error>;
    fn set_key(&mut self, key: u128, state: KeyState) -> Result<(), Self::Error>;
}

/// The partition's records with one identity. An export may have equal records, and each needs its own copy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Copies {
    pub count: u64,
    /// The number of copies that exported records have claimed in the pass `pass`.
    pub claimed: u64,
    pub pass: u32,
}

/// What a compacted partition holds for one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyState {
    pub last: Identity,
    /// True if a pass has found `last` in the export.
    pub is_last_exported: bool,
    /// The last record that no replay has written, and its offset.
    pub of_clients: Option<(Identity, i64)>,
    /// The highest offset in the export of a record with this key that the partition has.
    pub present_until: i64,
}

impl KeyState {
    /// Returns the offset of the clients' record if an older, replayed one has landed behind it.
    pub fn buried(&self) -> Option<i64> {
        self.of_clients.filter(|((timestamp_ms, _), _)| self.last.0 < *timestamp_ms).map(|(_, offset)| offset)
    }

    fn supersedes(&self, record: &Fingerprint) -> bool {
        let (timestamp_ms, _) = record.identity;
        // Within one millisecond, the offsets tell a record from before the divergence from one that came after it.
        let clients_are_ahead = self
            .of_clients
            .is_some_and(|((at_ms, _), offset)| (at_ms, offset) >= (timestamp_ms, record.offset));
        let is_last_of_clients = self.of_clients.is_some_and(|(identity, _)| identity == self.last);
        let other_replay_is_ahead =
            !is_last_of_clients && !self.is_last_exported && self.last.0 >= timestamp_ms;
        record.offset < self.present_until || clients_are_ahead || other_replay_is_ahead
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Missing,
    Present,
    /// The record is present, and hides the newer record at this offset.
    Buries(i64),
    Superseded,
    Unfit(Unfit),
}

impl Verdict {
    /// Counts the verdict as a plan does.
    pub fn add_to(self, counts: &mut ReplayCounts) {
        counts.restored_keys += u64::from(matches!(self, Self::Buries(_)));
        *match self {
            Self::Missing => &mut counts.appended,
            Self::Present | Self::Buries(_) => &mut counts.present,
            Self::Superseded => &mut counts.superseded,
            Self::Unfit(Unfit::Aborted) => &mut counts.aborted,
            Self::Unfit(Unfit::Undecided) => &mut counts.undecided,
            Self::Unfit(Unfit::Filler) => &mut counts.fillers,
            Self::Unfit(Unfit::Keyless) => &mut counts.keyless,
        } += 1;
    }
}

/// Notes the partition's next record. Without `may_be_exported`, it notes only the record's effect on its key.
pub fn observe<I: Index>(index: &mut I, record: &Fingerprint, may_be_exported: bool) -> Result<(), I::Error> {
    if may_be_exported {
        let copies = index.copies(record.identity)?.unwrap_or_default();
        index.set_copies(record.identity, Copies { count: copies.count + 1, ..copies })?;
    }
    let Some(key) = record.key else { return Ok(()) };
    let before = index.key(key)?;
    let of_clients = match record.is_replayed {
        true => before.and_then(|state| state.of_clients),
        false => Some((record.identity, record.offset)),
    };
    let present_until = before.map_or(-1, |state| state.present_until);
    index.set_key(key, KeyState { last: record.identity, is_last_exported: false, of_clients, present_until })
}

/// Judges the export's next record. Each pass over the export has its own number.
pub fn judge<I: Index>(
    index: &mut I,
    pass: u32,
    record: Result<Fingerprint, Unfit>,
) -> Result<Verdict, I::Error> {
    let record = match record {
        Ok(record) => record,
        Err(unfit) => return Ok(Verdict::Unfit(unfit)),
    };
    let is_present = claim_copy(index, pass, record.identity)?;
    let state = record.key.map(|key| index.key(key)).transpose()?.flatten();
    let Some((key, state)) = record.key.zip(state) else {
        return Ok(if is_present { Verdict::Present } else { Verdict::Missing });
    };
    if !is_present {
        return Ok(if state.supersedes(&record) { Verdict::Superseded } else { Verdict::Missing });
    }
    let is_last = state.last == record.identity;
    let present_until = state.present_until.max(record.offset);
    index.set_key(
        key,
        KeyState { present_until, is_last_exported: state.is_last_exported || is_last, ..state },
    )?;
    Ok(state.buried().filter(|_| is_last).map_or(Verdict::Present, Verdict::Buries))
}

fn claim_copy<I: Index>(index: &mut I, pass: u32, identity: Identity) -> Result<bool, I::Error> {
    let Some(copies) = index.copies(identity)? else { return Ok(false) };
    let claimed = if copies.pass == pass { copies.claimed } else { 0 };
    if claimed == copies.count {
        return Ok(false);
    }
    index.set_copies(identity, Copies { claimed: claimed + 1, pass, ..copies })?;
    Ok(true)
}

#[derive(Debug, Default)]
pub struct MemoryIndex {
    copies: BTreeMap<Identity, Copies>,
    pub keys: BTreeMap<u128, KeyState>,
}

impl Index for MemoryIndex {
    type Error = Infallible;

    fn copies(&self, identity: Identity) -> Result<Option<Copies>, Infallible> {
        Ok(self.copies.get(&identity).copied())
    }

    fn set_copies(&mut self, identity: Identity, copies: Copies) -> Result<(), Infallible> {
        self.copies.insert(identity, copies);
        Ok(())
    }

    fn key(&self, key: u128) -> Result<Option<KeyState>, Infallible> {
        Ok(self.keys.get(&key).copied())
    }

    fn set_key(&mut self, key: u128, state: KeyState) -> Result<(), Infallible> {
        self.keys.insert(key, state);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::Verdict::{Buries, Missing, Present, Superseded};
    use super::*;

    /// Parses records such as `a5`, which is the value `a` at the time 5. A replay has written `a5*`. All have one key.
    fn records(text: &str, first_offset: i64, is_compacted: bool) -> Vec<Fingerprint> {
        let record = |(offset, word): (i64, &str)| Fingerprint {
            offset,
            identity: (word[1..].trim_end_matches('*').parse().expect("a time"), word.as_bytes()[0].into()),
            key: is_compacted.then_some(1),
            is_replayed: word.ends_with('*'),
        };
        (first_offset..).zip(text.split_whitespace()).map(record).collect()
    }

    fn verdicts(partition: &[Fingerprint], export: &[Fingerprint]) -> Vec<Verdict> {
        let mut index = MemoryIndex::default();
        partition.iter().for_each(|record| observe(&mut index, record, true).unwrap());
        let mut pass =
            |pass| export.iter().map(|record| judge(&mut index, pass, Ok(*record)).unwrap()).collect();
        let _: Vec<Verdict> = pass(1);
        pass(2)
    }

    fn compacted(partition: &str, export: &str) -> Vec<Verdict> {
        verdicts(&records(partition, 0, true), &records(export, 0, true))
    }

    #[test]
    fn each_of_several_equal_records_needs_its_own_copy() {
        let found = verdicts(&records("a1* x9 a1* b3", 0, false), &records("a1 a1 a1 b2", 0, false));
        assert_eq!(found, [Present, Present, Missing, Missing]);
    }

    #[test]
    fn a_key_gets_no_record_that_is_older_than_its_value() {
        assert_eq!(compacted("x5", "a4 b6 c3"), [Superseded, Missing, Superseded]);
        assert_eq!(
            compacted("x5*", "a4 b5 c6"),
            [Superseded, Superseded, Missing],
            "the value of another export"
        );
    }

    #[test]
    fn offsets_decide_within_one_millisecond() {
        let export = records("a5", 10, true);
        assert_eq!(verdicts(&records("x5", 9, true), &export), [Missing]);
        assert_eq!(verdicts(&records("x5", 10, true), &export), [Superseded]);
    }

    #[test]
    fn an_interrupted_replay_continues_in_the_order_of_the_export() {
        assert_eq!(compacted("x1 a5*", "a5 b5 c4"), [Present, Missing, Missing]);
    }

    #[test]
    fn a_replayed_record_that_compaction_has_removed_does_not_return() {
        assert_eq!(compacted("c4*", "a5 b4 c4"), [Superseded, Superseded, Present]);
    }

    #[test]
    fn a_newer_record_behind_which_a_replayed_one_has_landed_is_found() {
        assert_eq!(compacted("y1 x9 a4* b5*", "a4 b5"), [Present, Buries(1)]);
        assert_eq!(compacted("x9 a4* x9*", "a4"), [Present], "it was restored");
        assert_eq!(compacted("x9 a4* y2", "a4"), [Present], "a client has written since");
    }

    /// Replays every short export in every partition with one record, with an interruption after each record, and with
    /// or without a compaction before the replay is repeated.
    #[test]
    fn no_interruption_or_compaction_changes_the_result() {
        for number in 0..4_i32.pow(4) {
            let time = |digit| number / 4_i32.pow(digit) % 4;
            let export = records(&format!("a{} b{} c{}", time(0), time(1), time(2)), 1, true);
            let start = records(&format!("x{}", time(3)), 2, true);
            let missing = |log: &[Fingerprint]| -> Vec<Fingerprint> {
                let missing =
                    export.iter().zip(verdicts(log, &export)).filter(|(_, verdict)| *verdict == Missing);
                missing.map(|(record, _)| Fingerprint { is_replayed: true, ..*record }).collect()
            };
            let all = missing(&start);
            assert!(all.iter().all(|record| record.identity.0 >= start[0].identity.0));
            for done in 0..=all.len() {
                let log = [&start, &all[..done]].concat();
                assert_eq!(missing(&log), all[done..], "{export:?} after {done}");
                let after_compaction = missing(&log[done..]);
                assert!(after_compaction.iter().all(|record| !log.contains(record)), "{export:?} is doubled");
                assert!(
                    all[done..].iter().all(|record| after_compaction.contains(record)),
                    "{export:?} is lost"
                );
            }
        }
    }
}
