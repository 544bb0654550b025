//! Finds the modules of the end-to-end tests.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::Result;

use crate::sources;

/// The folder of the end-to-end tests.
pub const END_TO_END: &str = "tests/tests/kafka";

/// Returns all modules, each as `folder::name`.
pub fn list() -> Result<BTreeSet<String>> {
    Ok(sources::list()?.iter().filter_map(|path| of_file(path)).collect())
}

/// Returns `folder::name` for a file that belongs to a module.
pub fn of_file(path: &Path) -> Option<String> {
    let mut parts = path.strip_prefix(END_TO_END).ok()?.iter();
    let folder = parts.next()?.to_str()?;
    let name = parts.next()?.to_str()?.trim_end_matches(".rs");
    let is_identifier = name.chars().all(|letter| letter.is_alphanumeric() || letter == '_');
    (name != "mod" && is_identifier).then(|| format!("{folder}::{name}"))
}
