//! The state of a link's schema sync.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::open_enum::open_enums;

open_enums! {
    /// The destination's registry accepts new schemas again once the sync is RELEASED.
    SchemaSyncState {
        Starting = "STARTING",
        Importing = "IMPORTING",
        Refused = "REFUSED",
        Releasing = "RELEASING",
        Released = "RELEASED",
    }
    /// The kinds are in the order of their severity.
    SchemaConflictKind {
        IdTaken = "ID_TAKEN",
        NotImported = "NOT_IMPORTED",
        OnlyAtSource = "ONLY_AT_SOURCE",
        Altered = "ALTERED",
        VersionTaken = "VERSION_TAKEN",
        Setting = "SETTING",
    }
}

/// The state of a schema sync, with the result of its last recorded pass.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SchemaSyncRow {
    pub state: SchemaSyncState,
    /// Null before the first pass has ended.
    #[schema(required = true)]
    pub subjects: Option<u64>,
    /// The source's versions that the destination has under the same subject, version and id. Null before the first
    /// pass has ended.
    #[schema(required = true)]
    pub versions: Option<u64>,
    pub conflict_count: u64,
    /// The most severe conflicts. A link names at most 50, and a single mirror topic names one.
    pub conflicts: Vec<SchemaConflictRow>,
    /// Sentences about what the sync leaves out.
    pub remarks: Vec<String>,
    /// The time since the pass began. An unchanged result is recorded only every 30 s.
    #[schema(required = true)]
    pub age_ms: Option<i64>,
    /// The destination gives out only ids above this one. With `schema.sync.release=link`, that holds once the sync is
    /// RELEASED.
    #[schema(required = true)]
    pub reserved_id: Option<i32>,
    /// True while the sync goes on, and the subjects of a stopped topic are not writable yet.
    pub is_releasing_subjects: bool,
    /// The reason why the last pass or the release failed.
    #[schema(required = true)]
    pub error: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SchemaConflictRow {
    pub kind: SchemaConflictKind,
    /// Empty for the settings of the whole context.
    pub subject: String,
    #[schema(required = true)]
    pub version: Option<i32>,
    #[schema(required = true)]
    pub id: Option<i32>,
    /// A sentence that says what differs.
    pub detail: String,
}

impl std::fmt::Display for SchemaConflictRow {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut place = match self.subject.as_str() {
            "" => "the context".to_owned(),
            subject => format!("subject '{subject}'"),
        };
        place.extend(self.version.map(|version| format!(", version {version}")));
        place.extend(self.id.map(|id| format!(", id {id}")));
        write!(f, "{} in {place}: {}", self.kind, self.detail)
    }
}
