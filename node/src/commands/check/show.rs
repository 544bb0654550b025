//! Formats a survey. The grants come first, so that the summary stays on the screen. Only their commands start a line
//! with `kafka-acls`, because the README has users select them that way.

use std::path::Path;
use std::time::Duration;

use api_model::limits::{EXAMPLES_MAX, SUMMARY_NAMES_MAX};
use api_model::states::CapabilityState;
use api_model::text::{self, counted, quote};
use api_model::{AclGrant, Finding, LinkPlan, Severity};
use cli::{Failure, doctor};
use operations::doctor::survey::{ASSUMED_BYTES_PER_SECOND, Obstacle, Survey, SurveyedCluster, Volume};
use settings::link_keys::{ACL_SYNC_ENABLE, OFFSET_SYNC_ENABLE, RECOVERY_RECORD_ENABLE, SCHEMA_SYNC_ENABLE};

const LABEL_WIDTH: usize = 15;
/// More reasons for each kind of left-out topics would not fit on a screen.
const REASONS_MAX: usize = 2;
/// A terminal has 24 rows by default, and the next prompt takes one.
const SCREEN_ROWS: usize = 23;
/// The width at which the report wraps.
const SCREEN_COLUMNS: usize = 100;

/// `rows_below` is the number of rows that follow the report on the screen.
pub fn report(survey: &Survey, rows_below: usize) -> String {
    let grants = survey.missing_grants.as_ref().filter(|grants| !grants.is_empty());
    let grants = grants
        .map(|grants| format!("# THE MISSING GRANTS\n# {}\n{}", doctor::ADMIN_FILES, doctor::grants(grants)));
    let summary = summary(survey);
    // The grants fill the screen anyway.
    let rows_max = match grants {
        Some(_) => usize::MAX,
        None => SCREEN_ROWS.saturating_sub(summary.lines().count() + rows_below + 1),
    };
    let mut blocks = vec![grants.unwrap_or_default(), problems(survey, rows_max), summary];
    blocks.retain(|block| !block.is_empty());
    blocks.join("\n")
}

/// Returns every error in full. The other problems lose their advice if they exceed `rows_max`, and then the last are only
/// counted.
fn problems(survey: &Survey, rows_max: usize) -> String {
    let problems = survey.findings.iter().filter(|finding| finding.severity != Severity::Ok);
    let (errors, others): (Vec<&Finding>, Vec<_>) =
        problems.partition(|finding| finding.severity == Severity::Error);
    // Most warnings of a link without its grants only repeat that, and the next check shows the others.
    let warnings = if survey.obstacles.contains_key(&Obstacle::Grants) { &[] } else { &survey.warnings[..] };
    let warnings =
        Vec::from_iter(warnings.iter().map(|warning| doctor::paragraph("WARNING link: ", "    ", warning)));
    let mut text: String = errors.into_iter().map(doctor::problem).collect();
    let full: String = others.iter().map(|finding| doctor::problem(finding)).collect();
    let full = full + &warnings.concat();
    if full.is_empty() || text.lines().count() + full.lines().count() <= rows_max {
        return text + &full;
    }
    let brief = |finding: &Finding| {
        doctor::problem(&Finding { advice: None, commands: Vec::new(), ..finding.clone() })
    };
    // A link's warning can say that something is not copied, so it goes first.
    let all = Vec::from_iter(warnings.into_iter().chain(others.into_iter().map(brief)));
    let mut left_out = 0;
    for problem in all {
        match text.lines().count() + problem.lines().count() < rows_max {
            true => text += &problem,
            false => left_out += 1,
        }
    }
    match left_out {
        0 => text + "-o json has the advice for these warnings.\n",
        _ => text + &format!("-o json has {}, and the advice for all.\n", counted(left_out, "more warning")),
    }
}

/// Returns the number of rows that the notes and the verdict take.
pub fn rows_below(notes: &[String], verdict: &Result<String, Failure>) -> usize {
    let verdict = match verdict {
        Ok(text) => text.clone(),
        Err(failure) => format!("{}\n{}", failure.message, failure.hint.as_deref().unwrap_or_default()),
    };
    let lines = notes.iter().map(String::as_str).chain(verdict.lines());
    lines.map(|line| line.chars().count().div_ceil(SCREEN_COLUMNS)).sum()
}

/// Returns the result and the next step. `excluding` is the command that leaves out the topics in the way.
pub fn verdict(survey: &Survey, file: Option<&Path>, excluding: Option<String>) -> Result<String, Failure> {
    if !survey.obstacles.is_empty() {
        let lines = survey.obstacles.values().flat_map(|message| message.lines());
        let list: String = lines.map(|line| ["\n  - ", line].concat()).collect();
        let has = |obstacle| survey.obstacles.contains_key(&obstacle);
        let next = if has(Obstacle::Grants) {
            "have an administrator run the kafka-acls commands above, and repeat the check".to_owned()
        } else if let Some(command) = excluding {
            format!("correct this and repeat the check, or leave these topics unprotected with:\n  {command}")
        } else if has(Obstacle::Conflicts) || has(Obstacle::Refused) {
            "correct this or leave these topics out with --exclude-topics, and repeat the check".to_owned()
        } else {
            "correct this, and repeat the check".to_owned()
        };
        return Err(Failure::new(format!("the clusters are not ready for the link:{list}")).hint(next));
    }
    let lacks_way_back = survey.missing_grants.iter().flatten().any(|grant| grant.way_back);
    let caveat = if lacks_way_back { ", but the way back lacks grants" } else { "" };
    let next = match (survey.existing_links.first(), file) {
        (Some(link), _) => format!(
            "run 'lockstep link describe {}'. If its nodes are lost, run 'lockstep link recover'.",
            link.name
        ),
        (None, Some(path)) => {
            format!("start a node, and run: lockstep apply -f {}", quote(&path.to_string_lossy()))
        }
        (None, None) => "repeat the check with --write FILE, start a node, and apply that file.".to_owned(),
    };
    Ok(format!("Nothing stands in the way of the link{caveat}.\nNext, {next}"))
}

fn row(label: &str, text: &str) -> String {
    doctor::paragraph(&format!("{label:LABEL_WIDTH$}"), &" ".repeat(LABEL_WIDTH), text)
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
    for link in &survey.existing_links {
        let topics = counted(link.topics.len(), "topic");
        rows += &row(
            "Mirrored",
            &format!("link '{}' already has {topics}, according to its recovery record", link.name),
        );
    }
    if let (Some(plan), Some(volume)) = (&survey.plan, &survey.volume) {
        rows += &topics(plan, volume, survey);
    }
    if let Some(own) = &survey.link_configs {
        let configs = &catalog::Link { configs: own.clone(), ..Default::default() }.with_defaults().configs;
        let syncs = [
            (&OFFSET_SYNC_ENABLE, "consumer offsets"),
            (&ACL_SYNC_ENABLE, "ACLs"),
            (&SCHEMA_SYNC_ENABLE, "schemas"),
            (&RECOVERY_RECORD_ENABLE, "a recovery record"),
        ];
        let enabled = syncs.into_iter().filter(|(key, _)| key.is_enabled(configs)).map(|(_, name)| name);
        rows += &row("Syncs", &Vec::from_iter(["topic configs"].into_iter().chain(enabled)).join(", "));
    }
    rows.extend(survey.missing_grants.iter().map(|missing| row("Grants", &grants(survey, missing))));
    rows
}

fn login(cluster: &SurveyedCluster) -> String {
    if cluster.brokers == Some(0) {
        return format!("{}: the first login worked, but then no broker responded", cluster.name);
    }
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
        true => "is known to lack no capability".to_owned(),
        false => format!("lacks {}", missing.join(", ")),
    };
    format!("it {likeness} like Apache Kafka{trial}, and {offer}")
}

fn topics(plan: &LinkPlan, volume: &Volume, survey: &Survey) -> String {
    let hides_names = survey.obstacles.contains_key(&Obstacle::Hidden);
    let names = plan.mirrored.iter().map(|mirror| &mirror.source_topic_name);
    let mirrored = format!(
        "{}, with {}",
        text::named("topic", names, SUMMARY_NAMES_MAX),
        counted(volume.partitions, "partition")
    );
    let mut rows = match (plan.mirrored.is_empty(), hides_names) {
        (true, true) => row("To mirror", "unknown, because the source hides names from this login"),
        (true, false) if survey.existing_links.is_empty() => row("To mirror", "no topic"),
        (true, false) => row("To mirror", "no further topic"),
        (false, true) => row("To mirror", &format!("at least {mirrored}")),
        (false, false) => row("To mirror", &mirrored),
    };
    for (label, groups) in [
        ("Skipped", &plan.skipped),
        ("Not checked", &plan.not_checked),
        ("Refused", &plan.refused),
        ("Conflicts", &plan.conflicts),
    ] {
        if label == "Skipped" && groups.len() > 1 {
            let topics = text::named("topic", groups.iter().flat_map(|group| &group.topics), EXAMPLES_MAX);
            rows += &row(label, &format!("{topics}, for the reasons that -o json gives"));
            continue;
        }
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

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde_json::json;

    use super::*;

    fn cluster(brokers: usize) -> SurveyedCluster {
        SurveyedCluster {
            name: "east".into(),
            principal: None,
            brokers: Some(brokers),
            round_trip_ms: None,
            looks_like_apache_kafka: true,
            is_tried: false,
            capabilities: Vec::new(),
            request_versions: BTreeMap::new(),
            refused_operations: BTreeMap::new(),
            unreported_permissions: 0,
        }
    }

    fn finding(severity: &str) -> Finding {
        let finding = json!({"severity": severity, "check": "c", "message": "m", "advice": "do this", "commands": ["a"]});
        serde_json::from_value(finding).unwrap()
    }

    #[test]
    fn a_login_does_not_work_on_no_broker() {
        assert_eq!(login(&cluster(0)), "east: the first login worked, but then no broker responded");
        assert_eq!(login(&cluster(3)), "east: the login works on 3 brokers");
    }

    #[test]
    fn warnings_give_way_to_the_summary_and_errors_do_not() {
        let shown = |severity: &str, count: usize| {
            let findings = vec![finding(severity); count];
            report(&Survey { source: Some(cluster(1)), findings, ..Survey::default() }, 10)
        };
        assert_eq!(shown("WARNING", 3).matches("do this").count(), 3);
        let brief = shown("WARNING", 4);
        assert!(brief.matches("WARNING").count() == 4 && brief.contains("json has the advice"), "{brief}");
        let counted = shown("WARNING", 30);
        assert!(
            counted.lines().count() + 10 == SCREEN_ROWS && counted.contains("21 more warnings"),
            "{counted}"
        );
        assert_eq!(shown("ERROR", 30).matches("do this").count(), 30);
    }
}
