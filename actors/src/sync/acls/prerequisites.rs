//! Checks whether the ACL sync could run on a new link. The check writes nothing.

use std::collections::BTreeSet;

use access_rules::scope::Scope;
use access_rules::settings::AclSettings;
use catalog::{Catalog, Link};
use data_path::clusters::link_clients::LinkClients;
use futures_util::future::BoxFuture;
use kafka::{Error, ErrorCode};

use super::preview::preview;
use super::read::read;
use crate::sync::problems::{self, Request};
use crate::sync::side::Side;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AclSyncObstacle {
    /// The source or the destination has no ACLs at all.
    NoAuthorizer { side: &'static str },
    /// Both clusters may have ACLs. The text says what the operator must repair.
    Other(String),
}

/// Reads ACLs from both clusters and determines Lockstep's principals, if the link syncs ACLs. Returns a
/// warning for each difference in access that the sync would leave.
///
/// # Errors
/// Returns the obstacle. A missing authorizer comes before any other.
pub fn check<'a>(
    clients: &'a LinkClients,
    catalog: &'a Catalog,
    link: &'a Link,
) -> BoxFuture<'a, Result<Vec<String>, AclSyncObstacle>> {
    Box::pin(async move {
        if AclSettings::of(&link.configs).is_none() {
            return Ok(Vec::new());
        }
        let (source, destination) =
            clients.both(catalog, link).map_err(|error| AclSyncObstacle::Other(error.to_string()))?;
        let mut first_error = None;
        for (side, client) in [(Side::Source, &source), (Side::Destination, &destination)] {
            let Err(error) = read(client, &Scope::DeniesAnd(BTreeSet::new()), 0).await else { continue };
            if error.code() == Some(ErrorCode::SECURITY_DISABLED)
                || matches!(error, Error::Unsupported { .. })
            {
                return Err(AclSyncObstacle::NoAuthorizer { side: side.name() });
            }
            first_error.get_or_insert(problems::of_request(side, Request::Acls, &error));
        }
        if let Some(error) = first_error {
            return Err(AclSyncObstacle::Other(error.detail));
        }
        Ok(preview(clients, catalog, link).await.map_err(AclSyncObstacle::Other)?.findings.warnings())
    })
}
