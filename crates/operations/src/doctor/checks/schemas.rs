//! Checks a link's schema registries, and explains the conflicts between them.

use api_model::Finding;
use api_model::Severity::{self, Error, NotChecked, Warning};
use assessment::schema_rows;
use catalog::schemas::{ConflictKind, SchemaConflict, SchemaPhase};
use codes::problems::kind_of_conflict;
use settings::link_keys::{SCHEMA_SUBJECT_FILTERS, SCHEMA_SYNC_ENABLE};

use super::count;
use super::problems::rated;
use crate::doctor::facts::{LinkFacts, Scope};
use crate::registries::RegistryProbe;

const SCHEMAS: &str = "schemas";

pub fn registries(scope: &Scope<'_>, facts: &LinkFacts) -> Vec<Finding> {
    let link = scope.link;
    let phase = scope.link.schemas.phase;
    let problem = |is_needed: bool, why: &String| {
        let advice = "Check the registry, and its address and credentials in the cluster's configs.";
        if is_needed { Error } else { Warning }
            .of(SCHEMAS, why)
            .fix(advice, [scope.link_command("task list", "")])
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
        Ok(1..) if selects_nothing => Warning
            .of(SCHEMAS, format!("{SCHEMA_SUBJECT_FILTERS} selects no subject of the source"))
            .fix("Correct the filters.", [scope.link_command("configuration list", "")]),
        Ok(subjects) => {
            Severity::Ok.of(SCHEMAS, format!("the source's registry has {}", count(*subjects, "subject")))
        }
    };
    let destination = match destination {
        Err(why) => problem(!is_released, why),
        Ok(true) if is_released => Warning
            .of(SCHEMAS, "the destination's registry is in the mode IMPORT, although this link has released it")
            .fix("Unless another link imports into it, set its mode to READWRITE.", []),
        Ok(true) => Severity::Ok.of(SCHEMAS, "the destination's registry is in the mode IMPORT"),
        Ok(false) if phase.has_ended() => Severity::Ok.of(SCHEMAS, "the destination's registry is not in the mode IMPORT"),
        Ok(false) if phase == SchemaPhase::Importing && link.releases_subjects_by_topic() => {
            Severity::Ok.of(SCHEMAS, "the destination's registry responds, and its context is not in the mode IMPORT")
        }
        Ok(false) if phase == SchemaPhase::Importing => Error
            .of(SCHEMAS, "the destination's registry has left the mode IMPORT, so its clients can take ids of the source")
            .fix("Stop whatever changes the mode, and set it to IMPORT with force=true.", []),
        Ok(false) => NotChecked.of(SCHEMAS, "the destination's registry responds, but has not accepted the mode IMPORT yet"),
    };
    let restart = (link.syncs_schemas() && is_released && scope.running().next().is_some()).then(|| {
        Error.of(SCHEMAS, "the sync has released the destination's registry, and imports nothing more").fix(
            match link.releases_subjects_by_topic() {
                true => "Start the sync again.",
                false => "Set the destination's context to the mode IMPORT with force=true, and start the sync again.",
            },
            ["false", "true"].map(|value| scope.set_command(SCHEMA_SYNC_ENABLE.name, value)),
        )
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
    let advice = match conflict.kind {
        ConflictKind::IdTaken => {
            "Records with this id decode wrongly at the destination. Sync into an empty context, or delete the \
             destination's schema permanently if no record uses it."
        }
        ConflictKind::NotImported => {
            "Records with this id do not decode at the destination. Remove the cause, and the sync tries again."
        }
        ConflictKind::OnlyAtSource => {
            "Stop the clients of the source's registry. If a mirrored record uses this id, import the schema with its id \
             at the destination."
        }
        ConflictKind::Altered => {
            "The id is kept. Check the clients that rely on the GUID, the metadata or the rules."
        }
        ConflictKind::VersionTaken => {
            "The id is kept, so records decode. Remove the named cause before the producers of this subject move."
        }
        ConflictKind::Setting => {
            "Records decode. Make the same change at the destination before producers move."
        }
    };
    rated(kind_of_conflict(conflict.kind), SCHEMAS, schema_rows::conflict(conflict).to_string())
        .fix(advice, [])
}
