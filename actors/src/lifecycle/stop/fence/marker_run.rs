//! Plans the reads of a backward walk over a run of markers. This module does no I/O.
//!
//! A gap has one marker for each offset, and a Fetch only reads forwards. A Fetch for each marker would delay the stop by
//! as many round trips. The Fetches therefore start further and further below the offset that the walk needs. If large
//! batches keep a response from reaching that offset, a binary search finds the start of the run.

use kafka::record::batch::BatchHeader;

/// Fewer markers in a row are read one by one. The end of a transaction and the fences are such a short run.
const LONG_RUN_MIN: i64 = 4;

/// What one walk knows about the batches below its offset.
#[derive(Default)]
pub(super) struct MarkerRun {
    /// The number of markers that the walk has passed in a row.
    length: i64,
    /// The response to a Fetch from below this offset ends before the batch that the walk needs.
    useful_from: Option<i64>,
    /// The batches that were fetched and not passed yet, in the order of the log.
    fetched: Vec<BatchHeader>,
}

impl MarkerRun {
    /// Returns the batch that contains `offset` if an earlier Fetch has brought it.
    pub fn take(&mut self, offset: i64) -> Option<BatchHeader> {
        self.fetched.retain(|header| header.base_offset <= offset);
        self.fetched.pop_if(|header| header.last_offset() >= offset)
    }

    /// Returns the offset at which the next Fetch should start, or `None` if the batch at `offset` should be read alone.
    pub fn next_start(&mut self, offset: i64, lowest_offset: i64) -> Option<i64> {
        if self.useful_from.is_some_and(|useful_from| useful_from >= offset) {
            // A response also ends at the end of a log segment, so more markers may lie below `useful_from`.
            *self = Self::default();
        }
        let doubled = (offset - self.length).max(lowest_offset);
        let start = self.useful_from.map_or(doubled, |useful_from| doubled.max(useful_from.midpoint(offset)));
        (self.length >= LONG_RUN_MIN && start < offset).then_some(start)
    }

    /// Takes the response to a Fetch from `start`, which was meant to reach `offset`.
    pub fn record(&mut self, start: i64, offset: i64, fetched: Vec<BatchHeader>) {
        let has_reached =
            fetched.iter().any(|header| (header.base_offset..header.next_offset()).contains(&offset));
        if has_reached {
            self.fetched = fetched;
        } else {
            let end = fetched.last().map_or(start, BatchHeader::next_offset);
            self.useful_from = Some(end.max(start + 1));
        }
    }

    /// Records that the walk has passed this batch.
    pub fn pass(&mut self, header: &BatchHeader) {
        self.length = if header.is_control() { self.length + 1 } else { 0 };
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;

    const CONTROL: i16 = 0x30;

    /// A log with one offset in each batch. Its markers follow its records.
    #[derive(Default)]
    struct Log {
        markers: Range<i64>,
        /// True if a response has room for only one batch of records.
        has_large_batches: bool,
        segment_start: i64,
        /// The cleaner has removed the marker at this offset.
        hole: Option<i64>,
    }

    impl Log {
        fn batch(&self, base_offset: i64) -> Option<BatchHeader> {
            let attributes = if self.markers.contains(&base_offset) { CONTROL } else { 0 };
            let header = BatchHeader { base_offset, attributes, ..BatchHeader::without_producer(1, 0) };
            (self.hole != Some(base_offset)).then_some(header)
        }

        fn fetch(&self, start: i64) -> Vec<BatchHeader> {
            let end = match start {
                _ if self.has_large_batches && start < self.markers.start => start + 1,
                _ if start < self.segment_start => self.segment_start,
                _ => self.markers.end,
            };
            (start..end).filter_map(|offset| self.batch(offset)).collect()
        }

        /// Walks back over the markers. Returns the offset at which the walk ends, and the number of its reads.
        fn walk(&self) -> (i64, usize) {
            let (mut run, mut offset, mut reads) = (MarkerRun::default(), self.markers.end - 1, 0);
            while offset >= 0 {
                let mut header = run.take(offset);
                if header.is_none() {
                    reads += 1;
                    if let Some(start) = run.next_start(offset, 0) {
                        assert!((0..offset).contains(&start));
                        run.record(start, offset, self.fetch(start));
                        continue;
                    }
                    header = self.batch(offset);
                }
                let Some(marker) = header.filter(BatchHeader::is_control) else { break };
                assert_eq!(marker.base_offset, offset);
                run.pass(&marker);
                offset -= 1;
            }
            (offset, reads)
        }
    }

    #[test]
    fn a_run_of_any_length_takes_few_reads() {
        for (length, has_large_batches) in (0..256).flat_map(|length| [(length, false), (length, true)]) {
            let log = Log { markers: 1_000..1_000 + length, has_large_batches, ..Log::default() };
            let (end, reads) = log.walk();
            assert_eq!(end, 999);
            // Four single reads and six doublings pass 256 markers. A binary search and two single reads can follow.
            assert!(reads <= if has_large_batches { 20 } else { 10 }, "{reads} reads for {length} markers");
        }
    }

    #[test]
    fn a_run_continues_in_an_earlier_segment() {
        for segment_start in 1_000..1_200 {
            let (end, reads) = Log { markers: 1_000..1_200, segment_start, ..Log::default() }.walk();
            assert_eq!(end, 999);
            assert!(reads <= 26, "{reads} reads with a segment from {segment_start}");
        }
    }

    #[test]
    fn a_walk_ends_at_a_hole_and_at_the_start_of_the_log() {
        for hole in 0..100 {
            assert_eq!(Log { markers: 0..100, hole: Some(hole), ..Log::default() }.walk().0, hole);
        }
        assert_eq!(Log { markers: 0..100, ..Log::default() }.walk().0, -1);
    }
}
