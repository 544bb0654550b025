//! `cargo xtask bench impact` measures how a mirror that is catching up affects a client.

pub mod cpu;

pub use self::cpu::{Arguments, run};
