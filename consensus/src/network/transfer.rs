//! Sends a large append to one member, in parts that suit its line. openraft gives up each attempt after a fixed time, so
//! a transfer runs in a task of its own, which outlives the attempts.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::wire::{Blob, RaftRequest, RaftResponse};
use super::{CALL_BYTES_MAX, Rpc, RpcError};
use crate::raft::{LogId, Vote};

/// A line of 1 Mbit/s carries this in 66 ms, which a round trip of 300 ms leaves of an attempt.
pub(super) const PART_BYTES_MIN: usize = 8 * 1024;
const FIRST_PART_BYTES: usize = 32 * 1024;
/// A part can wait behind a status response or the mirrors' records. The last one also waits for the member's disk.
const PART_TIMEOUT: Duration = Duration::from_secs(5);

/// The size of part that lets a heartbeat behind it arrive in time.
#[derive(Debug)]
pub(super) struct Line {
    part_bytes: usize,
    round_trip: Duration,
}

impl Default for Line {
    fn default() -> Self {
        Self { part_bytes: FIRST_PART_BYTES, round_trip: Duration::MAX }
    }
}

impl Line {
    pub fn record_round_trip(&mut self, took: Duration) {
        self.round_trip = self.round_trip.min(took);
    }

    /// `limit` is the time of one attempt.
    fn record_part(&mut self, bytes: usize, took: Duration, limit: Duration) {
        self.record_round_trip(took);
        let aim = limit.mul_f32(0.9);
        if took > aim {
            self.part_bytes = (self.part_bytes / 2).max(PART_BYTES_MIN);
        } else if bytes >= self.part_bytes && took + (took - self.round_trip) <= aim {
            self.part_bytes = (self.part_bytes * 2).min(CALL_BYTES_MAX);
        }
    }
}

/// The entries after `prev` up to `last`, on their way to a member. Dropping this ends the transfer.
pub(super) struct Transfer {
    pub vote: Vote,
    pub prev: Option<LogId>,
    pub last: LogId,
    task: JoinSet<Result<RaftResponse, RpcError>>,
    /// True once the member has reported that it has the entries.
    pub has_arrived: bool,
}

pub(super) struct Route {
    pub calls: Rpc,
    pub to: u64,
    pub line: Arc<Mutex<Line>>,
    pub attempt_time: Duration,
}

impl Transfer {
    /// `whole` is the encoded append.
    pub fn start(route: Route, vote: Vote, prev: Option<LogId>, last: LogId, whole: Bytes) -> Self {
        let mut task = JoinSet::new();
        task.spawn(route.send(vote, whole));
        Self { vote, prev, last, task, has_arrived: false }
    }

    /// Waits for the member's response, and can be cancelled. Returns `None` if the task has been lost.
    pub async fn response(&mut self) -> Option<Result<RaftResponse, RpcError>> {
        self.task.join_next().await?.ok()
    }
}

impl Route {
    async fn send(self, vote: Vote, whole: Bytes) -> Result<RaftResponse, RpcError> {
        let mut offset = 0;
        loop {
            let end = whole.len().min(offset + self.line.lock().part_bytes);
            let began = Instant::now();
            let response = if end - offset == whole.len() {
                self.calls.send(self.to, whole.clone(), PART_TIMEOUT).await
            } else {
                let data = Blob(whole[offset..end].to_vec());
                let part = RaftRequest::Part { vote, offset: offset as u64, total: whole.len() as u64, data };
                self.calls.call(self.to, &part, PART_TIMEOUT).await
            };
            // A call that fails at once says nothing about the line.
            if response.is_ok() || began.elapsed() > self.attempt_time {
                self.line.lock().record_part(end - offset, began.elapsed(), self.attempt_time);
            }
            match response? {
                RaftResponse::PartsUpTo(received) => {
                    offset = usize::try_from(received)
                        .ok()
                        .filter(|received| *received < whole.len())
                        .unwrap_or(0);
                }
                response => return Ok(response),
            }
        }
    }
}
