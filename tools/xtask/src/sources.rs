//! Lists the files of the checkout. It does not use git, because a source archive has no repository.

use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result};
use harness::workspace_root;

/// Tools write these folders.
const GENERATED: [&str; 8] =
    [".git", ".hypothesis", ".idea", ".kafka", ".venv", "__pycache__", "node_modules", "target"];

/// Returns the sorted paths of all files, relative to the workspace's root.
pub fn list() -> Result<Vec<PathBuf>> {
    let (mut folders, mut files) = (vec![PathBuf::new()], Vec::new());
    while let Some(folder) = folders.pop() {
        for entry in
            fs::read_dir(workspace_root().join(&folder)).with_context(|| format!("read {folder:?}"))?
        {
            let entry = entry?;
            let (path, kind) = (folder.join(entry.file_name()), entry.file_type()?);
            // The containers' user may own the secrets.
            if GENERATED.iter().any(|name| path.ends_with(name)) || path.starts_with("deploy/compose/secrets")
            {
                continue;
            }
            if kind.is_dir() {
                folders.push(path);
            } else if kind.is_file() {
                files.push(path);
            }
        }
    }
    files.sort();
    Ok(files)
}
