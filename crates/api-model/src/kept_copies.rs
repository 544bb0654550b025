//! The replacement of the copies whose source topics were deleted and created again.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ReplaceCopies {
    /// Limits the request to these copies, such as those that a dry run has listed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mirror_topic_names: Option<Vec<String>>,
}

#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct ReplacedCopies {
    /// The copies whose names the mirrors of recreated topics need.
    pub copies: Vec<ReplacedCopy>,
    /// The names in the request that have no mirror yet, or one that is not set up.
    pub unmirrored: Vec<String>,
    /// Names the groups whose committed offsets Kafka deletes with the copies that were not given up before.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct ReplacedCopy {
    pub mirror_topic_name: String,
    /// The time at which the source confirmed the deletion, in milliseconds since 1970.
    pub deleted_at_ms: i64,
    /// The reason why Lockstep does not delete this copy, or null if it does.
    #[schema(required)]
    pub kept_because: Option<String>,
}
