//! Checks that each folder imports only from the folders that `main.rs` lists below it.

use std::fs;
use std::path::{Path, PathBuf};

/// Returns the folders from the top layer down, as the opening comment of `main.rs` lists them.
fn layers() -> Vec<&'static str> {
    let items = include_str!("main.rs").lines().filter_map(|line| line.strip_prefix("//! - `"));
    items.filter_map(|item| item.split('`').next()).collect()
}

fn entries(folder: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path())
}

fn files(path: PathBuf) -> Vec<PathBuf> {
    if path.is_dir() { entries(&path).flat_map(files).collect() } else { vec![path] }
}

/// Returns the lines of `source` with a path that leaves its folder and does not lead into one of `allowed`.
/// `depth` is the number of `super` segments that lead from the file to the crate root. A group such as
/// `crate::{a, b}` is reported too, because it hides the folders.
fn violations<'a>(source: &'a str, depth: usize, allowed: &[&str]) -> Vec<&'a str> {
    let is_allowed = |path: &str| {
        let folder = path.split(|c: char| !c.is_alphanumeric() && c != '_').next();
        folder.is_some_and(|folder| allowed.contains(&folder))
    };
    let mut depth = depth;
    let mut found = Vec::new();
    for line in source.lines().filter(|line| !line.trim_start().starts_with("//")) {
        // An inline test module is the last item of its file.
        depth += usize::from(line == "mod tests {");
        let roots = ["crate::".to_owned(), "super::".repeat(depth)];
        if !roots.iter().flat_map(|root| line.split(root.as_str()).skip(1)).all(is_allowed) {
            found.push(line);
        }
    }
    found
}

#[test]
fn imports_point_down() {
    let (root, layers) = (Path::new(env!("CARGO_MANIFEST_DIR")).join("src"), layers());
    let mut found = Vec::new();
    for folder in entries(&root).filter(|path| !path.ends_with("main.rs") && !path.ends_with("layers.rs")) {
        let layer = layers.iter().position(|layer| folder.ends_with(layer));
        let layer = layer.unwrap_or_else(|| panic!("main.rs does not list {}", folder.display()));
        for file in files(folder) {
            let name = file.strip_prefix(&root).unwrap();
            let depth = name.components().count() - usize::from(name.ends_with("mod.rs"));
            let source = fs::read_to_string(&file).unwrap();
            let lines = violations(&source, depth, &layers[layer..]);
            found.extend(lines.iter().map(|line| format!("{}: {}", name.display(), line.trim())));
        }
    }
    assert!(found.is_empty(), "these imports point up the list in main.rs:\n{}", found.join("\n"));
}

#[test]
fn every_form_of_upward_import_is_found() {
    let allowed = ["model", "env"];
    for upward in [
        "use crate::runner::seed;",
        "use crate::{env, runner};",
        "use crate::model_of_more::Thing;",
        "let pair = (crate::env::A, crate::faults::B);",
        "use super::super::runner::seed;",
    ] {
        assert_eq!(violations(upward, 2, &allowed), [upward]);
    }
    let downward =
        "use crate::env::rng;\nuse super::oracle;\n// crate::runner\nmod tests {\nuse super::super::oracle;";
    assert!(violations(downward, 2, &allowed).is_empty());
}
