//! The file in the data directory that holds this node's copy of the fleet keys.
//!
//! The file is either absent or complete, because it is written under another name, synced and renamed. The ids
//! are readable without the wrapping key, so that `node recover` can tell which keys a node holds.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use kafka::config::secret::KeyId;
use runtime::file::{self, Access};
use serde::{Deserialize, Serialize};

use super::cipher::{FleetKey, Material};
use super::wrapping::Wrapping;

pub const KEY_FILE: &str = "secret-keys.json";
const VERSION: u32 = 1;

const FETCH_AGAIN: &str = "If another node of the fleet has the keys, you can instead move the file away, and \
                           this node fetches them again";

pub(super) type Keys = BTreeMap<KeyId, FleetKey>;

#[derive(Serialize, Deserialize)]
struct Content {
    version: u32,
    keys: Vec<Entry>,
}

#[derive(Serialize, Deserialize)]
struct Entry {
    id: String,
    generation: u64,
    wrapped: bool,
    /// The key or the wrapped key, in base64.
    key: String,
}

pub(super) struct KeyFile {
    pub(super) data_dir: PathBuf,
    pub(super) wrapping: Wrapping,
}

impl KeyFile {
    /// Returns the keys, and true if all of them are wrapped as [`write`](Self::write) would wrap them.
    pub(super) fn read(&self) -> anyhow::Result<(Keys, bool)> {
        let path = self.data_dir.join(KEY_FILE);
        let mut keys = Keys::new();
        let mut is_current = true;
        for entry in entries(&path)? {
            let bytes = STANDARD.decode(&entry.key).map_err(|_| damaged(&path))?;
            let (bytes, is_wrapped_as_wanted) = match entry.wrapped {
                true => self.wrapping.unwrap_key(&bytes).ok_or_else(|| self.cannot_unwrap(&path))?,
                false => (bytes, !self.wrapping.wraps()),
            };
            let material = Material::try_from(bytes).map_err(|_| damaged(&path))?;
            let key = FleetKey { generation: entry.generation, material };
            if key.id().to_string() != entry.id {
                return Err(damaged(&path));
            }
            is_current &= is_wrapped_as_wanted;
            keys.insert(key.id(), key);
        }
        Ok((keys, is_current))
    }

    fn cannot_unwrap(&self, path: &Path) -> anyhow::Error {
        let (cause, fix) = match self.wrapping.can_unwrap() {
            true => ("no line of --secret-key-file unwraps it", "add the previous key as a further line"),
            false => ("it is wrapped", "start the node with the --secret-key-file that wrapped it"),
        };
        anyhow::anyhow!(
            "cannot open {}: {cause}; {fix}. The file was not changed. {FETCH_AGAIN}",
            path.display()
        )
    }

    /// Replaces the file. The keys are durable when this returns.
    pub(super) fn write(&self, keys: &Keys) -> Result<(), String> {
        let entry = |key: &FleetKey| -> Result<Entry, String> {
            let wrapped = self.wrapping.wrap(&key.material)?;
            Ok(Entry {
                id: key.id().to_string(),
                generation: key.generation,
                wrapped: wrapped.is_some(),
                key: STANDARD.encode(wrapped.as_deref().unwrap_or(key.material.as_slice())),
            })
        };
        let content = Content { version: VERSION, keys: keys.values().map(entry).collect::<Result<_, _>>()? };
        let path = self.data_dir.join(KEY_FILE);
        Self::replace(&path, &content).map_err(|error| format!("cannot write {}: {error}", path.display()))
    }

    fn replace(path: &Path, content: &Content) -> io::Result<()> {
        file::replace(path, &serde_json::to_vec_pretty(content)?, Access::Private)
    }

    /// Removes what an interrupted write left. That file may hold keys that are not wrapped.
    pub(super) fn remove_unfinished(&self) -> io::Result<()> {
        file::remove_unfinished(&self.data_dir.join(KEY_FILE))
    }
}

/// Returns the ids of the fleet keys in a data directory.
///
/// # Errors
/// Fails if the key file exists and cannot be read.
pub fn key_ids(data_dir: &Path) -> anyhow::Result<BTreeSet<KeyId>> {
    let path = data_dir.join(KEY_FILE);
    entries(&path)?.iter().map(|entry| entry.id.parse::<KeyId>().map_err(|_| damaged(&path))).collect()
}

fn entries(path: &Path) -> anyhow::Result<Vec<Entry>> {
    let bytes = match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        other => other.with_context(|| format!("cannot read {}", path.display()))?,
    };
    // The parser's error could quote a key.
    let content: Content = serde_json::from_slice(&bytes).map_err(|_| damaged(path))?;
    anyhow::ensure!(
        content.version == VERSION,
        "{} was written by a newer version of lockstep; run that version",
        path.display()
    );
    Ok(content.keys)
}

fn damaged(path: &Path) -> anyhow::Error {
    anyhow::anyhow!("{} is damaged; restore it from a backup. {FETCH_AGAIN}", path.display())
}
