//! The `--wait` of an operation on a whole link.

use std::time::{Duration, Instant};

use api_model::{LinkOperationRow, OperationState, SchemaSyncState};

use crate::client::Received;
use crate::failure::Failure;
use crate::poll::{Announcer, Awaited, Poller};
use crate::terminal::progress::{ProgressBar, Share};

/// The time to wait for the release of the schema registry, once the mirrors have stopped.
const RELEASE_WAIT: Duration = Duration::from_secs(3);

type Row = Received<LinkOperationRow>;

/// Polls until the operation has ended or `limit` has passed, and returns its last known row.
pub fn follow(
    row: Row,
    limit: Duration,
    mut bar: ProgressBar,
    fetch: impl FnMut() -> Result<Option<Row>, Failure>,
) -> Result<Row, Failure> {
    let mut poller = Poller::start(limit);
    let mut operation = AwaitedOperation { row, fetch, announcer: Announcer::default() };
    poller.follow(&mut operation, &mut bar)?;
    let AwaitedOperation { mut row, mut fetch, .. } = operation;
    let deadline = Instant::now() + RELEASE_WAIT.min(poller.remaining());
    while is_releasing(&row) && Instant::now() < deadline {
        poller.pause();
        match fetch() {
            Ok(Some(latest)) if latest.operation == row.operation => row = latest,
            // The operation has ended, and its result says that the registry is not writable yet.
            _ => break,
        }
    }
    Ok(row)
}

struct AwaitedOperation<F> {
    row: Row,
    fetch: F,
    announcer: Announcer,
}

impl<F: FnMut() -> Result<Option<Row>, Failure>> Awaited for AwaitedOperation<F> {
    fn refresh(&mut self) -> Result<(), Failure> {
        let number = self.row.operation.number;
        match (self.fetch)()? {
            Some(latest) if latest.operation.number == number => self.row = latest,
            Some(latest) if latest.operation.number > number => {
                let message = format!("a later operation ({}) has replaced this one", latest.operation.kind);
                return Err(Failure::new(message).hint("run 'lockstep link describe' to see its state"));
            }
            // A node that has just restarted may not have applied the operation yet.
            _ => {}
        }
        Ok(())
    }

    fn has_ended(&self) -> bool {
        self.row.operation.state != OperationState::Running || self.row.awaits_preparation
    }

    fn show_progress(&mut self, bar: &mut ProgressBar) {
        let row = &self.row;
        self.announcer.show(row.stop_notice.as_deref());
        let done = row.topics_total.saturating_sub(row.topics_pending);
        let reason = row.waiting_for.as_ref().map(|what| format!("; waiting for {what}")).unwrap_or_default();
        let share = Share { done: done as i64, total: row.topics_total as i64 };
        bar.show_or_log(Some(share), &format!("{done} of {} topics finished{reason}", share.total));
    }
}

fn is_releasing(row: &LinkOperationRow) -> bool {
    let sync = row.protection.as_ref().and_then(|protection| protection.schemas.as_ref());
    sync.is_some_and(|sync| {
        (sync.state == SchemaSyncState::Releasing || sync.is_releasing_subjects) && sync.error.is_none()
    })
}
