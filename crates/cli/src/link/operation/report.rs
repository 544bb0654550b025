//! Formats the plan and the result of an operation. The node has grouped the topics and written the sentences.

use std::collections::BTreeSet;
use std::time::Duration;

use api_model::text::printable;
use api_model::{LinkOperationRow, OperationState, OperationSummary, OutcomeGroup, TopicOutcome};

use crate::client::LinkOperation;
use crate::failure::Failure;
use crate::mirror::stop::abbreviated_list;
use crate::output::counted;
use crate::protection;

/// The lines of one command. A notice that the plan and the result share appears once.
#[derive(Default)]
pub struct Report {
    shown: BTreeSet<String>,
}

impl Report {
    pub fn warnings(&mut self, row: &LinkOperationRow) -> Vec<String> {
        self.unseen(row.warnings.iter().map(|warning| format!("warning: {warning}")))
    }

    /// Returns the loss, the risks, the deletions and the warnings.
    pub fn notices(&mut self, row: &LinkOperationRow) -> Vec<String> {
        let assessed = row.protection.iter().flat_map(|assessed| protection::fields(Some(assessed)));
        let lines = assessed.map(|(name, text)| format!("{name}: {text}")).chain(deletions(row));
        [self.unseen(lines), self.warnings(row)].concat()
    }

    pub fn plan(&mut self, row: &LinkOperationRow) -> Vec<String> {
        let mut lines = self.notices(row);
        lines.extend(row.outcomes.iter().map(outcome));
        lines.push(row.total.clone());
        lines
    }

    /// Returns everything that precedes the [`total`].
    pub fn result(&mut self, row: &LinkOperationRow) -> Vec<String> {
        let mut lines = self.notices(row);
        lines.extend(row.outcomes.iter().map(outcome));
        lines.extend(row.waiting_for.iter().map(|what| format!("Waiting for {what}")));
        lines.extend(row.next_steps.iter().cloned());
        if row.operation.state == OperationState::Running {
            lines.push(
                "The operation continues in the background. To follow it, repeat the command with --wait."
                    .to_owned(),
            );
        }
        lines
    }

    fn unseen(&mut self, lines: impl Iterator<Item = String>) -> Vec<String> {
        lines.filter(|line| self.shown.insert(line.clone())).collect()
    }
}

/// Formats a group on one line. Every topic that needs attention is named.
fn outcome(OutcomeGroup { outcome, message, topics }: &OutcomeGroup) -> String {
    let names = match outcome {
        TopicOutcome::Lost | TopicOutcome::Conflict | TopicOutcome::Failed => topics.join(", "),
        _ => abbreviated_list(topics),
    };
    format!("{outcome:9} {} ({names}): {message}", counted(topics.len(), "topic"))
}

fn deletions(row: &LinkOperationRow) -> Option<String> {
    let topics: Vec<String> = row
        .deletions
        .iter()
        .map(|topic| format!("{} ({})", topic.source_topic_name, topic.offsets))
        .collect();
    let offsets = counted(row.deletions.iter().map(|topic| topic.offsets).sum::<i64>(), "offset");
    (!topics.is_empty()).then(|| {
        format!(
            "On cluster '{}', the failback deletes {offsets} that only this cluster holds: {}.",
            row.source_cluster,
            abbreviated_list(&topics)
        )
    })
}

/// Returns the last line, which is an error if the operation has missed its `goal` or has outlasted a wait.
pub fn total(
    row: &LinkOperationRow,
    goal: &OperationState,
    waited: Option<Duration>,
) -> Result<String, Failure> {
    let total = printable(&row.total);
    match (&row.operation.state, waited) {
        (OperationState::Running, Some(limit)) => {
            Err(Failure::new(format!("not finished within {limit:?}. {total}")))
        }
        (OperationState::Planned | OperationState::Running, _) => Ok(total),
        (state, _) if state == goal => Ok(total),
        (OperationState::Refused, _) => Err(Failure::new(total)),
        (state, _) => Err(Failure::new(format!("the operation is {state}. {total}"))),
    }
}

pub fn prompt(operation: &LinkOperation, link: &str, plan: &LinkOperationRow) -> String {
    let (from, to) = (&plan.source_cluster, &plan.destination_cluster);
    let route = format!("link '{link}' from cluster '{from}' to cluster '{to}'");
    let back =
        plan.operation.back_link.as_ref().map(|name| format!(" over link '{name}'")).unwrap_or_default();
    let sentences = match operation {
        LinkOperation::Failover => vec![Some(format!("Fail over {route}? This cannot be undone."))],
        LinkOperation::Promote(body) => vec![
            Some(format!("Promote {route}?")),
            body.block_writes.then(|| format!("Writes to its topics on '{from}' will fail from now on.")),
            body.reverse.then(|| format!("Afterwards '{from}' follows '{to}'{back}.")),
            Some("This cannot be undone once the mirrors have stopped.".to_owned()),
        ],
        LinkOperation::Failback(body) => vec![
            Some(format!(
                "Make cluster '{from}' follow cluster '{to}'{back}? Clients keep writing to '{to}'."
            )),
            match body.discard {
                true => Some(format!("Records that only '{from}' holds will be lost.")),
                false if plan.deletions.is_empty() => None,
                false => Some(format!("Records that only '{from}' holds will be exported and then deleted.")),
            },
        ],
    };
    sentences.into_iter().flatten().collect::<Vec<_>>().join(" ")
}

/// Returns the fields that `link describe` shows after an operation.
pub fn fields(operation: Option<&OperationSummary>, auto_create_ended: bool) -> Vec<(&'static str, String)> {
    let operation =
        operation.map(|OperationSummary { kind, state, back_link, started_at, ended_at, .. }| {
            let details = [("started", started_at), ("ended", ended_at), ("reverse link", back_link)];
            let details =
                details.into_iter().filter_map(|(name, value)| Some(format!(", {name} {}", value.as_ref()?)));
            ("Operation", format!("{kind} {state}{}", details.collect::<String>()))
        });
    let ended = "ended by a failover or promotion; to restart it, set auto.create.mirror.topics.enable to false and \
         then to true";
    operation.into_iter().chain(auto_create_ended.then(|| ("Auto-create", ended.to_owned()))).collect()
}
