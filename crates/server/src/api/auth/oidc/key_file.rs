//! Stores the issuer's public keys in the data directory, so that a node can restart while the provider is down.
//!
//! The file is only a cache. A node that cannot read or write it logs a warning, and depends on the provider.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use runtime::file::{self, Access};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::token::SigningKey;

const FILE: &str = "oidc-keys.json";
const HOUR_MS: u64 = 3_600_000;
/// The age up to which stored keys are used. Tokens rarely live longer, and the issuer may have withdrawn a key since.
const AGE_MAX_MS: u64 = 24 * HOUR_MS;
/// The age at which unchanged keys are stored again. Anybody can cause a fetch, so not every fetch may write to the disk.
const REWRITE_AFTER_MS: u64 = HOUR_MS;

#[derive(Serialize, Deserialize)]
struct Content {
    issuer: String,
    fetched_at_ms: i64,
    keys: Vec<Value>,
}

pub(super) struct KeyFile {
    path: PathBuf,
    issuer: String,
    /// The content that this process has last written.
    written: Mutex<Option<Content>>,
}

impl KeyFile {
    pub fn new(data_dir: &Path, issuer: &str) -> Self {
        Self { path: data_dir.join(FILE), issuer: issuer.to_owned(), written: Mutex::default() }
    }

    /// Returns the stored keys, if they are recent and from this issuer.
    pub fn load(&self, now_ms: i64) -> Vec<SigningKey> {
        self.read(now_ms).unwrap_or_else(|cause| {
            tracing::warn!(file = %self.path.display(), cause, "ignoring the stored keys of the identity provider");
            Vec::new()
        })
    }

    fn read(&self, now_ms: i64) -> Result<Vec<SigningKey>, String> {
        let bytes = match fs::read(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            result => result.map_err(|error| error.to_string())?,
        };
        let content: Content = serde_json::from_slice(&bytes).map_err(|error| error.to_string())?;
        if content.issuer != self.issuer {
            return Err("they are from another issuer".to_owned());
        }
        if now_ms.abs_diff(content.fetched_at_ms) > AGE_MAX_MS {
            return Err(format!("they were not fetched within {} hours of now", AGE_MAX_MS / HOUR_MS));
        }
        Ok(content.keys.into_iter().filter_map(SigningKey::from_jwk).collect())
    }

    /// Stores the keys of a fetch. This function blocks.
    pub fn store(&self, keys: &[SigningKey], now_ms: i64) {
        let keys: Vec<Value> = keys.iter().map(|key| json!(key.jwk)).collect();
        let mut written = self.written.lock();
        let is_current =
            |last: &Content| last.keys == keys && now_ms.abs_diff(last.fetched_at_ms) < REWRITE_AFTER_MS;
        if written.as_ref().is_some_and(is_current) {
            return;
        }
        let content = Content { issuer: self.issuer.clone(), fetched_at_ms: now_ms, keys };
        *written = match self.replace(&content) {
            Ok(()) => Some(content),
            Err(error) => {
                // The earlier file may have a key that the issuer has withdrawn.
                let _ = fs::remove_file(&self.path);
                tracing::warn!(
                    file = %self.path.display(),
                    %error,
                    "cannot store the identity provider's keys, so tokens need the provider after a restart"
                );
                None
            }
        };
    }

    fn replace(&self, content: &Content) -> io::Result<()> {
        file::replace(&self.path, &serde_json::to_vec_pretty(content)?, Access::Private)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ISSUER: &str = "https://login.example";
    const HOUR: i64 = HOUR_MS as i64;

    fn keys(id: &str) -> Vec<SigningKey> {
        let published = [
            json!({"kty": "RSA", "kid": id, "use": "sig", "alg": "RS256", "n": "AQAB", "e": "AQAB"}),
            json!({"kty": "EC", "crv": "P-256", "key_ops": ["verify"], "x": "AQAB", "y": "AQAB"}),
        ];
        published.into_iter().map(|jwk| SigningKey::from_jwk(jwk).unwrap()).collect()
    }

    #[test]
    fn stored_keys_are_used_for_one_day_and_only_for_their_issuer() {
        let directory = tempfile::tempdir().unwrap();
        let load = |issuer: &str, now_ms: i64| KeyFile::new(directory.path(), issuer).load(now_ms);
        assert!(load(ISSUER, 0).is_empty());
        KeyFile::new(directory.path(), ISSUER).store(&keys("a"), 0);
        assert!(load(ISSUER, 24 * HOUR).iter().map(|key| &key.jwk).eq(keys("a").iter().map(|key| &key.jwk)));
        assert!(load(ISSUER, 24 * HOUR + 1).is_empty());
        assert!(load(ISSUER, -24 * HOUR - 1).is_empty(), "a time in the future must not extend the limit");
        assert!(load("https://login.example/", 0).is_empty());
        fs::write(directory.path().join(FILE), "{").unwrap();
        assert!(load(ISSUER, 0).is_empty());
    }

    #[test]
    fn changed_keys_are_stored_at_once_and_unchanged_ones_each_hour() {
        let directory = tempfile::tempdir().unwrap();
        let file = KeyFile::new(directory.path(), ISSUER);
        let stored_at = |id: &str, now_ms: i64| {
            file.store(&keys(id), now_ms);
            serde_json::from_slice::<Content>(&fs::read(&file.path).unwrap()).unwrap().fetched_at_ms
        };
        assert_eq!([stored_at("a", 0), stored_at("a", HOUR - 1), stored_at("a", HOUR)], [0, 0, HOUR]);
        assert_eq!(stored_at("b", HOUR + 1), HOUR + 1);
        file.store(&[], HOUR + 2);
        assert!(file.load(HOUR + 2).is_empty());
    }

    #[test]
    fn a_failed_write_leaves_no_withdrawn_key_and_is_repeated() {
        let directory = tempfile::tempdir().unwrap();
        let mut file = KeyFile::new(directory.path(), ISSUER);
        file.store(&keys("a"), 0);
        // The longest possible name leaves no room for the name of a temporary file.
        let usual = std::mem::replace(&mut file.path, directory.path().join("k".repeat(255)));
        fs::rename(&usual, &file.path).unwrap();
        assert!(!file.load(1).is_empty());
        file.store(&keys("b"), 1);
        assert!(file.load(1).is_empty());
        file.path = usual;
        file.store(&keys("b"), 2);
        assert_eq!(file.load(2)[0].id.as_deref(), Some("b"));
    }
}
