//! The simulated operator. It uses the HTTP API to register clusters, manage links and mirrors, and drain and
//! remove nodes. It runs on its own host, sends one request at a time, and switches to another node when the
//! current one stops responding.
//!
//! The operator reports to the checker only what a response proves: the command was applied, was not applied,
//! or has an unknown outcome.

pub(crate) mod direct;
pub(crate) mod http;
pub(crate) mod next_command;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use catalog::NodeId;
use parking_lot::{Mutex, MutexGuard};
use relay::Token;
use tokio::sync::oneshot;

use crate::checks::checker::{Checker, Observation};
use crate::env::time::SimTime;
use crate::hosts::node::{NodeHost, RemovalScheduler};
use crate::hosts::node_handle::NodeHandle;
use crate::model::intent::{self, Intent};
use crate::model::relay::RelayModel;
use crate::model::requests::{self, ApiRequest};
use crate::operator::http::{HttpError, HttpResponse};
use crate::operator::next_command::CommandGenerator;
use crate::scenarios::options::SimOptions;
use crate::scenarios::scripted::stage::Stage;
use crate::scenarios::transitions::driver::TransitionDriver;

/// The delay before a failed read is retried.
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// The number of failed reads after which the operator switches to another node.
const READS_MAX: usize = 2;
/// This timeout exceeds the time that consensus waits for a Raft leader.
const READ_TIMEOUT: Duration = Duration::from_secs(6);
/// The operator's request timeout. It is longer than consensus waits, and shorter than the API may wait for brokers.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(8);
/// A request that deletes a topic first blocks it, or waits until it has been quiet.
const DELETION_TIMEOUT: Duration = Duration::from_secs(30);
/// The longest wait before the operator tries another node, whatever `Retry-After` says.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(2);

/// The error codes from the API documentation.
const NO_LINK: u64 = 40_404;
const NOT_FOUND: u64 = 404;
const IN_DOUBT: u64 = 50_301;

/// A handle to the operator. Clones share their state.
#[derive(Clone)]
pub struct Operator(Arc<Mutex<OperatorState>>);

struct OperatorState {
    generator: CommandGenerator,
    is_done: bool,
    /// The operator sends no further commands.
    is_stopped: bool,
}

/// The outcome of a request, according to its response or the lack of one.
#[derive(Debug, PartialEq)]
enum RequestOutcome {
    Done,
    /// The request was rejected with this code and reason.
    Rejected(u64, String),
    /// The command was not applied and never will be.
    NotDone,
    Unknown,
    /// The API must never return this response.
    InvalidResponse,
}

/// The node that gets the next request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum NextNode {
    Here,
    /// The same node, after a linearizable read of its catalog.
    HereAfterRead,
    Elsewhere,
}

impl RemovalScheduler for Operator {
    fn schedule_removal(&self, node: NodeId, lost: bool) {
        self.state().generator.schedule_removal(node, lost);
    }
}

impl Operator {
    pub fn new(
        options: &SimOptions,
        time: SimTime,
        driver: Option<TransitionDriver>,
        stage: Option<Stage>,
        relay: Option<RelayModel>,
    ) -> Self {
        let generator = CommandGenerator::new(options, time, driver, stage, relay);
        Self(Arc::new(Mutex::new(OperatorState { generator, is_done: false, is_stopped: false })))
    }

    /// Returns true if every request was answered and the catalog is as the operator intended.
    pub fn is_done(&self) -> bool {
        self.state().is_done
    }

    /// Stops further commands, so that the final checks see the current state.
    pub fn stop(&self) {
        self.state().is_stopped = true;
    }

    /// # Errors
    /// Returns an error if the API sends an invalid response.
    pub async fn run(self, node_hosts: Vec<Arc<NodeHost>>, checker: Checker) -> turmoil::Result {
        let stage = self.state().generator.stage();
        let relay = self.state().generator.relay.clone();
        let (mut place, mut settled) = (0, None::<NodeHandle>);
        loop {
            let node_host = &node_hosts[place];
            let Some(view) = settled.take() else {
                settled = linearizable_read(node_host).await;
                if settled.is_none() {
                    place = (place + 1) % node_hosts.len();
                }
                continue;
            };
            let session = ApiSession {
                node_host,
                view: &view,
                checker: &checker,
                stage: stage.as_ref(),
                relay: relay.as_ref(),
            };
            let next = self.send_next(&session).await?;
            match next {
                NextNode::Here => settled = Some(view),
                NextNode::HereAfterRead => {}
                NextNode::Elsewhere => {
                    place = (place + 1) % node_hosts.len();
                    tracing::trace!(mark = "operator-changes-node");
                    tracing::info!("operator: switches to {}", node_hosts[place].name);
                }
            }
        }
    }

    async fn send_next(&self, session: &ApiSession<'_>) -> turmoil::Result<NextNode> {
        let pause = self.state().generator.next_delay(&session.catalog().catalog);
        tokio::time::sleep(pause).await;
        let found = session.catalog();
        let command = {
            let mut state = self.state();
            let command = if state.is_stopped { None } else { state.generator.next(&found.catalog) };
            state.is_done = command.is_none() && !state.generator.waits(&found.catalog);
            command
        };
        let Some(command) = command else {
            return Ok(if session.has_process_ended() { NextNode::HereAfterRead } else { NextNode::Here });
        };
        let next = session.send(&command).await?;
        if next != NextNode::Here {
            return Ok(next);
        }
        let query = self.state().generator.random_query(&session.catalog().catalog);
        match query {
            Some(query) => session.send(&query).await,
            None => Ok(next),
        }
    }

    fn state(&self) -> MutexGuard<'_, OperatorState> {
        self.0.lock()
    }
}

/// Returns a handle whose catalog holds every command acknowledged so far, or `None` if the read fails.
async fn linearizable_read(node_host: &NodeHost) -> Option<NodeHandle> {
    for _ in 0..READS_MAX {
        if let Some(view) = node_host.view() {
            let (done, finished) = oneshot::channel();
            let is_asked = view.reads.try_send(done).is_ok();
            if is_asked
                && tokio::time::timeout(READ_TIMEOUT, finished).await.is_ok_and(|finished| finished.is_ok())
            {
                return Some(view);
            }
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
    None
}

/// The operator's session with one process of a node.
struct ApiSession<'a> {
    node_host: &'a NodeHost,
    view: &'a NodeHandle,
    checker: &'a Checker,
    stage: Option<&'a Stage>,
    relay: Option<&'a RelayModel>,
}

impl ApiSession<'_> {
    /// Returns the catalog that the process applied last.
    fn catalog(&self) -> Arc<consensus::Applied> {
        self.view.applied.borrow().clone()
    }

    /// Returns true if the session's process has ended, so another process may have responded.
    fn has_process_ended(&self) -> bool {
        self.node_host.last_process() != Some(self.view.process)
    }

    /// Sends the request. If its refusal asks for a decision, the operator makes it and repeats the request.
    async fn send(&self, request: &ApiRequest) -> turmoil::Result<NextNode> {
        let (mut next, mut response) = self.exchange(request).await?;
        if next == NextNode::Here
            && let Some(advised) = response.as_ref().and_then(|response| advised_request(request, response))
        {
            (next, response) = self.exchange(&advised).await?;
        }
        if let Some(response) = &response {
            self.share_response(request, response)?;
        }
        Ok(next)
    }

    /// Sends the request once, and reports its outcome to the checker.
    async fn exchange(&self, request: &ApiRequest) -> turmoil::Result<(NextNode, Option<HttpResponse>)> {
        let name = self.node_host.name;
        tracing::info!("operator: sends to {name}: {request}");
        if !request.intents.is_empty() {
            self.checker.observe(Observation::PreparingCommand);
        }
        if let [intent] = &request.intents[..] {
            self.checker.observe(Observation::Submitting(intent));
        }
        let late = |_| Err(HttpError::NoResponse(std::io::ErrorKind::TimedOut.into()));
        let limit = if request.deletes_source() { DELETION_TIMEOUT } else { REQUEST_TIMEOUT };
        let response = tokio::time::timeout(limit, http::send(name, request)).await.unwrap_or_else(late);
        match &response {
            Ok(response) => trace_response(request, response),
            Err(HttpError::NoConnection(error)) => {
                tracing::trace!(mark = "api-unreachable");
                tracing::info!("operator: no connection to {name}: {}", error.kind())
            }
            Err(HttpError::NoResponse(error)) => {
                tracing::trace!(mark = "api-response-lost");
                tracing::info!("operator: no response from {name}: {}", error.kind())
            }
        }
        let outcome = outcome(&response);
        if outcome == RequestOutcome::InvalidResponse {
            return Err(format!("the API of {name} returned {response:?} for {request}").into());
        }
        if request.intents.len() > 1 {
            self.report_each_outcome(request, &response, &outcome);
        } else if !request.intents.is_empty() {
            self.report_outcome(request, &outcome);
        } else if let Some(response) = response.as_ref().ok().filter(|response| response.status == 200) {
            self.report_list(request, response);
        }
        let response = response.ok();
        let next = match outcome {
            RequestOutcome::Done | RequestOutcome::Rejected(..) if self.has_process_ended() => {
                NextNode::HereAfterRead
            }
            RequestOutcome::Done | RequestOutcome::Rejected(..) => NextNode::Here,
            RequestOutcome::NotDone | RequestOutcome::Unknown | RequestOutcome::InvalidResponse => {
                let seconds =
                    response.as_ref().and_then(|response| response.retry_after_seconds).unwrap_or_default();
                tokio::time::sleep(Duration::from_secs(seconds).min(RETRY_AFTER_MAX)).await;
                NextNode::Elsewhere
            }
        };
        Ok((next, response))
    }

    /// Passes a response to the script, and a new token to the relay processes.
    fn share_response(&self, request: &ApiRequest, response: &HttpResponse) -> turmoil::Result {
        if let Some(stage) = self.stage {
            if response.status >= 400 {
                stage.record_refusal(response.error().1);
            }
            stage.record_response(request, response.status, &response.body);
        }
        if let Some(relay) =
            self.relay.filter(|_| request.target == requests::RELAYS && response.status == 201)
        {
            relay.record_token(Token::parse(response.body["token"].as_str().unwrap_or_default())?);
        }
        Ok(())
    }

    fn report_outcome(&self, request: &ApiRequest, outcome: &RequestOutcome) {
        match outcome {
            RequestOutcome::Done => {
                let seen = self.catalog();
                self.checker
                    .observe(Observation::Acknowledged((!self.has_process_ended()).then_some(&*seen)));
            }
            // A process that started meanwhile may not have the current catalog yet.
            RequestOutcome::Rejected(code, why)
                if !self.has_process_ended()
                    && request.as_advised(why).is_none()
                    && (!request.may_fail_for_other_reasons || [NO_LINK, NOT_FOUND].contains(code)) =>
            {
                self.checker.observe(Observation::Rejected(*code, why));
            }
            RequestOutcome::Rejected(..) | RequestOutcome::NotDone => {
                self.checker.observe(Observation::NotProposed)
            }
            RequestOutcome::Unknown | RequestOutcome::InvalidResponse => {}
        }
    }

    /// Reports the result of each command in a batch request. The operator sends nothing else in between.
    fn report_each_outcome(
        &self,
        request: &ApiRequest,
        response: &Result<HttpResponse, HttpError>,
        outcome: &RequestOutcome,
    ) {
        let rows = response.as_ref().map(rows).unwrap_or_default();
        let mut done = Vec::new();
        for intent in &request.intents {
            let name = intent.mirror().map(|mirror| mirror.topic.as_str()).unwrap_or_default();
            match rows.get(name) {
                Some(None) => done.push(intent.clone()),
                Some(Some((code, why))) => {
                    self.checker.observe(Observation::Submitting(intent));
                    self.report_outcome(request, &outcome_of_error(*code, why));
                }
                None if *outcome == RequestOutcome::Unknown => {
                    self.checker.observe(Observation::Submitting(intent))
                }
                None => {}
            }
        }
        if !done.is_empty() {
            self.checker.observe(Observation::Submitting(&Intent::Several(done)));
            self.report_outcome(request, &RequestOutcome::Done);
        }
    }

    /// Reports a list of mirrors, which must reflect every command acknowledged before the linearizable read.
    fn report_list(&self, request: &ApiRequest, response: &HttpResponse) {
        if request.target != requests::MIRRORS || self.has_process_ended() {
            return;
        }
        let text = |row: &serde_json::Value, name: &str| row[name].as_str().unwrap_or_default().to_owned();
        let rows = response.body["data"].as_array().into_iter().flatten();
        let named = rows.map(|row| {
            let [link, topic, source] =
                ["link_name", "mirror_topic_name", "source_topic_name"].map(|name| text(row, name));
            intent::mirror_label(&link, &topic, &source)
        });
        self.checker.observe(Observation::Listed(&named.collect::<BTreeSet<String>>()));
    }
}

/// Returns the error code and message, if any, for each mirror topic in the response.
fn rows(response: &HttpResponse) -> BTreeMap<&str, Option<(u64, String)>> {
    let rows = response.body["data"].as_array().into_iter().flatten();
    let refused = |row: &serde_json::Value| {
        let why = || row["error_message"].as_str().unwrap_or_default().to_owned();
        row["error_code"].as_u64().map(|code| (code, why()))
    };
    rows.filter_map(|row| Some((row["mirror_topic_name"].as_str()?, refused(row)))).collect()
}

fn advised_request(request: &ApiRequest, response: &HttpResponse) -> Option<ApiRequest> {
    let mut of_rows = rows(response).into_values().flatten();
    request.as_advised(response.error().1).or_else(|| of_rows.find_map(|(_, why)| request.as_advised(&why)))
}

/// Writes the response to the trace.
fn trace_response(request: &ApiRequest, response: &HttpResponse) {
    let (status, ApiRequest { method, target, .. }) = (response.status, request);
    match outcome_of(response) {
        RequestOutcome::Rejected(code, why) => {
            tracing::trace!(mark = "command-rejected");
            tracing::info!("operator: refused: {status} ({code}) {why}");
        }
        RequestOutcome::Done => {
            request.mark_accepted();
            tracing::info!("operator: {status} to {method} {target}");
        }
        _ => {
            let (code, why) = response.error();
            match code {
                IN_DOUBT => tracing::trace!(mark = "api-outcome-unknown"),
                503 if why.contains("no Raft leader") => tracing::trace!(mark = "api-lacks-raft-leader"),
                503 if why.contains("cannot be used") => tracing::trace!(mark = "api-cannot-reach-broker"),
                _ => {}
            }
            tracing::info!("operator: {status} ({code}) to {method} {target}: {why}");
        }
    }
    let body = &response.body;
    if body["topic_deleted"] == true {
        tracing::trace!(mark = "topic-deleted-with-mirror");
        tracing::info!("operator: topic {} is deleted", body["mirror_topic_name"]);
    } else if let Some(why) = body["error_message"].as_str() {
        tracing::trace!(mark = "topic-deletion-failed");
        tracing::info!("operator: {why}");
    }
}

fn outcome(response: &Result<HttpResponse, HttpError>) -> RequestOutcome {
    match response {
        Ok(response) => outcome_of(response),
        Err(HttpError::NoConnection(_)) => RequestOutcome::NotDone,
        Err(HttpError::NoResponse(_)) => RequestOutcome::Unknown,
    }
}

/// Returns the outcome for one mirror's error in a batch response.
fn outcome_of_error(code: u64, why: &str) -> RequestOutcome {
    match code {
        IN_DOUBT => RequestOutcome::Unknown,
        503 => RequestOutcome::NotDone,
        _ => RequestOutcome::Rejected(code, why.to_owned()),
    }
}

fn outcome_of(response: &HttpResponse) -> RequestOutcome {
    let (code, message) = response.error();
    // A batch response has one row per mirror. The first row decides, unless another is in doubt.
    let rows = response.body["data"].as_array().into_iter().flatten();
    let is_unknown = |row: &&serde_json::Value| row["error_code"] == IN_DOUBT;
    let row = rows.clone().find(is_unknown).or_else(|| rows.clone().next());
    let row = row.unwrap_or(&serde_json::Value::Null);
    match (response.status, row["error_code"].as_u64()) {
        (200..=299, Some(code)) => outcome_of_error(code, row["error_message"].as_str().unwrap_or_default()),
        (200..=299, None) => RequestOutcome::Done,
        (400..=499, _) => RequestOutcome::Rejected(code, message.to_owned()),
        (503, _) if code == IN_DOUBT => RequestOutcome::Unknown,
        (503, _) => RequestOutcome::NotDone,
        _ => RequestOutcome::InvalidResponse,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn of(status: u16, body: serde_json::Value) -> RequestOutcome {
        outcome_of(&HttpResponse { status, retry_after_seconds: None, body })
    }

    #[test]
    fn outcome_claims_only_what_the_response_proves() {
        let error = |code: u64| json!({"error_code": code, "message": "why"});
        assert_eq!(of(201, json!({"name": "north"})), RequestOutcome::Done);
        assert_eq!(of(204, serde_json::Value::Null), RequestOutcome::Done);
        assert_eq!(of(200, json!({"data": [{"error_code": null}]})), RequestOutcome::Done);
        let refused = RequestOutcome::Rejected(409, "why".into());
        assert_eq!(of(200, json!({"data": [{"error_code": 409, "error_message": "why"}]})), refused);
        assert_eq!(of(409, error(409)), refused);
        let several = |code: u64| json!({"data": [{"error_code": null}, {"error_code": code}]});
        assert_eq!(
            [of(200, several(409)), of(200, several(IN_DOUBT))],
            [RequestOutcome::Done, RequestOutcome::Unknown]
        );
        assert_eq!(of(503, error(503)), RequestOutcome::NotDone);
        assert_eq!(of(503, error(IN_DOUBT)), RequestOutcome::Unknown);
        assert_eq!(of(500, error(500)), RequestOutcome::InvalidResponse);
        let timed_out = || std::io::ErrorKind::TimedOut.into();
        assert_eq!(outcome(&Err(HttpError::NoConnection(timed_out()))), RequestOutcome::NotDone);
        assert_eq!(outcome(&Err(HttpError::NoResponse(timed_out()))), RequestOutcome::Unknown);
    }
}
