//! How mirror topics are shown: `lockstep mirror list` and `describe`.

use super::{Scope, link};
use crate::api::types::{FilledOffsets, LagRow, MirrorRow};
use crate::cli::Remote;
use crate::cli::client::{Client, escaped, typed_all};
use crate::cli::failure::Failure;
use crate::cli::output::{self, known, or_dash};
use crate::cli::way_on::{AFTER_SET_UP, way_on};

pub fn list(
    remote: &Remote,
    client: &Client,
    link: Option<&str>,
    status: Option<&str>,
    scope: &Scope,
) -> Result<(), Failure> {
    let path = match link {
        Some(name) => link::find(client, name, scope)?,
        None => {
            format!("/kafka/v3/clusters/{}/links/-", escaped(scope.cluster().unwrap_or("-")))
        }
    };
    let filter = status.map(|status| format!("?mirror_status={}", escaped(status)));
    let found = client.list(&format!("{path}/mirrors{}", filter.unwrap_or_default()))?;
    let rows: Vec<MirrorRow> = typed_all(&found)?;
    output::show(remote.output, &found.into(), || {
        let cells = rows.iter().map(|row| {
            let error = Some(&row.mirror_topic_error).filter(|error| *error != "NO_ERROR");
            vec![
                row.mirror_topic_name.clone(),
                row.source_topic_name.clone(),
                row.link_name.clone(),
                row.destination_cluster.clone(),
                row.mirror_status.clone(),
                row.num_partitions.to_string(),
                known(total_lag(&row.mirror_lags)),
                or_dash(error),
                output::health(row.health.as_ref(), row.health_reason.as_ref()),
            ]
        });
        let head = [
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
        output::table(&head, cells)
    })
}

/// Unknown as soon as one partition's is.
pub fn total_lag(rows: &[LagRow]) -> Option<i64> {
    rows.iter().map(|row| row.lag).sum()
}

/// What it was when the source answered last, and since when that isn't known any more.
pub fn last_known_lag(rows: &[LagRow]) -> Option<(i64, &str)> {
    let lag = rows.iter().map(|row| row.last_known_lag).sum::<Option<i64>>()?;
    Some((lag, rows.iter().filter_map(|row| row.last_known_at.as_deref()).min()?))
}

pub fn describe(row: &MirrorRow) -> String {
    let mut fields = vec![
        ("Mirror topic", format!("{} on {}", row.mirror_topic_name, row.destination_cluster)),
        ("Source topic", row.source_topic_name.clone()),
        ("Link", row.link_name.clone()),
        ("Status", row.mirror_status.clone()),
        ("Since", output::time(row.state_time_ms)),
        ("Health", output::health(row.health.as_ref(), row.health_reason.as_ref())),
        ("Lag", known(total_lag(&row.mirror_lags))),
    ];
    if row.mirror_topic_error != "NO_ERROR" {
        let message = row.mirror_topic_error_message.clone().unwrap_or_default();
        fields.push(("Error", format!("{}: {message}", row.mirror_topic_error)));
        let way = if row.set_up_failed { Some(AFTER_SET_UP) } else { way_on(&row.mirror_topic_error) };
        fields.extend(way.map(|way| ("Way on", way.to_owned())));
    }
    fields.extend(row.waiting_for.clone().map(|reason| ("Waits for", reason)));
    fields.extend(row.reversed_mirror.as_ref().map(|_| ("Then", "its source becomes its mirror".to_owned())));
    fields.extend(row.stop_result.as_ref().map(|_| ("Result", super::stop::fate(row))));
    fields.extend(row.configs_left_out.iter().flatten().map(|config| config.line()));
    let overrides = row.config_overrides.iter();
    fields
        .extend(overrides.map(|config| ("Set for this mirror", format!("{}={}", config.name, config.value))));
    fields.push(("Gaps", gaps(row)));
    fields.extend(row.timestamp_lookups.clone().map(|differ| ("Look-ups by time", differ)));
    fields.extend(row.lost_to_retention.clone().map(|lost| ("Lost", lost)));
    fields.extend(super::omissions::deleted_early(&row.deleted_early));
    fields.extend(super::omissions::keyless_records(&row.keyless_records_skipped));
    fields.extend(row.missed_deletions.clone().map(|missed| ("Deletions", missed)));
    if row.source_without_topic_id {
        let told = "none at the source: a topic that is made anew there is told by its log end, leader epoch and last batch";
        fields.push(("Topic id", told.to_owned()));
    }
    let cells = row.mirror_lags.iter().map(|lag| {
        vec![
            lag.partition.to_string(),
            lag.state.clone(),
            known(lag.source_end_offset),
            known(lag.mirror_end_offset),
            known(lag.lag),
            lag.guarded.map_or("unknown", |guarded| if guarded { "yes" } else { "no" }).to_owned(),
            or_dash(lag.node.as_ref()),
            trouble(lag),
        ]
    });
    let head = ["PARTITION", "STATE", "SOURCE END", "MIRROR END", "LAG", "GUARDED", "NODE", "ERROR, RETRY"];
    format!("{}\n\n{}", output::fields(&fields), output::table(&head, cells))
}

/// How offsets without a record are kept, and how many were.
fn gaps(row: &MirrorRow) -> String {
    let means = match row.gap_fill.as_str() {
        "control" => "filled with control batches, which no consumer sees",
        "record" => "filled with empty records",
        "fail" => "stop the mirror",
        other => other,
    };
    let Some(FilledOffsets { prefix, control, record }) = row.gap_offsets_filled else {
        return means.to_owned();
    };
    let counted =
        [(prefix, "before the first record"), (control, "by control batches"), (record, "by empty records")];
    let counted: Vec<String> = counted
        .iter()
        .filter(|(count, _)| *count > 0)
        .map(|(count, what)| format!("{count} {what}"))
        .collect();
    match counted.is_empty() {
        true => means.to_owned(),
        false => format!("{means}; offsets filled since its nodes started: {}", counted.join(", ")),
    }
}

fn trouble(lag: &LagRow) -> String {
    let error = lag.error.as_ref().map(|error| match &lag.error_message {
        Some(message) => format!("{error}: {message}"),
        None => error.clone(),
    });
    let retry = lag.retry_at.as_ref().map(|at| format!("again at {at}"));
    let filling = lag.fills_to.map(|to| format!("filling offsets up to {to}"));
    // Records are mirrored when their transaction has ended.
    let stable = lag.source_last_stable_offset.filter(|stable| lag.source_end_offset > Some(*stable));
    let open = stable.map(|stable| {
        format!(
            "a transaction is open at the source from offset {stable} on (one that hangs: kafka-transactions.sh find-hanging \
             there, then abort)"
        )
    });
    // The health adds nothing to a row that already shows its error or its open transaction.
    let health = lag
        .health_reason
        .as_ref()
        .filter(|_| error.is_none() && (open.is_none() || lag.health.as_deref() != Some("WAITING")));
    let health = health.map(|reason| output::health(lag.health.as_ref(), Some(reason)));
    let parts: Vec<String> =
        error.into_iter().chain(health).chain(retry).chain(filling).chain(open).collect();
    or_dash(Some(parts.join(", ")).filter(|text| !text.is_empty()))
}
