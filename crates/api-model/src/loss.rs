//! Adds up and describes the offsets that mirrors lack.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::text::counted;

/// The offsets that the source has and the mirrors lack, as of the source's last response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Loss {
    /// The exact number. Null if more than `offsets_min` may be missing.
    #[schema(required = true)]
    pub offsets: Option<i64>,
    /// The number that is known to be missing, from current or last known lags.
    pub offsets_min: i64,
    /// The further offsets that the source deleted before they were mirrored. Neither cluster has them.
    pub offsets_expired: u64,
    /// The longest lag in milliseconds. Null if any lag is unknown.
    #[schema(required = true)]
    pub ms: Option<i64>,
    pub partitions: u64,
    /// The partitions whose loss is not exact.
    pub partitions_unknown: u64,
    /// Those of them that do not even have a last known lag.
    pub partitions_unmeasured: u64,
    /// The time of the oldest last known lag in `offsets_min`, in RFC 3339 format. Null if it has none.
    #[schema(required = true)]
    pub last_known_at: Option<String>,
}

impl Loss {
    pub const NONE: Self = Self {
        offsets: Some(0),
        offsets_min: 0,
        offsets_expired: 0,
        ms: Some(0),
        partitions: 0,
        partitions_unknown: 0,
        partitions_unmeasured: 0,
        last_known_at: None,
    };

    pub fn of_partition(lag: i64, ms: Option<i64>) -> Self {
        Self { offsets: Some(lag), offsets_min: lag, ms, partitions: 1, ..Self::NONE }
    }

    pub fn last_known(lag: i64, at: Option<String>) -> Self {
        Self { last_known_at: at, ..Self::of_partition(lag, None).at_least() }
    }

    /// Turns the loss into a lower bound.
    pub fn at_least(self) -> Self {
        Self { offsets: None, partitions_unknown: self.partitions, ..self }
    }

    pub fn plus(self, other: Self) -> Self {
        Self {
            offsets: self.offsets.zip(other.offsets).map(|(a, b)| a.saturating_add(b)),
            offsets_min: self.offsets_min.saturating_add(other.offsets_min),
            offsets_expired: self.offsets_expired.saturating_add(other.offsets_expired),
            ms: self.ms.zip(other.ms).map(|(a, b)| a.max(b)),
            partitions: self.partitions + other.partitions,
            partitions_unknown: self.partitions_unknown + other.partitions_unknown,
            partitions_unmeasured: self.partitions_unmeasured + other.partitions_unmeasured,
            last_known_at: self.last_known_at.into_iter().chain(other.last_known_at).min(),
        }
    }

    /// Returns text such as `120 offsets` or `at least 3 offsets`.
    pub fn amount(&self, noun: &str) -> String {
        match (self.offsets, self.offsets_min) {
            (Some(exact), _) => counted(exact, noun),
            (None, min) if min > 0 && self.last_known_at.is_none() => {
                format!("at least {}", counted(min, noun))
            }
            (None, _) => format!("an unknown number of {noun}s"),
        }
    }

    /// Returns a sentence with the last known lag and its time, if the current lag is unknown.
    pub fn last_known_sentence(&self) -> Option<String> {
        let at = self.last_known_at.as_ref()?;
        Some(format!("the last known lag was {}, at {at}", self.last_known_amount()))
    }

    /// Returns the last known lag, and the share of the partitions that have one.
    pub fn last_known_amount(&self) -> String {
        let scope = match self.partitions.saturating_sub(self.partitions_unmeasured) {
            known if known == self.partitions => String::new(),
            known => format!(" in {known} of {} partitions (none is known for the others)", self.partitions),
        };
        format!("{} offsets{scope}", self.offsets_min)
    }
}
