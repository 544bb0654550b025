//! Sends the requests that a script addresses to one node. Unlike the operator, this host never repeats a request and
//! never turns to another node.

use std::time::Duration;

use super::http;
use crate::scenarios::scripted::stage::{DirectRequest, Stage};

pub const HOST: &str = "terminal";
const POLL_INTERVAL: Duration = Duration::from_millis(20);

pub async fn run(stage: Stage) -> turmoil::Result {
    loop {
        for DirectRequest { host, request, response } in stage.take_direct_requests() {
            tokio::spawn(async move {
                if let Ok(received) = http::send(&host, &request).await {
                    // The script may have stopped waiting.
                    let _ = response.send((received.status, received.body));
                }
            });
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
