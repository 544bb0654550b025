//! Finds the keys that only the mirror has, and the offsets at which their tombstones fit.
//!
//! The search first reads the source's backlog. It notes the removed offsets, and copies the tombstones that the source
//! may remove before the mirror reaches them. It then reads both logs side by side. A key becomes a *candidate* at a
//! value that only the mirror has, and ceases to be one at any later record of it. The source is read up to its present end,
//! so a key that it still has is always found, however its log cleaner works meanwhile.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;
use kafka::record::records::key_of;
use kafka::record::tombstones::{Tombstone, Tombstones};

/// The memory that an entry of a collection takes besides its key or body.
const ENTRY_BYTES: usize = 96;

/// A committed record, or offsets whose records the log cleaner has removed.
#[derive(Clone, Debug)]
pub enum Entry {
    Value { offset: i64, key: Bytes },
    Tombstone { offset: i64, key: Bytes, tombstone: Tombstone },
    Removed(Range<i64>),
}

impl Entry {
    fn record(&self) -> Option<(i64, &[u8])> {
        match self {
            Self::Value { offset, key } | Self::Tombstone { offset, key, .. } => Some((*offset, key)),
            Self::Removed(_) => None,
        }
    }
}

/// A reader of one log, in the order of its offsets.
pub trait Log {
    fn seek(&mut self, offset: i64);

    /// Returns `None` at the present end of the log.
    fn next(&mut self) -> impl Future<Output = Result<Option<Entry>, String>> + Send;

    /// Returns the offset below which everything has been returned. It never lies inside a batch without holes.
    fn position(&self) -> Option<i64>;
}

#[derive(Clone, Copy, Debug)]
pub struct Search {
    /// The first offset that both logs hold.
    pub start: i64,
    /// The mirror's end.
    pub position: i64,
    /// Below this offset, the mirror has records that it did not get from this source.
    pub adopted_end: i64,
    /// The timestamp of the new tombstones.
    pub timestamp_ms: i64,
    /// The limit for each of three collections: the backlog, the candidates and the deleted keys.
    pub bytes_max: usize,
}

#[derive(Debug, Default)]
pub struct Found {
    pub covered_to: i64,
    pub tombstones: Tombstones,
    /// The keys that get a tombstone.
    pub deleted: usize,
    /// The keys that only the mirror has, and that stay.
    pub left: usize,
}

impl Found {
    pub fn bytes(&self) -> usize {
        self.tombstones.values().map(|tombstone| tombstone.body().len() + ENTRY_BYTES).sum()
    }
}

#[derive(Default)]
struct Backlog {
    removed: Vec<Range<i64>>,
    tombstones: Tombstones,
    end: i64,
    is_whole: bool,
}

/// The result of reading the mirror from one offset on.
#[derive(Default)]
struct Pass {
    /// The offset of each key's last value.
    candidates: BTreeMap<Box<[u8]>, i64>,
    /// The mirror's first value for which there was no memory.
    rest: Option<i64>,
    first_at_source: Option<i64>,
}

impl Search {
    /// # Errors
    /// Returns the reason why a log could not be read.
    pub async fn run(&self, source: &mut impl Log, mirror: &mut impl Log) -> Result<Found, String> {
        let Backlog { removed, tombstones, end, is_whole } = self.read_backlog(source).await?;
        let mut found = Found { covered_to: end, ..Found::default() };
        let copied: BTreeSet<&[u8]> = tombstones.values().filter_map(|copy| key_of(copy.body())).collect();
        let mut room = removed.into_iter().flatten();
        let mut next = Some(self.start).filter(|start| *start < self.position);
        let (mut first_at_source, mut bytes) = (None, 0);
        while let Some(from) = next {
            let pass = self.compare(source, mirror, from).await?;
            // A former mirror that started late has never had the keys before its first record.
            let first = *first_at_source.get_or_insert(pass.first_at_source.unwrap_or(i64::MAX));
            next = pass.rest;
            for (key, offset) in pass.candidates.into_iter().filter(|(key, _)| !copied.contains(&**key)) {
                if offset < self.adopted_end.min(first) {
                    found.left += 1;
                } else if let Some(at) = room.next() {
                    found.tombstones.insert(at, Tombstone::substitute(&key, self.timestamp_ms));
                    found.deleted += 1;
                    bytes += key.len() + ENTRY_BYTES;
                    if bytes >= self.bytes_max {
                        // The next gap starts another search.
                        (found.covered_to, next) = (at + 1, None);
                        break;
                    }
                } else if is_whole {
                    found.left += 1;
                } else {
                    next = None;
                }
            }
        }
        found.tombstones.extend(tombstones.into_iter().filter(|(offset, _)| *offset < found.covered_to));
        Ok(found)
    }

    async fn read_backlog(&self, source: &mut impl Log) -> Result<Backlog, String> {
        let (mut backlog, mut bytes) = (Backlog::default(), 0);
        source.seek(self.position.max(self.start));
        while bytes < self.bytes_max || source.position().is_none() {
            match source.next().await? {
                Some(Entry::Value { .. }) => {}
                Some(Entry::Tombstone { offset, tombstone, .. }) => {
                    bytes += tombstone.body().len() + ENTRY_BYTES;
                    backlog.tombstones.insert(offset, tombstone);
                }
                Some(Entry::Removed(offsets)) => {
                    bytes += size_of::<Range<i64>>();
                    backlog.removed.push(offsets);
                }
                None => {
                    backlog.is_whole = true;
                    break;
                }
            }
        }
        backlog.end = source.position().unwrap_or(self.position);
        Ok(backlog)
    }

    async fn compare(&self, source: &mut impl Log, mirror: &mut impl Log, from: i64) -> Result<Pass, String> {
        let (mut pass, mut bytes) = (Pass::default(), 0);
        source.seek(from);
        mirror.seek(from);
        let mut ahead = next_record(source).await?;
        pass.first_at_source = ahead.as_ref().and_then(Entry::record).map(|(offset, _)| offset);
        while let Some(entry) = next_record(mirror).await? {
            let Some((offset, key)) = entry.record().filter(|(offset, _)| *offset < self.position) else {
                break;
            };
            let mut is_shared = false;
            while let Some((at, key)) = ahead.as_ref().and_then(Entry::record).filter(|(at, _)| *at <= offset)
            {
                is_shared = at == offset;
                bytes -= pass.remove(key);
                ahead = next_record(source).await?;
            }
            bytes -= pass.remove(key);
            if is_shared || !matches!(entry, Entry::Value { .. }) || pass.rest.is_some() {
                continue;
            }
            if bytes < self.bytes_max {
                bytes += key.len() + ENTRY_BYTES;
                pass.candidates.insert(key.into(), offset);
            } else {
                pass.rest = Some(offset);
            }
        }
        while let Some((_, key)) =
            ahead.as_ref().and_then(Entry::record).filter(|_| !pass.candidates.is_empty())
        {
            pass.remove(key);
            ahead = next_record(source).await?;
        }
        Ok(pass)
    }
}

impl Pass {
    /// Returns the memory that is free again.
    fn remove(&mut self, key: &[u8]) -> usize {
        self.candidates.remove(key).map_or(0, |_| key.len() + ENTRY_BYTES)
    }
}

async fn next_record(log: &mut impl Log) -> Result<Option<Entry>, String> {
    loop {
        match log.next().await? {
            Some(Entry::Removed(_)) => {}
            found => return Ok(found),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A log with one character for each offset. A small letter is a value, its capital a tombstone, and `-` is removed.
    struct Letters(Vec<u8>, i64);

    impl Log for Letters {
        fn seek(&mut self, offset: i64) {
            self.1 = offset;
        }

        async fn next(&mut self) -> Result<Option<Entry>, String> {
            let offset = self.1;
            let Some(letter) = self.0.get(offset as usize) else { return Ok(None) };
            let key = Bytes::from(vec![letter.to_ascii_lowercase()]);
            self.1 += 1;
            Ok(Some(match letter {
                b'-' => Entry::Removed(offset..offset + 1),
                b'a'..=b'z' => Entry::Value { offset, key },
                _ => Entry::Tombstone { offset, tombstone: Tombstone::substitute(&key, 0), key },
            }))
        }

        fn position(&self) -> Option<i64> {
            Some(self.1)
        }
    }

    const SEARCH: Search =
        Search { start: 0, position: 0, adopted_end: 0, timestamp_ms: 0, bytes_max: 1 << 20 };

    /// Returns the mirror after one search, and the number of keys that stay.
    async fn repaired(source: &str, mirror: &str, search: Search) -> (String, usize) {
        let search = Search { position: mirror.len() as i64, ..search };
        let [mut east, mut west] = [source, mirror].map(|log| Letters(log.into(), 0));
        let found = search.run(&mut east, &mut west).await.expect("readable");
        let letter = |offset: i64| match found.tombstones.get(&offset) {
            Some(tombstone) => key_of(tombstone.body()).expect("a key")[0].to_ascii_uppercase() as char,
            None => source.as_bytes()[offset as usize] as char,
        };
        (mirror.chars().chain((search.position..found.covered_to).map(letter)).collect(), found.left)
    }

    #[tokio::test]
    async fn only_a_key_that_the_source_lacks_gets_a_tombstone() {
        for (source, mirror, expected, left) in [
            ("-b---a", "abc", "abcC-a", 0),
            ("-ba--x", "aba", "aba--x", 0),
            ("-----x", "aAb", "aAbB-x", 0),
            ("----Ax", "ab", "abB-Ax", 0),
            ("----x", "abc", "abcAx", 2),
            ("--x", "", "--x", 0),
        ] {
            assert_eq!(repaired(source, mirror, SEARCH).await, (expected.to_owned(), left), "{source}");
        }
    }

    #[tokio::test]
    async fn a_key_that_the_source_may_never_have_had_stays() {
        assert_eq!(repaired("-b---x", "abc", Search { start: 1, ..SEARCH }).await, ("abcC-x".to_owned(), 0));
        assert_eq!(
            repaired("-b---x", "abc", Search { adopted_end: 3, ..SEARCH }).await,
            ("abcC-x".to_owned(), 1)
        );
    }

    #[tokio::test]
    async fn searches_with_little_memory_find_all_keys_together() {
        let (source, mut mirror) = ("--------a-c--Ge-x", "abcdefgh".to_owned());
        for _ in 0..source.len() {
            let (longer, left) = repaired(source, &mirror, Search { bytes_max: 1, ..SEARCH }).await;
            assert_eq!(left, 0, "{longer}");
            mirror = longer;
        }
        assert_eq!(mirror, "abcdefghaBcDFGeHx");
    }
}
