//! Lists, rotates and removes the fleet's certificate authorities.
//!
//! Responses never contain a private key. The catalog does not record which authority signed a node's
//! certificate, so each request asks the nodes.

use std::time::{Duration, UNIX_EPOCH};

use api_model::AuthorityRow;
use assessment::snapshot::FleetSnapshot;
use catalog::fleet::Authority;
use catalog::{Action, Catalog, CommandError, Node, NodeId};
use peers::pki::authority::{create, fingerprint};
use peers::pki::validity::Validity;
use rustls::pki_types::CertificateDer;

use crate::api::Api;
use crate::error::{ApiError, ApiResult};

pub async fn list(api: &Api) -> Vec<AuthorityRow> {
    let (applied, snapshot) = collect_trust(api).await;
    authority_rows(&applied.catalog, &snapshot)
}

/// Creates the authority that signs all new certificates.
pub async fn rotate(api: &Api) -> ApiResult<AuthorityRow> {
    if api.fleet.tls.get().is_some_and(|tls| tls.trust().operator_supplied) {
        return Err(ApiError::conflict(
            "cannot rotate the authority: this fleet's certificates come from your own certificate \
             authority; change it in the files that --peer-authority names",
        ));
    }
    let fleet = api.catalog().catalog.fleet.id.clone();
    let fleet =
        fleet.ok_or_else(|| ApiError::conflict("the fleet is not initialized yet; try again in a moment"))?;
    let authority =
        create(&fleet, api.clock.now_ms()).map_err(|error| ApiError::internal(error.to_string()))?;
    let id = fingerprint(&authority.certificate);
    api.submit(Action::AddAuthority { authority }, false).await?;
    let (applied, snapshot) = collect_trust(api).await;
    let row = authority_rows(&applied.catalog, &snapshot).into_iter().find(|row| row.authority_id == id);
    row.ok_or_else(|| {
        ApiError::conflict("another request removed the new authority right after it was created")
    })
}

/// Removes the authority with this fingerprint, unless a node may still need it.
pub async fn remove(api: &Api, authority: &str) -> ApiResult<AuthorityRow> {
    let (applied, snapshot) = collect_trust(api).await;
    let catalog = &applied.catalog;
    let certificate = find(catalog, authority)?.certificate.clone();
    check_removable(catalog, &snapshot, &certificate, api.clock.now_ms())?;
    let id = fingerprint(&certificate);
    let row = authority_rows(catalog, &snapshot).into_iter().find(|row| row.authority_id == id);
    api.submit(Action::RemoveAuthority { certificate }, false).await?;
    row.ok_or_else(|| no_authority(authority))
}

async fn collect_trust(api: &Api) -> (std::sync::Arc<consensus::Applied>, FleetSnapshot) {
    let applied = api.catalog();
    let snapshot = api.fleet.trust(&applied.catalog).await;
    (applied, snapshot)
}

/// Finds an authority by its fingerprint. Upper case and colons are accepted, because other tools print
/// fingerprints that way.
fn find<'a>(catalog: &'a Catalog, id: &str) -> ApiResult<&'a Authority> {
    let wanted = id.replace(':', "").to_lowercase();
    let mut authorities = catalog.fleet.authorities.iter();
    authorities
        .find(|authority| fingerprint(&authority.certificate) == wanted)
        .ok_or_else(|| no_authority(id))
}

fn no_authority(id: &str) -> ApiError {
    let message = format!(
        "authority '{id}' was not found in the fleet; run 'lockstep node authority list' to see the \
         authorities"
    );
    ApiError::not_found(message)
}

/// Checks that removing an authority leaves no node with an untrusted certificate.
///
/// Joining nodes need no separate check. Either the signing authority issued a joining node's certificate, or
/// the node is already a member.
pub fn check_removable(
    catalog: &Catalog,
    snapshot: &FleetSnapshot,
    certificate: &[u8],
    at_ms: i64,
) -> ApiResult<()> {
    if catalog.fleet.authorities.last().is_some_and(|last| *last.certificate == *certificate) {
        // The catalog never removes the signing authority. Report that error before any error about nodes.
        let remove = Action::RemoveAuthority { certificate: certificate.into() };
        return crate::api::dry_run(catalog, at_ms, remove);
    }
    let id = fingerprint(certificate);
    let blocker = |(node, member): (&NodeId, &Node)| {
        let reason = match snapshot.trust.get(node) {
            Some(trust) if trust.own => return None,
            Some(trust) if trust.signed_by.as_ref() == Some(&id) => {
                "has a certificate signed by this authority".to_owned()
            }
            Some(trust) if trust.signed_by.is_some() => return None,
            Some(_) => "has a certificate that none of its trusted authorities signed".to_owned(),
            None => match snapshot.unresponsive.get(node) {
                Some(why) => format!("does not respond ({why})"),
                None => {
                    "does not report which authority signed its certificate, because it is still starting"
                        .to_owned()
                }
            },
        };
        Some(format!("node '{}' {reason}", member.name))
    };
    let blockers: Vec<String> = catalog.nodes.iter().filter_map(blocker).collect();
    if blockers.is_empty() {
        return Ok(());
    }
    let by = format!(
        "{}. Nodes renew their certificates automatically, within seconds after all nodes trust the new \
         authority. If a node will never return, remove it with 'lockstep node remove NAME --lost'",
        blockers.join("; ")
    );
    Err(CommandError::InUse { what: "authority".into(), name: id, by }.into())
}

/// Returns one row for each authority. The signing authority is last.
pub fn authority_rows(catalog: &Catalog, snapshot: &FleetSnapshot) -> Vec<AuthorityRow> {
    let names = |wanted: &dyn Fn(&NodeId) -> bool| {
        let found = catalog.nodes.iter().filter(|(node, _)| wanted(node));
        found.map(|(_, node)| node.name.to_string()).collect::<Vec<_>>()
    };
    let authorities = &catalog.fleet.authorities;
    let row = |(index, authority): (usize, &Authority)| {
        let id = fingerprint(&authority.certificate);
        let validity = Validity::of(&CertificateDer::from(&*authority.certificate));
        AuthorityRow {
            not_before: validity.and_then(|validity| rfc3339(validity.not_before_ms)),
            not_after: validity.and_then(|validity| rfc3339(validity.not_after_ms)),
            signs: index + 1 == authorities.len(),
            held_by: names(&|node| {
                snapshot
                    .trust
                    .get(node)
                    .is_some_and(|trust| !trust.own && trust.signed_by.as_ref() == Some(&id))
            }),
            not_known_of: names(&|node| !snapshot.trust.contains_key(node)),
            authority_id: id,
        }
    };
    authorities.iter().enumerate().map(row).collect()
}

fn rfc3339(ms: i64) -> Option<String> {
    let since_epoch = Duration::from_millis(u64::try_from(ms).ok()?);
    Some(humantime::format_rfc3339_seconds(UNIX_EPOCH.checked_add(since_epoch)?).to_string())
}
