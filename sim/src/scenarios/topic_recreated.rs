//! A scenario that deletes a source topic and usually recreates it at once. The new topic has different logs,
//! different configs and its own group, so any code that identifies topics by name copies something wrong.

use crate::env::rng::SeededRng;
use crate::faults::plan::{FaultKind, ScheduledFault};
use crate::faults::recreated_topic::RecreatedLogs;
use crate::scenarios::options::SimOptions;

/// The percentage of seeds with this scenario, among those with several topics and no failback.
const PERCENT: u64 = 12;
const RECREATED_PERCENT: u64 = 75;
/// Longer than any fault hides a topic, shorter than the quiet time.
const RETRY_TIMEOUT_MS: &str = "60000";

pub fn apply_scenario(options: &mut SimOptions, rng: &mut SeededRng) {
    if options.topics.len() < 2 || options.failback.is_some() || !rng.percent(PERCENT) {
        return;
    }
    let at = options.busy * rng.between(30..=95) as u32 / 100;
    let (which, all) = (rng.next(), [RecreatedLogs::Empty, RecreatedLogs::Longer, RecreatedLogs::Beyond]);
    let kind =
        FaultKind::DeleteTopic { which, successor: rng.percent(RECREATED_PERCENT).then(|| *rng.pick(&all)) };
    options.faults.push(ScheduledFault { at, kind });
    options.link_configs.insert("cluster.link.retry.timeout.ms".to_owned(), RETRY_TIMEOUT_MS.to_owned());
}
