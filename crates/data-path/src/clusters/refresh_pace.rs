//! Decides how often a link reads metadata. This module does no I/O.
//!
//! A large link refreshes as often as a small one, because outages are noticed and checks are started that way. Most
//! of its refreshes name no topics.

use std::collections::BTreeMap;
use std::time::Duration;

use settings::link_keys::METADATA_MAX_AGE_MS;

use crate::config::link_size::LinkSize;

/// This keeps the cost of metadata at about 1,000 partitions per second.
const AGE_PER_PARTITION: Duration = Duration::from_millis(1);
/// New partitions are unprotected until they are noticed, so the default age has a limit.
const DEFAULT_AGE_MAX: Duration = Duration::from_secs(30);
/// The minimum interval between metadata requests, however many partitions ask for a refresh.
const PAUSE_MIN: Duration = Duration::from_millis(100);
/// Each refresh makes several tasks look at all mirrors. This is half of a partition's wait for its first reading.
const LARGE_LINK_PAUSE: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RefreshPace {
    pub size: LinkSize,
    /// The maximum age of a topic's metadata.
    pub max_age: Duration,
    /// The minimum time between two refreshes.
    pub pause: Duration,
}

impl RefreshPace {
    pub fn of_small_link(max_age: Duration) -> Self {
        Self { size: LinkSize::SMALL, max_age, pause: PAUSE_MIN }
    }

    /// `age` is the value of `metadata.max.age.ms`. It grows only if `configs` do not set it.
    pub fn new(age: Duration, configs: &BTreeMap<String, String>, partitions: usize) -> Self {
        let size = LinkSize::of_partitions(partitions);
        if !size.is_large() {
            return Self::of_small_link(age);
        }
        let max_age = match METADATA_MAX_AGE_MS.configured(configs) {
            Some(_) => age,
            None => (AGE_PER_PARTITION * partitions as u32).min(DEFAULT_AGE_MAX).max(age),
        };
        Self { size, max_age, pause: (age / 4).clamp(PAUSE_MIN, LARGE_LINK_PAUSE) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_default_age_of_a_large_link_grows() {
        let age = Duration::from_secs(5);
        let by_default = |partitions| RefreshPace::new(age, &BTreeMap::new(), partitions);
        assert_eq!(by_default(5_000), RefreshPace::of_small_link(age));
        assert_eq!(by_default(12_000).max_age, Duration::from_secs(12));
        assert_eq!(by_default(39_000).max_age, Duration::from_secs(30));
        let configs = BTreeMap::from([("metadata.max.age.ms".to_owned(), "5000".to_owned())]);
        let expected =
            RefreshPace { size: LinkSize::of_partitions(39_000), max_age: age, pause: LARGE_LINK_PAUSE };
        assert_eq!(RefreshPace::new(age, &configs, 39_000), expected);
    }
}
