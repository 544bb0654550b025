//! Formats the output of `lockstep mirror list` and `lockstep mirror describe`.

use std::time::Duration;

use api_model::states::{GapFillMethod, Health, MirrorTopicError};
use api_model::{FilledOffsets, LagRow, MirrorRow, ProblemKind, Protection};

use super::{Scope, link, watch};
use crate::client::{ALL, Client, LinkName};
use crate::failure::Failure;
use crate::hints::{SETUP_FAILED_HINT, recovery_hint, with_names};
use crate::output::{self, or_dash, or_unknown};
use crate::{Remote, protection, terminal, times};

pub fn list(
    remote: &Remote,
    client: &Client,
    link: Option<&str>,
    status: Option<&str>,
    scope: &Scope,
    interval: Option<Duration>,
) -> Result<(), Failure> {
    let link = match link {
        Some(name) => link::find(client, name, scope)?,
        None => LinkName::new(ALL, scope.cluster().unwrap_or(ALL)),
    };
    let list = || client.mirrors(&link, status);
    if let Some(interval) = interval {
        return watch::run(list, remote.output, interval);
    }
    let rows = list()?;
    output::show(remote.output, &rows.json, || table(&rows))
}

pub fn table(rows: &[MirrorRow]) -> String {
    let mut header = vec![
        "MIRROR TOPIC",
        "SOURCE TOPIC",
        "LINK",
        "CLUSTER",
        "STATUS",
        "PARTITIONS",
        "LAG",
        "ERROR",
        "HEALTH",
    ];
    let cells = rows.iter().map(|row| {
        let error = Some(&row.mirror_topic_error).filter(|error| **error != MirrorTopicError::NoError);
        vec![
            row.mirror_topic_name.clone(),
            row.source_topic_name.clone(),
            row.link_name.clone(),
            row.destination_cluster.clone(),
            row.mirror_status.to_string(),
            // Scripts split a piped list at spaces.
            if terminal::stdout_size().is_some() {
                super::layout::partitions(row)
            } else {
                row.num_partitions.to_string()
            },
            or_unknown(total_lag(&row.mirror_lags)),
            or_dash(error),
            output::health(&row.health, row.health_reason.as_ref()),
        ]
    });
    let mut cells: Vec<Vec<String>> = cells.collect();
    // A terminal has no room for a column that only repeats the first one.
    if terminal::stdout_size().is_some() && cells.iter().all(|row| row[0] == row[1]) {
        header.remove(1);
        for row in &mut cells {
            row.remove(1);
        }
    }
    protection::table(header, cells, rows.iter().map(|row| &row.protection))
}

/// Returns the total lag of all partitions, or `None` if any partition's lag is unknown.
pub fn total_lag(rows: &[LagRow]) -> Option<i64> {
    rows.iter().map(|row| row.lag).sum()
}

/// Returns the mirror's assessment, without the advice to run the command that shows it.
fn own_protection(row: &MirrorRow) -> Protection {
    let command = format!("'lockstep mirror describe {} --link {}'", row.mirror_topic_name, row.link_name);
    let mut assessed = row.protection.clone();
    for risk in &mut assessed.risks {
        risk.fix = if risk.code == ProblemKind::MirrorFailed.code() {
            "The details are below.".to_owned()
        } else {
            risk.fix.replace(&command, "The text below")
        };
    }
    assessed
}

pub fn describe(row: &MirrorRow) -> String {
    let mut fields = vec![
        ("Mirror topic", format!("{} on {}", row.mirror_topic_name, row.destination_cluster)),
        ("Source topic", row.source_topic_name.clone()),
        ("Link", row.link_name.clone()),
        ("Status", row.mirror_status.to_string()),
        ("Since", times::with_age(&output::time(row.state_time_ms))),
        ("Health", output::health(&row.health, row.health_reason.as_ref())),
        ("Lag", or_unknown(total_lag(&row.mirror_lags))),
    ];
    if row.mirror_topic_error != MirrorTopicError::NoError {
        let message = row.mirror_topic_error_message.clone().unwrap_or_default();
        fields.push(("Error", format!("{}: {message}", row.mirror_topic_error)));
        let hint =
            if row.set_up_failed { Some(SETUP_FAILED_HINT) } else { recovery_hint(&row.mirror_topic_error) };
        fields.extend(hint.map(|way| ("Next step", with_names(way, &row.mirror_topic_name, &row.link_name))));
    }
    fields.extend(row.waiting_for.clone().map(|reason| ("Waiting for", reason)));
    fields.extend(
        row.reversed_mirror
            .as_ref()
            .map(|_| ("After the stop", "the source topic becomes a mirror of this topic".to_owned())),
    );
    fields.extend(row.stop_result.as_ref().map(|result| ("Result", super::stop::stop_summary(row, result))));
    if row.mirror_layout.is_some() {
        fields.push(("Partitions", super::layout::partitions(row)));
        fields.push(("Replicas", super::layout::replicas(row.mirror_layout, row.source_layout, "unknown")));
    }
    fields.extend(row.configs_left_out.iter().flatten().map(|config| config.line()));
    let overrides = row.config_overrides.iter();
    fields.extend(overrides.map(|config| ("Config override", format!("{}={}", config.name, config.value))));
    fields.extend(row.weaker_guarantees.iter().map(|weaker| ("Weaker guarantee", weaker.clone())));
    fields.extend(super::fillers::prefix(row));
    fields.push(("Gaps", gaps(row)));
    fields.extend(row.first_copy.iter().map(|text| ("First copy", text.clone())));
    fields.extend(super::fillers::lines("Uncleaned fillers", &row.uncleaned_fillers));
    fields.extend(super::fillers::lines("Follower fillers", &row.follower_fillers));
    fields.extend(row.timestamp_lookups.clone().map(|warning| ("Timestamp lookups", warning)));
    fields.extend(row.lost_to_retention.clone().map(|lost| ("Lost", lost)));
    fields.extend(super::omissions::deleted_early(&row.deleted_early));
    fields.extend(super::omissions::keyless_records(&row.keyless_records_skipped));
    fields.extend(row.missed_deletions.clone().map(|missed| ("Deletions", missed)));
    if row.source_without_topic_id {
        let text = "none at the source; Lockstep detects a recreated source topic by its log end offset, leader \
             epoch and last batch";
        fields.push(("Topic id", text.to_owned()));
    }
    let cells = row.mirror_lags.iter().map(|lag| {
        vec![
            lag.partition.to_string(),
            lag.state.to_string(),
            or_unknown(lag.source_end_offset),
            or_unknown(lag.mirror_end_offset),
            or_unknown(lag.lag),
            lag.guarded.map_or("unknown", |guarded| if guarded { "yes" } else { "no" }).to_owned(),
            or_dash(lag.node.as_ref()),
            partition_details(lag),
        ]
    });
    let header = ["PARTITION", "STATE", "SOURCE END", "MIRROR END", "LAG", "GUARDED", "NODE", "DETAILS"];
    fields.splice(0..0, protection::fields(&own_protection(row)));
    format!("{}\n\n{}", output::fields(&fields), output::table(&header, cells))
}

/// Describes how the mirror fills offsets that have no record, and how many it has filled.
fn gaps(row: &MirrorRow) -> String {
    let method = match &row.gap_fill {
        GapFillMethod::Control => "filled with control batches, which consumers do not see",
        GapFillMethod::Record => "filled with empty records",
        GapFillMethod::Cleaner => "filled with tombstones, which the destination's log cleaner removes",
        GapFillMethod::FirstCopy => {
            "filled with control batches, or with temporary tombstones in a long first copy"
        }
        GapFillMethod::Fail => "not filled; a gap fails the mirror",
        GapFillMethod::Unknown(name) => name,
    };
    let Some(FilledOffsets { control, record, .. }) = row.gap_offsets_filled else {
        return method.to_owned();
    };
    let counted = [
        (control, "with control batches"),
        (record, if row.compacted_early { "with tombstones" } else { "with empty records" }),
    ];
    let counted: Vec<String> = counted
        .iter()
        .filter(|(count, _)| *count > 0)
        .map(|(count, what)| format!("{count} {what}"))
        .collect();
    match counted.is_empty() {
        true => method.to_owned(),
        false => format!("{method}; offsets filled since the nodes started: {}", counted.join(", ")),
    }
}

fn partition_details(lag: &LagRow) -> String {
    let error = lag.error.as_ref().map(|error| match &lag.error_message {
        Some(message) => format!("{error}: {message}"),
        None => error.clone(),
    });
    let retry = lag.retry_at.as_ref().map(|at| format!("next retry {}", times::when(at)));
    let filling = lag.fills_to.map(|to| format!("filling offsets up to {to}"));
    // Records are mirrored only after their transaction has ended.
    let stable = lag.source_last_stable_offset.filter(|stable| lag.source_end_offset > Some(*stable));
    let open = stable.map(|stable| {
        format!(
            "a source transaction is open since offset {stable} (if it hangs, run kafka-transactions.sh \
             find-hanging on the source and abort it)"
        )
    });
    // The health adds nothing to a row that already shows its error or its open transaction.
    let health = lag
        .health_reason
        .as_ref()
        .filter(|_| error.is_none() && (open.is_none() || lag.health != Health::Waiting));
    let health = health.map(|reason| output::health(&lag.health, Some(reason)));
    let parts: Vec<String> =
        error.into_iter().chain(health).chain(retry).chain(filling).chain(open).collect();
    or_dash(Some(parts.join(", ")).filter(|text| !text.is_empty()))
}
