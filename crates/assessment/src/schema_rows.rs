//! Shows the catalog's record of a link's schema sync.

use api_model::{SchemaConflictKind, SchemaConflictRow, SchemaSyncRow, SchemaSyncState};
use catalog::Link;
use catalog::schemas::{ConflictKind, SchemaConflict, SchemaPhase};

/// Returns `None` for a link that has never synced schemas. Each list has at most `listed_max` entries.
pub fn row(link: &Link, now_ms: i64, listed_max: usize) -> Option<SchemaSyncRow> {
    let sync = &link.schemas;
    let (state, reserved_id) = match sync.phase {
        SchemaPhase::Idle if !link.syncs_schemas() => return None,
        SchemaPhase::Idle | SchemaPhase::Fencing => (SchemaSyncState::Starting, None),
        SchemaPhase::Importing => (SchemaSyncState::Importing, link.reserved_schema_id()),
        SchemaPhase::Refused => (SchemaSyncState::Refused, None),
        SchemaPhase::Releasing { reserved_id } => (SchemaSyncState::Releasing, Some(reserved_id)),
        SchemaPhase::Released { reserved_id } => (SchemaSyncState::Released, reserved_id),
    };
    let error = sync.error.as_deref().map(str::to_owned);
    let row = SchemaSyncRow {
        state,
        reserved_id,
        is_releasing_subjects: link.is_releasing_subjects(),
        error,
        ..SchemaSyncRow::default()
    };
    let Some(report) = &sync.report else { return Some(row) };
    Some(SchemaSyncRow {
        subjects: Some(report.subjects),
        versions: Some(report.versions),
        conflict_count: report.conflict_count,
        conflicts: report.conflicts.iter().take(listed_max).map(conflict).collect(),
        remarks: report.remarks.iter().take(listed_max).cloned().collect(),
        age_ms: Some((now_ms - sync.report_ms).max(0)),
        ..row
    })
}

pub fn conflict(conflict: &SchemaConflict) -> SchemaConflictRow {
    let SchemaConflict { kind, subject, version, id, detail } = conflict.clone();
    let kind = match kind {
        ConflictKind::IdTaken => SchemaConflictKind::IdTaken,
        ConflictKind::NotImported => SchemaConflictKind::NotImported,
        ConflictKind::OnlyAtSource => SchemaConflictKind::OnlyAtSource,
        ConflictKind::Altered => SchemaConflictKind::Altered,
        ConflictKind::VersionTaken => SchemaConflictKind::VersionTaken,
        ConflictKind::Setting => SchemaConflictKind::Setting,
    };
    SchemaConflictRow { kind, subject, version, id, detail }
}
