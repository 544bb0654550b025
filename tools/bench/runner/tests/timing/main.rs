//! Timing measurements against real Kafka. They are ignored tests, which `cargo xtask bench` runs one module
//! at a time. The runner turns the figures that they print into a report.

mod fleet_times;
mod group_times;
mod network_times;
mod topic_times;

use std::time::Duration;

/// Prints a measured duration in the format that the runner reads.
fn print_figure(kind: &str, time: Duration) {
    println!("FIGURE {kind} {}", time.as_millis());
}
