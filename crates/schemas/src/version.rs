//! One version of a subject, and the comparisons that need no registry.

use catalog::schemas::{ConflictKind, SchemaConflict};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::KEPT_IDS_SUBJECT;
use crate::client::quote;
use crate::registry::split_context;

const AVRO: &str = "AVRO";

/// The names of subjects have no context.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Version {
    pub subject: String,
    pub version: i32,
    pub id: i32,
    pub schema: String,
    pub schema_type: Option<String>,
    pub references: Option<Vec<Reference>>,
    /// The references as the registry has returned them. They may name their own context, which changes the GUID.
    #[serde(skip)]
    pub written_references: Vec<Reference>,
    pub metadata: Option<Value>,
    pub rule_set: Option<Value>,
    pub guid: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Reference {
    pub name: String,
    pub subject: String,
    pub version: i32,
}

impl Version {
    pub fn format(&self) -> &str {
        self.schema_type.as_deref().unwrap_or(AVRO)
    }

    pub fn references(&self) -> &[Reference] {
        self.references.as_deref().unwrap_or_default()
    }

    /// Returns the body of a lookup in this context. An import adds the id and the version.
    pub fn content(&self, context: &str) -> Value {
        let mut references = self.references().to_vec();
        for (reference, written) in references.iter_mut().zip(&self.written_references) {
            if split_context(&written.subject) == (context, reference.subject.as_str()) {
                reference.subject.clone_from(&written.subject);
            }
        }
        let mut body =
            json!({ "schema": self.schema, "schemaType": self.format(), "references": references });
        for (name, value) in [("metadata", &self.metadata), ("ruleSet", &self.rule_set)] {
            if let Some(value) = value {
                body[name] = value.clone();
            }
        }
        body
    }

    /// Returns whether both versions decode records alike, or `None` if only a parser can tell.
    pub fn has_schema_of(&self, other: &Self) -> Option<bool> {
        if self.format() != other.format() || self.references() != other.references() {
            return Some(false);
        }
        let json = |version: &Self| serde_json::from_str::<Value>(&version.schema).ok();
        (self.schema == other.schema || json(self).is_some_and(|own| Some(own) == json(other)))
            .then_some(true)
    }

    /// Returns the conflict for a copy that has this schema, but has lost or changed what belongs to it.
    pub fn alteration(&self, copy: &Self) -> Option<SchemaConflict> {
        let detail = if self.rule_set != copy.rule_set {
            "the destination has not kept its rule set, so clients do not apply its rules"
        } else if self.metadata != copy.metadata {
            "the destination has not kept its metadata"
        } else if self.guid.is_some() && copy.guid.is_some() && self.guid != copy.guid {
            "its GUID differs at the destination, so records that name it in a header do not decode"
        } else {
            return None;
        };
        Some(self.conflict(ConflictKind::Altered, detail))
    }

    /// Returns this schema as the subject of the kept ids holds it.
    pub fn as_kept(&self) -> Self {
        Self { subject: KEPT_IDS_SUBJECT.into(), version: self.id, ..self.clone() }
    }

    pub fn with_references_of(&self, other: &Self) -> Self {
        Self {
            references: other.references.clone(),
            written_references: other.written_references.clone(),
            ..self.clone()
        }
    }

    pub fn conflict(&self, kind: ConflictKind, detail: impl Into<String>) -> SchemaConflict {
        let (version, id) = (Some(self.version), Some(self.id));
        SchemaConflict { kind, subject: quote(&self.subject), version, id, detail: detail.into() }
    }
}

/// Returns true if the destination has the version under its subject, number and id despite this result.
pub fn is_in_place(conflict: Option<&SchemaConflict>) -> bool {
    conflict.is_none_or(|conflict| conflict.kind == ConflictKind::Altered)
}

/// Returns true if the version's records decode at the destination despite this result.
pub fn has_id(conflict: Option<&SchemaConflict>) -> bool {
    conflict.is_none_or(|conflict| conflict.kind >= ConflictKind::Altered)
}
