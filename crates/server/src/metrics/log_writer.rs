//! Passes log lines to a thread of their own, so that a reader of stderr that stops cannot stop the node.

use std::io::{self, Write};

use tracing::{Level, Metadata};
use tracing_appender::non_blocking::{NonBlocking, NonBlockingBuilder, WorkerGuard};
use tracing_subscriber::fmt::MakeWriter;

use super::table::LOG_LINES_DROPPED;

/// A large link can log a line for each of its partitions at once.
const QUEUED_LINES_MAX: usize = 32_768;

pub struct LogWriter {
    queue: NonBlocking,
    /// In the journal, each line begins with its priority, which the journal removes.
    is_journal: bool,
}

impl LogWriter {
    /// Dropping the guard waits about a second for the queued lines.
    pub fn new(output: impl Write + Send + 'static, is_journal: bool) -> (Self, WorkerGuard) {
        let builder = NonBlockingBuilder::default().buffered_lines_limit(QUEUED_LINES_MAX).thread_name("log");
        let (queue, guard) = builder.lossy(true).finish(output);
        (Self { queue, is_journal }, guard)
    }
}

/// Takes one whole line in each write.
pub struct Line<'a> {
    queue: &'a NonBlocking,
    priority: &'static [u8],
}

impl Write for Line<'_> {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.queue.clone().write_all(&[self.priority, line].concat())?;
        if let dropped @ 1.. = self.queue.error_counter().dropped_lines() {
            LOG_LINES_DROPPED.series([]).absolute(dropped as u64);
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl<'a> MakeWriter<'a> for LogWriter {
    type Writer = Line<'a>;

    fn make_writer(&'a self) -> Line<'a> {
        Line { queue: &self.queue, priority: b"" }
    }

    fn make_writer_for(&'a self, event: &Metadata<'_>) -> Line<'a> {
        let priority: &[u8] = match *event.level() {
            _ if !self.is_journal => b"",
            Level::ERROR => b"<3>",
            Level::WARN => b"<4>",
            Level::INFO => b"<6>",
            _ => b"<7>",
        };
        Line { queue: &self.queue, priority }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pipe_that_nobody_reads_costs_lines_and_blocks_no_caller() {
        let (unread, pipe) = io::pipe().expect("a pipe");
        let (writer, _guard) = LogWriter::new(pipe, false);
        for _ in 0..2 * QUEUED_LINES_MAX {
            writer.make_writer().write_all(&[b'x'; 100]).expect("queued or dropped");
        }
        assert!(writer.queue.error_counter().dropped_lines() > 0);
        drop(unread);
    }
}
