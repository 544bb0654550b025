//! Reads the byte quota that a cluster has configured for Lockstep's user, because other clients may share it.

use std::time::Duration;

use kafka::api::users::{self, QuotaEntity, Quotas};
use kafka::{Client, Error};
use tokio::time::Instant;

use super::End;

/// A busy node reads the quota at this interval.
const READ_INTERVAL: Duration = Duration::from_secs(10);
/// The interval after a refusal, which a broker writes to its audit log.
const REFUSED_INTERVAL: Duration = Duration::from_secs(3_600);

const USER: &str = "user";
const CLIENT_ID: &str = "client-id";

#[derive(Default)]
pub struct ConfiguredQuota {
    bytes_per_second: Option<f64>,
    due_at: Option<Instant>,
}

impl ConfiguredQuota {
    /// Returns the quota, and reads it again if that is due. Without it, the governor relies on its estimate.
    pub async fn refresh(&mut self, client: &Client, end: End) -> Option<f64> {
        if self.due_at.is_some_and(|due_at| Instant::now() < due_at) {
            return self.bytes_per_second;
        }
        self.due_at = Some(Instant::now() + READ_INTERVAL);
        match read(client, end).await {
            Ok(bytes_per_second) => self.bytes_per_second = bytes_per_second,
            Err(error @ (Error::Broker { .. } | Error::Unsupported { .. } | Error::ListTooLarge { .. })) => {
                tracing::debug!(%error, "the cluster does not reveal its quotas");
                *self = Self { bytes_per_second: None, due_at: Some(Instant::now() + REFUSED_INTERVAL) };
            }
            Err(error) => tracing::debug!(%error, "cannot read the quotas of the cluster"),
        }
        self.bytes_per_second
    }
}

async fn read(client: &Client, end: End) -> Result<Option<f64>, Error> {
    let principal = client.principal().await?;
    let Some(user) = principal.as_deref().and_then(|principal| principal.strip_prefix("User:")) else {
        return Ok(None);
    };
    let key = match end {
        End::Source => "consumer_byte_rate",
        End::Destination => "producer_byte_rate",
    };
    let quotas = users::quotas(&client.any_broker().await?).await?;
    Ok(of_whole_user(&quotas, key, user, client.client_id()))
}

/// Returns the quota that applies, unless a broker keeps it separately for each client id. The order of the entities is
/// that of Kafka's `ClientQuotaManager`.
fn of_whole_user(quotas: &Quotas, key: &str, user: &str, client_id: &str) -> Option<f64> {
    let value = |names: &[(&str, Option<&str>)]| {
        let entity: QuotaEntity =
            names.iter().map(|(kind, name)| ((*kind).into(), name.map(Into::into))).collect();
        quotas.get(&entity)?.get(key).copied()
    };
    for user in [Some(user), None] {
        if [Some(client_id), None].into_iter().any(|id| value(&[(USER, user), (CLIENT_ID, id)]).is_some()) {
            return None;
        }
        if let Some(rate) = value(&[(USER, user)]) {
            return (rate >= 1.0).then_some(rate);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_most_specific_quota_decides() {
        let mut quotas = Quotas::new();
        let mut after = |names: &[(&str, Option<&str>)], key: &str, rate: f64| {
            let entity = names.iter().map(|(kind, name)| ((*kind).into(), name.map(Into::into))).collect();
            quotas.insert(entity, [(key.into(), rate)].into());
            of_whole_user(&quotas, "write", "mirror", "lockstep")
        };
        assert_eq!(after(&[(CLIENT_ID, Some("lockstep"))], "write", 1.0), None);
        assert_eq!(after(&[(USER, Some("shop"))], "write", 2.0), None);
        assert_eq!(after(&[(USER, None)], "write", 3.0), Some(3.0));
        assert_eq!(after(&[(USER, Some("mirror"))], "read", 4.0), Some(3.0));
        assert_eq!(after(&[(USER, None), (CLIENT_ID, None)], "write", 5.0), None);
        assert_eq!(after(&[(USER, Some("mirror"))], "write", 6.0), Some(6.0));
        assert_eq!(after(&[(USER, Some("mirror")), (CLIENT_ID, Some("other"))], "write", 7.0), Some(6.0));
        assert_eq!(after(&[(USER, Some("mirror")), (CLIENT_ID, Some("lockstep"))], "write", 8.0), None);
    }
}
