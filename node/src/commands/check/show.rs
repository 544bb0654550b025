//! Formats a survey. The grants come first, so that the summary stays on the screen. Only their commands start a line
//! with `kafka-acls`, because the README has users select them that way.

use std::path::Path;
use std::time::Duration;

use api_model::limits::SUMMARY_NAMES_MAX;
use api_model::states::CapabilityState;
use api_model::text::{self, quote};
use api_model::{AclGrant, LinkPlan, Severity};
use cli::output::counted;
use cli::{Failure, doctor};
use operations::doctor::survey::{ASSUMED_BYTES_PER_SECOND, Obstacle, Survey, SurveyedCluster, Volume};
use settings::link_keys::{ACL_SYNC_ENABLE, OFFSET_SYNC_ENABLE, SCHEMA_SYNC_ENABLE};

const LABEL_WIDTH: usize = 15;
/// More reasons for each kind of left-out topics would not fit on a screen.
const REASONS_MAX: usize = 3;

pub fn report(survey: &Survey) -> String {
    let mut blocks = Vec::new();
    if let Some(grants) = survey.missing_grants.as_ref().filter(|grants| !grants.is_empty()) {
        blocks.push(format!("# THE MISSING GRANTS\n# {}\n{}", doctor::ADMIN_FILES, doctor::grants(grants)));
    }
    let problems = survey.findings.iter().filter(|finding| finding.severity != Severity::Ok);
    // Most warnings of a link without its grants only repeat that, and the next check shows the others.
    let warnings = if survey.obstacles.contains_key(&Obstacle::Grants) { &[] } else { &survey.warnings[..] };
    let warnings = warnings.iter().map(|warning| doctor::wrap("WARNING link: ", "    ", warning));
    blocks.push(problems.map(doctor::problem).chain(warnings).collect());
    blocks.push(summary(survey));
    blocks.retain(|block| !block.is_empty());
    blocks.join("\n")
}

/// Returns the result and the next step.
pub fn verdict(survey: &Survey, file: Option<&Path>) -> Result<String, Failure> {
    if !survey.obstacles.is_empty() {
        let lines = survey.obstacles.values().flat_map(|message| message.lines());
        let list: String = lines.map(|line| ["\n  - ", line].concat()).collect();
        let has = |obstacle| survey.obstacles.contains_key(&obstacle);
        let next = if has(Obstacle::Grants) {
            "have an administrator run the kafka-acls commands above, and repeat the check"
        } else if has(Obstacle::Conflicts) || has(Obstacle::Refused) {
            "correct this or select other topics with --topics, and repeat the check"
        } else {
            "correct this, and repeat the check"
        };
        return Err(Failure::new(format!("the clusters are not ready for the link:{list}")).hint(next));
    }
    let lacks_way_back = survey.missing_grants.iter().flatten().any(|grant| grant.way_back);
    let caveat = if lacks_way_back { ", but the way back lacks grants" } else { "" };
    let next = match file {
        Some(path) => format!("start a node, and run: lockstep apply -f {}", quote(&path.to_string_lossy())),
        None => "repeat the check with --write FILE, start a node, and apply that file.".to_owned(),
    };
    Ok(format!("Nothing stands in the way of the link{caveat}.\nNext, {next}"))
}

fn row(label: &str, text: &str) -> String {
    doctor::wrap(&format!("{label:LABEL_WIDTH$}"), &" ".repeat(LABEL_WIDTH), text)
}

fn summary(survey: &Survey) -> String {
    let mut rows = String::new();
    for (label, cluster) in [("Source", &survey.source), ("Destination", &survey.destination)] {
        rows.extend(
            cluster.iter().map(|cluster| row(label, &login(cluster)) + &row("", &capabilities(cluster))),
        );
    }
    if survey
        .destination
        .as_ref()
        .is_some_and(|cluster| !cluster.looks_like_apache_kafka && !cluster.is_tried)
    {
        rows += &row("", "to try it on a scratch topic, repeat the check with --trial");
    }
    if let (Some(plan), Some(volume)) = (&survey.plan, &survey.volume) {
        rows += &topics(plan, volume, survey.obstacles.contains_key(&Obstacle::Hidden));
    }
    if let Some(configs) = &survey.link_configs {
        let syncs = [
            (&OFFSET_SYNC_ENABLE, "consumer offsets"),
            (&ACL_SYNC_ENABLE, "ACLs"),
            (&SCHEMA_SYNC_ENABLE, "schemas"),
        ];
        let enabled = syncs.into_iter().filter(|(key, _)| key.is_enabled(configs)).map(|(_, name)| name);
        rows += &row("Syncs", &Vec::from_iter(["topic configs"].into_iter().chain(enabled)).join(", "));
    }
    rows.extend(survey.missing_grants.iter().map(|missing| row("Grants", &grants(survey, missing))));
    rows
}

fn login(cluster: &SurveyedCluster) -> String {
    let mut text = format!("{}: the login works", cluster.name);
    text.extend(cluster.principal.iter().map(|principal| format!(" as {principal}")));
    text.extend(cluster.brokers.map(|brokers| format!(" on {}", counted(brokers, "broker"))));
    text.extend(cluster.round_trip_ms.map(|ms| format!(", {ms} ms away")));
    text
}

fn capabilities(cluster: &SurveyedCluster) -> String {
    let missing = cluster.capabilities.iter().filter(|row| row.state == CapabilityState::Missing);
    let missing = Vec::from_iter(missing.map(|row| row.name.as_str()));
    let likeness = if cluster.looks_like_apache_kafka { "looks" } else { "does not look" };
    let trial = if cluster.is_tried { ", was tried" } else { "" };
    let offer = match missing.is_empty() {
        true => "offers every capability".to_owned(),
        false => format!("lacks {}", missing.join(", ")),
    };
    format!("it {likeness} like Apache Kafka{trial}, and {offer}")
}

fn topics(plan: &LinkPlan, volume: &Volume, hides_names: bool) -> String {
    let names = plan.mirrored.iter().map(|mirror| &mirror.source_topic_name);
    let mirrored = format!(
        "{}, with {}",
        text::named("topic", names, SUMMARY_NAMES_MAX),
        counted(volume.partitions, "partition")
    );
    let mut rows = match (plan.mirrored.is_empty(), hides_names) {
        (true, true) => row("To mirror", "unknown, because the source hides names from this login"),
        (true, false) => row("To mirror", "no topic"),
        (false, true) => row("To mirror", &format!("at least {mirrored}")),
        (false, false) => row("To mirror", &mirrored),
    };
    for (label, groups) in [
        ("Skipped", &plan.skipped),
        ("Not checked", &plan.not_checked),
        ("Refused", &plan.refused),
        ("Conflicts", &plan.conflicts),
    ] {
        for group in groups.iter().take(REASONS_MAX) {
            let topics = text::named("topic", group.topics.iter(), SUMMARY_NAMES_MAX);
            rows += &row(label, &format!("{topics}: {}", group.reason));
        }
        let more: usize = groups.iter().skip(REASONS_MAX).map(|group| group.topics.len()).sum();
        if more > 0 {
            rows += &row(label, &format!("{}, which -o json lists", counted(more, "more topic")));
        }
    }
    if plan.mirrored.is_empty() {
        return rows;
    }
    if plan.conflicts.is_empty() {
        rows += &row("Conflicts", "none among the topics to mirror");
    }
    rows += &row("First copy", &first_copy(volume));
    if let Some(fill) = plan.fill.as_ref().filter(|fill| fill.long_topics > 0) {
        rows += &row("", &format!("{} That flag belongs to 'lockstep link create'.", fill.summary));
    }
    rows + &row("Daily traffic", &daily_traffic(volume))
}

fn first_copy(volume: &Volume) -> String {
    let (Some(bytes), Some(seconds)) = (volume.bytes, volume.first_copy_seconds) else {
        return "unknown, because the source does not report the sizes of its logs to this login".to_owned();
    };
    let rounded = if seconds > 60 { seconds.next_multiple_of(60) } else { seconds };
    format!(
        "{}, about {} at an assumed {} MB/s; transactional topics take longer",
        text::size(bytes),
        humantime::format_duration(Duration::from_secs(rounded)),
        ASSUMED_BYTES_PER_SECOND / 1_000_000
    )
}

fn daily_traffic(volume: &Volume) -> String {
    match (volume.daily_offsets, volume.daily_bytes) {
        (Some(offsets), Some(bytes)) => {
            format!("about {} in {}", text::size(bytes), counted(offsets, "record"))
        }
        (Some(offsets), None) => format!("about {} of unknown size", counted(offsets, "record")),
        (None, _) => "unknown".to_owned(),
    }
}

fn grants(survey: &Survey, missing: &[AclGrant]) -> String {
    let way_back = missing.iter().filter(|grant| grant.way_back).count();
    let clusters = survey.source.iter().chain(&survey.destination);
    let unreported: usize = clusters.map(|cluster| cluster.unreported_permissions).sum();
    match (missing.len(), unreported) {
        (0, 0) => "none is missing in either direction".to_owned(),
        (0, _) => format!(
            "none is known to be missing, but {} could not be checked",
            counted(unreported, "permission")
        ),
        (all, _) => format!("{} missing for the link, and {way_back} for the way back", all - way_back),
    }
}
