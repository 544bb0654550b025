//! Finds the offsets that only the source has, and decides what explains them.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;

use serde::Serialize;

use super::extent::LogRange;

/// The reason why a mirror lacks offsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum Cause {
    ChosenStart,
    Retention,
    Lag,
    /// The mirror's log starts later than its chosen start and its retention explain.
    Deleted,
    /// The mirror's log ends earlier, and the mirror does not run.
    NotCopied,
    OutsideCut,
    Keyless,
}

impl Cause {
    pub fn is_explained(self) -> bool {
        matches!(self, Self::ChosenStart | Self::Retention | Self::Lag)
    }

    /// Returns a clause that can follow "because".
    pub fn clause(self) -> &'static str {
        match self {
            Self::ChosenStart => "the mirror was created or repaired with a later start",
            Self::Retention => "the mirror's own retention has deleted them",
            Self::Lag => "the running mirror has not copied them yet",
            Self::Deleted => "the mirror's log starts later than its chosen start and its retention explain",
            Self::NotCopied => "the mirror is paused, stopped or stuck",
            Self::OutsideCut => "the failover left them out of its cut",
            Self::Keyless => "a compacted mirror takes no records without a key",
        }
    }
}

/// Offsets of one partition that only the source has.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Missing {
    pub cause: Cause,
    pub explained: bool,
    pub offsets: u64,
    /// `None` if the offsets are not adjacent.
    pub from_offset: Option<i64>,
}

impl Missing {
    pub fn range(cause: Cause, range: &Range<i64>) -> Self {
        Self { from_offset: Some(range.start), ..Self::count(cause, range.end.abs_diff(range.start)) }
    }

    pub fn count(cause: Cause, offsets: u64) -> Self {
        Self { cause, explained: cause.is_explained(), offsets, from_offset: None }
    }
}

impl fmt::Display for Missing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let from = self.from_offset.map(|offset| format!(" from {offset} on")).unwrap_or_default();
        write!(f, "only the source has {} offsets{from}, because {}", self.offsets, self.cause.clause())
    }
}

/// Returns the source's offsets outside the mirror's log. The caller checks whether retention explains those that are
/// [`Cause::Deleted`].
pub fn outside(
    source: LogRange,
    mirror: LogRange,
    chosen_start: i64,
    is_running: bool,
) -> Vec<(Cause, Range<i64>)> {
    let within = |offset: i64| offset.min(source.end_offset).max(source.start_offset);
    let (start, end) = (within(mirror.start_offset), within(mirror.end_offset));
    let chosen = within(chosen_start).min(start);
    let mut found = vec![
        (Cause::ChosenStart, source.start_offset..chosen),
        (Cause::Deleted, chosen..start),
        (if is_running { Cause::Lag } else { Cause::NotCopied }, end..source.end_offset),
    ];
    found.retain(|(_, range)| !range.is_empty());
    found
}

/// The limits beyond which a topic deletes its oldest records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Retention {
    pub ms: Option<i64>,
    pub bytes: Option<u64>,
    /// The sizes of one partition at the source and in the mirror, where the brokers report them.
    pub log_bytes: [Option<u64>; 2],
}

impl Retention {
    pub fn of(configs: &BTreeMap<String, String>) -> Self {
        if configs.get("cleanup.policy").is_some_and(|policy| !policy.contains("delete")) {
            return Self::default();
        }
        let limit = |key: &str| configs.get(key)?.trim().parse::<i64>().ok().filter(|limit| *limit >= 0);
        Self {
            ms: limit("retention.ms"),
            bytes: limit("retention.bytes").map(i64::unsigned_abs),
            ..Self::default()
        }
    }

    /// Returns whether both logs have reached the limit on the size, or `None` if that is unknown. Brokers delete a
    /// segment only if the rest of the log still reaches the limit. If only the mirror is that large, markers or fillers
    /// have displaced its records.
    pub fn is_full(&self) -> Option<bool> {
        let Some(limit) = self.bytes else { return Some(false) };
        let is_below = self.log_bytes.iter().flatten().any(|bytes| *bytes < limit);
        (is_below || self.log_bytes.iter().all(Option::is_some)).then_some(!is_below)
    }
}

#[cfg(test)]
mod tests {
    use super::Cause::*;
    use super::*;

    fn log(start_offset: i64, end_offset: i64) -> LogRange {
        LogRange { start_offset, end_offset }
    }

    #[test]
    fn each_offset_outside_the_mirror_has_one_cause() {
        assert_eq!(outside(log(4, 10), log(0, 10), 0, false), []);
        assert_eq!(outside(log(0, 10), log(0, 12), 0, false), []);
        assert_eq!(outside(log(0, 10), log(3, 8), 3, true), [(ChosenStart, 0..3), (Lag, 8..10)]);
        let all = [(ChosenStart, 0..3), (Deleted, 3..5), (NotCopied, 8..10)];
        assert_eq!(outside(log(0, 10), log(5, 8), 3, false), all);
        assert_eq!(outside(log(4, 10), log(6, 10), 3, true), [(Deleted, 4..6)]);
        assert_eq!(outside(log(100, 120), log(0, 50), 100, true), [(Lag, 100..120)]);
        assert_eq!(outside(log(0, 3), log(50, 60), 0, true), [(Deleted, 0..3)]);
    }

    #[test]
    fn only_a_limit_that_deletes_and_is_reached_explains_anything() {
        let of = |policy: &str| {
            let configs = [("cleanup.policy", policy), ("retention.ms", "-1"), ("retention.bytes", "1000")];
            super::Retention::of(&configs.map(|(key, value)| (key.to_owned(), value.to_owned())).into())
        };
        assert_eq!(of("compact"), super::Retention::default());
        let retention = of("compact,delete");
        assert_eq!((retention.ms, retention.bytes), (None, Some(1_000)));
        let is_full = |log_bytes| super::Retention { log_bytes, ..retention }.is_full();
        assert_eq!(is_full([Some(1_000), Some(1_000)]), Some(true));
        assert_eq!(is_full([Some(999), Some(5_000)]), Some(false));
        assert_eq!(is_full([None, Some(999)]), Some(false));
        assert_eq!(is_full([None, Some(5_000)]), None);
    }
}
