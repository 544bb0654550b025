//! Chooses the client certificate that a broker accepts.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use rustls::SignatureScheme;
use rustls::client::ResolvesClientCert;
use rustls::sign::CertifiedKey;
use x509_parser::parse_x509_certificate;

use crate::config::material::Identity;

/// Chooses the client certificate for each handshake. Like the Java client, it prefers a chain from a CA that
/// the broker names. If no chain fits, it still sends one, so that the broker reports the reason.
#[derive(Debug)]
pub struct CertificateChooser {
    candidates: Vec<Arc<CertifiedKey>>,
    last_choice: AtomicUsize,
}

impl CertificateChooser {
    pub fn new(identities: &[Identity]) -> Self {
        let candidates = identities.iter().map(|identity| identity.certified.clone()).collect();
        Self { candidates, last_choice: AtomicUsize::new(0) }
    }

    /// Returns the index of the identity that the latest handshake used, or 0.
    pub fn last_choice(&self) -> usize {
        self.last_choice.load(Ordering::Relaxed)
    }
}

impl ResolvesClientCert for CertificateChooser {
    fn resolve(&self, authorities: &[&[u8]], schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        let can_sign = |candidate: &Arc<CertifiedKey>| candidate.key.choose_scheme(schemes).is_some();
        let is_named = |candidate: &Arc<CertifiedKey>| {
            let mut chain = candidate.cert.iter().filter_map(|der| parse_x509_certificate(der).ok());
            chain.any(|(_, certificate)| authorities.contains(&certificate.issuer().as_raw()))
        };
        let preferred =
            self.candidates.iter().position(|candidate| can_sign(candidate) && is_named(candidate));
        let index = preferred.or_else(|| self.candidates.iter().position(can_sign)).unwrap_or(0);
        self.last_choice.store(index, Ordering::Relaxed);
        self.candidates.get(index).cloned()
    }

    fn has_certs(&self) -> bool {
        !self.candidates.is_empty()
    }
}
