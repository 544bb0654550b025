//! Names the command that speeds up a partition's fill.

use api_model::LagRow;
use catalog::model::MirrorPartition;
use catalog::{FirstCopy, Link, MirrorTopic};
use data_path::config::link::GapFill;
use data_path::config::topic::is_compacted;
use settings::link_keys::{GAP_FILL, GAP_FILL_PREFIX, THROUGHPUT_MAX};

pub fn advice(link: &Link, mirror: &MirrorTopic, partition: &MirrorPartition, row: &LagRow) -> String {
    let limit = THROUGHPUT_MAX.configured(&link.configs).map(|_| {
        format!("to raise the link's limit, run {}", update(link, &format!("{THROUGHPUT_MAX}=BYTES")))
    });
    let steps: Vec<String> = new_start(link, mirror, partition, row)
        .into_iter()
        .chain(quicker_method(link, mirror, partition, row))
        .chain(limit)
        .collect();
    if steps.is_empty() { "it already uses the quickest method".to_owned() } else { steps.join("; ") }
}

/// A new mirror treats an expired range as part of its prefix, which a prepared directory skips.
fn new_start(link: &Link, mirror: &MirrorTopic, partition: &MirrorPartition, row: &LagRow) -> Option<String> {
    let expired = partition.lost?.last + 1 - row.mirror_end_offset?;
    if expired <= 0 {
        return None;
    }
    let link = &link.name;
    Some(format!(
        "{expired} of these offsets expired at the source; if you can write to the brokers' disks and need neither \
         the topic's older records nor its committed offsets, and no other link mirrors it, skip them: run \
         'lockstep link prepare {link} --begin' and 'lockstep mirror delete {} --link {link} --delete-topic', and create the mirror again",
        mirror.name
    ))
}

fn update(link: &Link, config: &str) -> String {
    format!("'lockstep link update {} --config {config}'", link.name)
}

fn quicker_method(
    link: &Link,
    mirror: &MirrorTopic,
    partition: &MirrorPartition,
    row: &LagRow,
) -> Option<String> {
    if row.fills_to.is_some() {
        let command = update(link, &format!("{GAP_FILL_PREFIX}=record"));
        let uses_markers =
            row.gap_offsets_filled?.control > 0 && GAP_FILL_PREFIX.keyword(&link.configs) != "record";
        return uses_markers
            .then(|| format!("to speed it up with empty records that its consumers receive, run {command}"));
    }
    let method = GapFill::from_configs(&link.configs).for_mirror(mirror);
    let is_compacted = is_compacted(&mirror.configs);
    let tombstones = "tombstones that consumers see until they are cleaned";
    let (quicker, fillers) = match &partition.first_copy {
        Some(FirstCopy::Markers(obstacle)) => {
            let [pause, resume] = ["pause", "resume"]
                .map(|verb| format!("'lockstep mirror {verb} {} --link {}'", mirror.name, link.name));
            return Some(format!(
                "it uses markers because {obstacle}; to speed it up, change that, and run {pause} and {resume}"
            ));
        }
        Some(FirstCopy::Fillers) => return None,
        _ if !method.uses_markers(is_compacted) => return None,
        _ if !is_compacted => (GapFill::Record, "empty records that stay visible to consumers"),
        _ if method == GapFill::FirstCopy => (GapFill::Cleaner, tombstones),
        _ => (GapFill::FirstCopy, tombstones),
    };
    let mut config = format!("{GAP_FILL}={}", quicker.name());
    let is_own = mirror.configs.contains_key(GAP_FILL.name);
    if quicker == GapFill::FirstCopy && mirror.was_open() && !is_own {
        config.push_str(&format!(" --config {GAP_FILL_PREFIX}=record"));
    }
    Some(match is_own {
        true => format!("to speed it up with {fillers}, create the mirror again with --config {config}"),
        false => format!("to speed up the link's mirrors with {fillers}, run {}", update(link, &config)),
    })
}
