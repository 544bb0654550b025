//! Config values that may be secrets.
//!
//! | Form | Meaning |
//! |---|---|
//! | `file:PATH`, `env:NAME` | The content of a file or of an environment variable. |
//! | `${file:PATH:KEY}`, `${directory:PATH:FILE}`, `${env:NAME}` | A property, file or variable, also in a text. |
//! | A [`StoredSecret`] | A text that the fleet has encrypted. |
//! | Anything else | The text itself. |
//!
//! A value is resolved at each use, so the next connection uses a rotated secret without a restart. The
//! resolved value is never written back to the config. Debug output and errors never show a secret. They name
//! only the key and the file or variable.

mod stored;
mod template;
#[cfg(test)]
mod tests;

use std::fmt;
use std::path::Path;
use std::sync::Arc;

pub use stored::{KeyId, StoredSecret, is_stored};
use template::{Part, Template};

use crate::config::ConfigError;
use crate::config::access::SecretAccess;
use crate::text::decode_exact;

/// Bytes that are hidden in Debug output.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(Arc<[u8]>);

impl Secret {
    pub fn reveal(&self) -> &[u8] {
        &self.0
    }

    /// Returns the secret as text. Bytes that are not UTF-8 are replaced.
    pub fn reveal_text(&self) -> String {
        String::from_utf8_lossy(&self.0).into_owned()
    }
}

impl From<&str> for Secret {
    fn from(text: &str) -> Self {
        Self(text.as_bytes().into())
    }
}

impl From<Vec<u8>> for Secret {
    fn from(bytes: Vec<u8>) -> Self {
        Self(bytes.into())
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[hidden]")
    }
}

/// Returns true if the whole text is one reference. Such a text says only where a secret is, so it may be
/// shown.
pub fn is_reference(text: &str) -> bool {
    text.starts_with("file:") || text.starts_with("env:") || template::is_one_placeholder(text)
}

/// Returns true if the text contains a `${…}` reference. The rest of the text may be a secret.
pub fn has_placeholder(text: &str) -> bool {
    template::find(text).is_some()
}

/// The configured value of one key. Equality compares references themselves, not the values that they resolve
/// to. A stored secret stays equal when it is encrypted again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SecretValue {
    key: &'static str,
    source: SecretSource,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum SecretSource {
    Literal(Secret),
    File(Arc<Path>),
    Variable(Arc<str>),
    Template(Template),
    Stored(StoredSecret),
}

impl SecretValue {
    /// Parses `text` as one of the forms in the table of this module.
    ///
    /// # Errors
    /// Returns an error if a path is not absolute, a variable name is missing or invalid, or a stored secret
    /// is damaged.
    pub fn new(key: &'static str, text: &str) -> Result<Self, ConfigError> {
        if let Some(path) = text.strip_prefix("file:") {
            return Self::from_file(key, path);
        }
        let source = match text.strip_prefix("env:") {
            Some(name) if is_variable_name(name) => Ok(SecretSource::Variable(name.into())),
            Some(_) => Err("env: must be followed by the name of an environment variable".to_owned()),
            None if is_stored(text) => StoredSecret::parse(text).map(SecretSource::Stored),
            None if has_placeholder(text) => Template::parse(text).map(SecretSource::Template),
            None => Ok(SecretSource::Literal(text.into())),
        };
        Ok(Self { key, source: source.map_err(|message| ConfigError::new(key, message))? })
    }

    /// Returns a reference to the content of a file.
    ///
    /// # Errors
    /// Returns an error if the path is relative, because its meaning would depend on the working directory of
    /// the process.
    pub fn from_file(key: &'static str, path: &str) -> Result<Self, ConfigError> {
        let path = Path::new(path);
        if !path.is_absolute() {
            return Err(ConfigError::new(key, "must be the absolute path of a file"));
        }
        Ok(Self { key, source: SecretSource::File(path.into()) })
    }

    /// Returns the same value under another key. A stored secret decrypts only under the key that it was set for.
    pub(crate) fn with_key(self, key: &'static str) -> Self {
        Self { key, ..self }
    }

    pub fn key(&self) -> &'static str {
        self.key
    }

    /// Returns true if the value is plain text, which resolves without a file, a variable or a fleet key.
    pub fn is_literal(&self) -> bool {
        matches!(self.source, SecretSource::Literal(_))
    }

    /// Returns the path if the value is the whole content of a file.
    pub fn path(&self) -> Option<&Path> {
        match &self.source {
            SecretSource::File(path) => Some(path),
            _ => None,
        }
    }

    /// Checks that `access` allows every file and variable that the value names. Nothing is read, and a file
    /// need not exist. This may block on the file system.
    ///
    /// # Errors
    /// Returns a [`ConfigError`] that names the key and the refused file or variable.
    pub fn check(&self, access: &SecretAccess) -> Result<(), ConfigError> {
        let file = |path: &Path| access.check_file(path).map_err(|e| file_error(path, &e));
        let variable = |name: &str| access.check_variable(name).map_err(|e| variable_error(name, &e));
        let checked = match &self.source {
            SecretSource::Literal(_) | SecretSource::Stored(_) => Ok(()),
            SecretSource::File(path) => file(path),
            SecretSource::Variable(name) => variable(name),
            SecretSource::Template(template) => template.parts().iter().try_for_each(|part| match part {
                Part::Text(_) => Ok(()),
                Part::Property { path, .. } | Part::File(path) => file(path),
                Part::Variable(name) => variable(name),
            }),
        };
        checked.map_err(|message| ConfigError::new(self.key, message))
    }

    /// Returns the secret. A file is decoded as text, and its trailing line breaks are not part of the value. This
    /// may block on the file system.
    ///
    /// # Errors
    /// Returns a [`ConfigError`] that names the key and the file, variable or fleet key that is unusable.
    pub fn resolve_text(&self, access: &SecretAccess) -> Result<Secret, ConfigError> {
        self.read(access, true).map_err(|message| ConfigError::new(self.key, message))
    }

    /// Works like [`resolve_text`](Self::resolve_text) for a value that may be binary, such as a key store. `file:`
    /// gives the exact bytes.
    ///
    /// # Errors
    /// Returns the same errors.
    pub fn resolve_bytes(&self, access: &SecretAccess) -> Result<Secret, ConfigError> {
        self.read(access, false).map_err(|message| ConfigError::new(self.key, message))
    }

    fn read(&self, access: &SecretAccess, is_text: bool) -> Result<Secret, String> {
        match &self.source {
            SecretSource::Literal(secret) => Ok(secret.clone()),
            SecretSource::File(path) => {
                let bytes = access.read_file(path).map_err(|e| file_error(path, &e))?;
                let content = if is_text { text_of(path, &bytes)?.into_bytes() } else { bytes };
                non_empty(path, content).map(Secret::from)
            }
            SecretSource::Variable(name) => match read_variable(name, access)? {
                value if value.is_empty() => Err(variable_error(name, "it is empty")),
                value => Ok(value.into_bytes().into()),
            },
            SecretSource::Template(template) => template.expand(access, is_text),
            SecretSource::Stored(stored) => {
                let secret = access.decrypt(self.key, stored)?;
                match std::str::from_utf8(secret.reveal()) {
                    Ok(text) if has_placeholder(text) => Template::parse(text)?.expand(access, is_text),
                    _ => Ok(secret),
                }
            }
        }
    }
}

fn is_variable_name(name: &str) -> bool {
    !name.is_empty() && !name.contains(['=', '\0'])
}

/// Returns the text of a file without its trailing line breaks.
fn text_of(path: &Path, bytes: &[u8]) -> Result<String, String> {
    let text = decode_exact(bytes).map_err(|error| file_error(path, &error.to_string()))?;
    Ok(text.trim_end_matches(['\n', '\r']).to_owned())
}

fn non_empty(path: &Path, content: Vec<u8>) -> Result<Vec<u8>, String> {
    if content.is_empty() { Err(file_error(path, "it is empty")) } else { Ok(content) }
}

fn read_variable(name: &str, access: &SecretAccess) -> Result<String, String> {
    let value = access.variable(name).map_err(|e| variable_error(name, &e))?;
    value.ok_or_else(|| variable_error(name, "it is not set in this node's environment"))
}

fn file_error(path: &Path, cause: &str) -> String {
    format!("cannot read {}: {cause}", without_controls(&path.to_string_lossy()))
}

fn variable_error(name: &str, cause: &str) -> String {
    format!("cannot read environment variable {}: {cause}", without_controls(name))
}

/// Replaces control characters, so that a name cannot forge a log line or drive a terminal.
fn without_controls(name: &str) -> String {
    name.replace(char::is_control, "\u{fffd}")
}
