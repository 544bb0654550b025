//! Appends fetched batches to the destination. Each Produce request holds at most one batch per partition.
//! Several requests are in flight, and a separate thread reads the responses.

use std::collections::VecDeque;
use std::io::{IoSlice, Write};
use std::net::{Shutdown, TcpStream};
use std::ops::Range;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender};

use anyhow::{Context, Error, Result, ensure};

use crate::buffer::Buffer;
use crate::copy::{PartitionCursor, Settings, Totals, Window};
use crate::wire::{Connection, parse_produce, partition_head, read_frame};

/// A fetched batch that is not acknowledged yet.
pub struct Chunk {
    pub buffer: Arc<Buffer>,
    pub range: Range<usize>,
    /// Index of its partition among those of the group.
    pub cursor_index: usize,
    pub base_offset: i64,
    pub next_offset: i64,
}

pub enum Event {
    Fetched(Vec<Chunk>),
    /// The response to the oldest request in flight.
    Response(Vec<u8>),
    Failed(Error),
}

pub struct AppendLoop {
    settings: Arc<Settings>,
    /// The partitions, each with its next offset at the destination.
    cursors: Vec<PartitionCursor>,
    window: Arc<Window>,
    connection: Connection,
    queues: Vec<VecDeque<Chunk>>,
    in_flight: VecDeque<Vec<Chunk>>,
    totals: Totals,
}

impl AppendLoop {
    pub fn open(
        settings: Arc<Settings>,
        cursors: Vec<PartitionCursor>,
        window: Arc<Window>,
    ) -> Result<AppendLoop> {
        let connection = Connection::open(&settings.destination)?;
        // With `--follow`, the connection can be idle for any time, so reads have no timeout.
        connection.stream.set_read_timeout(None).context("clear the read timeout")?;
        let queues = cursors.iter().map(|_| VecDeque::new()).collect();
        let (in_flight, totals) = (VecDeque::new(), Totals::default());
        Ok(AppendLoop { settings, cursors, window, connection, queues, in_flight, totals })
    }

    /// Appends until every partition reaches its end offset, or forever with `--follow`.
    pub fn run(mut self, events: Sender<Event>, inbox: &Receiver<Event>) -> Result<Totals> {
        let stream = self.connection.stream.try_clone().context("share the connection")?;
        std::thread::spawn(move || read_responses(stream, &events));
        while self.settings.follow || self.cursors.iter().any(|cursor| cursor.next_offset < cursor.end) {
            self.on_event(inbox.recv().context("all threads of the group ended")?)?;
            while let Ok(event) = inbox.try_recv() {
                self.on_event(event)?;
            }
            while self.in_flight.len() < self.settings.in_flight_max && self.send()? {}
        }
        self.connection.stream.shutdown(Shutdown::Both).context("close the connection")?;
        Ok(self.totals)
    }

    fn on_event(&mut self, event: Event) -> Result<()> {
        match event {
            Event::Fetched(chunks) => {
                for chunk in chunks {
                    self.queues[chunk.cursor_index].push_back(chunk);
                }
                Ok(())
            }
            Event::Response(response) => self.on_response(&response),
            Event::Failed(error) => Err(error),
        }
    }

    /// Handles a Produce response, and fails unless every batch got its source offset.
    fn on_response(&mut self, response: &[u8]) -> Result<()> {
        let sent = self.in_flight.pop_front().context("an answer without a request")?;
        for appended in parse_produce(response, &self.settings.destination_topic) {
            let partition = appended.partition;
            let chunk = sent.iter().find(|chunk| self.cursors[chunk.cursor_index].partition == partition);
            let chunk = chunk.with_context(|| format!("partition {partition} was not appended to"))?;
            let expected = chunk.base_offset;
            ensure!(
                appended.error == 0,
                "partition {partition}, offset {expected}: Produce answers error {}",
                appended.error
            );
            ensure!(
                appended.base_offset == expected,
                "partition {partition}: offset {expected} became {}",
                appended.base_offset
            );
            self.cursors[chunk.cursor_index].next_offset = chunk.next_offset;
            self.window.release(chunk.range.len());
        }
        Ok(())
    }

    /// Sends the oldest chunk of every partition that has one. Returns false if no chunk is waiting.
    fn send(&mut self) -> Result<bool> {
        let chunks: Vec<Chunk> = self.queues.iter_mut().filter_map(VecDeque::pop_front).collect();
        if chunks.is_empty() {
            return Ok(false);
        }
        let bytes = chunks.iter().map(|chunk| chunk.range.len()).sum();
        let head = self.connection.produce_head(&self.settings.destination_topic, chunks.len(), bytes);
        let partition = |chunk: &Chunk| self.cursors[chunk.cursor_index].partition;
        let heads: Vec<_> =
            chunks.iter().map(|chunk| partition_head(partition(chunk), chunk.range.len())).collect();
        let mut slices = vec![IoSlice::new(&head)];
        for (chunk, head) in chunks.iter().zip(&heads) {
            slices.push(IoSlice::new(head));
            slices.push(IoSlice::new(&chunk.buffer[chunk.range.clone()]));
        }
        write_all(&mut self.connection.stream, &mut slices).context("send a produce request")?;
        self.totals.bytes += bytes as u64;
        self.totals.batches += chunks.len() as u64;
        self.totals.produce_requests += 1;
        self.in_flight.push_back(chunks);
        Ok(true)
    }
}

pub fn write_all(stream: &mut TcpStream, mut slices: &mut [IoSlice<'_>]) -> std::io::Result<()> {
    while !slices.is_empty() {
        match stream.write_vectored(slices)? {
            0 => return Err(std::io::ErrorKind::WriteZero.into()),
            written => IoSlice::advance_slices(&mut slices, written),
        }
    }
    Ok(())
}

/// Forwards responses to the append loop until the connection or that loop ends.
fn read_responses(mut stream: TcpStream, events: &Sender<Event>) {
    loop {
        let mut response = Vec::new();
        let event = match read_frame(&mut stream, &mut response) {
            Ok(_) => Event::Response(response),
            Err(error) => Event::Failed(Error::new(error).context("receive a produce answer")),
        };
        let failed = matches!(event, Event::Failed(_));
        if events.send(event).is_err() || failed {
            return;
        }
    }
}
