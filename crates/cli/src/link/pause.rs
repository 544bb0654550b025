//! `lockstep link pause` and `lockstep link resume`.

use api_model::states::MirrorStatus;
use api_model::text::counted;
use api_model::{AlterConfigs, CategoryCount, ConfigChange, ConfigOperation, ProblemKind};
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
        let message = match paused {
            true if self.dry_run => format!("Would pause link '{}'.", self.name),
            true => format!("Paused link '{}'.", self.name),
            false => {
                let (row, configs) = client.link_with_configs(&link)?.body;
                let is_paused = configs.iter().any(|config| {
                    config.name == catalog::Link::PAUSED_KEY
                        && config.value.trim().eq_ignore_ascii_case("true")
                });
                let is_held =
                    row.protection.risks.iter().any(|risk| risk.code == ProblemKind::LinkTaken.code());
                self.describe_resumption(is_paused || is_held, &row.category_counts)
            }
        };
        let options = ChangeOptions { dry_run: self.dry_run, no_validate: false };
        let altered = client.alter_link_configs(
            &link,
            &AlterConfigs { data: vec![change], selection: None },
            options,
        )?;
        print_message(&message);
        output::show(remote.output, &altered.json, String::new)
    }

    /// Says what the command does to a link in this state, and which mirrors it does not start.
    fn describe_resumption(&self, is_paused: bool, counts: &[CategoryCount]) -> String {
        let name = &self.name;
        let remark = |row: &CategoryCount| {
            let advice = match row.state_category {
                MirrorStatus::Stopped => "A stopped mirror cannot resume.".to_owned(),
                MirrorStatus::Paused => format!("Run: lockstep mirror resume TOPIC --link {name}"),
                MirrorStatus::Failed => format!("Run: lockstep mirror describe TOPIC --link {name}"),
                _ => return None,
            };
            Some(format!("\nStill {}: {}. {advice}", row.state_category, counted(row.count, "mirror")))
        };
        let remarks: Vec<String> = counts.iter().filter_map(remark).collect();
        let resumes_mirror = remarks.len() < counts.len();
        let first = match (resumes_mirror, self.dry_run) {
            _ if !is_paused => format!("Link '{name}' is not paused, so this command resumes no mirror."),
            (true, false) => format!("Resumed link '{name}'."),
            (true, true) => format!("Would resume link '{name}'."),
            (false, false) => format!("Link '{name}' is no longer paused, but no mirror has resumed."),
            (false, true) => format!("Would end the pause of link '{name}', but resume no mirror."),
        };
        first + &remarks.concat()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_is_called_resumed_only_if_a_mirror_resumes() {
        let command = Pause { name: "l".into(), scope: Scope { cluster: None }, dry_run: false };
        let text = |is_paused, status: &str| {
            command
                .describe_resumption(is_paused, &[CategoryCount { state_category: status.into(), count: 2 }])
        };
        assert_eq!(text(true, "LINK_PAUSED"), "Resumed link 'l'.");
        assert_eq!(text(false, "ACTIVE"), "Link 'l' is not paused, so this command resumes no mirror.");
        assert_eq!(
            text(true, "STOPPED"),
            "Link 'l' is no longer paused, but no mirror has resumed.\nStill STOPPED: 2 mirrors. A stopped mirror \
             cannot resume."
        );
    }
}
