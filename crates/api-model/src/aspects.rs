//! The six aspects of a link, each with the evidence for it.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// What the nodes have checked. A link is PROTECTED only if no aspect is UNKNOWN.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Aspects {
    pub topics: Aspect,
    pub records: Aspect,
    pub offsets: Aspect,
    pub access: Aspect,
    pub configs: Aspect,
    pub schemas: Aspect,
}

impl Aspects {
    pub fn named(&self) -> [(&'static str, &Aspect); 6] {
        [
            ("topics", &self.topics),
            ("records", &self.records),
            ("offsets", &self.offsets),
            ("access", &self.access),
            ("configs", &self.configs),
            ("schemas", &self.schemas),
        ]
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Aspect {
    pub state: AspectState,
    /// The age of the oldest reading, including those of upstream links. Present if the state is CHECKED.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub age_ms: Option<i64>,
    /// Present if the state is OFF or UNKNOWN.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum AspectState {
    /// The nodes have read it recently. The risks say what they have found.
    Checked,
    /// The link's configs leave it out.
    Off,
    #[serde(other)]
    Unknown,
}
