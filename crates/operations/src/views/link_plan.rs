//! Describes what a new link does with the topics of its source.

use std::collections::BTreeMap;
use std::sync::Arc;

use actors::lifecycle::auto_create::preview::{Preview, Reasons};
use actors::lifecycle::preflight::MirrorPlan;
use actors::lifecycle::single_replica;
use api_model::text::counted;
use api_model::{LinkPlan, PlannedMirror, TopicsWithReason, text};
use kafka::api::fetch::TopicPartition;

use super::fills::{self, Preparing};

const SINGLE_REPLICAS_NAMED_MAX: usize = 5;

pub fn row(preview: &Preview, preparing: Preparing<'_>) -> LinkPlan {
    let mirrored: Vec<_> = preview.mirrors.iter().map(|plan| mirror(plan, preview)).collect();
    let works = preview.mirrors.iter().map(|plan| (plan.mirror_topic.as_str(), plan.prefix_work()));
    let fill = fills::forecast(works.collect(), preparing);
    let mut total = total(&mirrored, preview);
    total.extend(fill.iter().map(|fill| format!(" {}", fill.summary)));
    if !preview.single_replicas.is_empty() {
        let topics = text::named("topic", preview.single_replicas.iter(), SINGLE_REPLICAS_NAMED_MAX);
        total.push_str(&format!(" Note that {}.", single_replica::announce(&topics)));
    }
    LinkPlan {
        total,
        fill,
        mirrored,
        skipped: groups(&preview.skipped),
        conflicts: groups(&preview.conflicts),
        refused: groups(&preview.refused),
        not_checked: groups(&preview.not_checked),
    }
}

/// Returns the plan of a link whose source has not listed its topics.
pub fn unknown(why: &str) -> LinkPlan {
    LinkPlan { total: format!("The source's topics could not be listed: {why}."), ..LinkPlan::default() }
}

fn mirror(plan: &MirrorPlan, preview: &Preview) -> PlannedMirror {
    let topic: Arc<str> = plan.source_topic.as_str().into();
    let size = |partition| preview.sizes.get(&TopicPartition { topic: topic.clone(), partition }).copied();
    PlannedMirror {
        source_topic_name: plan.source_topic.clone(),
        mirror_topic_name: plan.mirror_topic.clone(),
        partitions: plan.partitions,
        offsets: plan.source_logs.iter().map(|log| (log.end_offset - log.first_offset).max(0)).sum(),
        bytes: (0..plan.partitions as i32).map(size).sum(),
    }
}

fn groups(reasons: &Reasons) -> Vec<TopicsWithReason> {
    let mut by_reason: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (topic, reason) in reasons {
        // Errors name their topic, which would give each topic a group of its own.
        let shared = reason.replace(&format!("topic '{topic}'"), "the topic");
        by_reason.entry(shared).or_default().push(topic.clone());
    }
    by_reason.into_iter().map(|(reason, topics)| TopicsWithReason { topics, reason }).collect()
}

fn total(mirrored: &[PlannedMirror], preview: &Preview) -> String {
    let mut total = format!("The plan has {} to mirror", counted(mirrored.len(), "topic"));
    for (reasons, state) in [
        (&preview.skipped, "skipped"),
        (&preview.conflicts, "in conflict"),
        (&preview.refused, "refused"),
        (&preview.not_checked, "not checked"),
    ] {
        if !reasons.is_empty() {
            total.push_str(&format!(", {} {state}", reasons.len()));
        }
    }
    match mirrored.iter().map(|mirror| mirror.bytes).sum::<Option<i64>>() {
        _ if mirrored.is_empty() => format!("{total}."),
        Some(bytes) => format!("{total}. One replica of the topics to mirror takes {}.", text::size(bytes)),
        None => {
            let why =
                preview.size_error.as_deref().unwrap_or("the brokers have not reported every partition");
            format!("{total}. The total size is unknown: {why}.")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_size_is_known_only_with_all_partitions() {
        let plan = MirrorPlan { source_topic: "a".into(), partitions: 2, ..MirrorPlan::default() };
        let mut preview = Preview { mirrors: vec![plan], ..Preview::default() };
        preview.not_checked.insert("b".into(), "why".into());
        preview.sizes.insert(TopicPartition { topic: "a".into(), partition: 0 }, 1_000);
        assert_eq!(row(&preview, Preparing::Offered).mirrored[0].bytes, None);
        assert!(
            row(&preview, Preparing::Offered)
                .total
                .contains("1 topic to mirror, 1 not checked. The total size is unknown")
        );
        preview.sizes.insert(TopicPartition { topic: "a".into(), partition: 1 }, 500);
        assert!(row(&preview, Preparing::Offered).total.ends_with("takes 1.5 kB."));
    }
}
