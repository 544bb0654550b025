//! The commands that change the catalog, and their results.
//!
//! A command carries its preconditions, such as an unused name, a status or an assignment epoch. It is
//! rejected if they no longer hold, so a command that is based on an outdated catalog does no harm.

mod action;
mod arguments;
mod batch;
mod feature;
mod level;
mod outcome;

use serde::{Deserialize, Serialize};

pub use action::Action;
pub use arguments::{
    LAGS_MAX, LagSamples, Move, NewLink, NewMirror, NodeDescription, ObservedEnd, ReleasedPartition,
};
pub use feature::Feature;
pub use outcome::{CommandError, Outcome};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Command {
    /// The proposer's wall clock time, in milliseconds since 1970. `apply` never reads a clock.
    pub at_ms: i64,
    pub action: Action,
}
