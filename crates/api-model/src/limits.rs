//! The numbers of items that messages and lists name. The remaining items are only counted.

/// A few examples of long items, such as ACL resources or producers.
pub const EXAMPLES_MAX: usize = 3;
/// The names in a risk or a finding, of which one view shows many.
pub const SUMMARY_NAMES_MAX: usize = 5;
/// The topics, groups or partitions in one sentence.
pub const MESSAGE_NAMES_MAX: usize = 8;
/// The items that an operator must review or handle one by one.
pub const REVIEW_NAMES_MAX: usize = 20;
/// The errors of a task, and the groups or offsets that a message may be the only record of.
pub const LISTED_MAX: usize = 50;
/// The items of a plan or a progress report that get a line of their own.
pub const DETAILED_MAX: usize = 100;
