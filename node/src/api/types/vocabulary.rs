//! The words that a text field of a response can hold, as enumerations for the OpenAPI description.
//!
//! The fields themselves are strings, so that the CLI can read the responses of a newer node.

use catalog::MirrorError;
use utoipa::openapi::RefOr;
use utoipa::openapi::schema::{ObjectBuilder, Schema, Type};
use utoipa::{PartialSchema, ToSchema};

use crate::api::routes::mirrors::STATUSES;
use crate::status::health;

/// Declares types that have no values and exist only for their schemas.
macro_rules! vocabularies {
    ($($name:ident = $words:expr;)*) => {$(
        pub enum $name {}

        impl PartialSchema for $name {
            fn schema() -> RefOr<Schema> {
                let words = ObjectBuilder::new().schema_type(Type::String).enum_values(Some($words));
                RefOr::T(Schema::Object(words.build()))
            }
        }

        impl ToSchema for $name {}
    )*};
}

vocabularies! {
    ClusterState = ["ACTIVE", "UNAVAILABLE", "FAILED", "UNKNOWN"];
    CapabilityState = ["OFFERED", "CONFIRMED", "MISSING"];

    LinkState = ["ACTIVE", "PAUSED", "UNAVAILABLE", "FAILED", "UNKNOWN"];
    LinkError = [
        "NO_ERROR", "AUTHENTICATION_ERROR", "UNRESOLVABLE_BOOTSTRAP_ERROR", "BOOTSTRAP_TCP_CONNECTION_FAILED_ERROR",
        "TIMEOUT_ERROR", "UNKNOWN",
    ];
    TaskState = [
        "ACTIVE", "IN_ERROR", "NOT_CONFIGURED", "LINK_FAILED", "LINK_UNAVAILABLE", "LINK_PAUSED", "UNKNOWN",
    ];
    ConfigSource = ["DYNAMIC_CLUSTER_LINK_CONFIG", "DEFAULT_CONFIG"];
    GroupOffsetState = ["PENDING", "AHEAD", "BEHIND", "OBSOLETE", "NOT_SYNCED_BACK", "PENDING_BACK"];

    MirrorStatus = STATUSES;
    MirrorTopicError = std::iter::once("NO_ERROR").chain(MirrorError::ALL.map(MirrorError::name));
    Health = health::Health::ALL.map(health::Health::name);
    PartitionState = [
        "CHECKING", "QUIETING", "WAITING_FOR_LEASE", "RUNNING", "FILLING", "PARKED", "FAILED", "STOPPED", "PENDING",
        "PAUSED", "UNASSIGNED", "UNKNOWN",
    ];
    GapFillMethod = ["control", "record", "cleaner", "fail"];
    LeftOutEffect = ["SAME_VALUE", "OTHER_VALUE", "DELETES_RECORDS", "NOT_EXACT"];

    NodeState = ["LIVE", "STARTING", "SILENT"];
    NodeDuty = ["MIRRORS", "DRAINS", "STOPS"];
    RaftRole = ["LEADER", "VOTER", "LEARNER"];
    SecretKeyState = ["CURRENT", "RETIRING", "UNUSED"];

    EventKind = [
        "LINK_CREATED", "LINK_PAUSED", "LINK_RESUMED", "LINK_DELETED", "LINK_AVAILABLE", "LINK_UNAVAILABLE",
        "LINK_FAILED", "MIRROR_CREATED", "MIRROR_CHANGED", "MIRROR_DELETED", "NODE_JOINED", "NODE_STARTED",
        "NODE_DRAINS", "NODE_UNDRAINED", "NODE_STOPS", "NODE_LOST", "NODE_REMOVED", "CLUSTER_CREATED",
        "CLUSTER_UPDATED", "CLUSTER_DELETED", "LINK_CONFIGS_CHANGED", "GROUP_OFFSETS_RESET", "TOPIC_DELETION_ASKED",
        "FOREIGN_CONFIG_DISMISSED",
        "JOIN_TOKEN_CREATED", "AUTHORITY_ADDED", "AUTHORITY_REMOVED", "SECRET_KEY_ROTATED", "RELAY_CREATED",
        "RELAY_DELETED", "TRIAL_REQUESTED", "REQUEST_REFUSED",
    ];
    EventInitiator = ["OPERATOR", "NODE", "COORDINATOR", "LINK"];
}
