//! The `--wait` of promotions, failovers, reversals and restores.

use std::collections::BTreeMap;
use std::thread;
use std::time::{Duration, Instant};

use api_model::MirrorRow;
use api_model::states::MirrorStatus;
use api_model::text::printable;

use super::stop::{StartedStops, stop_summary, with_transition_errors};
use super::{Client, Failure, print_message};
use crate::client::LinkName;
use crate::terminal::progress::{ProgressBar, Share};

const POLL: Duration = Duration::from_millis(500);

/// Polls until every topic is STOPPED or reversed. Prints what a topic is waiting for whenever that changes.
pub fn wait_for(
    client: &Client,
    link: &LinkName,
    started: &StartedStops,
    limit: Duration,
) -> Result<(), Failure> {
    let deadline = Instant::now() + limit;
    let mut waiting: BTreeMap<String, String> =
        started.keys().map(|topic| (topic.clone(), "not checked yet".to_owned())).collect();
    let mut last_outage = None;
    let mut failures = Vec::new();
    let mut bar = ProgressBar::start();
    loop {
        let mut remaining = BTreeMap::new();
        let mut outage = None;
        // One failed topic does not end the wait for the others.
        let mut fail = |message: String| {
            let message = printable(&message);
            print_message(&format!("error: {message}"));
            failures.push(message);
        };
        for (topic, previous) in waiting {
            if outage.is_some() {
                remaining.insert(topic, previous);
                continue;
            }
            let progress = client.mirror(link, &topic).map(|row| StopProgress::from_row(row.body));
            let stopping = match &started[&topic] {
                Some(reversed) => StopProgress::reversed(
                    &topic,
                    progress,
                    client.reversed_mirror(reversed).map(|row| row.body),
                ),
                None => progress,
            };
            match stopping {
                Ok(StopProgress::Done(summary)) => {
                    print_message(&printable(&format!("'{topic}' {summary}.")))
                }
                Ok(StopProgress::Waiting(now)) => {
                    let now = printable(&now);
                    if now != previous {
                        print_message(&format!("'{topic}' is waiting for {now}"));
                    }
                    remaining.insert(topic, now);
                }
                Ok(StopProgress::Failed(why)) => fail(why),
                // Keep polling. A restarting node returns soon, and the stops continue without it.
                Err(why) if why.is_transient => {
                    outage = Some(why.message);
                    remaining.insert(topic, previous);
                }
                Err(why) => fail(format!("'{topic}': {}", why.message)),
            }
        }
        waiting = remaining;
        if let Some(why) = outage.filter(|why| last_outage.as_ref() != Some(why)) {
            print_message(&format!("cannot check the progress, retrying: {why}"));
            last_outage = Some(why);
        }
        if waiting.is_empty() {
            return match failures.is_empty() {
                true => Ok(()),
                false => Err(Failure::new(failures.join("; "))),
            };
        }
        if Instant::now() >= deadline {
            let goal = if started.values().any(Option::is_some) {
                "mirrored in the reverse direction"
            } else {
                "STOPPED"
            };
            return Err(timeout_failure(goal, &waiting, limit));
        }
        let (done, total) = ((started.len() - waiting.len()) as i64, started.len() as i64);
        bar.show((total > 1).then_some(Share { done, total }), &format!("{done} of {total} topics finished"));
        thread::sleep(POLL);
    }
}

/// The progress of a mirror topic's stop.
enum StopProgress {
    /// The stop has finished. The text describes what happened to the topic's last records.
    Done(String),
    Waiting(String),
    /// The topic is in a state from which the stop cannot finish. The text gives the reason.
    Failed(String),
}

impl StopProgress {
    fn from_row(row: MirrorRow) -> Self {
        match row.mirror_status {
            MirrorStatus::Stopped => Self::Done(format!("is STOPPED; {}", stop_summary(&row))),
            MirrorStatus::PendingStopped => {
                let unknown = || "its owner node, which has not reported a reason".to_owned();
                Self::Waiting(row.waiting_for.unwrap_or_else(unknown))
            }
            other => {
                let why = row.mirror_topic_error_message.map(|why| format!(": {why}")).unwrap_or_default();
                Self::Failed(format!(
                    "mirror topic '{}' is {other} and will not stop{why}",
                    row.mirror_topic_name
                ))
            }
        }
    }

    /// Returns the progress of a reversal. `new` is the mirror that the source topic becomes. It must be
    /// fetched after `own`, because it exists from the moment that the old mirror has stopped.
    fn reversed(
        topic: &str,
        own: Result<Self, Failure>,
        new: Result<MirrorRow, Failure>,
    ) -> Result<Self, Failure> {
        let new = match (new, own) {
            (Ok(new), _) => new,
            (Err(why), _) if why.is_transient => return Err(why),
            (Err(_), Ok(Self::Done(summary))) => {
                return Ok(Self::Failed(format!("'{topic}' was not reversed: it {summary}")));
            }
            (Err(_), own) => return own,
        };
        let name = format!("'{}' on {}", new.mirror_topic_name, new.destination_cluster);
        Ok(match new.mirror_status {
            MirrorStatus::Active | MirrorStatus::Paused => Self::Done(with_transition_errors(
                format!("is now the source, and its mirror {name} is {}", new.mirror_status),
                &new,
            )),
            MirrorStatus::Failed => {
                let why = new.mirror_topic_error_message.unwrap_or_default();
                Self::Failed(format!("'{topic}' is STOPPED, but its new mirror {name} is FAILED: {why}"))
            }
            _ => Self::Waiting(format!(
                "{name} to become its mirror: {}",
                new.waiting_for.unwrap_or_else(|| new.mirror_status.to_string())
            )),
        })
    }
}

fn timeout_failure(goal: &str, waiting: &BTreeMap<String, String>, limit: Duration) -> Failure {
    let named: Vec<String> = waiting.iter().map(|(topic, what)| format!("'{topic}' ({what})")).collect();
    Failure::new(format!(
        "not {goal} within {limit:?}: {}. The operation continues in the background",
        named.join(", ")
    ))
}
