//! The routes for the failover, promotion, failback and preparation of a whole link.

use api_model::error::IN_DOUBT;
use api_model::{
    FailBackLink, LinkOperationRow, PreparationAction, PreparationRow, PrepareLink, PromoteLink,
    ReplaceCopies, ReplacedCopies, RevertLink,
};

use super::paths::{LinkName, Query};
use super::received::{Received, Response, parse};
use super::{Client, Method, json};
use crate::failure::Failure;

/// The code for an operation that a node does not have. A missing link has its own code.
const NOT_FOUND: u32 = 404;

#[derive(Clone, Debug)]
pub enum LinkOperation {
    Failover { block_writes: Option<bool> },
    Promote(PromoteLink),
    Failback(FailBackLink),
    Revert(RevertLink),
}

impl Client {
    pub fn plan_operation(&self, link: &LinkName, operation: &LinkOperation) -> Response<LinkOperationRow> {
        self.post_operation(link, operation, true)
    }

    /// Starts an operation. The request is repeated once if the fleet has lost its leader meanwhile.
    pub fn start_operation(&self, link: &LinkName, operation: &LinkOperation) -> Response<LinkOperationRow> {
        let send = || self.post_operation(link, operation, false);
        let response = send().or_else(|failure| match failure.error_code {
            Some(IN_DOUBT) => send().map_err(|second| second.or_in_doubt(true)),
            _ => Err(failure),
        });
        response.map_err(|failure| match failure.is_in_doubt {
            true => failure.hint("the operation may have started. It is safe to run the command again"),
            false => failure,
        })
    }

    /// Returns the link's latest operation, or `None` if the node that responds knows of none.
    pub fn operation(&self, link: &LinkName) -> Result<Option<Received<LinkOperationRow>>, Failure> {
        match self.get(&format!("{}/operation", link.own_path())) {
            Err(failure) if failure.error_code == Some(NOT_FOUND) => Ok(None),
            response => parse(response?).map(Some),
        }
    }

    pub fn preparation(&self, link: &LinkName, include_script: bool) -> Response<PreparationRow> {
        let query = Query::default().flag("include_script", include_script);
        parse(self.get(&format!("{}/preparation{query}", link.own_path()))?)
    }

    pub fn prepare_link(
        &self,
        link: &LinkName,
        action: PreparationAction,
        dry_run: bool,
    ) -> Response<PreparationRow> {
        let path = format!("{}/preparation{}", link.own_path(), Query::dry_run(dry_run));
        parse(self.post(&path, &PrepareLink { action })?)
    }

    pub fn rescue(
        &self,
        link: &LinkName,
        body: &api_model::RescueLink,
        dry_run: bool,
    ) -> Response<api_model::RescueRow> {
        let path = format!("{}/rescue{}", link.own_path(), Query::dry_run(dry_run));
        parse(self.call(&Method::IdempotentPost(Some(json(body)?)), &path)?)
    }

    /// Returns `None` if the node that responds knows of no rescue.
    pub fn latest_rescue(&self, link: &LinkName) -> Result<Option<Received<api_model::RescueRow>>, Failure> {
        match self.get(&format!("{}/rescue", link.own_path())) {
            Err(failure) if failure.error_code == Some(NOT_FOUND) => Ok(None),
            response => parse(response?).map(Some),
        }
    }

    pub fn replace_copies(
        &self,
        link: &LinkName,
        body: &ReplaceCopies,
        dry_run: bool,
    ) -> Response<ReplacedCopies> {
        let path = format!("{}/copies:replace{}", link.own_path(), Query::dry_run(dry_run));
        parse(self.call(&Method::IdempotentPost(Some(json(body)?)), &path)?)
    }

    fn post_operation(
        &self,
        link: &LinkName,
        operation: &LinkOperation,
        dry_run: bool,
    ) -> Response<LinkOperationRow> {
        let mut query = Query::dry_run(dry_run);
        let (verb, method) = match operation {
            LinkOperation::Failover { block_writes } => {
                query = query.optional("block_writes", *block_writes);
                ("failover", Method::IdempotentPost(None))
            }
            LinkOperation::Promote(body) if body.reverse || body.block_writes != Some(false) => {
                ("promote", Method::SlowPost(json(body)?))
            }
            LinkOperation::Promote(body) => ("promote", Method::IdempotentPost(Some(json(body)?))),
            LinkOperation::Revert(body) => ("revert", Method::SlowPost(json(body)?)),
            LinkOperation::Failback(body) => ("failback", Method::SlowPost(json(body)?)),
        };
        let path = format!("{}/operation:{verb}{query}", link.own_path());
        parse(self.call(&method, &path)?)
    }
}
