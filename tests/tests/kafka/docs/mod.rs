//! Tests that the demo and the documented walkthroughs work.

pub(crate) mod console;
pub(crate) mod demo;
pub(crate) mod walkthroughs;
