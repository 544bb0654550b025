//! Reads the facts that the status messages of released nodes and the catalog's remarks carry only in their text, and
//! writes the rows that released nodes read. No other module of the assessment parses such text.

use std::collections::{BTreeMap, BTreeSet};

use api_model::{ErrorRow, LagRow, Problem, ProblemKind, Subject};
use catalog::schemas::{FEW_IDS_LEFT, SchemaReport};
use catalog::stop::{Stop, StopKind, total_lost};
use catalog::{MirrorError, MirrorTopic};
use data_path::status::group_states::GroupStates;
use data_path::status::problem::stored;
use data_path::status::registry::{ACLS_TASK, OFFSETS_TASK, RESTORED_OFFSETS_TASK, SCHEMAS_TASK};
use offset_rules::kept;

/// A working ACL sync confirms its record every minute, unless its interval is longer.
const ACLS_STALE_FROM_MS: i64 = 300_000;

/// Reads the states of groups from the remarks of a released node, which reports them in no other way.
pub fn group_states(remarks: &BTreeMap<String, BTreeMap<String, String>>) -> GroupStates {
    let Some(remarks) = remarks.get(OFFSETS_TASK) else { return GroupStates::default() };
    let ahead = remarks.iter().filter(|(_, remark)| remark.starts_with(kept::AHEAD));
    GroupStates {
        ahead: ahead.map(|(group, _)| group.clone()).collect(),
        has_more_ahead: remarks.get("").is_some_and(|remark| remark.ends_with("remarks more")),
        ..GroupStates::default()
    }
}

/// Returns true if a link's error message is about its destination.
pub fn is_about_destination(message: &str) -> bool {
    message.starts_with("destination")
}

/// Returns true if a partition has this error. While a parked partition retries, only its reason names the error.
pub fn has_error(row: &LagRow, error: MirrorError) -> bool {
    row.error.as_ref().or(row.health_reason.as_ref()).is_some_and(|text| text.starts_with(error.name()))
}

/// Returns the errors and the remarks of a task as released nodes read them, by the name of their subject. That of the
/// link is empty. Problems with the same name share one entry with the worst code.
pub fn task_rows(problems: &[Problem]) -> (BTreeMap<String, ErrorRow>, BTreeMap<String, String>) {
    let mut errors = BTreeMap::new();
    let mut remarks = BTreeMap::new();
    let mut written = BTreeSet::new();
    let worst_first = BTreeSet::from_iter(problems);
    for problem in worst_first {
        let name = problem.subject.name().map_or("", |name| &**name);
        if !written.insert((name, problem.is_error(), &problem.detail)) {
            continue;
        }
        let text: &mut String = match problem.kind.error_code() {
            Some(code) => {
                let empty = ErrorRow { error_code: code.to_owned(), error_message: String::new() };
                &mut errors.entry(name.to_owned()).or_insert(empty).error_message
            }
            None => remarks.entry(name.to_owned()).or_default(),
        };
        text.push_str(if text.is_empty() { "" } else { "; " });
        text.push_str(&problem.detail);
    }
    (errors, remarks)
}

/// Reads the problems of a released node, by task.
pub fn task_problems(
    errors: BTreeMap<String, BTreeMap<String, ErrorRow>>,
    remarks: BTreeMap<String, BTreeMap<String, String>>,
) -> BTreeMap<String, Vec<Problem>> {
    let mut problems: BTreeMap<String, Vec<Problem>> = BTreeMap::new();
    for (task, errors) in errors {
        for (name, error) in errors {
            let kind = ProblemKind::from_error_code(&error.error_code);
            let problem = Problem::new(kind, subject(&task, &name), error.error_message);
            problems.entry(task.clone()).or_default().push(problem);
        }
    }
    for (task, remarks) in remarks {
        for (name, remark) in remarks {
            let kind = if is_about_share_groups(&remark) {
                ProblemKind::ShareGroupsNotSynced
            } else {
                ProblemKind::Remark
            };
            problems.entry(task.clone()).or_default().push(Problem::new(kind, subject(&task, &name), remark));
        }
    }
    problems
}

fn subject(task: &str, name: &str) -> Subject {
    match task {
        _ if name.is_empty() => Subject::Link,
        OFFSETS_TASK | RESTORED_OFFSETS_TASK => Subject::Group(name.into()),
        ACLS_TASK => Subject::Acl(name.into()),
        SCHEMAS_TASK => Subject::Schema(name.into()),
        _ => Subject::Topic(name.into()),
    }
}

pub fn is_about_share_groups(remark: &str) -> bool {
    remark.starts_with(stored::SHARE_GROUPS)
}

/// Returns the stored remark which says that the destination's registry has few ids left.
pub fn few_schema_ids(report: &SchemaReport) -> Option<&String> {
    report.remarks.iter().find(|remark| remark.starts_with(FEW_IDS_LEFT))
}

/// Returns the kind of a stored remark. Every failover uses the recorded ACLs, and it uses the recorded configs if its
/// source does not respond.
pub fn stop_remark_kind(mirror: &MirrorTopic, stop: &Stop, remark: &str) -> ProblemKind {
    let has_recorded_acls = remark.starts_with(stored::RECORDED_ACLS)
        && !remark.ends_with(stored::UNKNOWN_AGE)
        && !has_stale_acls(mirror, stop, remark);
    let has_recorded_configs =
        remark.starts_with(stored::RECORDED_CONFIGS) && total_lost(&stop.ends).is_none();
    if is_about_share_groups(remark) {
        ProblemKind::ShareGroupsNotSynced
    } else if stop.kind == StopKind::FailOver && (has_recorded_acls || has_recorded_configs) {
        ProblemKind::StopNote
    } else {
        ProblemKind::StopRemark
    }
}

/// Returns true if the recorded ACLs were already old at the last contact with the source.
fn has_stale_acls(mirror: &MirrorTopic, stop: &Stop, remark: &str) -> bool {
    let Some(age_s) = remark.split(' ').find_map(|word| word.parse::<u32>().ok()) else { return false };
    let read_at_ms = stop.requested_at_ms - i64::from(age_s) * 1_000;
    let last_seen_ms =
        mirror.partitions.iter().filter_map(|partition| Some(partition.last_seen?.at_ms)).max();
    let contact_ms = match last_seen_ms {
        Some(at_ms) if total_lost(&stop.ends).is_none() => at_ms,
        _ => stop.requested_at_ms,
    };
    contact_ms - read_at_ms >= ACLS_STALE_FROM_MS
}
