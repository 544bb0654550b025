//! Config values that may be secrets. A value is either a literal or a reference of the form `file:PATH` or
//! `env:NAME`.
//!
//! A reference is resolved at each use, so the next connection uses a rotated secret without a restart. The
//! resolved value is never written back to the config. Debug output and errors never show a secret. They name
//! only the key and the file or variable.

use std::fmt;
use std::io::Read;
use std::path::Path;
use std::sync::Arc;

use crate::config::ConfigError;

/// The size limit of a secret file. Keys and chains take a few KiB, and a bundle of public CAs takes about
/// 250 KiB.
const FILE_BYTES_MAX: u64 = 4 * 1024 * 1024;

/// Bytes that are hidden in Debug output.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(Arc<[u8]>);

impl Secret {
    pub fn reveal(&self) -> &[u8] {
        &self.0
    }
}

impl From<&str> for Secret {
    fn from(text: &str) -> Self {
        Self(text.as_bytes().into())
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[hidden]")
    }
}

/// The configured value of one key. Equality compares references themselves, not the values that they resolve
/// to.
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
}

impl SecretValue {
    /// Parses `text` as a reference if it starts with `file:` or `env:`, and otherwise as a literal.
    ///
    /// # Errors
    /// Returns an error if the path is not absolute or the variable name is missing or invalid.
    pub fn new(key: &'static str, text: &str) -> Result<Self, ConfigError> {
        if let Some(path) = text.strip_prefix("file:") {
            return Self::from_file(key, path);
        }
        let source = match text.strip_prefix("env:") {
            None => SecretSource::Literal(text.into()),
            Some(name) if !name.is_empty() && !name.contains(['=', '\0']) => {
                SecretSource::Variable(name.into())
            }
            Some(_) => {
                return Err(ConfigError::new(
                    key,
                    "env: must be followed by the name of an environment variable",
                ));
            }
        };
        Ok(Self { key, source })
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

    pub fn key(&self) -> &'static str {
        self.key
    }

    pub fn is_literal(&self) -> bool {
        matches!(self.source, SecretSource::Literal(_))
    }

    /// Returns the path if the value is a reference to a file.
    pub fn path(&self) -> Option<&Path> {
        match &self.source {
            SecretSource::File(path) => Some(path),
            _ => None,
        }
    }

    /// Returns the literal or resolves the reference. Trailing line breaks in a file are not part of the
    /// value. This may block on the file system.
    ///
    /// # Errors
    /// Returns a [`ConfigError`] that names the key and the file or variable that has no usable value.
    pub fn resolve(&self) -> Result<Secret, ConfigError> {
        let (found, at) = match &self.source {
            SecretSource::Literal(secret) => return Ok(secret.clone()),
            SecretSource::File(path) => (read(path), path.display().to_string()),
            SecretSource::Variable(name) => {
                let value = std::env::var(&**name).map_err(|e| match e {
                    std::env::VarError::NotPresent => "it is not set in this node's environment".to_owned(),
                    std::env::VarError::NotUnicode(_) => "it is not UTF-8".to_owned(),
                });
                (value.map(String::into_bytes), format!("environment variable {name}"))
            }
        };
        let found =
            found.and_then(|bytes| if bytes.is_empty() { Err("it is empty".to_owned()) } else { Ok(bytes) });
        let secret = found.map_err(|e| ConfigError::new(self.key, format!("cannot read {at}: {e}")))?;
        Ok(Secret(secret.into()))
    }

    /// Works like [`resolve`](Self::resolve) for a value that must be text.
    ///
    /// # Errors
    /// Returns the same errors, and an error if the value is not UTF-8.
    pub fn resolve_text(&self) -> Result<Secret, ConfigError> {
        let secret = self.resolve()?;
        match std::str::from_utf8(secret.reveal()) {
            Ok(_) => Ok(secret),
            Err(_) => Err(ConfigError::new(self.key, "the value is not UTF-8 text")),
        }
    }
}

/// Reads a secret from a file. Only a regular file is accepted, because the first connection would consume
/// the content of a pipe or a terminal.
fn read(path: &Path) -> Result<Vec<u8>, String> {
    let metadata = std::fs::metadata(path).map_err(|e| e.to_string())?;
    if !metadata.is_file() {
        return Err("it is not a regular file".to_owned());
    }
    let file = std::fs::File::open(path).map_err(|e| e.to_string())?;
    let mut bytes = Vec::new();
    file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes).map_err(|e| e.to_string())?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err(format!("it is longer than {FILE_BYTES_MAX} bytes"));
    }
    while let Some(b'\n' | b'\r') = bytes.last() {
        bytes.pop();
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn value(text: &str) -> SecretValue {
        SecretValue::new("sasl.password", text).unwrap()
    }

    #[test]
    fn a_rotated_file_is_seen_by_the_next_use() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("password");
        let reference = value(&format!("file:{}", path.display()));
        for text in ["first\n", "second", "third\r\n"] {
            std::fs::write(&path, text).unwrap();
            assert_eq!(reference.resolve().unwrap().reveal(), text.trim_end().as_bytes());
        }
        assert_eq!(reference, value(&format!("file:{}", path.display())), "equal as configured");
    }

    #[test]
    fn a_variable_is_read_and_a_literal_is_kept_as_it_is() {
        let path = std::env::var("PATH").unwrap();
        assert_eq!(value("env:PATH").resolve().unwrap().reveal(), path.as_bytes());
        assert_eq!(value(" s p ").resolve().unwrap().reveal(), b" s p ");
    }

    #[test]
    fn an_unresolvable_reference_names_the_key_and_the_location() {
        let directory = tempfile::tempdir().unwrap();
        let at = |name: &str| directory.path().join(name).display().to_string();
        std::fs::write(at("empty"), "\n").unwrap();
        std::fs::write(at("binary"), [0xfe, 0xed]).unwrap();
        for (text, message) in [
            (
                format!("file:{}", at("gone")),
                format!("cannot read {}: No such file or directory (os error 2)", at("gone")),
            ),
            (format!("file:{}", at("empty")), format!("cannot read {}: it is empty", at("empty"))),
            (format!("file:{}", at("")), format!("cannot read {}: it is not a regular file", at(""))),
            (format!("file:{}", at("binary")), "the value is not UTF-8 text".to_owned()),
            (
                "env:LOCKSTEP_NO_SUCH_VARIABLE".to_owned(),
                "cannot read environment variable LOCKSTEP_NO_SUCH_VARIABLE: it is not set in this node's \
                 environment"
                    .to_owned(),
            ),
        ] {
            assert_eq!(
                value(&text).resolve_text().unwrap_err().to_string(),
                format!("sasl.password: {message}")
            );
        }
        for (text, message) in [
            ("file:password", "must be the absolute path of a file"),
            ("env:", "env: must be followed by the name of an environment variable"),
        ] {
            assert_eq!(SecretValue::new("sasl.password", text).unwrap_err().message, message);
        }
    }
}
