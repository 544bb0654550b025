//! Mutual TLS 1.3 between nodes. The certificate and the trusted authorities can be replaced at run time.
//!
//! Session resumption is disabled, so every connection is fully authenticated.

pub mod anonymous;
pub(crate) mod errors;
pub(crate) mod handshake;
mod material;
pub(crate) mod trust;

use std::sync::Arc;

use catalog::NodeId;
use catalog::fleet::FleetId;
use rustls::client::Resumption;
use rustls::pki_types::CertificateDer;
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::version::TLS13;
use rustls::{ClientConfig, ServerConfig};
use tokio::sync::watch;

pub use material::TlsMaterial;
pub use trust::provider;

use crate::handshake_error::HandshakeError;
use crate::metrics::{CERTIFICATE_CHECKS, CERTIFICATE_EXPIRY};
use crate::pki::authority::{self, CertificateError};
use crate::pki::names;
use crate::pki::validity::Validity;

/// A node's progress in an authority rotation. Authorities are identified by their fingerprints.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Trust {
    /// True if the node uses an operator-supplied certificate, so the fleet's authorities do not affect it.
    pub operator_supplied: bool,
    /// The trusted authority that signed the node's certificate, or `None` if no trusted authority did.
    pub signed_by: Option<String>,
    pub authorities: Vec<String>,
}

/// A node's replaceable TLS configuration. Clones are cheap and share their state.
#[derive(Clone)]
pub struct Tls(Arc<watch::Sender<Arc<TlsConfigs>>>);

pub(crate) struct TlsConfigs {
    pub client: Arc<ClientConfig>,
    pub server: Arc<ServerConfig>,
    pub material: TlsMaterial,
    /// A counter that increases whenever an authority is no longer trusted. Connections from an earlier
    /// generation are then closed.
    pub generation: u64,
}

impl Tls {
    /// Creates the TLS configuration.
    ///
    /// # Errors
    /// Returns [`CertificateError::Unusable`] if rustls rejects a certificate or the key.
    pub fn new(material: TlsMaterial) -> Result<Self, CertificateError> {
        Ok(Self(Arc::new(watch::Sender::new(Arc::new(TlsConfigs::new(material, 0)?)))))
    }

    /// Replaces the material for new connections. Existing connections stay open unless a trusted authority
    /// was removed.
    ///
    /// # Errors
    /// Returns [`CertificateError::Unusable`] if rustls rejects a certificate or the key. The configuration
    /// is then unchanged.
    pub fn replace(&self, material: TlsMaterial) -> Result<(), CertificateError> {
        let current = self.configs();
        if current.material == material {
            return Ok(());
        }
        let removes_authority =
            current.material.authorities.iter().any(|held| !material.authorities.contains(held));
        let generation = current.generation + u64::from(removes_authority);
        self.0.send_replace(Arc::new(TlsConfigs::new(material, generation)?));
        Ok(())
    }

    /// Returns the authority that signed this node's certificate, and the authorities that this node trusts.
    pub fn trust(&self) -> Trust {
        let TlsMaterial { chain, authorities, fleet, .. } = &self.configs().material;
        let signs = |authority: &&CertificateDer<'_>| {
            chain.first().is_some_and(|certificate| authority::has_signed(authority, certificate))
        };
        Trust {
            operator_supplied: fleet.is_none(),
            signed_by: authorities.iter().rev().find(signs).map(|found| authority::fingerprint(found)),
            authorities: authorities.iter().map(|authority| authority::fingerprint(authority)).collect(),
        }
    }

    /// Returns when this node's certificate expires, in milliseconds since the Unix epoch.
    pub fn expires_ms(&self) -> Option<i64> {
        let configs = self.configs();
        Validity::of(configs.material.chain.first()?).map(|validity| validity.not_after_ms)
    }

    /// Sets `lockstep_certificate_expiry_seconds` to the remaining validity of this node's certificate. A
    /// negative value means that it has expired. Each call counts as one check of the certificate.
    pub fn update_expiry_metric(&self, now_ms: i64) {
        CERTIFICATE_CHECKS.series([]).increment(1);
        if let Some(expires_ms) = self.expires_ms() {
            let seconds = expires_ms.saturating_sub(now_ms) / 1_000;
            CERTIFICATE_EXPIRY.series([]).set(seconds as f64);
        }
    }

    pub(crate) fn configs(&self) -> Arc<TlsConfigs> {
        self.0.borrow().clone()
    }

    pub(crate) fn changes(&self) -> watch::Receiver<Arc<TlsConfigs>> {
        self.0.subscribe()
    }
}

impl TlsConfigs {
    fn new(material: TlsMaterial, generation: u64) -> Result<Self, CertificateError> {
        let unusable = |error: &dyn std::fmt::Display| CertificateError::Unusable {
            what: "this node's certificate".into(),
            why: error.to_string(),
        };
        let provider = trust::provider();
        let roots = Arc::new(trust::roots(&material.authorities)?);
        let algorithms = provider.signature_verification_algorithms;
        let trusted = trust::PeerCertVerifier { roots: Some(roots.clone()), algorithms };
        let mut client = ClientConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(&[&TLS13])
            .map_err(|e| unusable(&e))?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(trusted))
            .with_client_auth_cert(material.chain.clone(), material.key.clone_key())
            .map_err(|e| unusable(&e))?;
        client.resumption = Resumption::disabled();
        client.enable_sni = false;
        // A joiner has no certificate yet. Any other caller without one is rejected when it sends its hello.
        let verifier = WebPkiClientVerifier::builder_with_provider(roots, provider.clone())
            .allow_unauthenticated()
            .build()
            .map_err(|e| unusable(&e))?;
        let mut server = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&TLS13])
            .map_err(|e| unusable(&e))?
            .with_client_cert_verifier(verifier)
            .with_single_cert(material.chain.clone(), material.key.clone_key())
            .map_err(|e| unusable(&e))?;
        server.session_storage = Arc::new(NoServerSessionStorage {});
        server.send_tls13_tickets = 0;
        Ok(Self { client: Arc::new(client), server: Arc::new(server), material, generation })
    }

    /// Checks that a certificate with a trusted chain belongs to the given node.
    pub fn verify_node(&self, certificate: &CertificateDer<'_>, node: NodeId) -> Result<(), HandshakeError> {
        let Some(fleet) = &self.material.fleet else { return Ok(()) };
        match names::from_certificate(certificate) {
            Some((named_fleet, named)) if named_fleet == *fleet && named == node => Ok(()),
            Some((named_fleet, _)) if named_fleet != *fleet => Err(HandshakeError::Fleet(format!(
                "the certificate belongs to fleet {named_fleet}, not to fleet {fleet}"
            ))),
            Some((_, named)) => Err(HandshakeError::Certificate(format!(
                "the certificate belongs to node {named}, not to node {node}"
            ))),
            None => {
                Err(HandshakeError::Certificate("the certificate does not name a node of a fleet".into()))
            }
        }
    }
}

/// How connections between nodes are protected.
#[derive(Clone)]
pub enum Security {
    Tls(Tls),
    /// No authentication or encryption. Only the simulation may use this, because its network is private and
    /// all of its bytes must derive from the seed.
    UnprotectedForSimulation,
}

impl Security {
    /// Returns the fleet that certificates must name, or `None` without TLS or with operator-supplied
    /// certificates.
    pub fn fleet(&self) -> Option<FleetId> {
        match self {
            Self::Tls(tls) => tls.configs().material.fleet.clone(),
            Self::UnprotectedForSimulation => None,
        }
    }
}
