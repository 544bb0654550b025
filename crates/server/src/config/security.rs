//! The settings that protect the API and the node's secrets.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use super::fleet::FILE_REFERENCE;
use super::{ConfigError, Settings};

/// The only entry of an allow-list that allows nothing.
const NONE: &str = "none";
/// The folder of the package's settings.
pub(super) const PACKAGE_FOLDER: &str = "/etc/lockstep";

/// The PEM files for the API's TLS.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApiTls {
    pub cert: PathBuf,
    pub key: PathBuf,
    /// The authorities of client certificates. `None` means that clients need no certificate.
    pub client_ca: Option<PathBuf>,
}

impl Settings {
    /// Returns the data directory, the configuration file, and the node's key and token files. A cluster or
    /// link config must never read them.
    ///
    /// Certificates are not listed. They are public, and a Kafka cluster may have the same authority.
    pub fn own_paths(&self) -> Vec<PathBuf> {
        let token_file = self.join_token.as_deref().and_then(|token| token.strip_prefix(FILE_REFERENCE));
        let paths = [
            Some(self.data_dir.as_path()),
            self.config_file.as_deref(),
            token_file.map(Path::new),
            self.join_token_file.as_deref(),
            self.own_certificates.as_ref().map(|own| own.key.as_path()),
            self.tls.as_ref().map(|tls| tls.key.as_path()),
            self.api_keys_file.as_deref(),
            self.secret_key_file.as_deref(),
            self.cli_key_file.as_deref(),
        ];
        paths.into_iter().flatten().map(Path::to_owned).collect()
    }

    /// Returns true if a request needs an API key or a token.
    pub fn identifies_callers(&self) -> bool {
        self.api_keys_file.is_some() || self.oidc.is_some()
    }

    /// Returns true if the API admits only the node's own user and root. On any other address than loopback, which
    /// needs `--insecure`, a client's user cannot be known.
    pub fn admits_only_own_user(&self) -> bool {
        !self.identifies_callers() && !is_exposed(&self.listen)
    }

    /// Returns what anyone who reaches the API could do, and the flags that would prevent it. Returns `None`
    /// if the API has both TLS and keys.
    fn missing_protection(&self) -> Option<(&'static str, &'static str)> {
        match (self.tls.is_some(), self.identifies_callers()) {
            (true, true) => None,
            (true, false) => Some(("would need no API key for full control", "--api-keys-file")),
            (false, true) => Some(("could read API keys and secrets in transit", "--tls-cert and --tls-key")),
            (false, false) => Some(("would have full control", "--tls-cert, --tls-key and --api-keys-file")),
        }
    }

    /// Checks that the node listens only on loopback, unless it has TLS and keys or runs with `--insecure`.
    pub(super) fn check_exposure(&self) -> Result<(), ConfigError> {
        if self.insecure {
            return Ok(());
        }
        let Some((risk, missing)) = self.missing_protection() else {
            return Ok(());
        };
        if is_exposed(&self.listen) {
            return Err(ConfigError::Exposed { address: self.listen, risk, missing });
        }
        match self.metrics_listen.filter(is_exposed) {
            Some(address) => Err(ConfigError::MetricsExposed { address, missing }),
            None => Ok(()),
        }
    }
}

fn is_exposed(address: &SocketAddr) -> bool {
    !address.ip().to_canonical().is_loopback()
}

/// Returns the package's key for stored secrets, if the node's configuration file is in the same `folder`.
///
/// An upgrade of the package can thus wrap the fleet's key without editing that file, which a site may overwrite.
pub(super) fn packaged_secret_key(config_file: Option<&Path>, folder: &Path) -> Option<PathBuf> {
    let key = folder.join("secret-key");
    // A dangling link counts, so that a key on a missing mount stops the node.
    (config_file?.parent()? == folder && key.symlink_metadata().is_ok()).then_some(key)
}

fn allows_nothing(list: &[String]) -> bool {
    matches!(list, [only] if only.eq_ignore_ascii_case(NONE))
}

/// Returns the entries of an allow-list. The list `none` has no entries.
pub(super) fn allowed_entries(list: Vec<String>) -> Vec<String> {
    if allows_nothing(&list) { Vec::new() } else { list }
}

pub(super) fn is_allow_list(list: Option<&[String]>, is_entry: fn(&str) -> bool) -> bool {
    list.is_none_or(|list| allows_nothing(list) || list.iter().all(|entry| is_entry(entry)))
}

pub(super) fn is_secret_source(entry: &str) -> bool {
    entry.starts_with("env:") || Path::new(entry).is_absolute()
}

pub(super) fn is_url_prefix(entry: &str) -> bool {
    let entry = entry.to_ascii_lowercase();
    let rest = ["https://", "http://"].into_iter().find_map(|scheme| entry.strip_prefix(scheme));
    rest.is_some_and(|rest| !rest.is_empty())
}
