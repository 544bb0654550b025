//! A segment's offset index. It is modelled only because it determines how far the list of aborted
//! transactions in a fetch response extends.

/// The minimum distance between two entries (`index.interval.bytes`).
const INTERVAL_BYTES: u64 = 4_096;

#[derive(Debug, Clone, Copy)]
struct Entry {
    position: u64,
    last_offset: i64,
}

#[derive(Debug, Clone, Default)]
pub struct Index {
    entries: Vec<Entry>,
    /// The size of the whole segment, including batches that were deleted from its start.
    bytes: u64,
    since_entry: u64,
}

impl Index {
    /// Records a batch of this size at the end of the segment, and returns the batch's position.
    pub fn append(&mut self, bytes: u64, last_offset: i64) -> u64 {
        let position = self.bytes;
        if self.since_entry > INTERVAL_BYTES {
            self.entries.push(Entry { position, last_offset });
            self.since_entry = 0;
        }
        self.since_entry += bytes;
        self.bytes += bytes;
        position
    }

    /// Returns the offset of the first entry at or after `position`.
    pub fn bound(&self, position: u64) -> Option<i64> {
        self.entries.iter().find(|entry| entry.position >= position).map(|entry| entry.last_offset)
    }

    pub fn truncate(&mut self, bytes: u64) {
        self.bytes = bytes;
        self.entries.retain(|entry| entry.position < bytes);
        self.since_entry = bytes - self.entries.last().map_or(0, |entry| entry.position);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_follows_every_interval_and_bounds_what_ends_before_it() {
        let mut index = Index::default();
        for last_offset in 0..4 {
            index.append(3_000, last_offset);
        }
        // Entries are two batches apart, so only the third batch, at position 6,000, has an entry.
        assert_eq!((index.bound(0), index.bound(6_000), index.bound(6_001)), (Some(2), Some(2), None));
        index.truncate(6_000);
        assert_eq!(index.bound(0), None);
    }
}
