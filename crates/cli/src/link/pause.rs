//! `lockstep link pause` and `lockstep link resume`.

use api_model::{AlterConfigs, ConfigChange, ConfigOperation};
use clap::Args;

use super::find;
use crate::client::{ChangeOptions, Client};
use crate::failure::Failure;
use crate::output::{self, print_message};
use crate::{Remote, Scope};

#[derive(Debug, Args)]
pub struct Pause {
    /// Name of the link
    name: String,
    #[command(flatten)]
    scope: Scope,
    /// Validate the request without applying it
    #[arg(long)]
    dry_run: bool,
}

impl Pause {
    pub fn run(self, remote: &Remote, client: &Client, paused: bool) -> Result<(), Failure> {
        let (value, operation) = match paused {
            true => (Some("true".to_owned()), ConfigOperation::Set),
            false => (None, ConfigOperation::Delete),
        };
        let change = ConfigChange { name: catalog::Link::PAUSED_KEY.to_owned(), value, operation };
        let link = find(client, &self.name, &self.scope)?;
        let options = ChangeOptions { dry_run: self.dry_run, no_validate: false };
        let altered = client.alter_link_configs(
            &link,
            &AlterConfigs { data: vec![change], selection: None },
            options,
        )?;
        let action = match (self.dry_run, paused) {
            (false, true) => "Paused",
            (false, false) => "Resumed",
            (true, true) => "Would pause",
            (true, false) => "Would resume",
        };
        print_message(&format!("{action} link '{}'.", self.name));
        output::show(remote.output, &altered.json, String::new)
    }
}
