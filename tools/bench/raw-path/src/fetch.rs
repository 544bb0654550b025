//! The fetch thread. It fetches batches, rewrites their headers and passes them to the append loop while the
//! next fetch is in flight.

use std::sync::Arc;
use std::sync::mpsc::Sender;

use anyhow::{Context, Result};

use crate::append::{Chunk, Event};
use crate::batch::{self, BatchLocation};
use crate::buffer::{Buffer, Pool};
use crate::copy::{Mode, PartitionCursor, Settings, Window};
use crate::wire::{Connection, parse_fetch, read_frame};

pub struct FetchLoop {
    settings: Arc<Settings>,
    cursors: Vec<PartitionCursor>,
    window: Arc<Window>,
    events: Sender<Event>,
    connection: Connection,
    response_pool: Pool,
    coalesce_pool: Pool,
    /// The rotation of the next request's partition list. A broker fills its response in request order.
    rotation: usize,
}

impl FetchLoop {
    pub fn open(
        settings: Arc<Settings>,
        cursors: Vec<PartitionCursor>,
        window: Arc<Window>,
        events: Sender<Event>,
    ) -> Result<FetchLoop> {
        let connection = Connection::open(&settings.source)?;
        let (response_pool, coalesce_pool) = (Pool::default(), Pool::default());
        Ok(FetchLoop {
            settings,
            cursors,
            window,
            events,
            connection,
            response_pool,
            coalesce_pool,
            rotation: 0,
        })
    }

    /// Fetches up to the end offsets, or forever with `--follow`. Returns the number of fetches.
    pub fn run(mut self) -> Result<u64> {
        let mut fetches = 0;
        let mut in_flight = self.send_fetch()?;
        while in_flight {
            let mut response = self.response_pool.take();
            let length =
                read_frame(&mut self.connection.stream, &mut response.bytes).context("receive a fetch")?;
            fetches += 1;
            let found = self.find(&response[..length])?;
            self.window.acquire(found.iter().map(|batch| batch.range.len()).sum());
            in_flight = self.send_fetch()?;
            let chunks = match self.settings.mode {
                Mode::Idem => self.rewrite_headers(response, found),
                Mode::Coalesce => self.coalesce(&response, &found),
            };
            if !chunks.is_empty() && self.events.send(Event::Fetched(chunks)).is_err() {
                break; // the appender ended and says why
            }
        }
        Ok(fetches)
    }

    /// Sends a fetch for the partitions that have not reached their end. Returns false if there are none.
    fn send_fetch(&mut self) -> Result<bool> {
        let follow = self.settings.follow;
        let wanted = self.cursors.iter().filter(|cursor| follow || cursor.next_offset < cursor.end);
        let mut wanted: Vec<(i32, i64)> = wanted.map(|lane| (lane.partition, lane.next_offset)).collect();
        if wanted.is_empty() {
            return Ok(false);
        }
        let rotation = self.rotation % wanted.len();
        wanted.rotate_left(rotation);
        self.rotation += 1;
        self.connection.send_fetch(&self.settings.source_topic, &wanted, self.settings.limits)?;
        Ok(true)
    }

    fn find(&mut self, response: &[u8]) -> Result<Vec<BatchLocation>> {
        let mut all = Vec::new();
        for fetched in parse_fetch(response)? {
            let index = self.cursors.iter().position(|cursor| cursor.partition == fetched.partition);
            let index =
                index.with_context(|| format!("partition {} was not asked for", fetched.partition))?;
            let found = batch::find(response, fetched.range, index, self.cursors[index].next_offset);
            if let Some(last) = found.last() {
                self.cursors[index].next_offset = last.next_offset;
            }
            all.extend(found);
        }
        Ok(all)
    }

    fn rewrite_headers(&self, mut response: Buffer, found: Vec<BatchLocation>) -> Vec<Chunk> {
        for batch in &found {
            batch::rewrite_header(&mut response.bytes[batch.range.clone()], self.settings.producer);
        }
        let buffer = Arc::new(response);
        let chunk = |batch: BatchLocation| Chunk {
            buffer: buffer.clone(),
            cursor_index: batch.partition,
            range: batch.range,
            base_offset: batch.base_offset,
            next_offset: batch.next_offset,
        };
        found.into_iter().map(chunk).collect()
    }

    fn coalesce(&self, response: &[u8], found: &[BatchLocation]) -> Vec<Chunk> {
        let mut out = self.coalesce_pool.take();
        out.bytes.clear();
        let mut ranges = Vec::new();
        for run in batch::coalescable_runs(response, found, self.settings.batch_bytes_max) {
            let start = out.bytes.len();
            match &found[run.clone()] {
                [alone] => {
                    out.bytes.extend_from_slice(&response[alone.range.clone()]);
                    batch::rewrite_header(&mut out.bytes[start..], self.settings.producer);
                }
                several => batch::coalesce(response, several, &mut out.bytes, self.settings.producer),
            }
            ranges.push((run, start..out.bytes.len()));
        }
        self.window.resize(found.iter().map(|batch| batch.range.len()).sum(), out.bytes.len());
        let buffer = Arc::new(out);
        let chunk = |(run, range): (std::ops::Range<usize>, _)| Chunk {
            buffer: buffer.clone(),
            cursor_index: found[run.start].partition,
            range,
            base_offset: found[run.start].base_offset,
            next_offset: found[run.end - 1].next_offset,
        };
        ranges.into_iter().map(chunk).collect()
    }
}
