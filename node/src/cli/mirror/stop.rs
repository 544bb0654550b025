//! `lockstep mirror promote`, `failover`, `reverse-and-…`: what can't be taken back, so it is shown and asked
//! first, and waited for when that is wanted. Deleting a link with its mirrors is made of the same.

use std::collections::BTreeMap;
use std::thread;
use std::time::{Duration, Instant};

use clap::Args;
use serde_json::{Value, json};

use super::shown::{last_known_lag, total_lag};
use super::{Client, Failure, MirrorRow, Remote, Several, escaped, output, say, typed};
use crate::api::error::IN_DOUBT;
use crate::api::types::{AlterMirrorRow, AlterMirrors};
use crate::cli::client::typed_all;
use crate::cli::output::known;

const POLL: Duration = Duration::from_millis(500);

/// As many as the API takes at once.
const TOPICS_MAX: usize = 1_000;

/// More topics than these are looked at with all others of their link.
const ONE_BY_ONE_MAX: usize = 3;

/// At most this many topics are named in a question.
const NAMED_MAX: usize = 20;

#[derive(Debug, Args)]
pub struct Stop {
    #[command(flatten)]
    pub several: Several,
    /// Wait until they have STOPPED, or changed places with their sources, for so long at most
    #[arg(long, value_name = "TIME", num_args = 0..=1, require_equals = true, default_missing_value = "60s", value_parser = humantime::parse_duration)]
    wait: Option<Duration>,
    /// Don't ask; required without a terminal
    #[arg(long)]
    yes: bool,
}

/// The words of one of them.
pub struct Kind {
    action: &'static str,
    question: &'static str,
    would: &'static str,
    begun: &'static str,
    /// What a lag means for it.
    lag: &'static str,
    /// What whoever is asked must know.
    warning: &'static str,
}

pub const PROMOTE: Kind = Kind {
    action: "promote",
    question: "Promote",
    would: "Would promote",
    begun: "Promotes",
    lag: "to catch up",
    warning: "This is final.",
};

pub const FAIL_OVER: Kind = Kind {
    action: "failover",
    question: "Fail over",
    would: "Would fail over",
    begun: "Fails over",
    lag: "to lose",
    warning: "This is final.",
};

pub const REVERSE_AND_START: Kind = Kind {
    action: "reverse-and-start-mirror",
    question: "Reverse",
    would: "Would reverse",
    begun: "Reverses",
    lag: "to catch up",
    warning: "Nobody may write to their sources from then on.",
};

pub const REVERSE_AND_PAUSE: Kind = Kind { action: "reverse-and-pause-mirror", ..REVERSE_AND_START };

impl Stop {
    /// `query`: what it has beside `validate_only`.
    pub fn run(self, remote: &Remote, client: &Client, kind: &Kind, query: &str) -> Result<(), Failure> {
        let Self { several, wait, yes } = self;
        let path = several.of.path(client)?;
        let ask = |validate_only: bool, body: &AlterMirrors| -> Result<_, Failure> {
            let answer =
                client.post(&format!("{path}:{}?validate_only={validate_only}{query}", kind.action), body)?;
            let rows: Vec<AlterMirrorRow> = typed(&answer["data"])?;
            Ok((answer, rows))
        };
        let (answer, rows) = ask(true, &several.body())?;
        several.require_match(remote, &rows)?;
        let mut refused = say_refused(&rows);
        let total = rows.len();
        let topics: Vec<String> = rows
            .into_iter()
            .filter(|row| row.error_code.is_none())
            .map(|row| row.mirror_topic_name)
            .collect();
        let shown = with_lags(client, &path, &topics, kind);
        if several.dry_run {
            shown.values().for_each(|topic| say(&format!("{} {topic}.", kind.would)));
            output::show(remote.output, &answer["data"], String::new)?;
        } else if !topics.is_empty() {
            output::confirm(&question(kind, &several.of.link, &shown), yes)?;
            // By name: a pattern might match what wasn't there when it was shown.
            let answer = in_parts(&topics, |body| ask(false, body).map(|(answer, _)| answer))?;
            let rows: Vec<AlterMirrorRow> = typed_all(&answer)?;
            refused += say_refused(&rows);
            let begun = begun(rows);
            let shown = |topic| shown.get(topic).unwrap_or(topic);
            begun.keys().for_each(|topic| say(&format!("{} {}.", kind.begun, shown(topic))));
            output::show(remote.output, &Value::Array(answer), String::new)?;
            if let Some(limit) = wait {
                wait_for(client, &path, &begun, limit)?;
            }
        }
        match refused {
            0 => Ok(()),
            _ => Err(Failure::new(format!("{refused} of {total} mirror topics failed"))),
        }
    }
}

pub fn say_refused(rows: &[AlterMirrorRow]) -> usize {
    let refused = rows.iter().filter_map(|row| Some((&row.mirror_topic_name, row.error_message.as_ref()?)));
    refused.map(|(topic, message)| say(&format!("error: '{topic}': {message}"))).count()
}

impl Kind {
    pub fn with_lag(&self, row: &MirrorRow) -> String {
        let (topic, lags) = (&row.mirror_topic_name, &row.mirror_lags);
        match (total_lag(lags), last_known_lag(lags)) {
            (None, Some((lag, at))) => {
                format!(
                    "{topic} (unknown offsets {}; {lag} when the source answered last, at {at})",
                    self.lag
                )
            }
            (lag, _) => format!("{topic} ({} offsets {})", known(lag), self.lag),
        }
    }
}

/// Fails mirror topics over and waits until they have STOPPED. What is refused is left to the caller.
pub fn fail_over(
    client: &Client,
    mirrors: &str,
    topics: Vec<String>,
    limit: Duration,
) -> Result<(), Failure> {
    let answer = in_parts(&topics, |body| client.post(&format!("{mirrors}:{}", FAIL_OVER.action), body))?;
    wait_for(client, mirrors, &begun(typed_all(&answer)?), limit)
}

/// Topics that weren't refused; with each that is reversed or restored, the path of the mirror that its source becomes.
pub type Begun = BTreeMap<String, Option<String>>;

pub fn begun(rows: Vec<AlterMirrorRow>) -> Begun {
    let taken = rows.into_iter().filter(|row| row.error_code.is_none());
    taken.map(|row| (row.mirror_topic_name, row.reversed_mirror)).collect()
}

/// Asks for as many topics at a time as the API takes; the rows of all answers. Once something was done, what isn't answered is
/// a row of each topic that it was about: what was done is told all the same.
pub fn in_parts(
    topics: &[String],
    ask: impl Fn(&AlterMirrors) -> Result<Value, Failure>,
) -> Result<Vec<Value>, Failure> {
    let mut rows = Vec::new();
    for some in topics.chunks(TOPICS_MAX) {
        let body = AlterMirrors { mirror_topic_names: Some(some.to_vec()), mirror_topic_name_pattern: None };
        match ask(&body) {
            Ok(mut answer) => {
                rows.extend(answer["data"].as_array_mut().map(std::mem::take).into_iter().flatten())
            }
            Err(why) if rows.is_empty() => return Err(why),
            Err(why) => {
                let code = if why.passes { 503 } else { IN_DOUBT };
                let row = |topic| json!({"mirror_topic_name": topic, "error_code": code, "error_message": why.message});
                rows.extend(some.iter().map(row));
            }
        }
    }
    Ok(rows)
}

/// Each with its lag, as long as a node answers.
fn with_lags(client: &Client, mirrors: &str, topics: &[String], kind: &Kind) -> BTreeMap<String, String> {
    let one_by_one = || {
        let found = topics.iter().map(|topic| look(client, mirrors, topic));
        found.take_while(|found| !matches!(found, Err(Failure { passes: true, .. }))).flatten().collect()
    };
    // A node that is gone is waited for a second at each question: nobody who has lost a region has time for a thousand.
    let rows = match topics.len() > ONE_BY_ONE_MAX {
        true => client.list(mirrors).and_then(|rows| typed_all(&rows)).unwrap_or_default(),
        false => one_by_one(),
    };
    let mut rows: BTreeMap<String, MirrorRow> =
        rows.into_iter().map(|row: MirrorRow| (row.mirror_topic_name.clone(), row)).collect();
    let with_lag = |topic: &String| match rows.remove(topic) {
        Some(row) => kind.with_lag(&row),
        None => format!("{topic} (it can't be looked at now)"),
    };
    topics.iter().cloned().zip(topics.iter().map(with_lag)).collect()
}

fn look(client: &Client, mirrors: &str, topic: &str) -> Result<MirrorRow, Failure> {
    typed(&client.get(&format!("{mirrors}/{}", escaped(topic)))?)
}

fn question(kind: &Kind, link: &str, shown: &BTreeMap<String, String>) -> String {
    let shown: Vec<String> = shown.values().cloned().collect();
    format!("{} {} of link '{link}'? {}", kind.question, named(&shown), kind.warning)
}

/// The first of them by name, the others by number.
pub fn named(shown: &[String]) -> String {
    let named: Vec<&str> = shown.iter().take(NAMED_MAX).map(String::as_str).collect();
    let more = match shown.len().checked_sub(NAMED_MAX) {
        None | Some(0) => String::new(),
        Some(more) => format!(" and {more} more"),
    };
    format!("{}{more}", named.join(", "))
}

/// Polls until all have STOPPED, telling what each waits for as that changes.
pub fn wait_for(client: &Client, mirrors: &str, begun: &Begun, limit: Duration) -> Result<(), Failure> {
    let deadline = Instant::now() + limit;
    let mut waiting: BTreeMap<String, String> =
        begun.keys().map(|topic| (topic.clone(), "not looked at yet".to_owned())).collect();
    let mut last_silence = None;
    let mut given_up = Vec::new();
    loop {
        let mut left = BTreeMap::new();
        let mut silence = None;
        // The others go on.
        let mut give_up = |message: String| {
            say(&format!("error: {message}"));
            given_up.push(message);
        };
        for (topic, told) in waiting {
            if silence.is_some() {
                left.insert(topic, told);
                continue;
            }
            let stopping = look(client, mirrors, &topic).map(Stopping::of);
            let stopping = match &begun[&topic] {
                Some(reversed) => {
                    Stopping::reversed(&topic, stopping, client.get(reversed).and_then(|row| typed(&row)))
                }
                None => stopping,
            };
            match stopping {
                Ok(Stopping::Done(fate)) => say(&format!("'{topic}' {fate}.")),
                Ok(Stopping::WaitsFor(now)) => {
                    if now != told {
                        say(&format!("'{topic}' waits for {now}"));
                    }
                    left.insert(topic, now);
                }
                Ok(Stopping::Never(why)) => give_up(why),
                // A node that restarts is back soon, and the stops go on without it.
                Err(why) if why.passes => {
                    silence = Some(why.message);
                    left.insert(topic, told);
                }
                Err(why) => give_up(format!("'{topic}': {}", why.message)),
            }
        }
        waiting = left;
        if let Some(why) = silence.filter(|why| last_silence.as_ref() != Some(why)) {
            say(&format!("can't look for now: {why}"));
            last_silence = Some(why);
        }
        if waiting.is_empty() {
            return match given_up.is_empty() {
                true => Ok(()),
                false => Err(Failure::new(given_up.join("; "))),
            };
        }
        if Instant::now() >= deadline {
            let goal = if begun.values().any(Option::is_some) { "mirrored the other way" } else { "STOPPED" };
            return Err(not_yet(goal, &waiting, limit));
        }
        thread::sleep(POLL);
    }
}

/// How far the stop of a mirror topic is.
enum Stopping {
    /// With what became of its last records.
    Done(String),
    WaitsFor(String),
    /// It is in another state, and why.
    Never(String),
}

impl Stopping {
    fn of(row: MirrorRow) -> Self {
        match row.mirror_status.as_str() {
            "STOPPED" => Self::Done(format!("has STOPPED; {}", fate(&row))),
            "PENDING_STOPPED" => {
                let unknown = || "its owner, which hasn't told for what".to_owned();
                Self::WaitsFor(row.waiting_for.unwrap_or_else(unknown))
            }
            other => {
                let why = row.mirror_topic_error_message.map(|why| format!(": {why}")).unwrap_or_default();
                Self::Never(format!(
                    "mirror topic '{}' is {other} and won't stop{why}",
                    row.mirror_topic_name
                ))
            }
        }
    }

    /// By the mirror that its source is to become, looked at later: that is there from the moment on that this one has stopped.
    fn reversed(
        topic: &str,
        own: Result<Self, Failure>,
        new: Result<MirrorRow, Failure>,
    ) -> Result<Self, Failure> {
        let new = match (new, own) {
            (Ok(new), _) => new,
            (Err(why), _) if why.passes => return Err(why),
            (Err(_), Ok(Self::Done(fate))) => {
                return Ok(Self::Never(format!("'{topic}' isn't reversed: it {fate}")));
            }
            (Err(_), own) => return own,
        };
        let name = format!("'{}' on {}", new.mirror_topic_name, new.destination_cluster);
        Ok(match new.mirror_status.as_str() {
            "ACTIVE" | "PAUSED" => Self::Done(with_remarks(
                format!("is the source now, and {name} its mirror: {}", new.mirror_status),
                &new,
            )),
            "FAILED" => {
                let why = new.mirror_topic_error_message.unwrap_or_default();
                Self::Never(format!("'{topic}' has STOPPED, but its mirror {name} is FAILED: {why}"))
            }
            _ => Self::WaitsFor(format!(
                "{name} to be its mirror: {}",
                new.waiting_for.unwrap_or(new.mirror_status)
            )),
        })
    }
}

fn not_yet(goal: &str, waiting: &BTreeMap<String, String>, limit: Duration) -> Failure {
    let named: Vec<String> = waiting.iter().map(|(topic, what)| format!("'{topic}' ({what})")).collect();
    Failure::new(format!("not {goal} within {limit:?}; they go on by themselves: {}", named.join(", ")))
}

/// Returns what a STOPPED topic holds, with the problems that its stop met.
pub(super) fn fate(row: &MirrorRow) -> String {
    let lost = match (&row.stop_result, total_lag(&row.mirror_lags)) {
        (Some(result), _) => result.summary.clone(),
        // A node of an older version reports only the lag.
        (None, Some(lost)) => format!("{lost} offsets at the end of the source are not in it"),
        (None, None) => "the source didn't answer: what it had beyond isn't known".to_owned(),
    };
    with_remarks(lost, row)
}

fn with_remarks(told: String, row: &MirrorRow) -> String {
    row.mirror_state_transition_errors
        .iter()
        .fold(told, |told, error| format!("{told}; {}", error.error_message))
}
