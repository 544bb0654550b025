//! Rates and explains the codes that Lockstep reports. No task depends on this crate, so a changed text rebuilds little.

pub mod doctor;
mod explanation;
pub mod families;
pub mod keys;
pub mod placeholders;
pub mod problems;
pub mod search;
#[cfg(test)]
mod tests;

pub use self::explanation::{Detail, Explanation, RISK, table};
