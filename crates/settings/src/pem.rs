//! Parses the PEM certificates and keys of the API's server and of the CLI.
//!
//! An error names the flag and the file. It never quotes the file, which may contain a private key.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow, ensure};
use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;

use crate::file::read_pem;

/// The contents of a PEM file, and the flag that names the file.
#[derive(Clone, PartialEq, Eq)]
pub struct PemFile {
    flag: &'static str,
    path: PathBuf,
    text: String,
}

impl PemFile {
    pub fn read(flag: &'static str, path: &Path) -> anyhow::Result<Self> {
        let text =
            read_pem(path).with_context(|| format!("{flag} {}: cannot read the file", path.display()))?;
        Ok(Self { flag, path: path.to_owned(), text })
    }

    pub fn bytes(&self) -> &[u8] {
        self.text.as_bytes()
    }

    /// Returns an error about this file.
    pub fn error(&self, problem: &str) -> anyhow::Error {
        anyhow!("{} {}: {problem}", self.flag, self.path.display())
    }

    /// Returns the file's certificates. There is at least one.
    pub fn certificates(&self) -> anyhow::Result<Vec<CertificateDer<'static>>> {
        let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(self.bytes()).collect();
        let found = found.map_err(|_| self.error("the file is truncated or is not valid PEM"))?;
        ensure!(!found.is_empty(), self.error("the file has no PEM certificate (BEGIN CERTIFICATE)"));
        Ok(found)
    }

    /// Returns the file's certificates as trusted authorities.
    pub fn authorities(&self) -> anyhow::Result<RootCertStore> {
        let mut roots = RootCertStore::empty();
        for certificate in self.certificates()? {
            roots.add(certificate).map_err(|_| self.error("the file has a damaged certificate"))?;
        }
        Ok(roots)
    }

    /// Returns this file's certificate chain with the private key in `key`, which must belong to the first
    /// certificate.
    pub fn with_key(&self, key: &Self) -> anyhow::Result<CertifiedKey> {
        let chain = self.certificates()?;
        let private = PrivateKeyDer::from_pem_slice(key.bytes()).map_err(|_| {
            key.error(if key.text.contains("ENCRYPTED") {
                "the private key is encrypted; decrypt it with 'openssl pkey'"
            } else {
                "the file has no complete PEM private key (BEGIN PRIVATE KEY)"
            })
        })?;
        CertifiedKey::from_der(chain, private, &kafka::crypto_provider()).map_err(|error| match error {
            rustls::Error::InconsistentKeys(_) => key.error(&format!(
                "the key does not belong to the first certificate in {}",
                self.path.display()
            )),
            rustls::Error::InvalidCertificate(cause) => self
                .error(&format!("the first certificate is not a valid X.509 version 3 certificate: {cause}")),
            _ => {
                key.error("the key is not supported; use RSA with 2048 to 4096 bits, P-256, P-384 or Ed25519")
            }
        })
    }
}
