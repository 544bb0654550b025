//! Enforces [`Quirk::MutationQuota`] with a token bucket. A creation may overdraw the bucket, and later creations are
//! refused until the debt is paid.

use kafka_protocol::error::ResponseError as Code;

use super::Quirk;
use crate::api::ApiError;
use crate::state::State;

impl State {
    /// Charges the creation of `partitions` to the quota.
    ///
    /// # Errors
    /// Returns `THROTTLING_QUOTA_EXCEEDED` while the bucket is overdrawn.
    pub(crate) fn charge_mutations(&mut self, partitions: usize) -> Result<(), ApiError> {
        let Some((per_s, burst)) = self.profile.quirks().find_map(|quirk| match quirk {
            Quirk::MutationQuota { partitions_per_s, burst } => Some((partitions_per_s.max(1), burst)),
            _ => None,
        }) else {
            return Ok(());
        };
        if self.mutation_throttle_ms() > 0 {
            return Err(ApiError::new(
                Code::ThrottlingQuotaExceeded,
                "The throttling quota has been exceeded.",
            ));
        }
        let cost_ms = |count: i64| count * 1_000 / i64::from(per_s);
        let paid_ms = self.mutations_paid_ms.max(self.now_ms - cost_ms(burst.into()));
        self.mutations_paid_ms = paid_ms + cost_ms(partitions as i64);
        Ok(())
    }

    /// Returns the time until the quota allows the next creation.
    pub(crate) fn mutation_throttle_ms(&self) -> i32 {
        i32::try_from(self.mutations_paid_ms.saturating_sub(self.now_ms).max(0)).unwrap_or(i32::MAX)
    }
}
