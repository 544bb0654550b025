//! Periodically checks that a link's two clusters respond. The check uses its own connections, so it neither
//! waits for other requests nor delays them.

use std::time::Duration;

use kafka::{Client, ClientConfig, Error};
use ractor::ActorRef;
use tokio::time::{MissedTickBehavior, timeout};

use super::LinkMessage;

/// The minimum timeout of a check. A login over TLS takes several round trips, however short the check
/// interval is.
const TIMEOUT_MIN: Duration = Duration::from_secs(5);

/// Returns the client config for the check. A request times out when the next check is due, at the latest.
pub fn config(base: &ClientConfig, interval: Duration) -> ClientConfig {
    ClientConfig { request_timeout: base.request_timeout.min(interval), ..base.clone() }
}

/// Checks both clusters until the supervisor stops or the task is aborted.
pub async fn run(source: Client, destination: Client, interval: Duration, supervisor: ActorRef<LinkMessage>) {
    // Let the request's own deadline expire first, because that closes the connection.
    let time_limit = interval.max(TIMEOUT_MIN) + Duration::from_secs(1);
    let mut ticks = tokio::time::interval(interval);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let check = async |client: &Client| match timeout(time_limit, client.metadata(Some(&[]))).await {
            Ok(result) => result.err(),
            Err(_) => Some(Error::Deadline {
                address: client.bootstrap(),
                what: "the availability check",
                after: time_limit,
            }),
        };
        let (source, destination) = tokio::join!(check(&source), check(&destination));
        if supervisor.cast(LinkMessage::AvailabilityChecked { source, destination }).is_err() {
            return;
        }
    }
}
