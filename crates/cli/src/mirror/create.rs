//! `lockstep mirror create`: previews the plan for a new mirror topic, and creates the topic.

use std::time::Duration;

use api_model::{CreateMirror, MirrorPlanBody, PlannedAdoption};
use clap::Args;

use super::{LinkArgs, first_copy};
use crate::Remote;
use crate::client::{Client, Received};
use crate::configs::{Input, Target};
use crate::failure::Failure;
use crate::output::{self, print_message};

/// The command asks for confirmation if more offsets than this must be filled before the first record is
/// mirrored. Filling that many takes the destination minutes.
const CONFIRM_FILL_ABOVE: i64 = 1_000_000_000;

#[derive(Debug, Args)]
pub struct Create {
    /// Topic to mirror. The mirror topic gets the same name, prefixed with the link's cluster.link.prefix
    topic: String,
    #[command(flatten)]
    of: LinkArgs,
    /// Name of the source topic, if it differs. The TOPIC argument is then the full name of the mirror topic
    #[arg(long, value_name = "TOPIC")]
    source_topic: Option<String>,
    /// Replication factor of the mirror topic (default: the link's mirror.replication.factor, or else the destination's default)
    #[arg(long, value_name = "N")]
    replication_factor: Option<i16>,
    /// Additional topic configs, retention overrides, gap.fill and mirror.start.offset.spec: key=value pairs or a
    /// properties file (repeatable)
    #[arg(long, visible_alias = "config-file", value_name = "K=V,…|FILE")]
    config: Vec<String>,
    /// Adopt an existing destination topic that has records, after verifying that they match the source
    #[arg(long)]
    adopt: bool,
    /// Show the plan without creating the mirror topic
    #[arg(long)]
    dry_run: bool,
    /// Wait until the mirror has the records that the source has now (1h if no time is given)
    #[arg(long, value_name = "TIME", num_args = 0..=1, require_equals = true, default_missing_value = "1h", value_parser = humantime::parse_duration)]
    wait: Option<Duration>,
    /// Skip the confirmation prompts about a long offset fill and about offsets that cannot be compared
    #[arg(long, visible_alias = "force")]
    yes: bool,
}

impl Create {
    pub fn run(self, remote: &Remote, client: &Client) -> Result<(), Failure> {
        let link = self.of.find(client)?;
        let input = Input::read(&self.config, Target::MirrorTopic)?;
        let body = CreateMirror {
            mirror_topic_name: self.source_topic.is_some().then(|| self.topic.clone()),
            source_topic_name: self.source_topic.unwrap_or_else(|| self.topic.clone()),
            replication_factor: self.replication_factor,
            configs: input.entries()?,
            adopt: self.adopt,
        };
        let explain = |failure| input.explain(failure);
        let (mut adoption, mut partitions) = (None, Vec::new());
        let mut shown = Vec::new();
        if self.dry_run || self.adopt || !self.yes || self.wait.is_some() {
            let Received { body: plan, json } = client.plan_mirror(&link, &body).map_err(explain)?;
            if self.dry_run {
                return output::show(remote.output, &json, || show_plan(&plan));
            }
            output::warn(&plan.warnings);
            shown.clone_from(&plan.warnings);
            if needs_confirmation(&plan) {
                output::confirm(
                    &format!(
                        "Offsets to fill before mirroring starts: {}. Create the mirror topic?",
                        to_fill(&plan)
                    ),
                    self.yes,
                )?;
            }
            if plan.awaits_preparation {
                print_message(&format!("Offsets to fill: {}.", to_fill(&plan)));
            }
            for config in &plan.configs_left_out {
                print_message(&format!("Config left out: {}", config.message));
            }
            (adoption, partitions) = (plan.adoption, plan.partitions);
        }
        if let Some(partial) = adoption.filter(|a| a.offsets_unproven > 0 || a.offsets_missing > 0) {
            output::confirm(
                &format!("Offsets to compare: {}. Adopt the topic?", to_compare(partial)),
                self.yes,
            )?;
        }
        let created = client.create_mirror(&link, &body).map_err(explain)?;
        let name = &created.mirror_topic_name;
        print_message(&format!(
            "Added the mirror '{name}' to link '{}'. It is {}.",
            self.of.link, created.mirror_status
        ));
        output::warn(&created.weaker_guarantees);
        let mut warnings = created.warnings.clone();
        warnings.retain(|warning| !shown.contains(warning));
        output::warn(&warnings);
        if let Some(advice) = created.estimated_gaps.as_ref().and_then(|gaps| gaps.advice.as_ref()) {
            print_message(advice);
        }
        if let Some(adoption) = adoption {
            print_message(&format!(
                "Offsets to compare before mirroring starts: {}. Run 'lockstep mirror describe' to see the \
                 result.",
                to_compare(adoption)
            ));
        }
        output::show(remote.output, &created.json, String::new)?;
        let Some(limit) = self.wait else { return Ok(()) };
        first_copy::wait(client, &link, name, &partitions, limit)
    }
}

fn show_plan(plan: &MirrorPlanBody) -> String {
    let destination = match plan.adopts_existing {
        true if plan.adoption.is_some() => {
            format!("{} on {} (to be adopted)", plan.mirror_topic_name, plan.destination_cluster)
        }
        true => {
            format!(
                "{} on {} (already exists and is empty)",
                plan.mirror_topic_name, plan.destination_cluster
            )
        }
        false => format!("{} on {}", plan.mirror_topic_name, plan.destination_cluster),
    };
    let replicas = if plan.adopts_existing { "unchanged" } else { "the destination's default" };
    let replicas = plan.replication_factor.map_or(replicas.to_owned(), |n| n.to_string());
    let mut fields = vec![
        ("Source topic", plan.source_topic_name.clone()),
        ("Mirror topic", destination),
        ("Partitions", plan.num_partitions.to_string()),
        ("Replication factor", super::layout::replicas(plan.mirror_layout, plan.source_layout, &replicas)),
        ("Offsets to fill", to_fill(plan)),
        ("Offsets to mirror", plan.offsets_to_mirror.to_string()),
    ];
    fields.extend(plan.adoption.map(|adoption| ("Offsets to compare", to_compare(adoption))));
    fields.extend(gaps(plan).map(|text| ("Offsets without a record", text)));
    fields
        .extend(plan.estimated_gaps.as_ref().and_then(|gaps| Some(("Faster method", gaps.advice.clone()?))));
    fields.extend(plan.configs.iter().map(|c| ("Config", format!("{}={}", c.name, c.value))));
    fields.extend(plan.configs_left_out.iter().map(|config| config.line()));
    fields.extend(plan.weaker_guarantees.iter().map(|weaker| ("Weaker guarantee", weaker.clone())));
    fields.extend(plan.warnings.iter().map(|warning| ("Warning", warning.clone())));
    output::fields(&fields)
}

/// Describes the gaps among the offsets to mirror, and the time to fill them.
fn gaps(plan: &MirrorPlanBody) -> Option<String> {
    let time = |seconds: u64| humantime::format_duration(Duration::from_secs(seconds.max(1)));
    let mut text = match &plan.estimated_gaps {
        Some(found) if found.gaps > 0 => {
            let cleaner = found
                .cleaner_seconds
                .map(|seconds| format!(", or about {} with gap.fill=cleaner", time(seconds)));
            format!(
                "about {} in {} gaps, according to a sample. Filling them takes about {} with markers{}.",
                found.offsets,
                found.gaps,
                time(found.marker_seconds),
                cleaner.unwrap_or_default()
            )
        }
        _ if plan.holes_seconds_max == 0 => return None,
        Some(_) => "none in a sample.".to_owned(),
        None => format!(
            "unknown, because no sample was read. Markers take about {} if every second offset is a gap. \
             gap.fill=first-copy is faster for many gaps.",
            time(plan.holes_seconds_max)
        ),
    };
    if plan.holes_seconds_max > 0 {
        text += " Set delete.retention.ms at the source higher than the time that mirroring takes, or tombstones \
                 will be missed.";
    }
    Some(text)
}

fn to_compare(adoption: PlannedAdoption) -> String {
    let mut text = adoption.offsets_to_compare.to_string();
    if adoption.offsets_unproven > 0 {
        text += &format!(
            "; {} earlier offsets were deleted at the source and cannot be verified, and the mirror will \
             delete them too once it has the source's retention",
            adoption.offsets_unproven
        );
    }
    if adoption.offsets_missing > 0 {
        text += &format!(
            "; {} earlier offsets exist only at the source and will never be mirrored",
            adoption.offsets_missing
        );
    }
    text
}

fn needs_confirmation(plan: &MirrorPlanBody) -> bool {
    plan.offsets_to_fill > CONFIRM_FILL_ABOVE && !plan.awaits_preparation
}

fn to_fill(plan: &MirrorPlanBody) -> String {
    match (plan.offsets_to_fill, plan.fill_seconds) {
        (offsets, _) if plan.awaits_preparation => format!(
            "none of {offsets}, because the topic waits for 'lockstep link prepare {}'",
            plan.link_name
        ),
        (0, _) => "0".to_owned(),
        (offsets, 0) => format!("{offsets}, within a second"),
        (offsets, seconds) => {
            format!("{offsets}, in about {}", humantime::format_duration(Duration::from_secs(seconds)))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_that_waits_for_a_preparation_announces_no_fill() {
        let plan = serde_json::json!({
            "link_name": "l", "destination_cluster": "west", "source_topic_name": "t", "mirror_topic_name": "t",
            "num_partitions": 1, "configs": [], "partitions": [], "offsets_to_fill": 1_i64 << 40, "fill_seconds": 172_800,
            "offsets_to_mirror": 0, "adopts_existing": false, "configs_left_out": [], "weaker_guarantees": [],
            "warnings": [], "holes_seconds_max": 0,
        });
        let filled: MirrorPlanBody = serde_json::from_value(plan).expect("a plan");
        assert!(needs_confirmation(&filled) && to_fill(&filled).ends_with("2days"));
        let waiting = MirrorPlanBody { awaits_preparation: true, ..filled };
        assert!(!needs_confirmation(&waiting) && to_fill(&waiting).ends_with("'lockstep link prepare l'"));
    }
}
