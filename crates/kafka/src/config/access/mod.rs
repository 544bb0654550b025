//! Decides which files, variables and HTTP endpoints a client config may use.
//!
//! A caller who can set a config can have a secret sent to a server of their choice. So every file, variable
//! and endpoint that a config names goes through [`SecretAccess`], at each use. An error gives only the cause.
//! The caller adds the name of the file, variable or endpoint.

mod endpoint;
mod files;
#[cfg(test)]
mod tests;

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use endpoint::Endpoint;
use files::FileRules;

use crate::config::jaas::Jaas;
use crate::config::secret::{Secret, StoredSecret, has_placeholder, is_reference};

/// The size limit of a secret file. Keys and chains take a few KiB, and a bundle of public CAs takes about
/// 250 KiB.
pub(crate) const FILE_BYTES_MAX: u64 = 4 * 1024 * 1024;

/// The entry of an allow-list that allows nothing.
const NONE: &str = "none";

/// Returns true if an option of a JAAS line can make a node use its own files, variables, tickets or AWS identity.
/// The line is parsed, because escapes can disguise any name or value. An invalid line is never used.
pub fn jaas_reads_from_node(line: &str) -> bool {
    let Ok(jaas) = Jaas::parse(line) else { return false };
    let takes_plain_text = matches!(jaas.module(), "PlainLoginModule" | "ScramLoginModule");
    let reads = |(name, value): (&str, &str)| {
        name.starts_with("aws")
            || name.ends_with(".location")
            || is_reference(value.trim())
            || has_placeholder(value)
    };
    jaas.module() == super::kerberos::MODULE || (!takes_plain_text && jaas.with_prefix("").any(reads))
}

/// The holder of the fleet's keys.
pub trait Decrypt: fmt::Debug + Send + Sync {
    /// Returns the plain text of the secret that is stored under the config key `name`.
    ///
    /// # Errors
    /// Returns the cause and the next step if the key is missing or the secret is damaged.
    fn decrypt(&self, name: &str, stored: &StoredSecret) -> Result<Secret, String>;
}

/// The limits that a node puts on references.
#[derive(Clone, Debug, Default)]
pub struct Restrictions {
    /// The node's own files and folders.
    pub own_paths: Vec<PathBuf>,
    /// The variables that hold the node's own settings.
    pub own_variables: Vec<String>,
    /// The entries of `--secrets-allow`: absolute folders, `env:PREFIX` or `none`.
    pub secrets_allow: Option<Vec<String>>,
    /// The entries of `--token-endpoints-allow`: URL prefixes or `none`.
    pub token_endpoints_allow: Option<Vec<String>>,
}

#[derive(Debug)]
struct Rules {
    files: FileRules,
    own_variables: Vec<String>,
    variable_prefixes: Option<Vec<String>>,
    endpoints: Option<Vec<Endpoint>>,
}

/// The access of client configs to secrets. The default restricts nothing and has no fleet key. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct SecretAccess {
    rules: Option<Arc<Rules>>,
    keys: Option<Arc<dyn Decrypt>>,
}

impl SecretAccess {
    /// Returns the access of a node.
    ///
    /// # Errors
    /// Returns an error that names the flag if an entry of an allow-list is invalid.
    pub fn restricted(restrictions: Restrictions) -> Result<Self, String> {
        let Restrictions { own_paths, own_variables, secrets_allow, token_endpoints_allow } = restrictions;
        let (mut folders, mut prefixes) = (Vec::new(), Vec::new());
        for entry in secrets_allow.iter().flatten().filter(|entry| *entry != NONE) {
            match entry.strip_prefix("env:") {
                Some(prefix) => prefixes.push(prefix.to_owned()),
                None if Path::new(entry).is_absolute() => folders.push(PathBuf::from(entry)),
                None => {
                    return Err(format!(
                        "--secrets-allow: {entry:?} must be an absolute folder, env:PREFIX or {NONE}"
                    ));
                }
            }
        }
        let endpoints = token_endpoints_allow.map(|entries| {
            let urls = entries.iter().filter(|entry| *entry != NONE);
            urls.map(|url| Endpoint::parse_prefix(url)).collect::<Result<Vec<_>, _>>()
        });
        let endpoints = endpoints
            .transpose()
            .map_err(|e| format!("--token-endpoints-allow: an entry is invalid: {e}"))?;
        let own = own_paths.iter().map(std::path::absolute).collect::<Result<Vec<_>, _>>();
        let own = own.map_err(|e| format!("cannot find the absolute paths of the node's own files: {e}"))?;
        let is_limited = secrets_allow.is_some();
        let rules = Rules {
            files: FileRules { own, allowed: is_limited.then_some(folders) },
            own_variables,
            variable_prefixes: is_limited.then_some(prefixes),
            endpoints,
        };
        Ok(Self { rules: Some(Arc::new(rules)), keys: None })
    }

    /// Returns the same access, which also decrypts stored secrets.
    #[must_use]
    pub fn with_keys(self, keys: Arc<dyn Decrypt>) -> Self {
        Self { keys: Some(keys), ..self }
    }

    /// Returns the exact content of a regular file of at most 4 MiB. This may block on the file system.
    ///
    /// # Errors
    /// Returns the cause if the file is refused or cannot be read. A refusal is the same for a missing file.
    pub fn read_file(&self, path: &Path) -> Result<Vec<u8>, String> {
        match &self.rules {
            Some(rules) => rules.files.read(path),
            None => files::read_unrestricted(path),
        }
    }

    /// Checks that a file may be read. The file need not exist. This may block on the file system.
    ///
    /// # Errors
    /// Returns the cause of the refusal.
    pub fn check_file(&self, path: &Path) -> Result<(), String> {
        self.rules.as_ref().map_or(Ok(()), |rules| rules.files.check(path))
    }

    /// Returns the value of an environment variable, or `None` if it is not set.
    ///
    /// # Errors
    /// Returns the cause if the variable is refused or is not UTF-8.
    pub fn variable(&self, name: &str) -> Result<Option<String>, String> {
        self.check_variable(name)?;
        match std::env::var(name) {
            Ok(value) => Ok(Some(value)),
            Err(std::env::VarError::NotPresent) => Ok(None),
            Err(std::env::VarError::NotUnicode(_)) => Err("it is not UTF-8".to_owned()),
        }
    }

    /// Checks that a variable may be read.
    ///
    /// # Errors
    /// Returns the cause of the refusal.
    pub fn check_variable(&self, name: &str) -> Result<(), String> {
        if name.is_empty() || name.contains(['=', '\0']) {
            return Err("it is not a valid name".to_owned());
        }
        let Some(rules) = &self.rules else { return Ok(()) };
        if rules.own_variables.iter().any(|own| own == name) {
            return Err("it is one of the node's own settings; put the secret in another variable".to_owned());
        }
        match &rules.variable_prefixes {
            Some(prefixes) if !prefixes.iter().any(|prefix| name.starts_with(prefix.as_str())) => {
                Err("the node's --secrets-allow has no env:PREFIX that matches it".to_owned())
            }
            _ => Ok(()),
        }
    }

    /// Checks that a request may be sent to an HTTP or HTTPS URL.
    ///
    /// # Errors
    /// Returns the cause of the refusal, without the URL.
    pub fn check_endpoint(&self, url: &str) -> Result<(), String> {
        let Some(allowed) = self.rules.as_ref().and_then(|rules| rules.endpoints.as_ref()) else {
            return Ok(());
        };
        let refusal = "the node's --token-endpoints-allow does not allow this endpoint";
        let endpoint = Endpoint::parse(url).map_err(|e| format!("{refusal}: {e}"))?;
        if allowed.iter().any(|prefix| prefix.contains(&endpoint)) { Ok(()) } else { Err(refusal.to_owned()) }
    }

    pub(crate) fn decrypt(&self, name: &str, stored: &StoredSecret) -> Result<Secret, String> {
        match &self.keys {
            Some(keys) => keys.decrypt(name, stored),
            None => Err("only a node of the fleet can read a stored secret".to_owned()),
        }
    }
}
