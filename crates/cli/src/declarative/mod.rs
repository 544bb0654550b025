//! `lockstep apply` and `lockstep export`: clusters, links and mirrors as a YAML file.
//!
//! `wanted` reads the files and `fleet` reads the API, both into the `model`. `plan` compares the two and returns
//! `step`s, which `schedule` hands to `execute`.

mod execute;
pub mod file;
mod fleet;
mod model;
mod plan;
#[cfg(test)]
mod recorded;
mod reversal;
mod schedule;
mod step;
#[cfg(test)]
mod tests;
pub mod wanted;

use std::path::PathBuf;

use clap::Args;
use serde_json::json;

use self::file::Document;
use self::model::State;
use self::plan::Plan;
use self::schedule::Outcome;
use self::step::Step;
use super::Remote;
use super::failure::Failure;
use super::kubernetes::Resource;
use super::output::{self, Format, print_message};
use super::wait_flag::WaitFlag;

const APPLY_EXAMPLE: &str = "\
Examples:
  lockstep apply -f links.yaml --dry-run
  lockstep apply -f clusters.yaml -f links.yaml";

#[derive(Debug, Args)]
#[command(after_help = APPLY_EXAMPLE)]
pub struct ApplyCommand {
    #[command(flatten)]
    remote: Remote,
    /// YAML file with clusters, links and mirrors, or - for stdin (repeatable)
    #[arg(short, long, required = true, value_name = "FILE")]
    file: Vec<PathBuf>,
    /// Show and validate the changes without applying them
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    options: plan::Options,
    /// Skip the confirmation of changes that cannot be undone (required for them without a terminal)
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    wait: WaitFlag,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  lockstep export > links.yaml")]
pub struct ExportCommand {
    #[command(flatten)]
    remote: Remote,
}

impl ApplyCommand {
    pub fn run(self) -> Result<(), Failure> {
        let wanted = self.read_files()?;
        let client = self.remote.client();
        let fleet = fleet::read(&client)?;
        let Plan { steps, notes, stopping, problems, .. } = Plan::new(&wanted, &fleet, self.options);
        if !problems.is_empty() {
            return Err(Failure::new(problems.join("\n")).hint("nothing was changed"));
        }
        let diff = || steps.iter().map(Step::diff).collect::<String>();
        output::show(Format::Human, &json!({}), || {
            if self.remote.output == Format::Human { diff() } else { String::new() }
        })?;
        notes.iter().for_each(|note| print_message(&format!("note: {note}")));
        let risks: Vec<String> =
            steps.iter().filter_map(|step| Some(format!("  {step}: {}\n", step.risk?))).collect();
        if !risks.is_empty() && !self.dry_run {
            output::confirm(
                &format!("These changes cannot be undone:\n{}Apply them?", risks.concat()),
                self.yes,
            )?;
        }
        let (mut rows, mut errors, mut skipped) = (Vec::new(), Vec::new(), 0);
        let outcomes = schedule::run(
            &steps,
            self.dry_run,
            |link, set| execute::create_mirrors(&client, link, set, self.dry_run),
            |step| execute::send(&client, step, &execute::companions(step, &steps, &fleet), self.dry_run),
        );
        let mut done = outcomes.iter().filter(|outcome| **outcome == Outcome::Done).count();
        let mut unfinished = Vec::new();
        let started = steps.iter().zip(&outcomes).filter(|(_, outcome)| **outcome == Outcome::Done);
        if let Some(limit) = self.wait.limit().filter(|_| !self.dry_run) {
            let stops = started.filter(|(step, _)| step.verb.is_stop()).map(|(step, _)| &step.object);
            (errors, unfinished) = execute::wait_for_stops(&client, stops.chain(&stopping), limit);
        }
        for (step, outcome) in steps.iter().zip(outcomes) {
            let (result, error) = match outcome {
                Outcome::Done if step.verb.is_stop() && unfinished.contains(&step.object) => {
                    done -= 1;
                    ("failed", Some("the stop was requested, but its mirror was not seen to stop".to_owned()))
                }
                Outcome::Done => (if self.dry_run { "valid" } else { "applied" }, None),
                Outcome::Skipped => ("skipped", None),
                Outcome::Failed(message) => ("failed", Some(message)),
            };
            skipped += usize::from(result == "skipped");
            errors.extend(error.iter().map(|message| format!("cannot {step}: {message}")));
            if result == "skipped" && step.verb.is_stop() && !self.dry_run {
                errors.push(format!(
                    "cannot {step}: an earlier change failed; correct it, or run 'lockstep mirror {}'",
                    step.verb.name()
                ));
            }
            rows.push(step.to_json(result, error));
        }
        let data = json!({ "dry_run": self.dry_run, "changes": rows, "notes": notes });
        output::show(self.remote.output, &data, String::new)?;
        let count = steps.len();
        print_message(&match self.dry_run {
            _ if count == 0 => "No changes.".to_owned(),
            true if skipped > 0 => format!(
                "Dry run: validated {done} of {count} changes. A change that depends on another is not validated."
            ),
            true => format!("Dry run: validated {done} of {count} changes."),
            false => format!("Applied {done} of {count} changes."),
        });
        if errors.is_empty() { Ok(()) } else { Err(Failure::new(errors.join("\n"))) }
    }

    fn read_files(&self) -> Result<State, Failure> {
        let variable = |name: &str| std::env::var(name).ok();
        let mut reader = wanted::Reader::new(&variable);
        for path in &self.file {
            let name = path.display().to_string();
            let text = file::read_text(path)?;
            let documents = file::parse_yaml::<Document>(&text).map_err(|error| {
                let resource =
                    Resource::find(&text).map(|resource| resource.refusal("'clusters' or 'links'"));
                Failure::usage(format!("{name}: {}", resource.unwrap_or(error)))
            })?;
            // An empty file is usually the output of a failed command, and --prune would delete what it lacks.
            if documents.is_empty() {
                return Err(Failure::usage(format!(
                    "{name}: the file is empty; it needs 'clusters' or 'links'"
                )));
            }
            documents.into_iter().for_each(|document| reader.add(&name, document));
        }
        output::warn(&reader.warnings);
        if reader.problems.is_empty() {
            Ok(reader.state)
        } else {
            Err(Failure::usage(reader.problems.join("\n")))
        }
    }
}

impl ExportCommand {
    pub fn run(self) -> Result<(), Failure> {
        let document = fleet::export(&fleet::read(&self.remote.client())?);
        let yaml = document.to_yaml()?;
        output::show(self.remote.output, &json!(document), || yaml)
    }
}
