//! Resolves the certificates, keys and passwords that a cluster's TLS settings name, and decodes them. Each
//! error names the config key that the user has to fix.

mod directory;
mod identity;

use rustls::RootCertStore;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

pub use self::identity::Identity;
use crate::config::access::SecretAccess;
use crate::config::secret::{Secret, SecretValue};
use crate::config::{ClientIdentity, ConfigError, TlsSettings};
use crate::keystore::{self, EncodedKey, KeyEntry, Passwords, StoreError};

const TRUST_STORE_PASSWORD: &str = "ssl.truststore.password";
const KEY_STORE_PASSWORD: &str = "ssl.keystore.password";
const KEY_PASSWORD: &str = "ssl.key.password";

/// The work of key derivation grows with the length of the password.
const PASSWORD_BYTES_MAX: usize = 4096;

/// Everything that one dial resolved. Equal material decodes to the same result.
#[derive(PartialEq, Eq)]
pub struct Material {
    trust: Option<TrustMaterial>,
    identity: Option<IdentityMaterial>,
}

#[derive(PartialEq, Eq)]
pub struct TrustMaterial {
    store: Content,
    password: Option<String>,
}

#[derive(PartialEq, Eq)]
struct IdentityMaterial {
    key: Content,
    chain: Option<Content>,
    store_password: Option<String>,
    key_password: Option<String>,
}

/// The bytes that one config key resolved to.
#[derive(PartialEq, Eq)]
struct Content {
    name: &'static str,
    bytes: Secret,
}

pub struct Decoded {
    /// The trusted CAs. If this is `None`, the system's CAs are trusted.
    pub trust: Option<Vec<CertificateDer<'static>>>,
    pub identities: Vec<Identity>,
}

impl Material {
    /// Resolves every value. This may block on the file system.
    pub fn read(settings: &TlsSettings, access: &SecretAccess) -> Result<Self, ConfigError> {
        let trust = TrustMaterial::read(settings, access)?;
        let identity = settings.identity.as_ref().map(|identity| IdentityMaterial::read(identity, access));
        Ok(Self { trust, identity: identity.transpose()? })
    }

    /// Decrypts and checks the material. Key derivation can take a second.
    pub fn decode(&self) -> Result<Decoded, ConfigError> {
        Ok(Decoded {
            trust: self.trust.as_ref().map(TrustMaterial::decode).transpose()?,
            identities: self.identity.as_ref().map(IdentityMaterial::decode).transpose()?.unwrap_or_default(),
        })
    }
}

impl TrustMaterial {
    /// Resolves the trust store, if the settings have one. This may block on the file system.
    pub fn read(settings: &TlsSettings, access: &SecretAccess) -> Result<Option<Self>, ConfigError> {
        let Some(value) = &settings.trust else { return Ok(None) };
        let store = match value.path().filter(|path| access.check_file(path).is_ok() && path.is_dir()) {
            Some(path) => {
                let text = directory::read(path, access).map_err(|e| ConfigError::new(value.key(), e))?;
                Content { name: value.key(), bytes: Secret::from(text) }
            }
            None => Content::read(value, access)?,
        };
        Ok(Some(Self { store, password: read_password(settings.trust_password.as_ref(), access)? }))
    }

    /// Returns the certificates, each of which rustls accepts as a CA.
    pub fn decode(&self) -> Result<Vec<CertificateDer<'static>>, ConfigError> {
        let passwords = Passwords { store: self.password.as_deref(), key: None };
        let certificates = keystore::certificates(self.store.bytes.reveal(), passwords.store)
            .map_err(|error| self.store.explain(error, TRUST_STORE_PASSWORD, passwords))?;
        let mut roots = RootCertStore::empty();
        for (index, certificate) in certificates.iter().enumerate() {
            roots.add(certificate.clone()).map_err(|e| {
                let message = format!("certificate number {} cannot be parsed: {e}", index + 1);
                ConfigError::new(self.store.name, message)
            })?;
        }
        Ok(certificates)
    }
}

impl IdentityMaterial {
    fn read(identity: &ClientIdentity, access: &SecretAccess) -> Result<Self, ConfigError> {
        Ok(Self {
            key: Content::read(&identity.key, access)?,
            chain: identity.chain.as_ref().map(|chain| Content::read(chain, access)).transpose()?,
            store_password: read_password(identity.store_password.as_ref(), access)?,
            key_password: read_password(identity.key_password.as_ref(), access)?,
        })
    }

    /// Returns at least one identity. A store may also hold keys of other types for other programs.
    fn decode(&self) -> Result<Vec<Identity>, ConfigError> {
        let passwords =
            Passwords { store: self.store_password.as_deref(), key: self.key_password.as_deref() };
        let explain = |error: StoreError| self.key.explain(error, KEY_STORE_PASSWORD, passwords);
        let entries = match &self.chain {
            None => keystore::key_entries(self.key.bytes.reveal(), passwords).map_err(explain)?,
            Some(chain) => {
                let key = self.key.private_key()?.decrypt(passwords.for_key()).map_err(explain)?;
                vec![KeyEntry { key, chain: chain.chain()? }]
            }
        };
        let chain_name = self.chain.as_ref().unwrap_or(&self.key).name;
        let mut identities = Vec::new();
        let mut last_error = None;
        for entry in entries {
            match Identity::new(entry, self.key.name, chain_name) {
                Ok(identity) => identities.push(identity),
                Err(error) => last_error = Some(error),
            }
        }
        match last_error {
            Some(error) if identities.is_empty() => Err(error),
            _ => Ok(identities),
        }
    }
}

const NO_PASSWORDS: Passwords<'static> = Passwords { store: None, key: None };

impl Content {
    fn read(value: &SecretValue, access: &SecretAccess) -> Result<Self, ConfigError> {
        Ok(Self { name: value.key(), bytes: value.resolve_bytes(access)? })
    }

    fn private_key(&self) -> Result<EncodedKey, ConfigError> {
        EncodedKey::parse(self.bytes.reveal())
            .map_err(|error| self.explain(error, KEY_STORE_PASSWORD, NO_PASSWORDS))
    }

    fn chain(&self) -> Result<Vec<CertificateDer<'static>>, ConfigError> {
        keystore::certificates(self.bytes.reveal(), None).map_err(|error| match error {
            StoreError::Content(message) => ConfigError::new(self.name, message),
            _ => ConfigError::new(self.name, "is a key store; name it in ssl.keystore.location instead"),
        })
    }

    /// Attributes an error to this content or to one of its passwords.
    fn explain(&self, error: StoreError, store_password_name: &str, passwords: Passwords<'_>) -> ConfigError {
        let name = self.name;
        match error {
            StoreError::Content(message) => ConfigError::new(name, message),
            StoreError::StorePassword(format) if passwords.store.is_none() => ConfigError::new(
                store_password_name,
                format!("required: the password of the {format} store in {name}"),
            ),
            StoreError::StorePassword(format) => ConfigError::new(
                store_password_name,
                format!(
                    "does not open the {format} store in {name}; the password is wrong, or the file is damaged"
                ),
            ),
            StoreError::KeyPassword if passwords.key.is_none() => ConfigError::new(
                KEY_PASSWORD,
                format!("required: the private key in {name} is encrypted with a password of its own"),
            ),
            StoreError::KeyPassword => ConfigError::new(
                KEY_PASSWORD,
                format!("does not decrypt the private key in {name}; the password is wrong"),
            ),
        }
    }
}

fn read_password(value: Option<&SecretValue>, access: &SecretAccess) -> Result<Option<String>, ConfigError> {
    let Some(value) = value else { return Ok(None) };
    let secret = value.resolve_text(access)?;
    if secret.reveal().len() > PASSWORD_BYTES_MAX {
        return Err(ConfigError::new(value.key(), format!("is longer than {PASSWORD_BYTES_MAX} bytes")));
    }
    Ok(Some(secret.reveal_text()))
}

/// Validates the values that can be checked without a file, a variable or key derivation. A password is
/// checked at the first dial, which runs on a blocking thread.
///
/// # Errors
/// Returns a [`ConfigError`] that names the key.
pub fn check_literals(settings: &TlsSettings) -> Result<(), ConfigError> {
    let access = SecretAccess::default();
    let literal = |value: Option<&SecretValue>| {
        value.filter(|value| value.is_literal()).map(|value| Content::read(value, &access)).transpose()
    };
    if let Some(store) = literal(settings.trust.as_ref())? {
        TrustMaterial { store, password: None }.decode()?;
    }
    let Some(identity) = &settings.identity else { return Ok(()) };
    let (key, chain) = (literal(Some(&identity.key))?, literal(identity.chain.as_ref())?);
    let parsed_key = key.as_ref().map(Content::private_key).transpose()?;
    let parsed_chain = chain.as_ref().map(Content::chain).transpose()?;
    let has_password = identity.key_password.is_some() || identity.store_password.is_some();
    match (key.zip(parsed_key), chain.zip(parsed_chain)) {
        (Some((content, EncodedKey::Encrypted(_))), _) if !has_password => {
            Err(content.explain(StoreError::KeyPassword, KEY_STORE_PASSWORD, NO_PASSWORDS))
        }
        (Some((key_content, EncodedKey::Plain(key))), Some((chain_content, chain))) => {
            Identity::new(KeyEntry { key, chain }, key_content.name, chain_content.name).map(drop)
        }
        _ => Ok(()),
    }
}

/// Returns the single private key in PEM or DER, which may be encrypted. Key derivation can take a second.
///
/// # Errors
/// Returns the cause, phrased to follow the name of a config key. It contains no secret.
pub fn decrypt_private_key(
    pem_or_der: &[u8],
    password: Option<&Secret>,
) -> Result<PrivateKeyDer<'static>, String> {
    let password = password.map(|secret| String::from_utf8_lossy(secret.reveal()));
    EncodedKey::parse(pem_or_der).and_then(|key| key.decrypt(password.as_deref())).map_err(|error| {
        match (error, &password) {
            (StoreError::Content(message), _) => message,
            (_, None) => "the private key is encrypted, and no password is configured".to_owned(),
            (_, Some(_)) => "the private key cannot be decrypted, because the password is wrong".to_owned(),
        }
    })
}
