//! Small tools that every other folder may use: clocks, catalog access, concurrency and task supervision.

pub mod catalog_port;
pub mod clock;
pub(crate) mod concurrency;
#[cfg(test)]
pub(crate) mod fixture;
pub mod metric_table;
pub mod supervision;
