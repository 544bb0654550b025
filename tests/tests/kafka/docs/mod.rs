//! Tests that the demo and the documented walkthroughs work.

mod bystanders;
pub(crate) mod console;
pub(crate) mod demo;
mod five_steps;
mod mistakes;
pub(crate) mod walkthroughs;
