//! Measures how long a backlog takes over a network that could carry it in 60 s. `cargo xtask bench networks` runs
//! this and writes the report.

use std::time::Duration;

use harness::lockstep::network_fixture::{Backlog, NetworkFixture};
use harness::support::scenario::Scenario;
use harness::support::shaped_proxy::Shape;

use crate::print_figure;

/// The megabits per second, the partitions and the batch size of each run.
const RUNS: [(u64, i32, usize); 4] = [(1, 16, 16_384), (1, 1, 600_000), (10, 16, 600_000), (10, 1, 16_384)];

#[test]
#[ignore = "a measurement of ten minutes"]
fn measure_copies_over_slow_networks() {
    Scenario::share("network-times", |scenario| {
        let fixture = NetworkFixture::start(scenario.directory())?;
        for (megabits, partitions, batch_bytes) in RUNS {
            let (rate, round_trip) = (megabits * 125_000, Duration::from_millis(80));
            let shape = Shape { bytes_per_second: Some(rate), round_trip, forgets_after: None };
            let backlog = Backlog { bytes: 60 * rate, partitions, batch_bytes };
            for (side, slow) in [("source", &fixture.east), ("destination", &fixture.west)] {
                let copy = fixture.copy(&format!("{side}-{megabits}-{partitions}"), backlog, slow, shape)?;
                let run = format!(
                    "{side} at {megabits} Mbit/s, {partitions} partitions, batches of {batch_bytes} bytes"
                );
                print_figure(&run, copy.took);
            }
        }
        Ok(())
    });
}
