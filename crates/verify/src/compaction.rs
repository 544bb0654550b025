//! Decides whether compaction explains the records that only the source has.
//!
//! `gap.fill=cleaner` makes the destination compact a mirror before its source is compacted. A missing record is
//! explained by a later record of its key in the mirror. A missing tombstone is also explained if the mirror has no
//! value for the key that it deletes.

use std::collections::BTreeMap;

use super::record::Record;

/// The limit on the keys that wait for an explanation. They take about 150 MB.
pub const KEYS_MAX: usize = 2_000_000;

/// The start of a key's SHA-256 hash, so that long keys take no more memory than short ones.
type KeyHash = [u8; 16];

/// The last record of a key that only the source has.
struct Missing {
    offset: i64,
    is_tombstone: bool,
    /// True if the mirror's last earlier record of the key has a value.
    has_earlier_value: bool,
}

#[derive(Default)]
pub struct MissingRecords {
    by_key: BTreeMap<KeyHash, Missing>,
    /// The number of records that were added.
    pub count: u64,
}

impl MissingRecords {
    /// Adds a record that only the source has. Returns false if it has no key, so that no record can replace it.
    pub fn add(&mut self, source: &Record<'_>) -> bool {
        let Some(key) = source.key else { return false };
        let missing =
            Missing { offset: source.offset, is_tombstone: source.value.is_none(), has_earlier_value: false };
        self.by_key.insert(hash(key), missing);
        self.count += 1;
        true
    }

    /// Takes a record of the mirror into account.
    pub fn observe(&mut self, mirror: &Record<'_>) {
        let Some(key) = mirror.key.filter(|_| self.keys() > 0 && !mirror.is_filler()).map(hash) else {
            return;
        };
        match self.by_key.get_mut(&key) {
            Some(missing) if mirror.offset <= missing.offset => {
                missing.has_earlier_value = mirror.value.is_some()
            }
            _ => drop(self.by_key.remove(&key)),
        }
    }

    /// Returns the number of keys for which no later record was observed.
    pub fn keys(&self) -> usize {
        self.by_key.len()
    }

    /// Returns true if the mirror's earlier records must be observed again, because a tombstone is missing.
    pub fn has_tombstone(&self) -> bool {
        self.by_key.values().any(|missing| missing.is_tombstone)
    }

    /// Returns the lowest offset that the observed records do not explain.
    pub fn first_unexplained(&self) -> Option<i64> {
        let unexplained =
            self.by_key.values().filter(|missing| !missing.is_tombstone || missing.has_earlier_value);
        unexplained.map(|missing| missing.offset).min()
    }
}

fn hash(key: &[u8]) -> KeyHash {
    let digest = ring::digest::digest(&ring::digest::SHA256, key);
    std::array::from_fn(|index| digest.as_ref()[index])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn value(offset: i64, key: &'static str) -> Record<'static> {
        Record { offset, timestamp_ms: None, key: Some(key.as_bytes()), value: Some(b"v"), headers: vec![] }
    }

    fn tombstone(offset: i64) -> Record<'static> {
        Record { value: None, ..value(offset, "a") }
    }

    fn unexplained(only_at_source: &[Record<'_>], mirror: &[Record<'_>]) -> Option<i64> {
        let mut missing = MissingRecords::default();
        assert!(only_at_source.iter().all(|record| missing.add(record)));
        mirror.iter().for_each(|record| missing.observe(record));
        missing.first_unexplained()
    }

    #[test]
    fn a_missing_value_needs_a_later_record_of_its_key() {
        let filler = Record { headers: vec![("__lockstep.filler", None)], ..tombstone(7) };
        assert_eq!(unexplained(&[value(5, "a")], &[value(6, "a")]), None);
        assert_eq!(unexplained(&[value(5, "a")], &[value(4, "a"), value(6, "b"), filler]), Some(5));
        assert!(!MissingRecords::default().add(&Record { key: None, ..value(5, "") }));
    }

    #[test]
    fn a_missing_tombstone_must_leave_no_value_behind() {
        assert_eq!(unexplained(&[value(4, "a"), tombstone(5)], &[]), None);
        assert_eq!(unexplained(&[tombstone(5)], &[value(4, "a")]), Some(5));
        assert_eq!(unexplained(&[tombstone(5)], &[value(4, "a"), value(6, "a")]), None);
    }
}
