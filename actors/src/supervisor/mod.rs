//! The supervision tree: the engine starts the reconciler, which runs one supervisor for each link. `node`
//! and `sim` call it.

pub mod engine;
pub mod in_doubt;
pub mod link;
pub mod plan;
pub mod reconciler;
