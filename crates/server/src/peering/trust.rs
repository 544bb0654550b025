//! Keeps the peer addresses, this node's certificate and the trusted authorities up to date while the node
//! runs.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use assessment::snapshot::FleetSnapshot;
use catalog::{Catalog, NodeId, fleet};
use consensus::Consensus;
use operations::status::StatusCollector;
use peers::address_book::Addresses;
use peers::pki::authority;
use peers::pki::identity::Identity;
use peers::pki::validity::Validity;
use peers::tls::{TlsMaterial, Trust};
use peers::{AddressBook, Tls};
use runtime::clock::system_now_ms;
use rustls::pki_types::CertificateDer;
use tokio::sync::watch;

use super::membership::{material, sign_own};
use crate::config::OwnCertificates;

/// The interval between certificate checks. A minute is enough, because a certificate is renewed a month
/// before it expires and operators replace certificate files rarely.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// The interval between checks during an authority rotation. It is short because an operator is waiting.
const ROTATION_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Returns a watch of the members' addresses. The addresses are also saved in the data directory, for a start
/// at which the catalog does not have them.
pub fn address_book(
    consensus: &Consensus,
    kept: Addresses,
    data_dir: PathBuf,
) -> watch::Receiver<Arc<AddressBook>> {
    consensus::watch_address_book(consensus, kept, move |addresses| {
        if let Err(error) = peers::address_book::save(&data_dir, addresses) {
            tracing::warn!("cannot save the peer addresses for the next start: {error:#}");
        }
    })
}

/// Keeps this node's certificate and its trusted authorities up to date. Never returns. Errors are logged and
/// retried.
pub async fn maintain_certificates(
    tls: Tls,
    consensus: Consensus,
    members: StatusCollector,
    data_dir: PathBuf,
    own: Option<OwnCertificates>,
) {
    let mut applied = consensus.watch();
    let mut known: Option<Vec<fleet::Authority>> = None;
    loop {
        let now = applied.borrow_and_update().clone();
        let fleet = &now.catalog.fleet;
        let is_pending = || own.is_none() && is_rotation_pending(fleet, &tls.trust());
        let all_trust = is_pending() && everyone_trusts(&now.catalog, &members.trust(&now.catalog).await);
        let authorities_change = known.as_ref() != Some(&fleet.authorities);
        known = Some(fleet.authorities.clone());
        let refreshed = match &own {
            Some(own) => material(own).map(Some),
            None => refresh_certificate(&data_dir, fleet, consensus.node_id(), all_trust),
        };
        let replaced = refreshed.and_then(|material| match material {
            Some(material) => Ok(tls.replace(material)?),
            None => Ok(()),
        });
        if let Err(error) = replaced {
            tracing::error!("cannot renew this node's certificate: {error:#}");
        } else if authorities_change {
            tracing::debug!(
                authorities = fleet.authorities.len(),
                "loaded the certificate authorities from the catalog"
            );
        }
        tls.update_expiry_metric(system_now_ms());
        let changes = applied.wait_for(|now| known.as_ref() != Some(&now.catalog.fleet.authorities));
        let interval = if is_pending() { ROTATION_CHECK_INTERVAL } else { CHECK_INTERVAL };
        // An outdated catalog keeps its own copy of each mirror that changes meanwhile.
        drop(now);
        // Another task handles the case that consensus has stopped.
        let _ = tokio::time::timeout(interval, async {
            if changes.await.is_err() {
                std::future::pending::<()>().await;
            }
        })
        .await;
    }
}

/// Returns true if this node's certificate is not from the newest authority.
fn is_rotation_pending(fleet: &fleet::Fleet, trust: &Trust) -> bool {
    let signs = fleet.authorities.last().map(|last| authority::fingerprint(&last.certificate));
    signs.is_some() && signs != trust.signed_by
}

/// Returns true if every member has reported that it trusts the newest authority. An unreachable member does
/// not know that authority. If all other nodes switched to it, that member would reject their certificates
/// and could never learn of it.
fn everyone_trusts(catalog: &Catalog, seen: &FleetSnapshot) -> bool {
    let Some(last) = catalog.fleet.authorities.last() else { return false };
    let signs = authority::fingerprint(&last.certificate);
    let trusts = |node| seen.trust.get(node).is_some_and(|trust| trust.authorities.contains(&signs));
    catalog.nodes.keys().all(trusts)
}

/// Returns this node's stored certificate with the catalog's authorities, and renews the certificate if it is
/// due.
///
/// The node switches to a new authority only if `all_trust` is set, which means that all members trust it.
/// Until then, the previous authority keeps signing.
pub fn refresh_certificate(
    data_dir: &Path,
    fleet: &fleet::Fleet,
    node: NodeId,
    all_trust: bool,
) -> anyhow::Result<Option<TlsMaterial>> {
    let Some(first) = fleet.authorities.first() else { return Ok(None) };
    let Some(last) = fleet.authorities.last() else { return Ok(None) };
    let held = Identity::load(data_dir)?;
    let trusted: Vec<_> =
        fleet.authorities.iter().map(|a| CertificateDer::from(a.certificate.to_vec())).collect();
    if let Some(held) = held.as_ref().filter(|held| is_ahead(held, &trusted)) {
        return Ok(Some(TlsMaterial::from_identity(held)));
    }
    let is_of_last = |held: &Identity| authority::has_signed(&last.certificate, &held.certificate);
    let keeps_old_authority = !all_trust && held.as_ref().is_some_and(|held| !is_of_last(held));
    let signs = if keeps_old_authority { first } else { last };
    let signing = std::slice::from_ref(signs);
    let is_good = |held: &Identity| !authority::renewal_is_due(&held.certificate, signing, system_now_ms());
    let identity = match held.filter(is_good) {
        Some(held) if held.authorities == trusted => held,
        Some(held) => {
            let identity = Identity { authorities: trusted, ..held };
            identity.save(data_dir)?;
            identity
        }
        None => {
            let renewed = sign_own(data_dir, fleet, signing, node)?;
            let signed_by = authority::fingerprint(&signs.certificate);
            tracing::info!(%signed_by, "renewed this node's certificate");
            renewed
        }
    };
    Ok(Some(TlsMaterial::from_identity(&identity)))
}

/// Returns true if the stored identity is newer than the local catalog, which can happen just after a start
/// or a join. The node must not return to an older authority.
///
/// An authority is removed only after every member has a certificate from the next one. Every later catalog
/// therefore contains the newest stored authority.
fn is_ahead(held: &Identity, trusted: &[CertificateDer<'static>]) -> bool {
    let ends_ms = Validity::of(&held.certificate).map(|validity| validity.not_after_ms);
    ends_ms.is_some_and(|ends_ms| system_now_ms() < ends_ms)
        && held.authorities.last().is_some_and(|newest| !trusted.contains(newest))
}

#[cfg(test)]
mod tests {
    use catalog::fleet::{Authority, Fleet};
    use catalog::{FleetId, Node};

    use super::*;
    use assessment::snapshot::ObservedTrust;

    const ME: NodeId = NodeId(1);

    fn authority() -> Authority {
        authority::create(&FleetId("aB_-xyzXYZ0123456789ab".into()), system_now_ms()).expect("an authority")
    }

    fn fleet(authorities: &[&Authority]) -> Fleet {
        let authorities = authorities.iter().map(|authority| (*authority).clone()).collect();
        Fleet { id: Some(FleetId("aB_-xyzXYZ0123456789ab".into())), authorities, ..Fleet::default() }
    }

    fn ids(authorities: &[&Authority]) -> Vec<String> {
        authorities.iter().map(|held| authority::fingerprint(&held.certificate)).collect()
    }

    /// Applies a catalog with these authorities. Returns the authority that signed the node's certificate,
    /// and the authorities that the node trusts.
    fn follow(dir: &Path, authorities: &[&Authority], all_trust: bool) -> (Option<String>, Vec<String>) {
        let material =
            refresh_certificate(dir, &fleet(authorities), ME, all_trust).expect("followed").expect("some");
        let trust = Tls::new(material).expect("usable").trust();
        (trust.signed_by, trust.authorities)
    }

    #[test]
    fn a_new_authority_is_trusted_at_once_and_signs_when_all_trust_it() {
        let dir = tempfile::tempdir().expect("a directory");
        let old = authority();
        let new = authority();
        let old_id = ids(&[&old]).pop();
        let new_id = ids(&[&new]).pop();
        assert_eq!(follow(dir.path(), &[&old], false), (old_id.clone(), ids(&[&old])));
        assert_eq!(follow(dir.path(), &[&old, &new], false), (old_id, ids(&[&old, &new])));
        assert_eq!(follow(dir.path(), &[&old, &new], true), (new_id.clone(), ids(&[&old, &new])));
        assert_eq!(follow(dir.path(), &[&old, &new], false), (new_id.clone(), ids(&[&old, &new])));
        assert_eq!(follow(dir.path(), &[&new], false), (new_id, ids(&[&new])));
    }

    #[test]
    fn a_certificate_with_a_month_left_is_renewed() {
        const DAY_MS: i64 = 24 * 3_600 * 1_000;
        let dir = tempfile::tempdir().expect("a directory");
        let held = || Identity::load(dir.path()).expect("readable").expect("one");
        let ends_ms = || Validity::of(&held().certificate).expect("a certificate").not_after_ms;
        let authority = authority();
        let fleet = fleet(&[&authority]);
        let refresh = || refresh_certificate(dir.path(), &fleet, ME, false).expect("refreshed");
        for (age, is_renewed) in [(59 * DAY_MS, false), (61 * DAY_MS, true)] {
            refresh();
            let id = fleet.id.as_ref().expect("an id");
            let key = held().key;
            let signing = std::slice::from_ref(&authority);
            let aged = authority::sign(signing, id, ME, key.public(), system_now_ms() - age).expect("signed");
            Identity { certificate: aged.to_vec().into(), ..held() }.save(dir.path()).expect("saved");
            let before = ends_ms();
            refresh();
            assert_eq!(ends_ms() > before, is_renewed, "{} days", age / DAY_MS);
        }
    }

    #[test]
    fn stale_catalog_does_not_revert_the_authorities() {
        let dir = tempfile::tempdir().expect("a directory");
        let old = authority();
        let new = authority();
        let new_id = ids(&[&new]).pop();
        follow(dir.path(), &[&old, &new], true);
        assert_eq!(follow(dir.path(), &[&old], false), (new_id.clone(), ids(&[&old, &new])));
        follow(dir.path(), &[&new], false);
        assert_eq!(follow(dir.path(), &[&old], true), (new_id.clone(), ids(&[&new])));
        assert_eq!(follow(dir.path(), &[&old, &new], false).0, new_id);
    }

    #[test]
    fn rotation_waits_until_every_member_reports_trust() {
        let old = authority();
        let new = authority();
        let other = NodeId(2);
        let mut catalog = Catalog { fleet: fleet(&[&old, &new]), ..Catalog::default() };
        for node in [ME, other] {
            catalog.nodes.insert(node, Node::of_level_1(node.to_string().into(), 1));
        }
        let mut seen = FleetSnapshot::default();
        let reports = |ids| ObservedTrust { authorities: ids, ..ObservedTrust::default() };
        seen.trust.insert(ME, reports(ids(&[&old, &new])));
        assert!(!everyone_trusts(&catalog, &seen), "the other node has not responded");
        seen.trust.insert(other, reports(ids(&[&old])));
        assert!(!everyone_trusts(&catalog, &seen), "the other node does not know the new authority");
        seen.trust.insert(other, reports(ids(&[&old, &new])));
        assert!(everyone_trusts(&catalog, &seen));
    }
}
