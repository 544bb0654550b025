//! Periodically checks that a link's two clusters respond. The check uses its own connections, so it neither
//! waits for other requests nor delays them.

use std::sync::Arc;
use std::time::Duration;

use catalog::{Catalog, Link};
use consensus::Applied;
use data_path::status::problem::Problem;
use kafka::{Client, ClientConfig, Error};
use ractor::ActorRef;
use tokio::time::timeout;

use super::LinkMessage;
use crate::sync::context::LinkContext;
use crate::sync::runner::{LinkTask, Schedule};

/// The minimum timeout of a check. A login over TLS takes several round trips, however short the check
/// interval is.
const TIMEOUT_MIN: Duration = Duration::from_secs(5);

/// Returns the client config for the check. A request times out when the next check is due, at the latest.
pub fn config(base: &ClientConfig, interval: Duration) -> ClientConfig {
    ClientConfig { request_timeout: base.request_timeout.min(interval), ..base.clone() }
}

#[derive(Clone)]
pub struct AvailabilityCheck {
    pub source: Client,
    pub destination: Client,
    pub interval: Duration,
    pub supervisor: ActorRef<LinkMessage>,
}

impl LinkTask for AvailabilityCheck {
    const NAME: &'static str = "AvailabilityCheck";
    const IS_LISTED: bool = false;

    fn schedule(&mut self, _: &LinkContext, _: &Catalog, _: &Link) -> Schedule {
        Schedule::Every(self.interval)
    }

    async fn round(&mut self, _: &LinkContext, _: &Applied, _: &Arc<Link>) -> Vec<Problem> {
        // Let the request's own deadline expire first, because that closes the connection.
        let time_limit = self.interval.max(TIMEOUT_MIN) + Duration::from_secs(1);
        let (source, destination) =
            tokio::join!(check(&self.source, time_limit), check(&self.destination, time_limit));
        // This task ends with a supervisor that has stopped.
        let _ = self.supervisor.cast(LinkMessage::AvailabilityChecked { source, destination });
        Vec::new()
    }
}

async fn check(client: &Client, time_limit: Duration) -> Option<Error> {
    match timeout(time_limit, client.metadata(Some(&[]))).await {
        Ok(result) => result.err(),
        Err(_) => Some(Error::Deadline {
            address: client.bootstrap(),
            what: "the availability check",
            after: time_limit,
        }),
    }
}
