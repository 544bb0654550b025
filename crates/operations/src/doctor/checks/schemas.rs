//! Checks a link's schema registries, and explains the conflicts between them.

use api_model::Finding;
use api_model::text::counted;
use assessment::schema_rows;
use catalog::schemas::{SchemaConflict, SchemaPhase};
use codes::doctor::{Check, Diagnosis};
use settings::link_keys::{SCHEMA_SUBJECT_FILTERS, SCHEMA_SYNC_ENABLE};

use crate::doctor::facts::{LinkFacts, Scope};
use crate::registries::RegistryProbe;

pub fn registries(scope: &Scope<'_>, facts: &LinkFacts) -> Vec<Finding> {
    let link = scope.link;
    let phase = scope.link.schemas.phase;
    let problem = |is_needed: bool, why: &String| {
        let diagnosis =
            if is_needed { Diagnosis::NeededRegistryUnusable } else { Diagnosis::FormerRegistryUnusable };
        diagnosis.finding(why).with_commands([scope.link_command("task list", "")])
    };
    let RegistryProbe { source, destination } = match &facts.registries {
        None => return Vec::new(),
        Some(Err(why)) => return vec![problem(true, why)],
        Some(Ok(probe)) => probe,
    };
    let is_released = matches!(phase, SchemaPhase::Released { .. });
    let selects_nothing = link.schemas.report.as_ref().is_some_and(|report| report.subjects == 0)
        && SCHEMA_SUBJECT_FILTERS.configured(&link.configs).is_some();
    let source = match source {
        Err(why) => problem(!phase.has_ended(), why),
        Ok(1..) if selects_nothing => Diagnosis::NoSubjectSelected
            .finding(format!("{SCHEMA_SUBJECT_FILTERS} selects no subject of the source"))
            .with_commands([scope.link_command("configuration list", "")]),
        Ok(subjects) => {
            Check::Schemas.passed(format!("the source's registry has {}", counted(*subjects, "subject")))
        }
    };
    let destination = match destination {
        Err(why) => problem(!is_released, why),
        Ok(true) if is_released => Diagnosis::ReleasedRegistryImports
            .finding("the destination's registry is in the mode IMPORT, although this link has released it"),
        Ok(true) => Check::Schemas.passed("the destination's registry is in the mode IMPORT"),
        Ok(false) if phase.has_ended() => {
            Check::Schemas.passed("the destination's registry is not in the mode IMPORT")
        }
        Ok(false) if phase == SchemaPhase::Importing && link.releases_subjects_by_topic() => Check::Schemas
            .passed("the destination's registry responds, and its context is not in the mode IMPORT"),
        Ok(false) if phase == SchemaPhase::Importing => Diagnosis::RegistryLeftImport.finding(
            "the destination's registry has left the mode IMPORT, so its clients can take ids of the source",
        ),
        Ok(false) => Check::Schemas
            .not_checked("the destination's registry responds, but has not accepted the mode IMPORT yet"),
    };
    let restart = (link.syncs_schemas() && is_released && scope.running().next().is_some()).then(|| {
        let diagnosis = match link.releases_subjects_by_topic() {
            true => Diagnosis::SubjectsReleasedEarly,
            false => Diagnosis::ContextReleasedEarly,
        };
        diagnosis
            .finding("the sync has released the destination's registry, and imports nothing more")
            .with_commands(["false", "true"].map(|value| scope.set_command(SCHEMA_SYNC_ENABLE.name, value)))
    });
    [source, destination].into_iter().chain(restart).collect()
}

pub fn conflicts(scope: &Scope<'_>) -> Vec<Finding> {
    if !scope.link.syncs_schemas() {
        return Vec::new();
    }
    let report = scope.link.schemas.report.iter();
    report.flat_map(|report| &report.conflicts).map(conflict).collect()
}

fn conflict(conflict: &SchemaConflict) -> Finding {
    Diagnosis::SchemaConflict { kind: conflict.kind }.finding(schema_rows::conflict(conflict).to_string())
}
