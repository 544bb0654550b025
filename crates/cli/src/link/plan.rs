//! Formats the plan of a new link.

use api_model::limits::REVIEW_NAMES_MAX;
use api_model::text::{self, printable};
use api_model::{LinkPlan, PlannedMirror};

use crate::output;

/// Returns the topics that get no mirror, and the totals. A dry run first lists the mirrors.
pub fn describe(plan: &LinkPlan, is_dry_run: bool) -> String {
    let mut lines = String::new();
    if is_dry_run && !plan.mirrored.is_empty() {
        let header = ["TOPIC", "PARTITIONS", "OFFSETS", "SIZE"];
        lines = output::table(&header, plan.mirrored.iter().map(row)) + "\n\n";
    }
    for (label, groups) in [
        ("SKIPPED", &plan.skipped),
        ("NOT CHECKED", &plan.not_checked),
        ("REFUSED", &plan.refused),
        ("CONFLICT", &plan.conflicts),
    ] {
        for group in groups {
            let named_max = if is_dry_run { group.topics.len() } else { REVIEW_NAMES_MAX };
            let topics = text::named("topic", group.topics.iter(), named_max);
            lines.push_str(&printable(&format!("{label}: {topics}: {}", group.reason)));
            lines.push('\n');
        }
    }
    format!("{lines}{}\n", printable(&plan.total))
}

fn row(mirror: &PlannedMirror) -> Vec<String> {
    vec![
        mirror.source_topic_name.clone(),
        mirror.partitions.to_string(),
        mirror.offsets.to_string(),
        output::or_unknown(mirror.bytes.map(text::size)),
    ]
}
