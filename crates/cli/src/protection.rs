//! Formats a node's assessment of a link, a mirror topic or a stop. A node of an older version sends none.

use api_model::{LinkRow, Protection, Risk, RiskSeverity, SchemaSyncState};

use super::output::{self, counted, or_unknown};
use super::terminal;

fn level(protection: Option<&Protection>) -> String {
    or_unknown(protection.map(|protection| protection.level.name()))
}

/// Returns a table that has each row's level after its name. In a pipe, the table keeps the columns that scripts
/// count on.
pub fn table<'a>(
    mut header: Vec<&str>,
    mut rows: Vec<Vec<String>>,
    assessments: impl Iterator<Item = Option<&'a Protection>>,
) -> String {
    let levels = assessments.map(level);
    if terminal::stdout_size().is_some() {
        header.insert(1, "PROTECTION");
        rows.iter_mut().zip(levels).for_each(|(row, level)| row.insert(1, level));
    }
    output::table(&header, rows)
}

pub fn headline(protection: &Protection) -> String {
    format!("{}: {}", protection.level.name(), protection.summary)
}

fn risk_field(risk: &Risk) -> (&'static str, String) {
    let label = if risk.severity == RiskSeverity::Notice { "Note" } else { "Risk" };
    (label, format!("{}. {}", risk.message, risk.fix))
}

fn cut_field(protection: Option<&Protection>) -> Option<(&'static str, String)> {
    Some(("Failover", protection?.cut.as_ref()?.verdict()))
}

fn schemas_field(protection: Option<&Protection>) -> Option<(&'static str, String)> {
    let sync = protection?.schemas.as_ref()?;
    let mut text = sync.state.to_string();
    if let Some((versions, subjects)) = sync.versions.zip(sync.subjects) {
        let (versions, subjects) = (counted(versions, "version"), counted(subjects, "subject"));
        text.push_str(&format!(": {versions} of {subjects}, {}", counted(sync.conflict_count, "conflict")));
    }
    let reserved = sync.reserved_id.filter(|_| sync.state == SchemaSyncState::Released);
    text.extend(reserved.map(|id| format!("; new schemas get ids above {id}")));
    text.extend(sync.remarks.iter().map(|remark| format!("; {remark}")));
    Some(("Schemas", text))
}

/// Returns the level with the loss, and then each risk with its fix.
pub fn fields(protection: Option<&Protection>) -> Vec<(&'static str, String)> {
    let risks = protection.iter().flat_map(|protection| &protection.risks).map(risk_field);
    [("Protection", or_unknown(protection.map(headline)))]
        .into_iter()
        .chain(cut_field(protection))
        .chain(schemas_field(protection))
        .chain(risks)
        .collect()
}

/// Prints an assessment before a person confirms a stop.
pub fn print(protection: Option<&Protection>) {
    output::print_message(&output::fields(&fields(protection)));
}

/// Returns each link's level and loss, with the risks that lower the level.
pub fn of_links(links: &[LinkRow]) -> String {
    let lines = links.iter().flat_map(|link| {
        let protection = link.protection.as_ref();
        let state = or_unknown(protection.map(headline));
        let first =
            ("Protection", format!("link '{}' to '{}' is {state}", link.link_name, link.destination_cluster));
        let risks = protection.into_iter().flat_map(|protection| &protection.risks);
        [first]
            .into_iter()
            .chain(cut_field(protection))
            .chain(schemas_field(protection))
            .chain(risks.filter(|risk| risk.severity > RiskSeverity::Notice).map(risk_field))
    });
    output::fields(&lines.collect::<Vec<_>>())
}
