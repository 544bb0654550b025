//! The requests of one attempt to change the destination's ACLs outside a round. Each request has a time limit, and each
//! failure is either a reason to wait or a refusal.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use access_rules::record;
use access_rules::stop::destination::Refusals;
use catalog::acls::{AclChange, AclState};
use catalog::{Catalog, CommandError, LinkId};
use consensus::SubmitError;
use data_path::support::catalog_port::CatalogPort;
use kafka::api::acls::{Acl, AclError, AclResults};
use kafka::net::connection::Gate;
use kafka::{Client, Connection, Error, ErrorCode};

use super::ACLS_PER_REQUEST;
use super::writer::{AclWriter, record_changes, rejections};
use crate::sync::problems::{self, Request};
use crate::sync::side::Side;
use crate::sync::wait::{Wait, is_given_up};

/// The error codes that a retry cannot fix: CLUSTER_AUTHORIZATION_FAILED (31), INVALID_REQUEST (42),
/// POLICY_VIOLATION (44) and SECURITY_DISABLED (54).
const REFUSALS: [i16; 4] = [31, 42, 44, 54];

#[derive(Clone, Debug)]
pub enum Failure {
    /// A retry on another broker, or at a later time, may succeed.
    Retriable(String),
    NotSent,
    Refused(String),
}

impl Failure {
    fn of_request(side: Side, error: &Error, attempt: usize) -> Self {
        let message = problems::of_request(side, Request::Acls, error).detail;
        match error {
            Error::NotSent { .. } => Self::NotSent,
            _ if error.code().is_some_and(|code| is_refusal(code, attempt)) || error.is_beyond_limits() => {
                Self::Refused(message)
            }
            _ => Self::Retriable(message),
        }
    }

    fn of_acl(error: &AclError, attempt: usize) -> Self {
        let message = problems::of_request(Side::Destination, Request::WriteAcl, error).detail;
        if is_refusal(error.code, attempt) { Self::Refused(message) } else { Self::Retriable(message) }
    }

    /// Returns what a stop waits for while it reads or writes the ACLs of `side`.
    pub fn into_wait(self, side: Side) -> Wait {
        match self {
            Self::NotSent => Wait::Gate,
            Self::Retriable(cause) | Self::Refused(cause) => Wait::Acls { side, cause },
        }
    }
}

impl From<SubmitError> for Failure {
    fn from(error: SubmitError) -> Self {
        match error {
            SubmitError::Refused(CommandError::Invalid { message, .. }) => Self::Refused(message),
            error => Self::Retriable(error.to_string()),
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotSent => f.write_str("this node has lost its lease, or the mirrors have just changed"),
            Self::Retriable(cause) | Self::Refused(cause) => f.write_str(cause),
        }
    }
}

fn is_refusal(code: ErrorCode, attempt: usize) -> bool {
    REFUSALS.contains(&code.0) || is_given_up(code, attempt)
}

/// Awaits a request for at most `limit`.
pub fn within<T>(
    side: Side,
    limit: Duration,
    request: impl Future<Output = Result<T, Error>>,
) -> impl Future<Output = Result<T, Failure>> {
    within_attempt(side, limit, 0, request)
}

fn within_attempt<T>(
    side: Side,
    limit: Duration,
    attempt: usize,
    request: impl Future<Output = Result<T, Error>>,
) -> impl Future<Output = Result<T, Failure>> {
    // The box keeps the futures of the callers small.
    let request = Box::pin(request);
    async move {
        match tokio::time::timeout(limit, request).await {
            Ok(response) => response.map_err(|error| Failure::of_request(side, &error, attempt)),
            Err(_) => Err(Failure::Retriable(format!("the {side} is slow"))),
        }
    }
}

#[derive(Clone, Copy)]
pub struct Attempt<'a> {
    pub catalog: &'a dyn CatalogPort,
    /// The link that records the ACLs.
    pub link: &'a LinkId,
    pub destination: &'a Client,
    pub gate: &'a Gate,
    pub limit: Duration,
    /// The number of earlier attempts, which is also the index of the broker to ask.
    pub broker: usize,
}

impl Attempt<'_> {
    pub fn ask<T>(
        &self,
        request: impl Future<Output = Result<T, Error>>,
    ) -> impl Future<Output = Result<T, Failure>> {
        within_attempt(Side::Destination, self.limit, self.broker, request)
    }

    pub fn writer(&self) -> AclWriter<'_> {
        let Self { destination, broker, gate, limit, .. } = *self;
        AclWriter { cluster: destination, broker, gate, limit, sync_writes: None }
    }

    /// Creates ACLs without recording them as the sync's.
    pub async fn send_creations(&self, connection: &Connection, acls: &[Acl]) -> Result<AclResults, Failure> {
        self.writer()
            .create(connection, acls)
            .await
            .map_err(|error| Failure::of_request(Side::Destination, &error, self.broker))
    }

    pub async fn send_deletions(&self, connection: &Connection, acls: &[Acl]) -> Result<AclResults, Failure> {
        self.writer()
            .delete(connection, acls)
            .await
            .map_err(|error| Failure::of_request(Side::Destination, &error, self.broker))
    }

    /// Fails with the first ACL that a broker has rejected.
    pub fn check_all(&self, results: &AclResults) -> Result<(), Failure> {
        rejections(results).next().map_or(Ok(()), |(_, error)| Err(Failure::of_acl(error, self.broker)))
    }

    /// Records and creates ACLs that the destination lacks. All ACLs but the returned ones exist afterwards.
    pub async fn create(&self, connection: &Connection, acls: &BTreeSet<Acl>) -> Result<Refusals, Failure> {
        let mut refusals = Refusals::new();
        for chunk in Vec::from_iter(acls.iter().cloned()).chunks(ACLS_PER_REQUEST) {
            match self.create_chunk(connection, chunk).await {
                Ok(refused) => refusals.extend(refused),
                Err(Failure::Refused(why)) => refusals.extend(refuse_all(chunk, &why)),
                Err(failure) => return Err(failure),
            }
        }
        Ok(refusals)
    }

    async fn create_chunk(&self, connection: &Connection, chunk: &[Acl]) -> Result<Refusals, Failure> {
        if !(self.gate)() {
            return Err(Failure::NotSent);
        }
        self.record(chunk, AclState::Intended).await?;
        let outcomes = self.send_creations(connection, chunk).await?;
        let mut refusals = Refusals::new();
        let mut retriable = None;
        let mut changes = Vec::new();
        for (acl, outcome) in outcomes {
            let binding = record::binding(&acl);
            let state = match outcome.as_ref().map_err(|error| Failure::of_acl(error, self.broker)) {
                Ok(()) => AclState::Written,
                Err(Failure::Refused(why)) => {
                    refusals.insert(acl, why);
                    AclState::Withheld
                }
                Err(failure) => {
                    retriable = Some(failure);
                    continue;
                }
            };
            changes.push(AclChange { acl: binding, expected: Some(AclState::Intended), state: Some(state) });
        }
        self.record_outcomes(changes).await?;
        retriable.map_or(Ok(refusals), Err)
    }

    /// A round may have dropped an intent in the meantime. The broker's response is the newer fact, so it replaces that.
    async fn record_outcomes(&self, mut changes: Vec<AclChange>) -> Result<(), SubmitError> {
        let result = record_changes(self.catalog, self.link, changes.clone()).await;
        if !matches!(result, Err(SubmitError::Refused(CommandError::Stale(_)))) {
            return result;
        }
        let applied = self.catalog.read().await?;
        for change in &mut changes {
            change.expected = record::state(&applied.catalog, self.link, &change.acl);
        }
        record_changes(self.catalog, self.link, changes).await
    }

    /// Records as written those of the listed ACLs whose request in an earlier attempt got no response.
    pub async fn confirm(&self, mut listed: Vec<Acl>) -> Result<(), Failure> {
        let applied = self.catalog.applied();
        listed.retain(|acl| self.state(&applied.catalog, acl) == Some(AclState::Intended));
        self.record(&listed, AclState::Written).await
    }

    pub async fn record(&self, acls: &[Acl], state: AclState) -> Result<(), Failure> {
        let applied = self.catalog.applied();
        let change = |acl: &Acl| AclChange {
            acl: record::binding(acl),
            expected: self.state(&applied.catalog, acl),
            state: Some(state),
        };
        let changes = acls.iter().map(change).filter(|change| change.expected != change.state).collect();
        Ok(record_changes(self.catalog, self.link, changes).await?)
    }

    fn state(&self, catalog: &Catalog, acl: &Acl) -> Option<AclState> {
        record::state(catalog, self.link, &record::binding(acl))
    }
}

pub fn refuse_all<'a>(acls: impl IntoIterator<Item = &'a Acl>, why: &str) -> Refusals {
    acls.into_iter().map(|acl| (acl.clone(), why.to_owned())).collect()
}
