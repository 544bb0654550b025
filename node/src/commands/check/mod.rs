//! `lockstep check`: surveys two clusters without a node.
//!
//! `client_file` reads the input, `link_file` writes the file for `apply`, and `show` formats the report.

mod client_file;
mod link_file;
mod show;

use std::path::PathBuf;

use anyhow::Context as _;
use api_model::Selection;
use clap::Args;
use cli::Failure;
use cli::output::{self, Format};
use operations::api::Api;
use operations::doctor::survey::{self, Obstacle, Request, Survey};
use serde_json::json;

use self::client_file::ClientFile;

const EXAMPLES: &str = "\
Examples:
  lockstep check --source east.properties --destination west.properties --write link.yaml
  lockstep check --source east.properties --destination west.properties --trial --anonymous

Only --trial changes a cluster. The exit code is 0 if nothing stands in the way of the link, and otherwise 1.";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct CheckCommand {
    /// Client properties file of the source, with bootstrap.servers. The cluster is named after the file
    #[arg(long, value_name = "FILE")]
    source: PathBuf,
    /// Client properties file of the destination
    #[arg(long, value_name = "FILE")]
    destination: PathBuf,
    /// Select only these topics. In a glob, * matches any text and ? one character
    #[arg(long, value_name = "GLOB,…", value_delimiter = ',')]
    topics: Option<Vec<String>>,
    /// Select only these consumer groups
    #[arg(long, value_name = "GLOB,…", value_delimiter = ',')]
    groups: Option<Vec<String>>,
    /// Try the destination's behaviour on a scratch topic
    #[arg(long)]
    trial: bool,
    /// Save the clusters and the link for 'lockstep apply'. The file refers to the secrets, and contains none
    #[arg(long, value_name = "FILE")]
    write: Option<PathBuf>,
    /// Print only JSON that names no topic, group, principal or host
    #[arg(long)]
    anonymous: bool,
    /// Output format
    #[arg(short, long, value_enum, ignore_case = true, default_value_t, value_name = "FORMAT")]
    output: Format,
}

impl CheckCommand {
    pub fn run(self) -> Result<(), Failure> {
        let (survey, notes) = self.survey()?;
        if self.anonymous {
            let format = if self.output == Format::Human { Format::Json } else { self.output };
            output::show(format, &survey.anonymous(), String::new)?;
            if survey.obstacles.is_empty() {
                return Ok(());
            }
            return Err(Failure::new("the check has found obstacles")
                .hint("for details, repeat it without --anonymous"));
        }
        output::show(self.output, &json!(survey), || show::report(&survey))?;
        notes.iter().for_each(|note| output::print_message(note));
        output::print_message(&show::verdict(&survey, self.write.as_deref())?);
        Ok(())
    }

    /// Returns the survey, and the notes on the written file. Whatever can name something is an obstacle and no error.
    fn survey(&self) -> Result<(Survey, Vec<String>), Failure> {
        let [source_name, destination_name] = client_file::cluster_names(&self.source, &self.destination);
        let source = ClientFile::read(&self.source, source_name, self.anonymous);
        let destination = ClientFile::read(&self.destination, destination_name, self.anonymous);
        let (Ok(source), Ok(destination)) = (&source, &destination) else {
            let mut survey = Survey::default();
            survey.obstacles.extend(source.err().map(|failure| (Obstacle::Source, failure.message)));
            survey
                .obstacles
                .extend(destination.err().map(|failure| (Obstacle::Destination, failure.message)));
            return Ok((survey, Vec::new()));
        };
        let link = format!("{}-{}", source.cluster, destination.cluster);
        let mut survey = run_in_memory(Request {
            source: source.to_request(),
            destination: destination.to_request(),
            link: link.clone(),
            selection: Selection {
                all: true,
                topics: self.topics.as_deref().map(trimmed),
                groups: self.groups.as_deref().map(trimmed),
                ..Selection::default()
            },
            runs_trial: self.trial,
        })?;
        for (obstacle, file) in [(Obstacle::Source, source), (Obstacle::Destination, destination)] {
            if let Some(message) = survey.obstacles.get_mut(&obstacle) {
                *message = file.locate(message);
            }
        }
        let Some(path) = &self.write else { return Ok((survey, Vec::new())) };
        let written = match &survey.link_configs {
            Some(configs) => link_file::write(path, source, destination, link, configs),
            None => Err(Failure::new(format!("{} was not written", path.display()))),
        };
        if let Err(failure) = &written {
            survey.obstacles.insert(Obstacle::File, failure.message.clone());
        }
        Ok((survey, written.unwrap_or_default()))
    }
}

fn trimmed(globs: &[String]) -> Vec<String> {
    globs.iter().map(|glob| glob.trim().to_owned()).collect()
}

fn run_in_memory(request: Request) -> anyhow::Result<Survey> {
    let runtime = tokio::runtime::Runtime::new().context("cannot start a runtime")?;
    let survey = runtime.block_on(async {
        let api = Api::in_memory().await.context("cannot create a catalog in memory")?;
        let survey = survey::run(&api, request).await;
        api.consensus.shutdown().await;
        Ok(survey)
    });
    // A name lookup that hangs must not delay the report.
    runtime.shutdown_background();
    survey
}
