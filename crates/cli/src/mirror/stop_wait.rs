//! The `--wait` of promotions, failovers, reversals and restores.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use api_model::MirrorRow;
use api_model::ProblemKind::{StepPending, StepRefused};
use api_model::states::MirrorStatus;
use api_model::text::printable;

use super::shared_lines::{Kind, OWN_LINES_MAX, TopicLine, share};
use super::stop::{StartedStops, abbreviated_list, stopped_line, with_transition_errors};
use super::{Client, Failure, print_message};
use crate::client::LinkName;
use crate::poll::{Announcer, Awaited, Poller};
use crate::protection;
use crate::terminal::progress::{ProgressBar, QUIET_TIME, REPORT_AFTER, Share};

/// What it means for a command if a stopped topic was refused ACLs, configs or offsets.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum Refusals {
    #[default]
    Fail,
    /// The stop is not the command's purpose, so the result only names them.
    AreNamed,
}

#[derive(Clone, Copy, Default)]
pub struct Reporting {
    pub refusals: Refusals,
    pub is_verbose: bool,
}

impl Reporting {
    /// For a stop that is one step of another command.
    pub const AS_STEP: Self = Self { refusals: Refusals::AreNamed, is_verbose: false };
}

/// Polls until every topic is STOPPED or reversed. The results of many topics are printed at the end, so that they
/// can share lines. Returns the number of stopped topics that have no obstacle for producers.
pub fn wait_for(
    client: &Client,
    link: &LinkName,
    started: &StartedStops,
    limit: Duration,
    reporting: Reporting,
) -> Result<usize, Failure> {
    wait_with(&mut Poller::start(limit), client, link, started, reporting)
}

/// Works like [`wait_for`], within a time limit that the stops of several links share.
pub fn wait_with(
    poller: &mut Poller,
    client: &Client,
    link: &LinkName,
    started: &StartedStops,
    reporting: Reporting,
) -> Result<usize, Failure> {
    let mut bar = ProgressBar::for_stop(reporting.is_verbose);
    let mut stops = AwaitedStops::new(client, link, started, reporting);
    poller.poll(&mut stops)?;
    poller.follow(&mut stops, &mut bar)?;
    stops.print_results();
    stops.outcome(poller.limit()).map(|()| stops.writable)
}

struct AwaitedStops<'a> {
    client: &'a Client,
    link: &'a LinkName,
    started: &'a StartedStops,
    /// What each unfinished topic waits for.
    waiting: BTreeMap<String, String>,
    /// The results that have not been printed yet.
    done: Vec<TopicLine>,
    failed: Vec<TopicLine>,
    /// The number of failures that have been printed.
    failures: usize,
    writable: usize,
    open: OpenTopics,
    announcer: Announcer,
    reporting: Reporting,
    /// The reasons of the last report.
    reported: Vec<TopicLine>,
    next_report: Instant,
}

impl Awaited for AwaitedStops<'_> {
    /// Checks each waiting topic. Fails only during an outage.
    fn refresh(&mut self) -> Result<(), Failure> {
        let Self { client, link, started, .. } = *self;
        for (topic, reversed) in started {
            let Some(reason) = self.waiting.get_mut(topic) else { continue };
            let row = client.mirror(link, topic);
            let is_writable = row.as_ref().is_ok_and(|row| accepts_writes(&row.body));
            if let Ok(row) = &row {
                self.open.record(&row.body);
            }
            let mut progress = row.map(|row| StopProgress::from_row(row.body, self.reporting));
            if let Some(path) = reversed {
                progress = StopProgress::reversed(
                    topic,
                    progress,
                    client.reversed_mirror(path).map(|row| row.body),
                    self.reporting.refusals,
                );
            }
            match progress {
                Ok(StopProgress::Waiting(now)) => {
                    *reason = now;
                    continue;
                }
                Ok(StopProgress::Done(line)) => {
                    self.writable += usize::from(is_writable);
                    self.done.push(line);
                }
                Err(why) if why.is_transient => return Err(why),
                Ok(StopProgress::Failed(message)) | Err(Failure { message, .. }) => {
                    self.failed.push(TopicLine::new(topic, message));
                }
            }
            self.waiting.remove(topic);
        }
        Ok(())
    }

    fn has_ended(&self) -> bool {
        self.waiting.is_empty()
    }

    fn show_progress(&mut self, bar: &mut ProgressBar) {
        if self.started.len() <= OWN_LINES_MAX {
            self.print_results();
            // The result of a finished topic has just been printed.
            self.open.lacks_offsets.retain(|topic, _| self.waiting.contains_key(topic));
        }
        self.announcer.show(self.open.notice().as_deref());
        if Instant::now() >= self.next_report && self.reasons() != self.reported {
            self.reported = self.reasons();
            self.next_report = Instant::now() + REPORT_AFTER;
            for line in self.reported.iter().take(OWN_LINES_MAX) {
                print_message(&printable(&format!("{} is waiting for {}", line.subject(), line.text())));
            }
        }
        let total = self.started.len() as i64;
        let done = total - self.waiting.len() as i64;
        bar.show_or_log(
            (total > 1).then_some(Share { done, total }),
            &format!("{done} of {total} topics finished"),
        );
    }
}

impl<'a> AwaitedStops<'a> {
    fn new(client: &'a Client, link: &'a LinkName, started: &'a StartedStops, reporting: Reporting) -> Self {
        let mut stops = Self {
            client,
            link,
            started,
            waiting: started.keys().map(|topic| (topic.clone(), "not checked yet".to_owned())).collect(),
            done: Vec::new(),
            failed: Vec::new(),
            failures: 0,
            writable: 0,
            open: OpenTopics::default(),
            announcer: Announcer::default(),
            reporting,
            reported: Vec::new(),
            next_report: Instant::now() + if reporting.is_verbose { Duration::ZERO } else { QUIET_TIME },
        };
        stops.reported = stops.reasons();
        stops
    }

    fn reasons(&self) -> Vec<TopicLine> {
        share(
            self.waiting
                .iter()
                .map(|(topic, reason)| TopicLine::new(topic, reason.clone()).of_kind(Kind::Waiting)),
        )
    }

    fn print_results(&mut self) {
        for line in share(self.done.drain(..)) {
            print_message(&printable(&format!("{} {}.", line.subject(), line.text())));
        }
        self.failures += self.failed.len();
        share(self.failed.drain(..)).iter().for_each(|line| print_message(&printable(&line.error())));
    }

    fn outcome(&self, limit: Duration) -> Result<(), Failure> {
        let total = self.started.len();
        let message = match (self.waiting.len(), self.failures) {
            (0, 0) => return Ok(()),
            (0, failures) => format!("{failures} of {total} mirror topics failed"),
            (waiting, _) => {
                let is_reversal = self.started.values().any(Option::is_some);
                let goal = if is_reversal { "mirrored in the reverse direction" } else { "STOPPED" };
                let named: Vec<String> = self
                    .reasons()
                    .iter()
                    .map(|line| format!("{} ({})", line.subject(), line.text()))
                    .collect();
                format!(
                    "not {goal} within {limit:?}: {}. The operation continues in the background for {waiting} of \
                     {total} mirror topics",
                    abbreviated_list(&named)
                )
            }
        };
        Err(Failure::new(printable(&message)))
    }
}

/// The topics that accept producers, although the command still waits.
#[derive(Default)]
struct OpenTopics {
    cluster: String,
    /// Each topic has the value true while its consumers must wait.
    lacks_offsets: BTreeMap<String, bool>,
}

impl OpenTopics {
    fn record(&mut self, row: &MirrorRow) {
        let unfinished = row.unfinished_stop.as_ref();
        // The risk of an owed step does not say whether producers need that step.
        let owed_steps = [StepPending.code(), StepRefused.code()];
        let has_obstacle = row
            .protection
            .risks
            .iter()
            .any(|risk| risk.may_prevent_writes() && !owed_steps.contains(&risk.code.as_str()));
        if row.stop_result.is_some()
            && !has_obstacle
            && unfinished.is_none_or(|unfinished| unfinished.lacks_only_offsets)
        {
            self.cluster.clone_from(&row.destination_cluster);
            self.lacks_offsets.insert(row.mirror_topic_name.clone(), unfinished.is_some());
        }
    }

    fn notice(&self) -> Option<String> {
        let topics: Vec<String> = self.lacks_offsets.keys().cloned().collect();
        let subject = match &topics[..] {
            [] => return None,
            [only] => format!("Topic '{only}' is"),
            _ => format!("{} topics ({}) are", topics.len(), abbreviated_list(&topics)),
        };
        let mut notice = format!("{subject} writable on '{}' now.", self.cluster);
        if self.lacks_offsets.values().any(|lacks| *lacks) {
            notice.push_str(" Consumers must still wait for their offsets.");
        }
        Some(notice)
    }
}

/// The progress of a mirror topic's stop.
enum StopProgress {
    /// The stop has finished. The text describes what happened to the topic's last records.
    Done(TopicLine),
    Waiting(String),
    /// The topic is in a state from which the stop cannot finish. The text gives the reason.
    Failed(String),
}

impl StopProgress {
    /// Returns the progress of a topic that has stopped and still lacks something.
    fn unfinished(row: &MirrorRow, refusals: Refusals) -> Option<Self> {
        let unfinished = row.unfinished_stop.as_ref()?;
        if let Some(reason) = &unfinished.waiting_for {
            return Some(Self::Waiting(reason.clone()));
        }
        let summary =
            row.stop_result.as_ref().map(|result| format!("; {}", result.summary)).unwrap_or_default();
        let result = with_transition_errors(
            format!("the topic has stopped, but its stop is unfinished{summary}"),
            row,
        );
        let advice = "Remove the cause, and run 'lockstep mirror promote' or 'failover' for the topic";
        (refusals == Refusals::Fail)
            .then(|| Self::Failed(format!("{}. {advice}", result.trim_end_matches('.'))))
    }

    fn from_row(row: MirrorRow, Reporting { refusals, is_verbose }: Reporting) -> Self {
        if let Some(progress) = Self::unfinished(&row, refusals) {
            return progress;
        }
        match row.mirror_status {
            MirrorStatus::Stopped => Self::Done(stopped_line(&row, is_verbose)),
            MirrorStatus::PendingStopped => {
                let unknown = || "its owner node, which has not reported a reason".to_owned();
                Self::Waiting(row.waiting_for.unwrap_or_else(unknown))
            }
            other => {
                let why = row.mirror_topic_error_message.map(|why| format!(": {why}")).unwrap_or_default();
                Self::Failed(format!("the mirror is {other} and will not stop{why}"))
            }
        }
    }

    /// Returns the progress of a reversal. `new` is the mirror that the source topic becomes. It must be
    /// fetched after `own`, because it exists from the moment that the old mirror has stopped.
    fn reversed(
        topic: &str,
        own: Result<Self, Failure>,
        new: Result<MirrorRow, Failure>,
        refusals: Refusals,
    ) -> Result<Self, Failure> {
        let new = match (new, own) {
            (Ok(new), _) => new,
            (Err(why), _) if why.is_transient => return Err(why),
            (Err(_), Ok(Self::Done(line))) => {
                return Ok(Self::Failed(format!("the topic was not reversed: it {}", line.text())));
            }
            (Err(_), own) => return own,
        };
        if matches!(new.mirror_status, MirrorStatus::Active | MirrorStatus::Paused)
            && let Some(progress) = Self::unfinished(&new, refusals)
        {
            return Ok(progress);
        }
        let name = match new.mirror_topic_name == topic {
            true => format!("on {}", new.destination_cluster),
            false => format!("'{}' on {}", new.mirror_topic_name, new.destination_cluster),
        };
        Ok(match new.mirror_status {
            MirrorStatus::Active | MirrorStatus::Paused => Self::Done(TopicLine::new(
                topic,
                with_transition_errors(
                    format!("is now the source, and its mirror {name} is {}", new.mirror_status),
                    &new,
                ),
            )),
            MirrorStatus::Failed => {
                let why = new.mirror_topic_error_message.unwrap_or_default();
                Self::Failed(format!("the topic is STOPPED, but its new mirror {name} is FAILED: {why}"))
            }
            _ => Self::Waiting(format!(
                "the topic {name} to become its mirror: {}",
                new.waiting_for.unwrap_or_else(|| new.mirror_status.to_string())
            )),
        })
    }
}

fn accepts_writes(row: &MirrorRow) -> bool {
    row.stop_result.is_some() && protection::is_writable(&row.protection)
}

#[cfg(test)]
mod tests {
    use api_model::{Protection, TransitionErrorRow, UnfinishedStop};

    use super::*;
    use crate::tests::{a_mirror, assessed, last_known};

    #[test]
    fn a_topic_is_called_writable_only_without_an_obstacle() {
        let result = serde_json::json!({
            "complete": false, "summary": "", "outcome": "", "partitions_inside_transaction": [],
            "partitions_maybe_inside_transaction": [],
        });
        let mut row = MirrorRow {
            protection: assessed(last_known(0), &[("WRITES_DENIED", None)]),
            stop_result: serde_json::from_value(result).unwrap(),
            ..a_mirror()
        };
        assert!(!accepts_writes(&row));
        row.protection = assessed(last_known(0), &[]);
        assert!(accepts_writes(&row));

        let notice = |unfinished_stop| {
            let mut open = OpenTopics::default();
            open.record(&MirrorRow { unfinished_stop, ..row.clone() });
            open.notice()
        };
        let unfinished =
            |lacks_only_offsets| Some(UnfinishedStop { lacks_only_offsets, ..Default::default() });
        assert!(notice(None).unwrap().ends_with("' now."));
        assert!(notice(unfinished(true)).unwrap().ends_with("wait for their offsets."));
        assert_eq!(notice(unfinished(false)), None);
    }

    #[test]
    fn only_a_verbose_result_has_the_routine_notes() {
        let error = |text: &str| TransitionErrorRow {
            error_code: String::new(),
            error_message: text.into(),
            time_ms: 0,
        };
        let result = serde_json::json!({
            "complete": false, "summary": "", "outcome": "it ends", "partitions_inside_transaction": [],
            "partitions_maybe_inside_transaction": [],
        });
        let row = MirrorRow {
            protection: Protection { notes: vec!["usual".into()], ..assessed(last_known(0), &[]) },
            stop_result: serde_json::from_value(result).unwrap(),
            mirror_state_transition_errors: vec![error("usual"), error("odd")],
            ..a_mirror()
        };
        let lag = "the last known lag was 0 offsets, 3 minutes ago";
        assert_eq!(stopped_line(&row, false).text(), format!("is STOPPED; it ends; odd; {lag}"));
        assert_eq!(stopped_line(&row, true).text(), format!("is STOPPED; it ends; odd; usual; {lag}"));
    }

    #[test]
    fn a_stopped_topic_is_not_done_while_it_lacks_a_step() {
        let progress = |waiting_for: Option<&str>, refusals| {
            let unfinished = UnfinishedStop {
                waiting_for: waiting_for.map(Into::into),
                refusals: vec!["no ACL".into()],
                lacks_only_offsets: false,
            };
            let row = MirrorRow {
                mirror_status: MirrorStatus::Stopped,
                unfinished_stop: Some(unfinished),
                ..a_mirror()
            };
            StopProgress::from_row(row, Reporting { refusals, is_verbose: false })
        };
        assert!(matches!(progress(Some("offsets"), Refusals::Fail), StopProgress::Waiting(_)));
        assert!(matches!(progress(None, Refusals::Fail), StopProgress::Failed(_)));
        assert!(matches!(progress(None, Refusals::AreNamed), StopProgress::Done(_)));
    }
}
