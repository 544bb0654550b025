//! Adds to a mirror's plan what consumers at the destination would see of its prefix and its first copy.

use catalog::{Catalog, Link};
use data_path::clusters::readers::SharedSurvey;
use data_path::config::link::GapFill;
use data_path::config::topic;
use data_path::partition::first_copy::decide as first_copy;
use data_path::partition::readers::decide::{Choice, ReadPrefix, hold_reason, link_partitions, name_groups};
use kafka::Client;
use kafka::record::filler::GAP_KEY;
use settings::link_keys::GAP_FILL_PREFIX;

use super::{ExistingTopic, MirrorPlan};

const HIDDEN: &str = "ACLs hide the topic from its readers until the mirror is ACTIVE, and where they cannot, a consumer \
                      that starts earlier must skip records with the header";

fn was_open(plan: &MirrorPlan) -> bool {
    matches!(plan.existing, Some(ExistingTopic::Adopted(_)))
}

/// Looks for the topic's readers and adds the warnings, if the plan has a prefix that needs filler records.
pub(super) async fn forecast(
    destination: &Client,
    survey: &SharedSurvey,
    catalog: &Catalog,
    link: &Link,
    plan: &mut MirrorPlan,
) {
    let offsets = plan.offsets_to_fill().max().unwrap_or(0);
    if offsets == 0 || (!topic::can_trim(&plan.topic_configs) && offsets <= plan.markers_max) {
        return;
    }
    let facts = ReadPrefix {
        link_configs: &link.configs,
        capabilities: catalog.capabilities_of(&link.destination_cluster_id),
        gap_fill: GapFill::from_configs(&link.configs).overridden_by(&plan.topic_configs),
        is_compacted: topic::is_compacted(&plan.topic_configs),
        offsets,
        are_markers_denied: false,
    };
    let survey = survey.fresh(destination).await;
    let readers = survey.readers(&plan.mirror_topic);
    if readers.is_empty() && facts.is_short(link_partitions(link, plan.source_logs.len())) {
        plan.has_marker_prefix = true;
        return;
    }
    let was_open = was_open(plan);
    let choice = (was_open || !readers.is_empty()).then(|| facts.choose());
    plan.has_marker_prefix = choice == Some(Choice::Markers);
    let groups = if readers.is_empty() { "consumers".to_owned() } else { name_groups(&readers) };
    plan.warnings.push(match choice {
        None => format!(
            "the offsets before the first record get filler records; {HIDDEN} {GAP_KEY}"
        ),
        Some(Choice::Fillers) => format!(
            "{groups} at the destination will receive filler records with the header {GAP_KEY}, because the link has \
             {GAP_FILL_PREFIX}=record"
        ),
        Some(Choice::Markers) => format!(
            "{groups} at the destination would receive filler records, so the offsets before the first record get \
             invisible markers, which are slower; the mirror is held if Lockstep may not write markers"
        ),
        Some(Choice::Hold(no_markers)) => format!("the mirror will be held: {}", hold_reason(&readers, was_open, &no_markers)),
    });
    let unchecked = survey.blind_spot.iter();
    plan.warnings.extend(
        unchecked.map(|reason| format!("Lockstep could not check every group for readers: {reason}")),
    );
}

/// Says how `gap.fill=first-copy` would fill the backlog, if markers would be slow. Each partition decides that again.
pub(super) async fn forecast_first_copy(
    destination: &Client,
    survey: &SharedSurvey,
    catalog: &Catalog,
    link: &Link,
    plan: &mut MirrorPlan,
) {
    let method = GapFill::from_configs(&link.configs).overridden_by(&plan.topic_configs);
    let is_slow = plan
        .gaps
        .is_none_or(|gaps| first_copy::are_markers_slow(&gaps, plan.source_logs.len(), &link.configs));
    let has_backlog = plan.source_logs.iter().any(|log| log.first_offset < log.end_offset);
    if method != GapFill::FirstCopy || !topic::is_compacted(&plan.topic_configs) || !has_backlog || !is_slow {
        return;
    }
    let survey = survey.fresh(destination).await;
    let obstacle = first_copy::cleaning_obstacle(
        catalog.capabilities_of(&link.destination_cluster_id),
        &plan.topic_configs,
    )
    .or_else(|| first_copy::open_topic_obstacle(was_open(plan), &link.configs))
    .or_else(|| first_copy::reader_obstacle(&survey.readers(&plan.mirror_topic), &link.configs));
    plan.warnings.push(match obstacle {
        Some(obstacle) => format!("the first copy will use markers, which are slow, because {obstacle}"),
        None => format!(
            "the first copy may fill gaps with tombstones, which the destination's log cleaner removes; {HIDDEN} {GAP_KEY}"
        ),
    });
}
