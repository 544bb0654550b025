//! `lockstep mirror`: mirror topics and what becomes of them. [`create`]: how they begin; [`shown`]: how they are;
//! [`stop`]: how they end; [`restore`]: how what went another way comes back; [`errors`]: what went wrong.

mod create;
pub mod errors;
mod omissions;
pub mod restore;
mod shown;
pub mod stop;

use clap::{Args, Subcommand};
use serde_json::Value;

use super::client::{Client, escaped, typed, typed_all};
use super::failure::Failure;
use super::output::{self, say};
use super::{Remote, Scope, link};
use crate::api::types::{AlterMirrorRow, AlterMirrors, DeletedMirror, MirrorRow};
use create::Create;
use restore::Restore;
use shown::list;
use stop::Stop;

pub use shown::describe;

const EXAMPLE: &str = "\
Examples:
  lockstep mirror create orders --link east-west
  lockstep mirror describe orders --link east-west";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLE)]
pub struct MirrorCommand {
    #[command(flatten)]
    remote: Remote,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Mirror a topic
    #[command(after_help = "Examples:\n  lockstep mirror create orders --link east-west --dry-run\n  \
                            lockstep mirror create orders --link east-west --config mirror.start.offset.spec=latest\n  \
                            lockstep mirror create orders --link east-west --adopt\n  \
                            lockstep mirror create orders-copy --link east-west --source-topic orders")]
    Create(Create),
    /// List mirror topics
    #[command(after_help = "Example:\n  lockstep mirror list --link east-west --mirror-status failed")]
    List {
        /// Of this link; of all when left out
        #[arg(long, value_name = "LINK")]
        link: Option<String>,
        /// In this status, such as active or failed
        #[arg(long, value_name = "STATUS")]
        mirror_status: Option<String>,
        #[command(flatten)]
        scope: Scope,
    },
    /// Show a mirror topic and each of its partitions
    #[command(after_help = "Example:\n  lockstep mirror describe orders --link east-west")]
    Describe {
        topic: String,
        #[command(flatten)]
        of: OfLink,
    },
    /// Stop mirroring for now; positions are kept
    #[command(after_help = "Example:\n  lockstep mirror pause orders payments --link east-west")]
    Pause(Several),
    /// Go on after a pause, or try again after a failure was mended
    #[command(after_help = "Example:\n  lockstep mirror resume --pattern 'orders.*' --link east-west")]
    Resume(Several),
    /// Make mirror topics ordinary topics once they have caught up with a source that is quiet
    #[command(after_help = "Examples:\n  lockstep mirror promote orders --link east-west --wait\n  \
                            lockstep mirror promote orders --link east-west --cancel")]
    Promote {
        #[command(flatten)]
        stop: Stop,
        /// Take a promotion or a reversal back that still catches up
        #[arg(long, conflicts_with_all = ["wait", "yes"])]
        cancel: bool,
    },
    /// Make mirror topics ordinary topics at once, with what they have: the source may be gone
    #[command(after_help = "Examples:\n  lockstep mirror failover orders --link east-west --wait\n  \
                            lockstep mirror failover --pattern '.*' --link east-west --yes --wait=5m")]
    Failover(Stop),
    /// Have mirror topics and their sources change places, without copying: a planned switch, once nobody writes to the source
    #[command(after_help = "Example, when orders is to be written in west and mirrored to east:\n  \
                            lockstep link create west-east --source west --destination east\n  \
                            lockstep mirror reverse-and-start orders --link east-west --wait")]
    ReverseAndStart(Reverse),
    /// The same, but paused until they are resumed
    #[command(after_help = "Example:\n  lockstep mirror reverse-and-pause orders --link east-west")]
    ReverseAndPause(Reverse),
    /// Delete the sources of mirror topics that have stopped, and mirror them anew: the way back after a disaster, when
    /// they have what their mirrors never got
    #[command(
        after_help = "Examples:\n  lockstep mirror truncate-and-restore orders --link east-west --dry-run\n  \
                            lockstep mirror truncate-and-restore orders --link east-west --export lost.jsonl --wait"
    )]
    TruncateAndRestore(Restore),
    /// What went wrong with a mirror topic, and when
    #[command(after_help = "Example:\n  lockstep mirror state-transition-error list orders --link east-west")]
    StateTransitionError {
        #[command(subcommand)]
        verb: errors::Verb,
    },
    /// Forget a mirror; the destination topic stays as it is unless told otherwise
    #[command(after_help = "Examples:\n  lockstep mirror delete orders --link east-west --yes\n  \
                            lockstep mirror delete orders --link east-west --delete-topic")]
    Delete {
        topic: String,
        #[command(flatten)]
        of: OfLink,
        /// Delete the destination topic with all its records as well
        #[arg(long)]
        delete_topic: bool,
        /// Of one that stays PENDING_STOPPED because its destination is gone for good: give its stop up
        #[arg(long, conflicts_with = "delete_topic")]
        abandon: bool,
        /// Don't ask; required without a terminal
        #[arg(long)]
        yes: bool,
        /// Only say whether it could be done
        #[arg(long)]
        dry_run: bool,
    },
}

#[derive(Debug, Args)]
pub struct OfLink {
    /// The link that the mirror topic belongs to
    #[arg(long, value_name = "LINK")]
    link: String,
    #[command(flatten)]
    scope: Scope,
}

#[derive(Debug, Args)]
pub struct Several {
    #[arg(required_unless_present = "pattern", value_name = "TOPIC")]
    topics: Vec<String>,
    /// Every mirror topic of the link whose whole name matches; the command fails if none does
    #[arg(long, value_name = "REGEX", conflicts_with = "topics")]
    pattern: Option<String>,
    #[command(flatten)]
    of: OfLink,
    /// Only say what would be done
    #[arg(long)]
    dry_run: bool,
}

#[derive(Debug, Args)]
struct Reverse {
    #[command(flatten)]
    stop: Stop,
    /// The link that leads back, when several do and none of them has this one's name
    #[arg(long, value_name = "LINK")]
    back_link: Option<String>,
}

impl Reverse {
    fn run(self, remote: &Remote, client: &Client, kind: &stop::Kind) -> Result<(), Failure> {
        let back = self.back_link.map(|name| format!("&back_link={}", escaped(&name))).unwrap_or_default();
        self.stop.run(remote, client, kind, &back)
    }
}

impl OfLink {
    fn path(&self, client: &Client) -> Result<String, Failure> {
        Ok(format!("{}/mirrors", link::find(client, &self.link, &self.scope)?))
    }

    fn topic_path(&self, client: &Client, topic: &str) -> Result<String, Failure> {
        Ok(format!("{}/{}", self.path(client)?, escaped(topic)))
    }
}

impl MirrorCommand {
    pub fn run(self) -> Result<(), Failure> {
        let Self { remote, verb } = self;
        let client = remote.client();
        match verb {
            Verb::Create(create) => create.run(&remote, &client),
            Verb::List { link, mirror_status, scope } => {
                list(&remote, &client, link.as_deref(), mirror_status.as_deref(), &scope)
            }
            Verb::Describe { topic, of } => {
                let found = client.get(&of.topic_path(&client, &topic)?)?;
                let row: MirrorRow = typed(&found)?;
                output::show(remote.output, &found, || describe(&row))
            }
            Verb::Pause(several) => {
                let action = ("pause", "");
                several.run(&remote, &client, action, ["Would pause", "Paused"])
            }
            Verb::Resume(several) => {
                let action = ("resume", "");
                several.run(&remote, &client, action, ["Would resume", "Resumed"])
            }
            Verb::Promote { stop: Stop { several, .. }, cancel: true } => {
                let did = ["Would cancel the promotion of", "Cancelled the promotion of"];
                let action = ("promote", "&cancel=true");
                several.run(&remote, &client, action, did)
            }
            Verb::Promote { stop, cancel: false } => stop.run(&remote, &client, &stop::PROMOTE, ""),
            Verb::Failover(stop) => stop.run(&remote, &client, &stop::FAIL_OVER, ""),
            Verb::ReverseAndStart(reverse) => reverse.run(&remote, &client, &stop::REVERSE_AND_START),
            Verb::ReverseAndPause(reverse) => reverse.run(&remote, &client, &stop::REVERSE_AND_PAUSE),
            Verb::TruncateAndRestore(restore) => restore.run(&remote, &client),
            Verb::StateTransitionError { verb } => verb.run(&remote, &client),
            Verb::Delete { topic, of, delete_topic, abandon, yes, dry_run } => {
                let path = of.topic_path(&client, &topic)?;
                if !dry_run {
                    let question = format!("Forget the mirror of topic '{topic}' on link '{}'", of.link);
                    let more = match (delete_topic, abandon) {
                        (true, _) => ", and delete the topic with all its records",
                        (_, true) => ", and leave the topic half stopped, with a mirror's configs and ACLs",
                        _ => "",
                    };
                    output::confirm(&format!("{question}{more}?"), yes)?;
                }
                let abandon = if abandon { "&abandon=true" } else { "" };
                let query = format!("validate_only={dry_run}&delete_topic={delete_topic}{abandon}");
                let found = client.delete(&format!("{path}?{query}"))?;
                let deleted: DeletedMirror = typed(&found)?;
                let did = if dry_run { "Would forget" } else { "Forgot" };
                say(&format!(
                    "{did} mirror topic '{topic}'; {}.",
                    topic_fate(&deleted, delete_topic, dry_run)
                ));
                output::show(remote.output, &found, String::new)?;
                deleted.error_message.map_or(Ok(()), |message| Err(Failure::new(message)))
            }
        }
    }
}

fn topic_fate(deleted: &DeletedMirror, delete_topic: bool, dry_run: bool) -> &'static str {
    match (delete_topic, dry_run, deleted.topic_deleted) {
        (true, true, _) => "the destination topic would be deleted",
        (true, false, true) => "the destination topic is deleted",
        _ => "the destination topic stays",
    }
}

impl Several {
    fn body(&self) -> AlterMirrors {
        AlterMirrors {
            mirror_topic_names: self.pattern.is_none().then(|| self.topics.clone()),
            mirror_topic_name_pattern: self.pattern.clone(),
        }
    }

    /// Those that match by now, by name: there may be more of them than the API takes at once.
    fn by_name(self, client: &Client, (action, query): (&str, &str)) -> Result<Self, Failure> {
        if self.pattern.is_none() || self.dry_run {
            return Ok(self);
        }
        let path = format!("{}:{action}?validate_only=true{query}", self.of.path(client)?);
        let rows: Vec<AlterMirrorRow> = typed(&client.post(&path, &self.body())?["data"])?;
        if rows.is_empty() {
            return Ok(self);
        }
        Ok(Self {
            topics: rows.into_iter().map(|row| row.mirror_topic_name).collect(),
            pattern: None,
            ..self
        })
    }

    /// `action`, and what its query has beside `validate_only`.
    fn run(
        self,
        remote: &Remote,
        client: &Client,
        (action, query): (&str, &str),
        did: [&str; 2],
    ) -> Result<(), Failure> {
        let several = self.by_name(client, (action, query))?;
        let path = format!("{}:{action}?validate_only={}{query}", several.of.path(client)?, several.dry_run);
        let answer = match several.topics.is_empty() {
            true => typed(&client.post(&path, &several.body())?["data"])?,
            false => stop::in_parts(&several.topics, |body| client.post(&path, body))?,
        };
        let rows: Vec<AlterMirrorRow> = typed_all(&answer)?;
        let [would, done] = did;
        let did = if several.dry_run { would } else { done };
        several.require_match(remote, &rows)?;
        let mut failed = 0;
        for row in &rows {
            match &row.error_message {
                None => say(&format!("{did} '{}'.", row.mirror_topic_name)),
                Some(message) => {
                    failed += 1;
                    say(&format!("error: '{}': {message}", row.mirror_topic_name));
                }
            }
        }
        output::show(remote.output, &Value::Array(answer), String::new)?;
        if failed > 0 {
            return Err(Failure::new(format!("{failed} of {} mirror topics failed", rows.len())));
        }
        Ok(())
    }

    /// Fails if the pattern matches no mirror topic. JSON output is still an empty list.
    fn require_match(&self, remote: &Remote, rows: &[AlterMirrorRow]) -> Result<(), Failure> {
        let Some(pattern) = self.pattern.as_ref().filter(|_| rows.is_empty()) else { return Ok(()) };
        output::show(remote.output, &Value::Array(Vec::new()), String::new)?;
        let link = &self.of.link;
        let hint = format!(
            "the pattern must match a whole name; 'lockstep mirror list --link {link}' shows the names"
        );
        Err(Failure::new(format!("no mirror topic of link '{link}' matches the pattern '{pattern}'"))
            .hint(hint))
    }
}
