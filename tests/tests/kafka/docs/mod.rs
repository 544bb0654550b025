//! Tests that the demo and the documented walkthroughs work.

pub(crate) mod console;
pub(crate) mod demo;
mod five_steps;
pub(crate) mod walkthroughs;
