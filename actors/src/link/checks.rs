//! The regular check whether a link's two clusters are there. On connections of its own: it waits
//! for nobody's requests, and nobody's requests wait for it.

use std::time::Duration;

use kafka::{Client, ClientConfig, Error};
use ractor::ActorRef;
use tokio::time::{MissedTickBehavior, timeout};

use super::LinkMessage;

/// A login over TLS takes some round trips, however often checks are wanted.
const ANSWER_MIN: Duration = Duration::from_secs(5);

/// How a check reaches a cluster: no answer until the next check is due is none.
pub fn config(of: &ClientConfig, every: Duration) -> ClientConfig {
    ClientConfig { request_timeout: of.request_timeout.min(every), ..of.clone() }
}

/// Asks both clusters until the supervisor is gone or the task is aborted.
pub async fn run(source: Client, destination: Client, every: Duration, supervisor: ActorRef<LinkMessage>) {
    // A request's own deadline comes first: it closes the connection.
    let within = every.max(ANSWER_MIN) + Duration::from_secs(1);
    let mut ticks = tokio::time::interval(every);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let ask = async |client: &Client| match timeout(within, client.metadata(Some(&[]))).await {
            Ok(answered) => answered.err(),
            Err(_) => Some(Error::Deadline { address: client.bootstrap(), what: "a check", after: within }),
        };
        let (source, destination) = tokio::join!(ask(&source), ask(&destination));
        if supervisor.cast(LinkMessage::Checked { source, destination }).is_err() {
            return;
        }
    }
}
