//! Nodes that talk to each other. What counts allocations is a binary of its own.

mod calls;
mod join;
mod panics;
mod support;
mod trust;
