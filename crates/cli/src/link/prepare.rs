//! `lockstep link prepare`: writes the script for the topics that wait, and lets them continue.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use api_model::limits::MESSAGE_NAMES_MAX;
use api_model::text::{counted, named, printable, quote};
use api_model::{PreparationAction, PreparationRow, PreparationState};
use clap::Args;

use crate::client::{Client, LinkName, Received};
use crate::failure::Failure;
use crate::output::{self, or_dash, print_message};
use crate::poll::pause_after;
use crate::terminal::progress::ProgressBar;
use crate::{Remote, Scope};

/// A script needs all topics, so it waits for them even without `--wait`.
const SCRIPT_WAIT: Duration = Duration::from_secs(60);

#[derive(Debug, Args)]
pub struct Prepare {
    /// Name of the link
    name: String,
    #[command(flatten)]
    scope: Scope,
    /// Write the script that you run on every broker of the destination
    #[arg(long, value_name = "FILE", group = "step")]
    script: Option<PathBuf>,
    /// Create the waiting topics, and check every replica. Later topics do not wait
    #[arg(long = "continue", group = "step")]
    proceed: bool,
    /// Delete the empty topics that have unprepared partitions, so that they wait for the script again
    #[arg(long, group = "step")]
    again: bool,
    /// Write fillers for every topic that is not prepared. Later topics do not wait
    #[arg(long, group = "step")]
    fill: bool,
    /// Let the link's next mirrors wait if their fill is long
    #[arg(long, group = "step")]
    begin: bool,
    /// Show the topics without changing or writing anything
    #[arg(long)]
    dry_run: bool,
    /// Wait for the result (60s if no time is given), and exit with 1 if a topic was not prepared
    #[arg(long, value_name = "TIME", num_args = 0..=1, require_equals = true, default_missing_value = "60s", value_parser = humantime::parse_duration)]
    wait: Option<Duration>,
    /// Skip the confirmation prompt (required without a terminal)
    #[arg(long, visible_alias = "force")]
    yes: bool,
}

impl Prepare {
    pub fn run(self, remote: &Remote, client: &Client) -> Result<(), Failure> {
        let link = super::find(client, &self.name, &self.scope)?;
        let mut row = match self.action() {
            Some(action) => self.request(client, &link, action)?,
            None => client.preparation(&link, self.script.is_some())?,
        };
        let limit =
            if self.dry_run { None } else { self.wait.or(self.script.is_some().then_some(SCRIPT_WAIT)) };
        if let Some(limit) = limit {
            row = follow(row, limit, || client.preparation(&link, self.script.is_some()))?;
        }
        output::warn(&row.warnings);
        output::show(remote.output, &row.json, || table(&row))?;
        let mut steps = row.next_steps.clone();
        if let Some(file) = &self.script {
            self.write_script(file, &row)?;
            let shown = quote(&file.to_string_lossy());
            steps.retain(|step| !step.contains("--script"));
            steps = steps.iter().map(|step| step.replace("sh prepare.sh", &format!("sh {shown}"))).collect();
        }
        if !self.dry_run {
            steps.iter().for_each(|step| print_message(&printable(step)));
        }
        match limit {
            Some(limit) if row.busy && self.script.is_some() => Err(Failure::new(format!(
                "the script may lack topics, because Lockstep is still working on some after {limit:?}"
            ))),
            Some(limit) if row.busy => {
                Err(Failure::new(format!("not finished within {limit:?}; the work continues")))
            }
            Some(_) if self.script.is_none() => check_result(&row, self.proceed || self.fill),
            _ => Ok(()),
        }
    }

    fn action(&self) -> Option<PreparationAction> {
        use PreparationAction::*;
        let flags = [(self.begin, Begin), (self.proceed, Continue), (self.again, Again), (self.fill, Fill)];
        flags.into_iter().find_map(|(is_set, action)| is_set.then_some(action))
    }

    fn request(
        &self,
        client: &Client,
        link: &LinkName,
        action: PreparationAction,
    ) -> Result<Received<PreparationRow>, Failure> {
        let plan = client.prepare_link(link, action, true)?;
        let topics = match plan.changed_topics.is_empty() {
            true => "no topic".to_owned(),
            false => printable(&named("topic", plan.changed_topics.iter(), MESSAGE_NAMES_MAX)),
        };
        let cluster = &link.destination;
        let effect = match action {
            PreparationAction::Begin => "let new mirrors with a long fill wait".to_owned(),
            PreparationAction::Continue => {
                format!("create {topics} on '{cluster}', where the script must have run on every broker")
            }
            PreparationAction::Again if plan.changed_topics.is_empty() => {
                "delete nothing, because no topic is UNPREPARED".to_owned()
            }
            PreparationAction::Again => format!("delete {topics} on '{cluster}', but no record"),
            PreparationAction::Fill => format!("fill {topics} on '{cluster}', which can take days"),
        };
        if self.dry_run {
            print_message(&format!("Would {effect}."));
            return Ok(plan);
        }
        output::warn(&plan.warnings);
        if plan.changed_topics.is_empty() && plan.warnings.is_empty() {
            print_message(&format!("Lockstep will {effect}."));
        } else {
            output::confirm(&format!("Lockstep will {effect}. Continue?"), self.yes)?;
        }
        client.prepare_link(link, action, false)
    }

    fn write_script(&self, file: &Path, row: &PreparationRow) -> Result<(), Failure> {
        let script = row.script.as_ref().ok_or_else(|| Failure::new("the node sent no script"))?;
        if !self.dry_run {
            std::fs::write(file, script)
                .map_err(|error| Failure::new(format!("cannot write {}: {error}", file.display())))?;
        }
        let waiting = row.topics.iter().filter(|topic| topic.state == PreparationState::Waiting).count();
        let verb = if self.dry_run { "Would write" } else { "Wrote" };
        print_message(&format!(
            "{verb} the script for {} to {}.",
            counted(waiting, "waiting topic"),
            file.display()
        ));
        Ok(())
    }
}

/// Polls until Lockstep has nothing left to do or `limit` has passed, and returns the last known row.
fn follow(
    mut row: Received<PreparationRow>,
    limit: Duration,
    fetch: impl Fn() -> Result<Received<PreparationRow>, Failure>,
) -> Result<Received<PreparationRow>, Failure> {
    let started = Instant::now();
    let mut bar = ProgressBar::start();
    let mut poll_time = Duration::ZERO;
    while row.busy && started.elapsed() < limit {
        bar.show(None, "checking the link's topics");
        std::thread::sleep(pause_after(poll_time));
        let polled_at = Instant::now();
        match fetch() {
            Ok(latest) => row = latest,
            Err(why) if why.is_transient && started.elapsed() < limit => {}
            Err(why) => return Err(why),
        }
        poll_time = polled_at.elapsed();
    }
    Ok(row)
}

fn check_result(row: &PreparationRow, ends_wait: bool) -> Result<(), Failure> {
    let undone = row.topics.iter().filter(|topic| match topic.state {
        PreparationState::Prepared | PreparationState::Filling => false,
        PreparationState::Waiting => ends_wait,
        _ => true,
    });
    let names = Vec::from_iter(undone.map(|topic| &topic.mirror_topic_name));
    if names.is_empty() {
        return Ok(());
    }
    Err(Failure::new(format!(
        "the link does not protect {} yet",
        named("topic", names.iter(), MESSAGE_NAMES_MAX)
    )))
}

fn table(row: &PreparationRow) -> String {
    if row.topics.is_empty() {
        return "No topic waits for preparation.".to_owned();
    }
    let cells = row.topics.iter().map(|topic| {
        vec![
            topic.mirror_topic_name.clone(),
            topic.state.to_string(),
            or_dash(topic.start_offsets.iter().max()),
            or_dash(topic.message.as_ref()),
        ]
    });
    output::table(&["TOPIC", "STATE", "HIGHEST START", "MESSAGE"], cells)
}
