//! Scripted situations that random faults rarely produce. The runner applies them to a seed's options.

pub(crate) mod busy_destination;
pub(crate) mod failback;
pub(crate) mod isolated_owner;
pub(crate) mod time_limits;
pub(crate) mod topic_recreated;
pub(crate) mod transitions;
