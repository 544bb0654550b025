//! Logs in again to both clusters. A broker keeps the sessions of a changed password, so the link's own connections work
//! until a failover needs a new one.

use std::sync::Arc;
use std::time::Duration;

use catalog::{Catalog, Link};
use consensus::Applied;
use data_path::status::problem::{Problem, ProblemKind};
use kafka::Client;
use tokio::time::timeout;

use super::availability::is_login_error;
use crate::sync::context::LinkContext;
use crate::sync::runner::{LinkTask, Schedule};

const INTERVAL: Duration = Duration::from_secs(60);
/// The risk ends soon after an operator has corrected a password file.
const INTERVAL_AFTER_REFUSAL: Duration = Duration::from_secs(15);
/// The availability check reports a cluster that is slower.
const TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Default)]
pub struct LoginCheck {
    was_refused: bool,
}

impl LinkTask for LoginCheck {
    const NAME: &'static str = "LoginCheck";
    const IS_LISTED: bool = false;

    fn schedule(&mut self, context: &LinkContext, _: &Catalog, _: &Link) -> Schedule {
        match [context.clusters.source(), context.clusters.destination()].into_iter().any(logs_in) {
            true => Schedule::After(if self.was_refused { INTERVAL_AFTER_REFUSAL } else { INTERVAL }),
            false => Schedule::Off,
        }
    }

    async fn round(&mut self, context: &LinkContext, _: &Applied, _: &Arc<Link>) -> Vec<Problem> {
        let clusters = &context.clusters;
        let found = tokio::join!(biased; refusal("source", clusters.source()), refusal("destination", clusters.destination()));
        let problems = Vec::from_iter(found.0.into_iter().chain(found.1));
        self.was_refused = !problems.is_empty();
        problems
    }
}

fn logs_in(client: &Client) -> bool {
    let security = &client.config().security;
    security.tls.is_some() || security.sasl.is_some()
}

async fn refusal(side: &str, client: &Client) -> Option<Problem> {
    let fresh = logs_in(client).then(|| client.with_own_connections(TIMEOUT))?;
    let error = timeout(TIMEOUT, fresh.metadata(Some(&[]))).await.ok()?.err().filter(is_login_error)?;
    let message = format!(
        "a new login to the {side} fails, so the link works only until its connections end ({error}); correct the \
         cluster's login with 'lockstep cluster update', or in the file that it names"
    );
    Some(Problem::of_link(ProblemKind::Misconfigured, message))
}
