//! The numeric defaults of link configs. The engine uses these values, and the API shows them.

pub const FETCH_WAIT_MAX_MS: i32 = 500;
pub const FETCH_MIN_BYTES: i32 = 1;
pub const FETCH_RESPONSE_BYTES_MAX: usize = 8 * 1024 * 1024;
pub const AVAILABILITY_CHECK_MS: u64 = 5_000;
pub const AVAILABILITY_FAILURES_MAX: u32 = 3;
pub const METADATA_MAX_AGE_MS: u64 = 5_000;
pub const TOPIC_MISSING_MAX_MS: u64 = 300_000;
pub const TOPIC_CONFIG_SYNC_MS: u64 = 5_000;
pub const OFFSET_SYNC_MS: u64 = 1_000;
pub const ACL_SYNC_MS: u64 = 5_000;
/// Beyond this number, writing markers takes longer than waiting for a deletion of fillers to settle.
pub const PREFIX_MARKERS_MAX: i64 = 1_000_000;
