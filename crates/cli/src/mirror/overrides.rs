//! `lockstep mirror clear-overrides`: lets mirror topics follow their sources' configs again.

use clap::Args;

use super::{Client, Failure, MirrorAction, Remote, TopicSelection, output, print_warnings};

#[derive(Debug, Args)]
pub struct ClearOverrides {
    #[command(flatten)]
    several: TopicSelection,
    /// Clear only the override of this key, such as retention.ms. With deletion.delay.ms, the delayed deletions follow now
    #[arg(long, value_name = "KEY")]
    key: Option<String>,
    /// Skip the confirmation prompt (required without a terminal)
    #[arg(long, visible_alias = "force")]
    yes: bool,
}

impl ClearOverrides {
    pub fn run(self, remote: &Remote, client: &Client) -> Result<(), Failure> {
        let action = MirrorAction::ClearOverrides { key: self.key.as_deref() };
        // The pattern is resolved first, so that the prompt covers every topic that changes.
        let several = self.several.resolve_pattern(client, action)?;
        let (rows, _) = client.alter_mirrors(&several.of.find(client)?, action, &several.body(), true)?;
        several.require_match(remote, &rows)?;
        print_warnings(&rows, &[]);
        if !several.dry_run && rows.iter().any(|row| row.error_code.is_none()) {
            output::confirm("Clear the overrides? The source's values can delete records.", self.yes)?;
        }
        several.run(remote, client, action, ["Would clear overrides of", "Cleared overrides of"])
    }
}
