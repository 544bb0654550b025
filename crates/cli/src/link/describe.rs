//! The text of `lockstep link describe`. It leaves out the lines that would repeat another.

use api_model::states::{ConfigSource, LinkError};
use api_model::{LinkConfigRow, LinkRow};
use settings::filter_summary;
use settings::link_keys::{ACL_SYNC_ENABLE, AUTO_CREATE_ENABLE, OFFSET_SYNC_ENABLE, SCHEMA_SYNC_ENABLE};
use settings::validate::SOURCE_CLUSTER;

use super::{copy_progress, health_counts, operation, source};
use crate::output::{self, or_dash};
use crate::protection;

pub fn text(row: &LinkRow, configs: &[LinkConfigRow]) -> String {
    let destination = &row.destination_cluster;
    let mut fields = protection::fields_with_checklist(&row.protection);
    fields.extend(copy_progress::field(row));
    fields.extend([
        ("Name", row.link_name.clone()),
        ("Link id", row.cluster_link_id.clone()),
        ("Source", format!("{} (Kafka cluster id {})", source(row), row.source_cluster_id)),
        ("Destination", format!("{destination} (Kafka cluster id {})", row.destination_cluster_id)),
        ("State", row.link_state.to_string()),
        ("Health", output::health(&row.health, row.health_reason.as_ref())),
    ]);
    if row.link_error != LinkError::NoError || row.link_error_message.is_some() {
        let message = row.link_error_message.as_deref().unwrap_or_default();
        fields.push(("Error", format!("{} {message}", row.link_error)));
    }
    let counts =
        Vec::from_iter(row.category_counts.iter().map(|c| format!("{} {}", c.count, c.state_category)));
    fields.push(("Mirror topics", or_dash((!counts.is_empty()).then(|| counts.join(", ")))));
    if row.health_counts.iter().any(|count| count.health != row.health) {
        fields.push(("Topic health", health_counts(row)));
    }
    fields.extend(row.manager.clone().map(|node| ("Manager", node)));
    fields.extend(operation::fields(row.operation.as_ref(), row.auto_create_ended));
    fields.extend(row.last_switch.as_ref().map(|event| {
        let message = event.cause_message.as_deref().unwrap_or_default();
        ("Last switch", format!("{}: {message}", output::time(event.time_ms)))
    }));
    fields.extend(row.rescue_state.as_ref().map(|state| ("Rescue", state.to_string())));
    fields.extend(row.deletion_delay_ms.map(|delay_ms| match u64::try_from(delay_ms) {
        Ok(delay_ms @ 1..) => (
            "Deletions",
            format!("delayed by {}", humantime::format_duration(std::time::Duration::from_millis(delay_ms))),
        ),
        _ => ("Deletions", "not delayed".to_owned()),
    }));
    for LinkConfigRow { name, value, .. } in configs.iter().filter(|config| is_shown(row, config)) {
        let line = match filter_summary::of(name, value) {
            Some(summary) => format!("{name}: {summary}"),
            None => format!("{name}={value}"),
        };
        fields.push(("Config", line));
    }
    fields.push((
        "All configs",
        format!("lockstep link configuration list {} --cluster {destination}", row.link_name),
    ));
    output::fields(&fields)
}

fn is_shown(row: &LinkRow, config: &LinkConfigRow) -> bool {
    let switches =
        [AUTO_CREATE_ENABLE.name, OFFSET_SYNC_ENABLE.name, ACL_SYNC_ENABLE.name, SCHEMA_SYNC_ENABLE.name];
    let has_checklist = protection::checklist(&row.protection).is_some();
    let is_in_checklist = has_checklist && switches.contains(&config.name.as_str());
    config.source != ConfigSource::DefaultConfig && config.name != SOURCE_CLUSTER && !is_in_checklist
}
