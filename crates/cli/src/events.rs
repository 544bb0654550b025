//! `lockstep events`: lists past events with their time, cause and initiator.

use api_model::EventRow;
use api_model::names::USER_PREFIX;
use api_model::states::EventInitiator;
use clap::Args;

use super::client::EventFilter;
use super::failure::Failure;
use super::output::{self, or_dash};
use super::{Remote, Scope};

const EXAMPLE: &str = "\
Examples:
  lockstep events
  lockstep events --link east-west --topic orders
  lockstep events --key alice
  lockstep events --kind LINK_OPERATION_ENDED --since 365d
  lockstep events --node node-2 --last 10 -o json";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLE)]
pub struct EventsCommand {
    #[command(flatten)]
    remote: Remote,
    #[command(flatten)]
    scope: Scope,
    /// Show only events of this link
    #[arg(long, value_name = "LINK")]
    link: Option<String>,
    /// Show only events of this mirror topic (each topic retains its latest 20 events, or as few as 4 in a
    /// fleet with more than 1,000 mirror topics)
    #[arg(long, value_name = "TOPIC")]
    topic: Option<String>,
    /// Show only events that concern this node or that it initiated
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
    /// Show only the changes and refused attempts of the API key with this name, or of the user oidc:NAME
    #[arg(long, value_name = "NAME")]
    key: Option<String>,
    /// Show only events of this kind, such as NODE_LOST, LINK_OPERATION_ENDED or PROTECTION_CHANGED
    #[arg(long, value_name = "KIND")]
    kind: Option<String>,
    /// Show only events from this time on, such as 2027-01-04T09:10Z or 2h for that long ago
    #[arg(long, value_name = "TIME", value_parser = super::times::parse_ms)]
    since: Option<i64>,
    /// Show only events up to this time
    #[arg(long, value_name = "TIME", value_parser = super::times::parse_ms)]
    until: Option<i64>,
    /// Number of most recent events to show
    #[arg(long, value_name = "N", default_value_t = 50, value_parser = at_least_one)]
    last: usize,
}

fn at_least_one(text: &str) -> Result<usize, String> {
    match text.parse() {
        Ok(0) | Err(_) => Err("must be a positive integer".into()),
        Ok(number) => Ok(number),
    }
}

impl EventsCommand {
    pub fn run(self) -> Result<(), Failure> {
        let Self { remote, scope, link, topic, node, key, kind, since, until, last } = self;
        // `LOCKSTEP_CLUSTER` only selects among links. It must not filter out node events.
        let cluster = scope.cluster().filter(|_| link.is_some() || topic.is_some());
        let filter = EventFilter {
            cluster,
            link: link.as_deref(),
            topic: topic.as_deref(),
            node: node.as_deref(),
            key: key.as_deref(),
            kind: kind.as_deref(),
            since_ms: since,
            until_ms: until,
        };
        let rows = remote.client().events(filter, last)?;
        output::show(remote.output, &rows.json, || table(&rows))
    }
}

/// Formats the events oldest first, so that the newest event is next to the shell prompt.
pub fn table(rows: &[EventRow]) -> String {
    let cells = rows.iter().rev().map(|row| {
        let cause = [row.cause.clone(), row.cause_message.clone()];
        let words: Vec<String> = cause.into_iter().flatten().collect();
        vec![
            output::time(row.time_ms),
            row.kind.to_string(),
            subject(row),
            or_dash(row.from.as_ref()),
            or_dash(row.to.as_ref()),
            initiator(row),
            or_dash(Some(words.join(": ")).filter(|words| !words.is_empty())),
        ]
    });
    output::table(&["TIME", "EVENT", "SUBJECT", "FROM", "TO", "INITIATED BY", "CAUSE"], cells)
}

fn subject(row: &EventRow) -> String {
    let parts = [row.node.as_deref(), row.link.as_deref(), row.topic.as_deref()];
    let subject = parts.into_iter().flatten().collect::<Vec<_>>().join("/");
    if subject.is_empty() { or_dash(row.cluster.as_ref()) } else { subject }
}

fn initiator(row: &EventRow) -> String {
    let caller = match &row.key {
        Some(user) if user.starts_with(USER_PREFIX) => user.clone(),
        Some(key) => format!("key {key}"),
        None if row.attempts.is_some() => "unknown caller".to_owned(),
        None => "operator".to_owned(),
    };
    match (&row.asked_by, &row.asked_at) {
        (EventInitiator::Operator, Some(node)) => format!("{caller} at {node}"),
        (EventInitiator::Operator, None) => caller,
        (EventInitiator::Node, Some(node)) => node.clone(),
        (EventInitiator::Node, None) => "a node".into(),
        (EventInitiator::Link, _) => "the link".into(),
        (other, _) => other.name().to_lowercase(),
    }
}
