//! The invariants and the final verification that every run must pass. The runner, the hosts and the operator
//! report observations to them.

pub(crate) mod checker;
pub(crate) mod each_mirror;
pub(crate) mod failback;
pub(crate) mod invariants;
pub(crate) mod progress;
pub(crate) mod verifier;
