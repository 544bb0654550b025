//! An administrator that changes `segment.bytes` of source topics during the run. Mirrors must follow the
//! change until they stop, and not afterwards (CT-3). No simulated log reaches these sizes.

use std::time::Duration;

use crate::env::rng::SeededRng;
use crate::faults::cluster::SimCluster;

pub const KEY: &str = "segment.bytes";
const VALUES: [&str; 4] = ["268435456", "402653184", "536870912", "805306368"];
const EVERY_MS: std::ops::RangeInclusive<u64> = 2_000..=20_000;
/// Changes continue long after mirrors have stopped, which exposes a stopped mirror that still follows them.
const EXTRA_TIME: Duration = Duration::from_secs(60);

pub struct ConfigAdmin {
    rng: SeededRng,
    next: Duration,
    last: Duration,
}

impl ConfigAdmin {
    pub fn from_seed(seed: u64, busy: Duration) -> Self {
        Self { rng: SeededRng::new(seed, "sizes"), next: Duration::ZERO, last: busy + EXTRA_TIME }
    }

    pub fn alter_if_due(&mut self, now: Duration, source: &SimCluster) {
        if now < self.next || now >= self.last {
            return;
        }
        self.next = now + Duration::from_millis(self.rng.between(EVERY_MS));
        let value = *self.rng.pick(&VALUES);
        source.cluster.with(|state| {
            let names: Vec<String> = state.topics().map(|(name, _)| name.to_owned()).collect();
            if names.is_empty() {
                return;
            }
            let name = self.rng.pick(&names);
            state
                .configure_topic(name, KEY, value)
                .expect("the topic exists, and the broker knows the config");
            tracing::info!("cluster north: {name} has segments of {value} bytes");
        });
    }
}
