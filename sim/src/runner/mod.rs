//! Generates the options of a seed, builds its world and runs it, alone or in a swarm of processes. `main`
//! calls it.

pub(crate) mod options;
pub(crate) mod seed;
pub(crate) mod swarm;
pub(crate) mod world;
