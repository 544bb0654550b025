//! The results of accepted and rejected commands.

use serde::{Deserialize, Serialize};

/// The result of an accepted command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    Done,
    /// The catalog was already in the requested state.
    Unchanged,
    /// The result of each action of a batch. `Ok(true)` stands for `Done`, and `Ok(false)` for `Unchanged`.
    Batch(Vec<Result<bool, CommandError>>),
}

/// The reason why a command was rejected. The message names the object and, where possible, the next step.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum CommandError {
    #[error("{what} '{name}' already exists")]
    Exists { what: String, name: String },
    #[error("there is no {what} '{name}'")]
    NotFound { what: String, name: String },
    #[error("{what} '{name}' is still in use: {by}")]
    InUse { what: String, name: String, by: String },
    /// The command was based on a catalog that has since changed. The proposer must read the catalog again.
    #[error("{0} was changed by another command; try again")]
    Stale(String),
    #[error("{0}")]
    Illegal(String),
    #[error("{field}: {message}")]
    Invalid { field: String, message: String },
}

impl CommandError {
    pub(crate) fn exists(what: &str, name: &str) -> Self {
        Self::Exists { what: what.to_owned(), name: name.to_owned() }
    }

    pub(crate) fn not_found(what: &str, name: &str) -> Self {
        Self::NotFound { what: what.to_owned(), name: name.to_owned() }
    }
}
