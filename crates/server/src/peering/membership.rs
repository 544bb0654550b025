//! Obtains the node's fleet id and peer certificate: from the data directory, by signing one with an
//! authority from the catalog, or by joining a fleet.

use std::path::Path;
use std::sync::Arc;

use anyhow::{Context as _, anyhow, bail};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use catalog::fleet::{Authority, Fleet};
use catalog::{Action, CommandError, FleetId, NodeId};
use consensus::{Consensus, SubmitError};
use peers::address_book::Addresses;
use peers::join::Admitted;
use peers::pki::authority;
use peers::pki::identity::{Identity, NodeKey};
use peers::tls::TlsMaterial;
use runtime::clock::system_now_ms;
use rustls::pki_types::CertificateDer;

use crate::config::{OwnCertificates, PeeringConfig};

/// The identity and addresses that a node needs to connect to its peers.
pub struct Membership {
    pub fleet: FleetId,
    pub material: TlsMaterial,
    /// The members' addresses, used until the catalog provides them.
    pub members: Addresses,
}

impl Membership {
    /// Loads the membership from local state. Returns `None` if the node must first join or create a fleet.
    ///
    /// # Errors
    /// Fails if a certificate or key file is unreadable or invalid.
    pub fn load(setup: &PeeringConfig, consensus: &Consensus) -> anyhow::Result<Option<Self>> {
        let applied = consensus.watch().borrow().clone();
        let fleet = &applied.catalog.fleet;
        // The saved addresses are only a fallback, because the catalog may have all of them.
        let members = peers::address_book::load(&setup.data_dir).unwrap_or_else(|error| {
            tracing::warn!("cannot read the saved peer addresses: {error:#}");
            Addresses::new()
        });
        if let Some(own) = &setup.own {
            let Some(id) = fleet.id.clone() else { return Ok(None) };
            return Ok(Some(Self { fleet: id, material: material(own)?, members }));
        }
        let stored = Identity::load(&setup.data_dir)?.filter(|held| held.node == consensus.node_id());
        let identity = match stored {
            Some(identity) => Some(identity),
            // The certificate was deleted, or the data directory predates fleets. Any member can sign its own
            // certificate.
            None if fleet.id.is_some() => {
                Some(sign_own(&setup.data_dir, fleet, &fleet.authorities, consensus.node_id())?)
            }
            None => None,
        };
        Ok(identity.map(|identity| Self {
            fleet: identity.fleet.clone(),
            material: TlsMaterial::from_identity(&identity),
            members,
        }))
    }

    /// Creates a fleet for this node, which must have recorded its start.
    ///
    /// # Errors
    /// Fails if consensus rejects the command or a file cannot be written.
    pub async fn create_fleet(setup: &PeeringConfig, consensus: &Consensus) -> anyhow::Result<Self> {
        let id = FleetId(URL_SAFE_NO_PAD.encode(rand::random::<[u8; 16]>()).into());
        let authority = authority::create(&id, system_now_ms())?;
        match consensus.submit(Action::CreateFleet { fleet: id, authority }).await {
            // `Exists` means that an earlier attempt succeeded and its response was lost.
            Ok(_) | Err(SubmitError::Refused(CommandError::Exists { .. })) => {}
            Err(error) => return Err(error).context("cannot create the fleet"),
        }
        Self::load(setup, consensus)?.context("the fleet was created, but it is missing from the catalog")
    }

    /// Saves the certificate and the addresses with which a member has admitted this node.
    ///
    /// # Errors
    /// Fails if the certificate does not fit this node or a file cannot be written.
    pub fn admitted(setup: &PeeringConfig, node: NodeId, admitted: Admitted) -> anyhow::Result<Self> {
        let Admitted { fleet, certificate, authorities, members } = admitted;
        let material = match (&setup.own, certificate) {
            (Some(own), _) => material(own)?,
            (None, Some(certificate)) => {
                let identity = identity(&setup.data_dir, &certificate, &authorities)?;
                if identity.node != node {
                    bail!(
                        "the fleet signed a certificate for node {}, but this is node {node}",
                        identity.node
                    );
                }
                identity.save(&setup.data_dir)?;
                TlsMaterial::from_identity(&identity)
            }
            (None, None) => bail!(
                "this fleet uses operator-provided certificates; start this node with --peer-certificate, \
                 --peer-key and --peer-authority"
            ),
        };
        let members: Addresses = members.into_iter().collect();
        peers::address_book::save(&setup.data_dir, &members)?;
        tracing::info!(%fleet, "this node joined the fleet");
        Ok(Self { fleet, material, members })
    }
}

/// Signs a new certificate for this node with the last authority in `signing`. Saves it to disk together with
/// all trusted authorities.
pub fn sign_own(
    data_dir: &Path,
    fleet: &Fleet,
    signing: &[Authority],
    node: NodeId,
) -> anyhow::Result<Identity> {
    let id = fleet.id.as_ref().context("the fleet has no id")?;
    let key = NodeKey::open_or_create(data_dir)?;
    let certificate = authority::sign(signing, id, node, key.public(), system_now_ms())?;
    let authorities: Vec<Arc<[u8]>> = fleet.authorities.iter().map(|a| a.certificate.clone()).collect();
    let identity = identity(data_dir, &certificate, &authorities)?;
    identity.save(data_dir)?;
    Ok(identity)
}

pub fn material(own: &OwnCertificates) -> anyhow::Result<TlsMaterial> {
    Ok(TlsMaterial::from_pem_files(&own.certificate, &own.key, &own.authority, settings::file::read_pem)?)
}

fn identity(data_dir: &Path, certificate: &[u8], authorities: &[Arc<[u8]>]) -> anyhow::Result<Identity> {
    let der = |bytes: &[u8]| CertificateDer::from(bytes.to_vec());
    let key = NodeKey::open_or_create(data_dir)?;
    let authorities = authorities.iter().map(|authority| der(authority)).collect();
    Identity::new(key, der(certificate), authorities).map_err(|why| anyhow!(why))
}
