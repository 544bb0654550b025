//! The inputs to TLS: this node's certificate chain and key, and the authorities that it trusts.

use std::io;
use std::path::Path;

use catalog::fleet::FleetId;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use crate::pki::authority::CertificateError;
use crate::pki::identity::Identity;

#[derive(Debug, PartialEq, Eq)]
pub struct TlsMaterial {
    /// This node's certificate, followed by any intermediate certificates.
    pub chain: Vec<CertificateDer<'static>>,
    pub key: PrivateKeyDer<'static>,
    pub authorities: Vec<CertificateDer<'static>>,
    /// The fleet that peer certificates must name. If it is `None`, any certificate from the trusted
    /// authorities is accepted, and the peer's claimed id is not verified.
    pub fleet: Option<FleetId>,
}

impl TlsMaterial {
    /// Returns the material for a certificate from the fleet's own authority.
    pub fn from_identity(identity: &Identity) -> Self {
        Self {
            chain: vec![identity.certificate.clone()],
            key: identity.key.private(),
            authorities: identity.authorities.clone(),
            fleet: Some(identity.fleet.clone()),
        }
    }

    /// Loads operator-supplied certificates from PEM files, whose text `read` returns. May block on the file system.
    ///
    /// # Errors
    /// Returns [`CertificateError::Unusable`] with the file and the problem.
    pub fn from_pem_files(
        certificate: &Path,
        key: &Path,
        authorities: &Path,
        read: fn(&Path) -> io::Result<String>,
    ) -> Result<Self, CertificateError> {
        let text = |path: &Path| read(path).map_err(|error| unusable(path, &error));
        Ok(Self {
            chain: certificates(certificate, &text(certificate)?)?,
            key: PrivateKeyDer::from_pem_slice(text(key)?.as_bytes())
                .map_err(|error| unusable(key, &error))?,
            authorities: certificates(authorities, &text(authorities)?)?,
            fleet: None,
        })
    }
}

fn certificates(path: &Path, text: &str) -> Result<Vec<CertificateDer<'static>>, CertificateError> {
    let found = CertificateDer::pem_slice_iter(text.as_bytes()).collect::<Result<Vec<_>, _>>();
    let found = found.map_err(|error| unusable(path, &error))?;
    if found.is_empty() {
        return Err(unusable(path, &"the file contains no PEM certificate (-----BEGIN CERTIFICATE-----)"));
    }
    Ok(found)
}

fn unusable(path: &Path, why: &dyn std::fmt::Display) -> CertificateError {
    CertificateError::Unusable { what: path.display().to_string(), why: why.to_string() }
}
