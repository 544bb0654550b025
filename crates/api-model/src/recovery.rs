//! The recovery records of a cluster, and the plan that rebuilds a link from one.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct RecoveryRecords {
    pub records: Vec<RecoveryRecordRow>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct RecoveryRecordRow {
    pub link_id: String,
    /// The topic that holds the record.
    pub topic: String,
    /// True if this fleet runs the link.
    pub is_in_fleet: bool,
    /// The reason why the record cannot be used. The fields below are null if it is set.
    #[schema(required)]
    pub error: Option<String>,
    #[schema(required)]
    pub link_name: Option<String>,
    /// The source's registered name, or else its Kafka cluster id.
    #[schema(required)]
    pub source_cluster: Option<String>,
    #[schema(required)]
    pub mirrors: Option<usize>,
    /// The time of the record's last change according to its writer, in milliseconds since 1970.
    #[schema(required)]
    pub written_at_ms: Option<i64>,
    /// This number rises with each recovery of the link.
    #[schema(required)]
    pub generation: Option<u64>,
}

#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RecoverLink {
    /// The link's name or id.
    pub link: String,
    /// The `consent` of the plan that you have checked. Only a dry run needs none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub consent: Option<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct RecoveryPlan {
    pub record: RecoveryRecordRow,
    /// True if this fleet has the link, through this request or from before.
    pub recovered: bool,
    /// A digest of the record's addresses, configs, topics and ACLs.
    pub consent: String,
    /// The principals whose ACLs let them write the record now.
    pub writers: Vec<String>,
    /// A sentence about the writers that no ACL names.
    pub other_writers: String,
    /// The source's addresses, by config key.
    pub addresses: BTreeMap<String, String>,
    /// The link's settings.
    pub configs: BTreeMap<String, String>,
    /// The mirror topics by their status. The copies of deleted source topics are under `KEPT_COPY`.
    pub topics: BTreeMap<String, Vec<String>>,
    /// Each `key=value` that a failover may set on one of these topics.
    pub topic_configs: Vec<String>,
    /// The topics of each entry of `topic_configs` that does not apply to all topics.
    pub topics_by_config: BTreeMap<String, Vec<String>>,
    /// The ACLs that a failover may create, and that the destination is not known to have.
    pub acls: Vec<String>,
    /// The time for which the request waits until the former fleet can change nothing.
    pub wait_seconds: u64,
    pub warnings: Vec<String>,
    pub next_steps: Vec<String>,
}
