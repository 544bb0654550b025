//! Proposes changes in the name of the caller, and writes their log lines.

use std::sync::Arc;

use catalog::audit::Change;
use catalog::events::{Event, EventKind, Initiator};
use catalog::{Action, Feature, Outcome};
use consensus::SubmitError;
use kafka::api::fetch::TopicPartition;
use peers::pki::authority::fingerprint;

use super::LOG_TARGET;
use crate::api::Api;
use crate::caller::Caller;
use crate::error::ApiResult;
use crate::views::events::describe;

/// The requests of one replay share an event for this long.
const REPLAY_EVENT_INTERVAL_MS: i64 = 600_000;

impl Api {
    /// Proposes `action` with the name of the caller's key, and logs the result. `note` is a further change
    /// that the request makes outside the catalog. The same command records it.
    pub(crate) async fn propose_with(
        &self,
        action: Action,
        note: Option<Change>,
    ) -> Result<Outcome, SubmitError> {
        let note = note.or_else(|| authority_change(&action));
        let key = self.caller.name.clone();
        let (mut line, request) = {
            let applied = self.catalog();
            let catalog = &applied.catalog;
            let mut events: Vec<EventKind> = note.iter().cloned().map(EventKind::Change).collect();
            events.extend(catalog.requested_events(&action));
            let line = LogLine { caller: self.caller.clone(), events, outcome: Some(IN_DOUBT) };
            (line, catalog.audited_request(self.consensus.node_id(), key, note.clone(), action))
        };
        let result = self.consensus.submit(request).await;
        line.set_outcome(match &result {
            Ok(Outcome::Unchanged) if note.is_none() => Some(UNCHANGED),
            Ok(_) => Some(APPLIED),
            Err(SubmitError::Refused(_) | SubmitError::NoLeader { .. } | SubmitError::Busy) => None,
            Err(_) => Some(IN_DOUBT),
        });
        result
    }

    /// Records a change that was made outside the catalog and has no command of its own. The log line is
    /// written even if the fleet cannot record the event.
    pub(crate) async fn record_change(&self, change: Change) -> ApiResult<()> {
        let key = self.caller.name.clone();
        log_change(&self.caller, &EventKind::Change(change.clone()), APPLIED);
        let action = Action::RecordChange(change);
        let request = self.catalog().catalog.audited_request(self.consensus.node_id(), key, None, action);
        self.consensus.submit(request).await?;
        Ok(())
    }

    /// Records that the caller replays records into a topic, unless a recent event says so.
    pub(crate) async fn record_replay(&self, cluster: &Arc<str>, topic: &Arc<str>) -> ApiResult<()> {
        let change = Change::RecordsReplayed { cluster: cluster.clone(), topic: topic.clone() };
        let (applied, since_ms) = (self.catalog(), self.clock.now_ms() - REPLAY_EVENT_INTERVAL_MS);
        let is_same = |event: &&Arc<Event>| {
            let key = if let Initiator::Key { name, .. } = &event.initiator { Some(name) } else { None };
            matches!(&event.kind, EventKind::Change(recorded) if *recorded == change)
                && key == self.caller.name.as_ref()
        };
        let latest = applied.catalog.audit.changes.iter().rfind(is_same);
        // An older node cannot read the event, so until its upgrade there is only the log.
        if latest.is_some_and(|event| event.at_ms > since_ms)
            || !applied.catalog.supports(Feature::SafeDefaults)
        {
            return Ok(());
        }
        self.record_change(change).await
    }

    /// Logs the writes of one request of a replay. A large replay has too many requests for an event each.
    pub(crate) fn log_replay(&self, cluster: &str, at: &TopicPartition, records: usize, restored: usize) {
        tracing::info!(
            target: LOG_TARGET,
            key = self.caller.name.as_deref(),
            sub = self.caller.subject.as_deref(),
            cluster,
            topic = &*at.topic,
            partition = at.partition,
            records,
            restored,
            "a caller replayed records"
        );
    }
}

const APPLIED: &str = "applied";
const UNCHANGED: &str = "unchanged";
const IN_DOUBT: &str = "in_doubt";

/// Logs a proposed change when it is dropped. A client that disconnects cancels its handler, but not the
/// proposal, so the line must not depend on the handler's completion.
struct LogLine {
    caller: Caller,
    events: Vec<EventKind>,
    /// `None` if the command has certainly changed nothing.
    outcome: Option<&'static str>,
}

impl LogLine {
    fn set_outcome(&mut self, outcome: Option<&'static str>) {
        self.outcome = outcome;
    }
}

impl Drop for LogLine {
    fn drop(&mut self) {
        let Some(outcome) = self.outcome else { return };
        for event in &self.events {
            log_change(&self.caller, event, outcome);
        }
    }
}

fn log_change(caller: &Caller, event: &EventKind, outcome: &str) {
    let row = describe(event);
    tracing::info!(
        target: LOG_TARGET,
        key = caller.name.as_deref(),
        sub = caller.subject.as_deref(),
        kind = row.kind.name(),
        cluster = row.cluster.as_deref(),
        link = row.link.as_deref(),
        topic = row.topic.as_deref(),
        node = row.node.as_deref(),
        cause = row.cause.as_deref(),
        detail = row.cause_message.as_deref(),
        outcome,
        "a caller requested a change"
    );
}

/// Describes the change of a certificate authority. The catalog cannot, because it computes no fingerprints.
fn authority_change(action: &Action) -> Option<Change> {
    match action {
        Action::AddAuthority { authority } => {
            Some(Change::AuthorityAdded { fingerprint: fingerprint(&authority.certificate).into() })
        }
        Action::RemoveAuthority { certificate } => {
            Some(Change::AuthorityRemoved { fingerprint: fingerprint(certificate).into() })
        }
        _ => None,
    }
}
