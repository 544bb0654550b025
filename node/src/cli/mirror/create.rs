//! `lockstep mirror create`: what it would take, and that.

use std::time::Duration;

use clap::Args;

use super::OfLink;
use crate::api::types::{CreateMirror, MirrorPlanBody, PlannedAdoption};
use crate::cli::client::{Client, typed};
use crate::cli::failure::Failure;
use crate::cli::output::{self, say};
use crate::cli::{Remote, configs};

/// Offsets that are filled before the first record is mirrored: minutes of a destination's time.
const ASKS_ABOVE: i64 = 1_000_000_000;

#[derive(Debug, Args)]
pub struct Create {
    /// The topic; its mirror is called the same, behind the link's cluster.link.prefix
    topic: String,
    #[command(flatten)]
    of: OfLink,
    /// The source's name for it, when it is another; TOPIC is then the mirror's whole name
    #[arg(long, value_name = "TOPIC")]
    source_topic: Option<String>,
    /// Replicas at the destination; its default when left out
    #[arg(long, value_name = "N")]
    replication_factor: Option<i16>,
    /// Topic keys on top of the synced ones, retention in place of the source's, and mirror.start.offset.spec: k=v,… or a properties file; may be repeated
    #[arg(long, value_name = "K=V,…|FILE")]
    config: Vec<String>,
    /// Take a topic that is at the destination with records, once they are all found to be the source's
    #[arg(long)]
    adopt: bool,
    /// Only show what would be done
    #[arg(long)]
    dry_run: bool,
    /// Don't ask, however many offsets are to be filled first, or can't be compared
    #[arg(long)]
    yes: bool,
}

impl Create {
    pub fn run(self, remote: &Remote, client: &Client) -> Result<(), Failure> {
        let path = self.of.path(client)?;
        let path = |dry_run: bool| format!("{path}?validate_only={dry_run}");
        let body = CreateMirror {
            mirror_topic_name: self.source_topic.is_some().then(|| self.topic.clone()),
            source_topic_name: self.source_topic.unwrap_or_else(|| self.topic.clone()),
            replication_factor: self.replication_factor,
            configs: configs::read_all(&self.config)?,
            adopt: self.adopt,
        };
        let mut adoption = None;
        if self.dry_run || self.adopt || !self.yes {
            let planned = client.post(&path(true), &body)?;
            let plan: MirrorPlanBody = typed(&planned)?;
            if self.dry_run {
                return output::show(remote.output, &planned, || show_plan(&plan));
            }
            if plan.offsets_to_fill > ASKS_ABOVE {
                output::confirm(&format!("Offsets to fill first: {}. Mirror it?", to_fill(&plan)), self.yes)?;
            }
            for config in &plan.configs_left_out {
                say(&format!("Config left out: {}", config.message));
            }
            adoption = plan.adoption;
        }
        if let Some(in_part) = adoption.filter(|a| a.offsets_unproven > 0 || a.offsets_missing > 0) {
            output::confirm(&format!("Offsets to compare: {}. Adopt it?", to_compare(in_part)), self.yes)?;
        }
        let made = client.post(&path(false), &body)?;
        let name = made["mirror_topic_name"].as_str().unwrap_or(&self.topic);
        say(&format!("Created mirror topic '{name}' on link '{}'.", self.of.link));
        if let Some(adoption) = adoption {
            say(&format!(
                "Offsets to compare first: {}. 'lockstep mirror describe' shows what comes of it.",
                to_compare(adoption)
            ));
        }
        output::show(remote.output, &made, String::new)
    }
}

fn show_plan(plan: &MirrorPlanBody) -> String {
    let destination = match plan.adopts_existing {
        true if plan.adoption.is_some() => {
            format!("{} on {} (to be adopted)", plan.mirror_topic_name, plan.destination_cluster)
        }
        true => {
            format!("{} on {} (there already and empty)", plan.mirror_topic_name, plan.destination_cluster)
        }
        false => format!("{} on {}", plan.mirror_topic_name, plan.destination_cluster),
    };
    let replicas = if plan.adopts_existing { "as it is" } else { "the destination's default" };
    let mut fields = vec![
        ("Source topic", plan.source_topic_name.clone()),
        ("Mirror topic", destination),
        ("Partitions", plan.num_partitions.to_string()),
        ("Replication factor", plan.replication_factor.map_or(replicas.to_owned(), |n| n.to_string())),
        ("Offsets to fill", to_fill(plan)),
        ("Offsets to mirror", plan.offsets_to_mirror.to_string()),
    ];
    fields.extend(plan.adoption.map(|adoption| ("Offsets to compare", to_compare(adoption))));
    if plan.holes_seconds_max > 0 {
        let takes = humantime::format_duration(Duration::from_secs(plan.holes_seconds_max));
        let told = format!(
            "of these aren't known yet; at most {takes} more, if every other one is and no clients write to the destination: let \
             delete.retention.ms at the source be longer than it takes, or deletions are missed; gap.fill=record is quicker"
        );
        fields.push(("Offsets without a record", told));
    }
    fields.extend(plan.configs.iter().map(|c| ("Config", format!("{}={}", c.name, c.value))));
    fields.extend(plan.configs_left_out.iter().map(|config| config.line()));
    output::fields(&fields)
}

fn to_compare(adoption: PlannedAdoption) -> String {
    let mut told = adoption.offsets_to_compare.to_string();
    if adoption.offsets_unproven > 0 {
        told += &format!(
            "; {} before them are deleted at the source: unproven, and lost here too once the topic has the source's retention",
            adoption.offsets_unproven
        );
    }
    if adoption.offsets_missing > 0 {
        told += &format!(
            "; {} before them are only at the source, and are never mirrored",
            adoption.offsets_missing
        );
    }
    told
}

fn to_fill(plan: &MirrorPlanBody) -> String {
    match (plan.offsets_to_fill, plan.fill_seconds) {
        (0, _) => "0".to_owned(),
        (offsets, 0) => format!("{offsets}, within a second"),
        (offsets, seconds) => {
            format!("{offsets}, in about {}", humantime::format_duration(Duration::from_secs(seconds)))
        }
    }
}
