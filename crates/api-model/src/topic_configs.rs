//! Topic configs that a mirror topic does not get.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::states::LeftOutEffect;

/// A synced or held config that the destination refuses or ignores.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LeftOutConfig {
    pub name: String,
    /// The value that the mirror topic should have. Null means the brokers' default.
    #[schema(required = true)]
    pub wanted_value: Option<String>,
    /// The value that the mirror topic has instead. Null if the destination does not report the key.
    #[schema(required = true)]
    pub value: Option<String>,
    /// `SAME_VALUE`, `OTHER_VALUE`, `DELETES_RECORDS` (the mirror topic deletes records that its source keeps) or
    /// `NOT_EXACT` (an exact copy needs the wanted value).
    pub effect: LeftOutEffect,
    /// The key, both values, the cause and the next step.
    pub message: String,
}

impl LeftOutConfig {
    /// Returns true if the mirror topic loses records or exactness without this config.
    pub fn needs_attention(&self) -> bool {
        matches!(self.effect, LeftOutEffect::DeletesRecords | LeftOutEffect::NotExact)
    }

    /// Returns the label and the text of this config's line in the CLI.
    pub fn line(&self) -> (&'static str, String) {
        let deletes = self.effect == LeftOutEffect::DeletesRecords;
        (if deletes { "Retention too short" } else { "Config left out" }, self.message.clone())
    }
}
