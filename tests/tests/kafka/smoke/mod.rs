//! The tests that every default run of `cargo xtask test` includes.

pub(crate) mod core;
