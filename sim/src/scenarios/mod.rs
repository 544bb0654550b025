//! Generates the options of a seed, including scripted situations that random faults rarely produce. The
//! runner builds the world from these options.

pub(crate) mod aimed;
pub(crate) mod busy_destination;
pub(crate) mod company;
pub(crate) mod controller_loss;
pub(crate) mod cuts;
pub(crate) mod failback;
pub(crate) mod isolated_owner;
pub(crate) mod leader_restart;
pub(crate) mod many_gaps;
pub(crate) mod options;
pub(crate) mod ordered;
pub(crate) mod profiles;
pub(crate) mod refused_stop;
pub(crate) mod relays;
pub(crate) mod round_trip;
pub(crate) mod scripted;
pub(crate) mod splits;
pub(crate) mod time_limits;
pub(crate) mod topic_recreated;
pub(crate) mod transitions;
