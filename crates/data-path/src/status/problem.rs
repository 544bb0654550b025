//! The problems of tasks and stops.

pub use api_model::{Problem, ProblemKind, Subject};

/// The catalog stores a stop's remarks as text. These beginnings identify their kinds, and must not change.
pub mod stored {
    pub const SHARE_GROUPS: &str = "share groups are not synced";
    pub const RECORDED_ACLS: &str = "ACLs were written from the catalog's record";
    pub const RECORDED_CONFIGS: &str = "the source's configs could not be read";
    /// The ending of a remark about ACLs that no complete round has confirmed.
    pub const UNKNOWN_AGE: &str = ", and their age is unknown";
}
