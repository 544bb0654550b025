//! The only writer of a link's ACLs. It bounds each request, and logs and counts each change.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use access_rules::deletion::{self, BLIND_MAX, Deletion};
use access_rules::scope::Scope;
use catalog::acls::{ACL_CHANGES_MAX, AclChange};
use catalog::{Action, LinkId};
use consensus::SubmitError;
use data_path::support::catalog_port::CatalogPort;
use data_path::support::metric_table::ACL_CHANGES;
use kafka::api::acls::{self, Acl, AclError, AclResults};
use kafka::net::connection::Gate;
use kafka::{Client, Connection, Error};
use tokio::sync::RwLock;
use tokio::time::timeout;

use super::read::{connect, read};
use super::{ACLS_PER_REQUEST, TASK};

#[derive(Clone, Copy)]
pub struct AclWriter<'a> {
    pub cluster: &'a Client,
    /// The index of the broker to ask.
    pub broker: usize,
    pub gate: &'a Gate,
    /// The time limit of one request.
    pub limit: Duration,
    /// A round holds this lock during each request, so that a stop can wait for it.
    pub sync_writes: Option<&'a RwLock<()>>,
}

impl AclWriter<'_> {
    /// Returns a result for each ACL. After an error, any of them may exist.
    pub async fn create(self, connection: &Connection, acls: &[Acl]) -> Result<AclResults, Error> {
        let mut results = AclResults::new();
        for chunk in acls.chunks(ACLS_PER_REQUEST) {
            let created = self.write(acls::create(connection, chunk, self.gate.clone())).await?;
            created.iter().filter(|(_, result)| result.is_ok()).for_each(|(acl, _)| log("created", acl));
            results.extend(created);
        }
        Ok(results)
    }

    /// Deletes the ALLOW ACLs and then the DENY ACLs, and returns a result for each that was sent. A large deletion first
    /// lists the cluster's ACLs, so it does not repeat what an earlier attempt has deleted.
    pub async fn delete(self, connection: &Connection, acls: &[Acl]) -> Result<AclResults, Error> {
        let mut acls = BTreeSet::from_iter(acls.iter().cloned());
        let mut connection = connection.clone();
        let mut listed = None;
        if acls.len() > BLIND_MAX {
            (connection, listed) = Box::pin(self.list(&mut acls)).await?;
        }
        let mut results = AclResults::new();
        for request in deletion::requests(&acls, listed.as_ref()) {
            results.extend(Box::pin(self.send_deletions(&connection, request)).await?);
        }
        Ok(results)
    }

    /// Returns a connection and the cluster's ACLs, and takes those out of `acls` that two brokers do not have.
    async fn list(self, acls: &mut BTreeSet<Acl>) -> Result<(Connection, Option<BTreeSet<Acl>>), Error> {
        let first = match self.within(read(self.cluster, &Scope::All, self.broker)).await {
            // That error closes the connection.
            Err(Error::ListTooLarge { .. }) => {
                return Ok((self.within(connect(self.cluster, self.broker)).await?.0, None));
            }
            result => result?,
        };
        let mut listed = first.described.acls;
        if first.brokers > 1 && !acls.is_subset(&listed) {
            match self.within(read(self.cluster, &Scope::All, self.broker + 1)).await {
                Ok(second) => listed.extend(second.described.acls),
                // One broker's list may be stale, so every ACL is still sent.
                Err(_) => return Ok((first.connection, Some(listed))),
            }
        }
        acls.retain(|acl| listed.contains(acl));
        Ok((first.connection, Some(listed)))
    }

    async fn send_deletions(
        self,
        connection: &Connection,
        request: Vec<Deletion>,
    ) -> Result<AclResults, Error> {
        let filters = Vec::from_iter(request.iter().map(|deletion| deletion.filter.clone()));
        let responses = self.write(acls::delete_matching(connection, &filters, self.gate.clone())).await?;
        let mut results = AclResults::new();
        let mut foreign = Vec::new();
        for (deletion, deleted) in request.into_iter().zip(responses) {
            foreign.extend(deleted.acls.into_iter().filter(|acl| deletion.acls.binary_search(acl).is_err()));
            for acl in deletion.acls {
                if deleted.result.is_ok() {
                    log("deleted", &acl);
                }
                results.insert(acl, deleted.result.clone());
            }
        }
        if !foreign.is_empty() {
            self.put_back(connection, &foreign).await?;
        }
        Ok(results)
    }

    /// Creates the ACLs that a wide filter has hit although they were not listed. A closed gate must not prevent that.
    async fn put_back(self, connection: &Connection, foreign: &[Acl]) -> Result<(), Error> {
        let results = self.within(acls::create(connection, foreign, Arc::new(|| true))).await;
        for acl in foreign {
            if results.as_ref().is_ok_and(|results| results.get(acl) == Some(&Ok(()))) {
                tracing::warn!("{TASK}: {acl} was created during a deletion, and was absent for a moment");
            } else {
                tracing::error!(
                    "{TASK}: {acl} was created during a deletion, and was deleted too; create it again"
                );
            }
        }
        results.map(drop)
    }

    async fn write<T>(self, request: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        let _guard = match self.sync_writes {
            Some(lock) => Some(lock.read().await),
            None => None,
        };
        self.within(request).await
    }

    async fn within<T>(self, request: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        let too_late =
            |_| Error::Deadline { address: "a broker".into(), what: "a request for ACLs", after: self.limit };
        timeout(self.limit, Box::pin(request)).await.map_err(too_late)?
    }
}

fn log(verb: &'static str, acl: &Acl) {
    tracing::trace!(mark = "acl-changed", verb);
    tracing::info!("{TASK}: {verb} {acl}");
    ACL_CHANGES.series([]).increment(1);
}

pub fn rejections(results: &AclResults) -> impl Iterator<Item = (&Acl, &AclError)> {
    results.iter().filter_map(|(acl, result)| Some((acl, result.as_ref().err()?)))
}

/// Submits the changes. Removals go first, so that they make room in a full record. After an error, some
/// changes may have been applied.
pub async fn record_changes(
    catalog: &dyn CatalogPort,
    link: &LinkId,
    mut changes: Vec<AclChange>,
) -> Result<(), SubmitError> {
    changes.sort_by_key(|change| change.state.is_some());
    for chunk in changes.chunks(ACL_CHANGES_MAX) {
        let (link, changes) = (link.clone(), chunk.to_vec());
        catalog.submit(Action::RecordAcls { link, as_of_ms: None, changes }).await?;
    }
    Ok(())
}
