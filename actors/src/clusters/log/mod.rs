//! Reads and compares the logs of a source partition and its mirror.

pub(crate) mod batch_compare;
pub(crate) mod bisect;
pub(crate) mod invisible_tail;
pub(crate) mod leader_epochs;
pub(crate) mod reader;
pub(crate) mod tail_check;
