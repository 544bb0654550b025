//! Reads each login's user and the byte quota that the cluster has configured for it, because other clients may share it.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use kafka::api::users::{self, QuotaEntity, Quotas};
use kafka::{Client, Error};
use tokio::time::Instant;

use super::accounts::Principal;
use super::logins::{Member, user_of};
use super::{End, GovernorShared, REFRESH_INTERVAL};

/// A refused request is repeated only after this time, because each refusal goes into the broker's audit log.
const REFUSED_INTERVAL: Duration = Duration::from_secs(3_600);
/// Any other value counts as no quota, because it would make a rate zero or infinite, or a pause overflow.
const QUOTA_BYTES_PER_SECOND: RangeInclusive<f64> = 1.0..=i64::MAX as f64;

struct Reading {
    principal: Principal,
    bytes_per_second: Option<f64>,
    valid_for: Duration,
}

/// Reads the quotas that are due whenever they are wanted. Each client has its own request, so none waits for another.
pub(super) async fn read_forever(shared: &GovernorShared) {
    // The time of each member's next request, or `None` while one is in flight.
    let mut due_at: BTreeMap<u64, Option<Instant>> = BTreeMap::new();
    let mut requests = FuturesUnordered::new();
    shared.quotas_wanted.notify_one();
    loop {
        tokio::select! {
            biased;
            Some((member, result)) = requests.next() => {
                let valid_for = record(shared, &member, result);
                due_at.insert(member.number, Some(Instant::now() + valid_for));
            }
            () = shared.quotas_wanted.notified() => {
                let members = shared.logins.lock().distinct();
                due_at.retain(|number, _| members.iter().any(|member| member.number == *number));
                for member in members {
                    let due_at = due_at.entry(member.number).or_insert(Some(Instant::now()));
                    if due_at.take_if(|at| *at <= Instant::now()).is_some() {
                        requests.push(async move {
                            let result = read(&member.client, shared.end).await;
                            (member, result)
                        });
                    }
                }
            }
        }
    }
}

/// Gives the governor a result, and returns the time until the next request. A failure leaves the last quota in force.
fn record(shared: &GovernorShared, member: &Member, result: Result<Option<Reading>, Error>) -> Duration {
    match result {
        Ok(Some(Reading { principal, bytes_per_second, valid_for })) => {
            let logins = shared.logins.lock();
            // The login's last link may have stopped in the meantime.
            if logins.client_of(member.login).is_some() {
                shared.state.lock().accounts.identify(member.login, principal, bytes_per_second);
            }
            return valid_for;
        }
        Ok(None) => {}
        Err(error) => tracing::debug!(%error, "cannot read the quotas of the cluster"),
    }
    REFRESH_INTERVAL
}

/// Returns `None` if only the brokers know the client's user. Without a quota, the governor relies on its estimate.
async fn read(client: &Client, end: End) -> Result<Option<Reading>, Error> {
    let Some(user) = user_of(client.principal().await?) else { return Ok(None) };
    let key = match end {
        End::Source => "consumer_byte_rate",
        End::Destination => "producer_byte_rate",
    };
    let (bytes_per_second, valid_for) = match users::quotas(&client.any_broker().await?).await {
        Ok(quotas) => (of_whole_user(&quotas, key, &user, client.client_id()), REFRESH_INTERVAL),
        Err(error @ (Error::Broker { .. } | Error::Unsupported { .. } | Error::ListTooLarge { .. })) => {
            tracing::debug!(%error, "the cluster does not reveal its quotas");
            (None, REFUSED_INTERVAL)
        }
        Err(error) => return Err(error),
    };
    let principal = match bytes_per_second {
        Some(_) => Principal::User(user),
        None => Principal::Client { user, client_id: client.client_id().into() },
    };
    Ok(Some(Reading { principal, bytes_per_second, valid_for }))
}

/// Returns the quota that applies, unless a broker keeps it separately for each client id. The order of the entities is
/// that of Kafka's `ClientQuotaManager`.
pub(super) fn of_whole_user(quotas: &Quotas, key: &str, user: &str, client_id: &str) -> Option<f64> {
    let value = |names: &[(&str, Option<&str>)]| {
        let entity: QuotaEntity =
            names.iter().map(|(kind, name)| ((*kind).into(), name.map(Into::into))).collect();
        quotas.get(&entity)?.get(key).copied()
    };
    for user in [Some(user), None] {
        if [Some(client_id), None].into_iter().any(|id| value(&[("user", user), ("client-id", id)]).is_some())
        {
            return None;
        }
        if let Some(rate) = value(&[("user", user)]) {
            return QUOTA_BYTES_PER_SECOND.contains(&rate).then_some(rate);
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
        assert_eq!(after(&[("client-id", Some("lockstep"))], "write", 1.0), None);
        assert_eq!(after(&[("user", Some("shop"))], "write", 2.0), None);
        assert_eq!(after(&[("user", None)], "write", 3.0), Some(3.0));
        assert_eq!(after(&[("user", Some("mirror"))], "read", 4.0), Some(3.0));
        assert_eq!(after(&[("user", None), ("client-id", None)], "write", 5.0), None);
        assert_eq!(after(&[("user", Some("mirror"))], "write", 6.0), Some(6.0));
        assert_eq!(after(&[("user", Some("mirror")), ("client-id", Some("other"))], "write", 7.0), Some(6.0));
        assert_eq!(after(&[("user", Some("mirror")), ("client-id", Some("lockstep"))], "write", 8.0), None);
    }
}
