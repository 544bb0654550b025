//! Checks that each folder imports only from the folders that the table in `lib.rs` lists below it.
//!
//! Tests are exempt, because a test may combine its subject with any other part. They are the files named
//! `tests.rs`, the directories named `tests`, and the `tests` module at the end of a file.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

/// Returns the folders from top to bottom.
fn folders() -> Vec<&'static str> {
    let rows = include_str!("lib.rs").lines().filter_map(|line| line.strip_prefix("//! | `"));
    rows.filter_map(|row| Some(row.split_once("/`")?.0)).collect()
}

fn entries(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(directory).expect("a source directory").map(|entry| entry.expect("an entry").path())
}

/// Returns the source files below `directory`, without the tests.
fn product_files(directory: &Path) -> Vec<PathBuf> {
    entries(directory)
        .filter(|path| path.file_stem().is_some_and(|stem| stem != "tests"))
        .flat_map(|path| if path.is_dir() { product_files(&path) } else { vec![path] })
        .filter(|path| path.extension().is_some_and(|extension| extension == "rs"))
        .collect()
}

/// Returns the numbers of the lines in `source` with a path that starts at the crate's root and does not continue
/// with one of the `allowed` folders. `file` is relative to `src`.
///
/// A group such as `crate::{a, b}` is reported too, because it could hide any folder.
fn forbidden_lines(file: &Path, source: &str, allowed: &[&str]) -> Vec<usize> {
    let depth = file.components().count() - usize::from(file.ends_with("mod.rs"));
    let roots = ["crate::".to_owned(), "super::".repeat(depth)];
    let is_allowed = |path: &str| {
        let folder = path.split(|c: char| !c.is_alphanumeric() && c != '_').next();
        folder.is_some_and(|folder| allowed.contains(&folder))
    };
    let is_forbidden = |line: &str| {
        !line.trim_start().starts_with("//")
            && roots.iter().any(|root| !line.split(root.as_str()).skip(1).all(is_allowed))
    };
    let product = source.lines().take_while(|line| !line.ends_with("mod tests {"));
    (1..).zip(product).filter(|(_, line)| is_forbidden(line)).map(|(number, _)| number).collect()
}

fn source_root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("src")
}

#[test]
fn the_table_lists_every_folder() {
    let root = source_root();
    let found: BTreeSet<_> = entries(&root).filter(|path| path.is_dir()).collect();
    assert_eq!(found, folders().iter().map(|folder| root.join(folder)).collect());
}

#[test]
fn no_folder_imports_from_a_folder_above_it() {
    let (root, folders) = (source_root(), folders());
    let mut upward = Vec::new();
    for (rank, folder) in folders.iter().enumerate() {
        for path in product_files(&root.join(folder)) {
            let source = fs::read_to_string(&path).expect("a source file");
            let file = path.strip_prefix(&root).expect("a path below src");
            let lines = forbidden_lines(file, &source, &folders[rank..]);
            upward.extend(lines.iter().map(|line| format!("{}:{line}", file.display())));
        }
    }
    assert!(upward.is_empty(), "these lines import from a folder that lib.rs lists higher: {upward:#?}");
}

#[test]
fn upward_paths_are_found_in_every_spelling() {
    let source = [
        "use crate::config::link;",
        "use crate::sync::acls;",
        "let limit = crate::config::A + crate::pipeline::B;",
        "use crate::{config, sync};",
        "use super::super::sync;",
        "use super::super::config;",
        "use super::flow;",
        "/// See [`crate::sync`].",
        "mod tests {",
        "    use crate::sync;",
    ]
    .join("\n");
    let found = |file| forbidden_lines(Path::new(file), &source, &["status", "config"]);
    assert_eq!(found("status/registry.rs"), [2, 3, 4, 5]);
    assert_eq!(found("status/registry/mod.rs"), [2, 3, 4, 5]);
    assert_eq!(found("status/registry/view.rs"), [2, 3, 4]);
}
