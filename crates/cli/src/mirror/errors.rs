//! `lockstep mirror state-transition-error`: shows the error history of a mirror topic.

use api_model::TransitionErrorRow;
use clap::Subcommand;

use super::{Client, Failure, LinkArgs, Remote, output};

#[derive(Debug, Subcommand)]
pub enum Verb {
    /// List a mirror topic's recorded failures and the problems left unresolved by its stop, newest first
    #[command(after_help = "Example:\n  lockstep mirror state-transition-error list orders --link east-west")]
    List {
        /// Name of the mirror topic
        topic: String,
        #[command(flatten)]
        of: LinkArgs,
    },
}

impl Verb {
    pub fn run(self, remote: &Remote, client: &Client) -> Result<(), Failure> {
        let Self::List { topic, of } = self;
        let rows = client.transition_errors(&of.find(client)?, &topic)?;
        output::show(remote.output, &rows.json, || table(&rows))
    }
}

pub fn table(rows: &[TransitionErrorRow]) -> String {
    let cells = rows
        .iter()
        .map(|row| vec![output::time(row.time_ms), row.error_code.clone(), row.error_message.clone()]);
    output::table(&["TIME", "ERROR", "MESSAGE"], cells)
}
