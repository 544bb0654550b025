//! A slow network to either cluster carries little besides the mirrored records. Each backlog takes longer than the
//! timeout of a request that holds all of it. `cargo xtask bench networks` measures the rates.

use std::time::Duration;

use anyhow::{Context, ensure};
use tests::lockstep::network_fixture::{Backlog, NetworkFixture};
use tests::support::scenario::Scenario;
use tests::support::shaped_proxy::Shape;

const ONE_MEGABIT: Shape =
    Shape { bytes_per_second: Some(125_000), round_trip: Duration::from_millis(80), forgets_after: None };

#[test]
fn four_fifths_of_the_bytes_on_a_slow_network_are_mirrored_records() {
    Scenario::share("slow-link", |scenario| {
        let fixture = NetworkFixture::start(scenario.directory())?;
        let cases =
            [("slow-source", &fixture.east, 5_000_000), ("slow-destination", &fixture.west, 4_800_000)];
        let results = cases.map(|(topic, slow, bytes)| {
            let backlog = Backlog { bytes, partitions: 4, batch_bytes: 16_384 };
            let copy = fixture.copy(topic, backlog, slow, ONE_MEGABIT).context(topic)?;
            let summary =
                format!("{topic}: {} bytes carried for {bytes} in {:?}", copy.carried_bytes, copy.took);
            scenario.note(&summary);
            ensure!((bytes..=bytes / 4 * 5).contains(&copy.carried_bytes), "{summary}");
            ensure!(!copy.log.contains("did not respond"), "{topic}: a request timed out:\n{}", copy.log);
            Ok(())
        });
        ensure!(results.iter().all(Result::is_ok), "{results:#?}");
        Ok(())
    });
}
