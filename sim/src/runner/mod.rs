//! Builds the world of a seed and runs it, alone or in a swarm of processes. `main` calls it.

pub(crate) mod profiles;
pub(crate) mod reserved;
pub(crate) mod scene;
pub(crate) mod seed;
pub(crate) mod swarm;
pub(crate) mod sweep;
pub(crate) mod two_fleets;
pub(crate) mod world;
