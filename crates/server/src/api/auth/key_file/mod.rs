//! The format of the API keys file.
//!
//! Each line is empty, a comment that starts with `#`, or a key:
//! `NAME ROLE sha256:HASH [CLUSTER,... [sources=CLUSTER,...]]`.
//! A secret has 256 random bits, so a salt or a slow hash would add no protection.
//!
//! An error never quotes a line, because someone may have pasted a secret into the file.

#[cfg(test)]
mod recorded;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;
use std::sync::Arc;

use api_model::names::check_name;
use operations::caller::Role;
use ring::digest::{SHA256, digest};
use subtle::ConstantTimeEq as _;

/// The maximum size of the file. It is enough for about 10,000 keys.
pub const FILE_BYTES_MAX: usize = 1024 * 1024;

const HASH_PREFIX: &str = "sha256:";
const SOURCES_PREFIX: &str = "sources=";
const HASH_DIGITS: usize = 64;
/// The prefix of every secret. It lets secret scanners recognize a leaked key.
const SECRET_PREFIX: &str = "lks_";

/// One key of the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApiKey {
    pub name: Arc<str>,
    pub role: Role,
    /// The destination clusters to which the key is limited. `None` means all clusters.
    pub clusters: Option<Arc<[String]>>,
    /// The source clusters to which the key is limited. `None` means all sources.
    pub sources: Option<Arc<[String]>>,
    /// The SHA-256 hash of the secret, in lowercase hexadecimal.
    hash: String,
}

impl ApiKey {
    /// Returns a new key and its secret. An empty list of clusters means all clusters.
    ///
    /// # Errors
    /// Fails if the name of the key or of a cluster is invalid.
    pub fn generate(
        name: &str,
        role: Role,
        clusters: &[String],
        random: [u8; 32],
    ) -> Result<(Self, String), String> {
        let secret = format!("{SECRET_PREFIX}{}", hex(&random));
        Ok((Self::new(name, role, clusters, hash(&secret))?, secret))
    }

    fn new(name: &str, role: Role, clusters: &[String], hash: String) -> Result<Self, String> {
        check_name("key name", name).map_err(|error| error.message)?;
        for cluster in clusters {
            check_name("cluster", cluster).map_err(|error| error.message)?;
        }
        let clusters = (!clusters.is_empty()).then(|| Arc::from(clusters));
        Ok(Self { name: name.into(), role, clusters, sources: None, hash })
    }

    /// Limits the key to links from these sources. An empty list means all sources.
    ///
    /// # Errors
    /// Fails if a name is invalid, or if the key is not limited to clusters and so has access to every source.
    pub fn with_sources(self, sources: &[String]) -> Result<Self, String> {
        if self.clusters.is_none() && !sources.is_empty() {
            return Err("a key that is limited to sources must also name its destination clusters".to_owned());
        }
        for source in sources {
            check_name("source", source).map_err(|error| error.message)?;
        }
        Ok(Self { sources: (!sources.is_empty()).then(|| Arc::from(sources)), ..self })
    }

    /// Returns the key's line, without a line break.
    pub fn line(&self) -> String {
        let mut fields = vec![format!("{} {} {HASH_PREFIX}{}", self.name, self.role, self.hash)];
        fields.extend(self.clusters.as_ref().map(|clusters| clusters.join(",")));
        fields.extend(self.sources.as_ref().map(|sources| format!("{SOURCES_PREFIX}{}", sources.join(","))));
        fields.join(" ")
    }

    /// Parses one line. Returns `None` for an empty line or a comment.
    fn parse(line: &str) -> Result<Option<Self>, String> {
        let list = |names: &str| names.split(',').map(String::from).collect::<Vec<_>>();
        let all: Vec<&str> = line.split_ascii_whitespace().collect();
        let (fields, sources) = match all.last().and_then(|last| last.strip_prefix(SOURCES_PREFIX)) {
            Some(sources) if all.len() > 1 => (&all[..all.len() - 1], list(sources)),
            _ => (&all[..], Vec::new()),
        };
        let (name, role, hash, clusters) = match fields[..] {
            [] => return Ok(None),
            [first, ..] if first.starts_with('#') => return Ok(None),
            [name, role, hash] => (name, role, hash, Vec::new()),
            [name, role, hash, clusters] => (name, role, hash, list(clusters)),
            _ => {
                return Err("must be NAME ROLE sha256:HASH, optionally followed by CLUSTER,... and \
                     sources=CLUSTER,...; add keys with 'lockstep api-key create'"
                    .to_owned());
            }
        };
        let role = Role::ALL.into_iter().find(|known| known.name().eq_ignore_ascii_case(role));
        let role = role.ok_or("the role must be viewer, operator or admin")?;
        let is_hash =
            |digits: &&str| digits.len() == HASH_DIGITS && digits.bytes().all(|b| b.is_ascii_hexdigit());
        let hash = hash.strip_prefix(HASH_PREFIX).filter(is_hash);
        let hash = hash.ok_or("the hash must be sha256: followed by 64 hexadecimal digits")?;
        Self::new(name, role, &clusters, hash.to_ascii_lowercase())?.with_sources(&sources).map(Some)
    }
}

/// The keys of one version of the file, in the file's order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeySet {
    pub keys: Vec<ApiKey>,
}

impl KeySet {
    /// Parses the text of a file.
    ///
    /// # Errors
    /// Returns the number of the first invalid line, and the reason.
    pub fn parse(text: &str) -> Result<Self, String> {
        let mut keys = Vec::new();
        let mut names = BTreeSet::new();
        let mut hashes = BTreeSet::new();
        for (index, line) in text.lines().enumerate() {
            let error = |reason: &str| format!("line {}: {reason}", index + 1);
            if !line.trim_ascii_start().starts_with('#') {
                kafka::text::check_from(index + 1, line).map_err(|error| error.to_string())?;
            }
            let Some(key) = ApiKey::parse(line).map_err(|reason| error(&reason))? else { continue };
            if !names.insert(key.name.clone()) {
                return Err(error("an earlier key has the same name; delete one of the two lines"));
            }
            if !hashes.insert(key.hash.clone()) {
                return Err(error("an earlier key has the same secret; delete one of the two lines"));
            }
            keys.push(key);
        }
        Ok(Self { keys })
    }

    /// Returns the key with this secret, provided that it also has the name, if a name is given.
    ///
    /// Every hash is compared in constant time, so the duration reveals neither a hash nor which names exist.
    pub fn find(&self, name: Option<&str>, secret: &str) -> Option<&ApiKey> {
        let given = hash(secret);
        let mut found = None;
        for key in &self.keys {
            if bool::from(key.hash.as_bytes().ct_eq(given.as_bytes())) {
                found = Some(key);
            }
        }
        found.filter(|key| name.is_none_or(|name| name == &*key.name))
    }
}

/// Returns the text of a valid file without the named key. Comments and all other lines are kept.
pub fn without_key(text: &str, name: &str) -> String {
    text.split_inclusive('\n').filter(|line| line.split_ascii_whitespace().next() != Some(name)).collect()
}

/// Reads the text of a file.
///
/// # Errors
/// Also fails if the path is not a regular file, or if the file is too large.
pub fn read(path: &Path) -> io::Result<String> {
    // Opening a named pipe would block.
    if !std::fs::metadata(path)?.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    let mut bytes = Vec::new();
    File::open(path)?.take(FILE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes)?;
    if bytes.len() > FILE_BYTES_MAX {
        return Err(io::Error::other(format!("it is larger than {FILE_BYTES_MAX} bytes")));
    }
    Ok(kafka::text::decode(&bytes))
}

fn hash(secret: &str) -> String {
    hex(digest(&SHA256, secret.as_bytes()).as_ref())
}

fn hex(bytes: &[u8]) -> String {
    let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 0xf]);
    digits.map(|digit| char::from(b"0123456789abcdef"[usize::from(digit)])).collect()
}
