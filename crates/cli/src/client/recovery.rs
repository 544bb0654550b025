//! The routes for recovery records.

use api_model::{RecoverLink, RecoveryPlan, RecoveryRecords};

use super::paths::{Query, cluster};
use super::received::{Response, parse};
use super::{Client, Method, json};
use crate::failure::Failure;

impl Client {
    pub fn recovery_records(&self, destination: &str) -> Response<RecoveryRecords> {
        parse(self.get(&format!("{}/recovery-records", cluster(destination))).map_err(advise)?)
    }

    /// A body without consent asks for the plan.
    pub fn recover_link(&self, destination: &str, body: &RecoverLink) -> Response<RecoveryPlan> {
        let query = Query::dry_run(body.consent.is_none());
        let path = format!("{}/recovery-records:recover{query}", cluster(destination));
        parse(self.call(&Method::SlowPost(json(body)?), &path).map_err(advise)?)
    }
}

fn advise(failure: Failure) -> Failure {
    match failure.error_code {
        Some(404) => failure.hint("the destination must be registered with 'lockstep cluster create'"),
        _ if failure.is_in_doubt => failure.hint("it is safe to run the command again"),
        _ => failure,
    }
}
