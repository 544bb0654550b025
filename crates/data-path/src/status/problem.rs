//! The problems of tasks and stops.

pub use api_model::{Problem, ProblemKind, Subject};
