//! Finds the links whose writes wait for their cap, the governor or a destination's quota, as they would on any node.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use catalog::LinkId;
use data_path::status::flow::ThrottleReason;
use data_path::status::registry::StatusRegistry;

/// The wait between two samples from which a link counts as throttled. Shorter waits are normal under load.
const WAIT_MIN: Duration = Duration::from_millis(400);
/// A throttle explains a backlog until the copied rate has been measured without it.
const EXPLAINS_FOR: Duration = Duration::from_secs(15);

#[derive(Debug, Default)]
pub struct Throttles(BTreeMap<LinkId, Waits>);

#[derive(Debug, Default)]
struct Waits {
    total: Duration,
    throttled_until: Duration,
}

impl Throttles {
    /// Returns the links that are throttled on this node.
    pub fn sample(&mut self, now: Duration, registry: &StatusRegistry) -> BTreeSet<LinkId> {
        let mut before = std::mem::take(&mut self.0);
        for link in registry.reachable_links().into_keys() {
            let Some(pacer) = registry.pacer(&link) else { continue };
            let mut waits = before.remove(&link).unwrap_or_default();
            let total: Duration =
                ThrottleReason::ALL.into_iter().map(|reason| pacer.throttled_time(reason)).sum();
            // The total includes a mute only after its end.
            let is_muted = pacer.throttled_within(Duration::ZERO) == Some(ThrottleReason::Quota);
            if is_muted || total >= waits.total + WAIT_MIN {
                waits.throttled_until = now + EXPLAINS_FOR;
            }
            waits.total = total;
            self.0.insert(link, waits);
        }
        self.0.iter().filter(|(_, waits)| now < waits.throttled_until).map(|(link, _)| link.clone()).collect()
    }
}
