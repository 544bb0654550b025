//! The `--wait` of an operation on a whole link.

use std::thread;
use std::time::{Duration, Instant};

use api_model::{LinkOperationRow, OperationState, SchemaSyncState};

use crate::client::Received;
use crate::failure::Failure;
use crate::output::print_message;
use crate::poll::pause_after;
use crate::terminal::progress::{ProgressBar, Share};

/// The time to wait for the release of the schema registry, once the mirrors have stopped.
const RELEASE_WAIT: Duration = Duration::from_secs(3);

type Row = Received<LinkOperationRow>;

/// Polls until the operation has ended or `limit` has passed, and returns its last known row.
pub fn follow(
    mut row: Row,
    limit: Duration,
    mut bar: ProgressBar,
    mut fetch: impl FnMut() -> Result<Option<Row>, Failure>,
) -> Result<Row, Failure> {
    let (started, number) = (Instant::now(), row.operation.number);
    let mut is_in_outage = false;
    let mut poll_time = Duration::ZERO;
    while row.operation.state == OperationState::Running
        && !row.awaits_preparation
        && started.elapsed() < limit
    {
        let done = row.topics_total.saturating_sub(row.topics_pending);
        let reason = row.waiting_for.as_ref().map(|what| format!("; waiting for {what}")).unwrap_or_default();
        let share = Share { done: done as i64, total: row.topics_total as i64 };
        bar.show_or_log(Some(share), &format!("{done} of {} topics finished{reason}", share.total));
        thread::sleep(pause_after(poll_time));
        let polled_at = Instant::now();
        let fetched = fetch();
        poll_time = polled_at.elapsed();
        match fetched {
            Ok(Some(latest)) if latest.operation.number == number => (row, is_in_outage) = (latest, false),
            Ok(Some(latest)) if latest.operation.number > number => {
                let message = format!("a later operation ({}) has replaced this one", latest.operation.kind);
                return Err(Failure::new(message).hint("run 'lockstep link describe' to see its state"));
            }
            // A node that has just restarted may not have applied the operation yet.
            Ok(_) => {}
            Err(why) if !why.is_transient => return Err(why),
            Err(_) if is_in_outage => {}
            Err(why) => {
                print_message(&format!("cannot check the progress, retrying: {}", why.message));
                is_in_outage = true;
            }
        }
    }
    let deadline = Instant::now() + RELEASE_WAIT.min(limit.saturating_sub(started.elapsed()));
    while is_releasing(&row) && Instant::now() < deadline {
        thread::sleep(pause_after(poll_time));
        match fetch() {
            Ok(Some(latest)) if latest.operation == row.operation => row = latest,
            // The operation has ended, and its result says that the registry is not writable yet.
            _ => break,
        }
    }
    Ok(row)
}

fn is_releasing(row: &LinkOperationRow) -> bool {
    let sync = row.protection.as_ref().and_then(|protection| protection.schemas.as_ref());
    sync.is_some_and(|sync| {
        (sync.state == SchemaSyncState::Releasing || sync.is_releasing_subjects) && sync.error.is_none()
    })
}
