//! The error codes with which a coordinator describes the state of a group.

use kafka::ErrorCode;

/// The error codes that show that a group is in use. While a group has members, a commit by a non-member gets
/// ILLEGAL_GENERATION (22), UNKNOWN_MEMBER_ID (25), REBALANCE_IN_PROGRESS (27) or STALE_MEMBER_EPOCH (113,
/// KIP-848). A read gets UNSTABLE_OFFSET_COMMIT (88) while a transaction is about to commit offsets for the
/// group.
pub const IN_USE: [ErrorCode; 5] =
    [ErrorCode(22), ErrorCode(25), ErrorCode(27), ErrorCode(88), ErrorCode(113)];

pub const GROUP_ID_NOT_FOUND: ErrorCode = ErrorCode(69);
