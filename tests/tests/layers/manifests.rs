//! Reads the dependencies between the workspace's crates. A crate is identified by its folder.

use crate::{in_workspace, read};

/// Returns the workspace's crates that a crate needs directly, with any feature. Its tests do not count.
pub fn dependencies(folder: &str) -> Vec<String> {
    let workspace = read(&in_workspace("Cargo.toml"));
    let folder_of = |name: &str| {
        let entry = workspace.lines().find(|line| key(line) == name)?;
        Some(entry.split_once("path = \"")?.1.split_once('"')?.0.to_owned())
    };
    let mut found = Vec::new();
    for table in read(&in_workspace(folder).join("Cargo.toml")).split("\n[") {
        let Some((title, entries)) = table.split_once(']') else { continue };
        if !title.contains("dependencies") || title.contains("dev-dependencies") {
            continue;
        }
        assert!(!entries.contains("path = "), "{folder} must take its dependencies from the workspace");
        match title.split_once("dependencies.") {
            Some((_, name)) => found.extend(folder_of(name)),
            None => found.extend(entries.lines().map(key).filter_map(folder_of)),
        }
    }
    found
}

fn key(line: &str) -> &str {
    line.split([' ', '.', '=']).next().unwrap_or_default()
}
