//! The selected topics that have no mirror: why, when each is tried again, and the risk that they are to the link.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use catalog::Link;
use catalog::risks::{ObservedRisk, RiskChange, RiskKind};
use data_path::status::problem::{Problem, ProblemKind, Subject};
use runtime::backoff::ExponentialBackoff;
use tokio::time::Instant;
use uuid::Uuid;

/// The first delay is short, because the partition leaders of a new topic may not know their role yet. The
/// delay grows, so that an error that an operator must fix is not retried in every round.
const RETRY: ExponentialBackoff =
    ExponentialBackoff { first: Duration::from_millis(500), max: Duration::from_secs(30) };
/// A copy stays a copy until its original is deleted or their shared records expire.
const LOOP_RECHECK: Duration = Duration::from_secs(300);
/// The number of topics that one round checks. The rest wait for the next round.
pub const TOPICS_PER_ROUND: usize = 2_000;

const KEPT_COPY: &str =
    "the topic was recreated, and the destination keeps the deleted topic's copy under its name";
pub const NOT_CREATED_YET: &str = "auto-create has not created the mirror yet";

/// The reason why a selected topic got no mirror. Only an error is a risk to the link.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Obstacle {
    Error(Problem),
    /// The destination keeps the copy of a deleted topic under the mirror's name. This is an error too.
    KeptCopy,
    /// The topic comes from the destination.
    Loop(String),
    /// The topic may come from the destination or belong to a tool, and has no record that could be lost.
    AwaitsRecords(String),
    /// The topic belongs to a schema registry or to MirrorMaker 2.
    Tool(String),
}

impl Obstacle {
    pub fn is_error(&self) -> bool {
        self.cause().is_some()
    }

    /// Returns the cause of an error in words that stay the same from round to round, unlike the error's detail.
    fn cause(&self) -> Option<&'static str> {
        match self {
            Self::KeptCopy => Some(KEPT_COPY),
            Self::Error(error) => Some(match error.kind {
                ProblemKind::TopicExists => "a topic with the mirror's name exists at the destination",
                ProblemKind::NotAuthorized => "a permission is missing",
                ProblemKind::Misconfigured => "the mirror was refused",
                _ => "a request to a cluster or to the fleet failed",
            }),
            Self::Loop(_) | Self::AwaitsRecords(_) | Self::Tool(_) => None,
        }
    }

    /// Returns the error or the remark about the source topic that has this obstacle.
    pub fn to_problem(&self, topic: &str) -> Problem {
        let subject = Subject::Topic(topic.into());
        match self {
            Self::Error(error) => error.clone().about(subject),
            Self::KeptCopy => {
                let detail = format!(
                    "{KEPT_COPY}; if that copy was stopped or written to, only 'lockstep mirror delete TOPIC --link \
                     LINK --delete-topic' deletes it, unless another link mirrors it"
                );
                Problem::new(ProblemKind::TopicExists, subject, detail)
            }
            Self::Loop(remark) | Self::AwaitsRecords(remark) | Self::Tool(remark) => {
                Problem::new(ProblemKind::Remark, subject, remark)
            }
        }
    }
}

impl From<Problem> for Obstacle {
    fn from(error: Problem) -> Self {
        Self::Error(error)
    }
}

/// The source topics that were tried and got no mirror, by name.
pub type Attempts = BTreeMap<String, Attempt>;

pub struct Attempt {
    pub obstacle: Obstacle,
    /// The result does not hold for a later topic of the same name.
    pub topic_id: Option<Uuid>,
    pub first_at: Instant,
    /// The delay before the next attempt. It doubles after each failure.
    pub wait: Duration,
    retry_at: Instant,
}

impl Attempt {
    pub fn new(obstacle: Obstacle, topic_id: Option<Uuid>, before: Option<Self>, now: Instant) -> Self {
        let wait = match obstacle {
            Obstacle::Loop(_) => LOOP_RECHECK,
            _ => before.as_ref().map_or(RETRY.first, |before| RETRY.after(before.wait)),
        };
        let first_at = before.map_or(now, |before| before.first_at);
        Self { obstacle, topic_id, first_at, wait, retry_at: now + wait }
    }
}

/// Returns the topics for this round, and the other topics that are due.
///
/// Topics that were never tried come first, followed by those that have waited longest. Thousands of failing
/// topics therefore cannot starve another topic.
pub fn due(topics: Vec<String>, attempts: &Attempts, now: Instant) -> (Vec<String>, Vec<String>) {
    let waits = topics.into_iter().map(|topic| (attempts.get(&topic).map(|attempt| attempt.retry_at), topic));
    let mut due: Vec<_> = waits.filter(|(at, _)| at.is_none_or(|at| at <= now)).collect();
    due.sort();
    let mut due = due.into_iter().map(|(_, topic)| topic);
    (due.by_ref().take(TOPICS_PER_ROUND).collect(), due.collect())
}

/// Returns the link's risk after a round that has left `later` for the next rounds.
pub fn risk(attempts: &Attempts, later: &[String]) -> RiskChange {
    let failed = attempts.iter().filter_map(|(topic, attempt)| Some((topic, attempt.obstacle.cause()?)));
    let untried = later.iter().filter(|topic| !attempts.contains_key(*topic));
    risk_of(failed.chain(untried.map(|topic| (topic, NOT_CREATED_YET))))
}

/// Returns the risk for these topics, each with its cause.
pub fn risk_of<'a>(unmirrored: impl Iterator<Item = (&'a String, &'a str)>) -> RiskChange {
    let (topics, causes): (Vec<_>, BTreeSet<_>) = unmirrored.unzip();
    let observed = (!topics.is_empty()).then(|| {
        let causes = causes.into_iter().collect::<Vec<_>>().join(", or ");
        let detail = format!("the filters select the topic, but it has no mirror, because {causes}");
        ObservedRisk { topics: topics.into_iter().collect(), ..ObservedRisk::new(detail) }
    });
    RiskChange::of_link(RiskKind::TopicNotMirrored, observed)
}

/// Returns the risk for the topics that their reserved prefix keeps from being mirrored.
pub fn reserved_risk(topics: &[String]) -> RiskChange {
    let observed = (!topics.is_empty()).then(|| {
        let detail =
            "the topic has no mirror, because its name starts with '__', but it belongs to no known tool";
        ObservedRisk { topics: topics.iter().collect(), ..ObservedRisk::new(detail) }
    });
    RiskChange::of_link(RiskKind::TopicSkipped, observed)
}

/// Returns the risk of a transactional link whose cut lacks selected topics, because other links have them.
pub fn outside_cut_risk(link: &Link, owners: &BTreeMap<String, Arc<str>>) -> RiskChange {
    let observed = match owners.first_key_value() {
        Some((topic, other)) if link.asks_for_cuts() => Some(ObservedRisk {
            topics: owners.keys().collect(),
            ..ObservedRisk::new(format!("the link selects topic '{topic}', which link '{other}' mirrors"))
        }),
        _ => None,
    };
    RiskChange::of_link(RiskKind::NotConsistent, observed)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn failure(before: Option<Attempt>, now: Instant) -> Attempt {
        Attempt::new(Problem::of_link(ProblemKind::TopicExists, "no").into(), None, before, now)
    }

    #[test]
    fn failures_and_the_backlog_are_a_risk_and_loops_are_not() {
        let now = Instant::now();
        let copy = Attempt::new(Obstacle::Loop("a copy".into()), None, None, now);
        let mut attempts = Attempts::from([("copy".to_owned(), copy)]);
        assert_eq!(risk(&attempts, &["copy".into()]).observed, None);
        attempts.insert("ledger".into(), failure(None, now));
        let observed = risk(&attempts, &["new".into()]).observed.expect("a risk");
        assert_eq!(observed.topics, ["ledger", "new"].into_iter().collect());
        assert!(
            observed.detail.contains("exists at the destination, or auto-create has not"),
            "{observed:?}"
        );
    }

    #[test]
    fn a_kept_copy_is_a_taken_name_with_a_cause_of_its_own() {
        assert_eq!(Obstacle::KeptCopy.to_problem("t").kind, ProblemKind::TopicExists);
        let attempts =
            Attempts::from([("t".to_owned(), Attempt::new(Obstacle::KeptCopy, None, None, Instant::now()))]);
        assert!(risk(&attempts, &[]).observed.expect("a risk").detail.ends_with(KEPT_COPY));
    }

    #[test]
    fn failing_topics_do_not_starve_other_topics() {
        let now = Instant::now();
        let name = |number: usize| format!("topic-{number:04}");
        let failed = |retry_at| Attempt { retry_at, ..failure(None, now) };
        let topics: Vec<String> = (0..TOPICS_PER_ROUND + 10).map(name).collect();
        let mut failures: Attempts = (0..TOPICS_PER_ROUND + 5)
            .map(|number| (name(number), failed(now - Duration::from_secs(1))))
            .collect();
        failures.insert(name(7), failed(now - Duration::from_secs(9)));
        failures.insert(name(8), failed(now + RETRY.max));
        let (first, later) = due(topics, &failures, now);
        let untried: Vec<String> = (TOPICS_PER_ROUND + 5..TOPICS_PER_ROUND + 10).map(name).collect();
        assert_eq!(first[..5], untried, "never tried");
        assert_eq!(
            (&first[5], first.len(), later.len()),
            (&name(7), TOPICS_PER_ROUND, 9),
            "then the topic that has waited longest"
        );
        assert!(!first.contains(&name(8)), "not yet");
    }

    /// A topic that is checked while Kafka is still creating it must not wait half a minute for its retry.
    #[test]
    fn a_failed_topic_is_retried_with_exponential_backoff() {
        let now = Instant::now();
        let mut last = None;
        let waits_ms = [(); 8].map(|()| {
            let failed = failure(last.take(), now);
            last.insert(failed).wait.as_millis()
        });
        assert_eq!(waits_ms, [500, 1_000, 2_000, 4_000, 8_000, 16_000, 30_000, 30_000]);
    }
}
