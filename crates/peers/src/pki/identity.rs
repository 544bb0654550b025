//! Stores a node's key (`peer.key`), certificate (`peer.crt`) and trusted authorities (`peer-ca.crt`) in its
//! data directory.
//!
//! The key is generated once and never leaves the directory. Files are replaced atomically, so a crash leaves
//! either the old or the new version.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use catalog::NodeId;
use catalog::fleet::FleetId;
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_ASN1_SIGNING, EcdsaKeyPair, KeyPair};
use runtime::file::{self, Access};
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};

use crate::pki::names;

const KEY_FILE: &str = "peer.key";
const CERTIFICATE_FILE: &str = "peer.crt";
const AUTHORITIES_FILE: &str = "peer-ca.crt";

/// The PEM line length from RFC 7468.
const PEM_LINE_CHARACTERS: usize = 64;

#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    #[error("{path}")]
    File {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("{path}: {why}")]
    Contents { path: PathBuf, why: String },
    #[error("cannot generate a key: the system provided no random bytes")]
    NoKey,
}

const DAMAGED: &str = "the file is damaged, because it has no complete PEM section; restore it from a backup of this node, or \
    let the node join again as a new node";

/// The node's private key: ECDSA on P-256.
pub struct NodeKey {
    pkcs8: Vec<u8>,
    pair: EcdsaKeyPair,
}

impl NodeKey {
    /// Loads the key from the directory, or generates one and saves it durably if there is none.
    ///
    /// # Errors
    /// Returns an [`IdentityError`] if the key cannot be read, parsed, generated or written.
    pub fn open_or_create(directory: &Path) -> Result<Self, IdentityError> {
        let path = directory.join(KEY_FILE);
        if let Some(text) = read(&path)? {
            let contents = |why: String| IdentityError::Contents { path: path.clone(), why };
            let key = PrivatePkcs8KeyDer::from_pem_slice(&text).map_err(|_| contents(DAMAGED.into()))?;
            return Self::from_pkcs8(key.secret_pkcs8_der().to_vec())
                .ok_or_else(|| contents("the file does not contain an ECDSA P-256 key".into()));
        }
        let key = Self::generate()?;
        replace(&path, &to_pem("PRIVATE KEY", [&*key.pkcs8]))?;
        Ok(key)
    }

    pub(crate) fn generate() -> Result<Self, IdentityError> {
        let random = SystemRandom::new();
        let pkcs8 = EcdsaKeyPair::generate_pkcs8(&ECDSA_P256_SHA256_ASN1_SIGNING, &random);
        let pkcs8 = pkcs8.map_err(|_| IdentityError::NoKey)?;
        Self::from_pkcs8(pkcs8.as_ref().to_vec()).ok_or(IdentityError::NoKey)
    }

    fn from_pkcs8(pkcs8: Vec<u8>) -> Option<Self> {
        let pair = EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_ASN1_SIGNING, &pkcs8, &SystemRandom::new());
        Some(Self { pair: pair.ok()?, pkcs8 })
    }

    /// Returns the public key, which is the curve point that an authority signs.
    pub fn public(&self) -> &[u8] {
        self.pair.public_key().as_ref()
    }

    pub(crate) fn private(&self) -> PrivateKeyDer<'static> {
        PrivatePkcs8KeyDer::from(self.pkcs8.clone()).into()
    }

    /// Signs the message. Returns `None` if the system provides no random bytes.
    pub(crate) fn sign(&self, message: &[u8]) -> Option<Vec<u8>> {
        self.pair.sign(&SystemRandom::new(), message).ok().map(|signature| signature.as_ref().to_vec())
    }
}

/// The key, certificate and trusted authorities with which a node authenticates connections to its peers.
pub struct Identity {
    pub key: NodeKey,
    pub certificate: CertificateDer<'static>,
    pub authorities: Vec<CertificateDer<'static>>,
    /// The fleet that the certificate names.
    pub fleet: FleetId,
    pub node: NodeId,
}

impl Identity {
    /// Loads the identity from the directory. Returns `None` if the node has no certificate yet.
    ///
    /// # Errors
    /// Returns an [`IdentityError`] if a file cannot be read or is invalid.
    pub fn load(directory: &Path) -> Result<Option<Self>, IdentityError> {
        let certificates = certificates(&directory.join(CERTIFICATE_FILE))?;
        let Some(certificate) = certificates.into_iter().next() else { return Ok(None) };
        let authorities = self::certificates(&directory.join(AUTHORITIES_FILE))?;
        let key = NodeKey::open_or_create(directory)?;
        Self::new(key, certificate, authorities).map(Some).map_err(|why| {
            let path = directory.join(CERTIFICATE_FILE);
            IdentityError::Contents { path, why }
        })
    }

    /// Creates an identity with the fleet and node that the certificate names.
    ///
    /// # Errors
    /// Returns a message if the certificate does not name a node.
    pub fn new(
        key: NodeKey,
        certificate: CertificateDer<'static>,
        authorities: Vec<CertificateDer<'static>>,
    ) -> Result<Self, String> {
        let (fleet, node) = names::from_certificate(&certificate)
            .ok_or("the certificate does not name a node of a fleet".to_owned())?;
        Ok(Self { key, certificate, authorities, fleet, node })
    }

    /// Saves the authorities and the certificate durably. The authorities are written first, because a saved
    /// certificate is unusable without them.
    ///
    /// # Errors
    /// Returns [`IdentityError::File`] if a file cannot be written.
    pub fn save(&self, directory: &Path) -> Result<(), IdentityError> {
        let authorities = self.authorities.iter().map(|authority| &**authority);
        replace(&directory.join(AUTHORITIES_FILE), &to_pem("CERTIFICATE", authorities))?;
        replace(&directory.join(CERTIFICATE_FILE), &to_pem("CERTIFICATE", [&*self.certificate]))
    }
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, IdentityError> {
    let Some(text) = read(path)? else { return Ok(Vec::new()) };
    let parsed: Result<Vec<_>, pem::Error> = CertificateDer::pem_slice_iter(&text).collect();
    parsed.map_err(|_| IdentityError::Contents { path: path.to_owned(), why: DAMAGED.into() })
}

pub(crate) fn read(path: &Path) -> Result<Option<Vec<u8>>, IdentityError> {
    match fs::read(path) {
        Ok(text) => Ok(Some(text)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(source) => Err(IdentityError::File { path: path.to_owned(), source }),
    }
}

/// Replaces a file atomically and durably.
pub(crate) fn replace(path: &Path, text: &str) -> Result<(), IdentityError> {
    file::replace(path, text.as_bytes(), Access::Private)
        .map_err(|source| IdentityError::File { path: path.to_owned(), source })
}

fn to_pem<'a>(label: &str, contents: impl IntoIterator<Item = &'a [u8]>) -> String {
    let mut text = String::new();
    for der in contents {
        text.push_str(&format!("-----BEGIN {label}-----\n"));
        let mut rest = &*STANDARD.encode(der);
        while !rest.is_empty() {
            let (line, after) = rest.split_at(rest.len().min(PEM_LINE_CHARACTERS));
            text.push_str(line);
            text.push('\n');
            rest = after;
        }
        text.push_str(&format!("-----END {label}-----\n"));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pki::authority;
    use std::os::unix::fs::PermissionsExt;

    fn identity(directory: &Path) -> Identity {
        let fleet = FleetId("aB_-xyzXYZ0123456789ab".into());
        let authority = authority::create(&fleet, 0).expect("an authority");
        let key = NodeKey::open_or_create(directory).expect("a key");
        let authorities = vec![CertificateDer::from(authority.certificate.to_vec())];
        let certificate = authority::sign(&[authority], &fleet, NodeId(7), key.public(), 0).expect("signed");
        Identity::new(key, CertificateDer::from(certificate.to_vec()), authorities).expect("an identity")
    }

    #[test]
    fn a_saved_identity_is_loaded_and_only_its_owner_can_read_it() {
        let directory = tempfile::tempdir().expect("a directory");
        assert!(Identity::load(directory.path()).expect("loads").is_none(), "no identity exists yet");
        let saved = identity(directory.path());
        saved.save(directory.path()).expect("saves");
        saved.save(directory.path()).expect("saves again");
        let loaded = Identity::load(directory.path()).expect("loads").expect("the identity exists");
        assert_eq!(loaded.key.pkcs8, saved.key.pkcs8);
        assert_eq!((loaded.certificate, loaded.authorities), (saved.certificate, saved.authorities));
        assert_eq!((loaded.node, loaded.fleet), (NodeId(7), saved.fleet));
        for name in [KEY_FILE, CERTIFICATE_FILE, AUTHORITIES_FILE] {
            let mode = fs::metadata(directory.path().join(name)).expect("a file").permissions().mode();
            assert_eq!(mode & 0o777, 0o600, "{name}");
        }
        let left = fs::read_dir(directory.path()).expect("a directory").count();
        assert_eq!(left, 3, "no temporary file is left");
    }

    #[test]
    fn the_error_names_the_damaged_file() {
        let directory = tempfile::tempdir().expect("a directory");
        identity(directory.path()).save(directory.path()).expect("saves");
        for name in [KEY_FILE, CERTIFICATE_FILE, AUTHORITIES_FILE] {
            let path = directory.path().join(name);
            let good = fs::read(&path).expect("a file");
            fs::write(&path, "-----BEGIN CERTIFICATE-----\n!\n").expect("written");
            let error = Identity::load(directory.path()).err().expect("damaged");
            assert!(error.to_string().contains(name), "{error}");
            fs::write(&path, good).expect("written");
        }
    }
}
