//! Finds the paths with which one module names another. The sources must be formatted by rustfmt.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use crate::read;

/// The treatment of files named `tests.rs`, folders named `tests` and inline modules named `tests`.
#[derive(Clone, Copy, PartialEq)]
pub enum Tests {
    Checked,
    /// A test may combine its subject with any other part.
    Exempt,
}

/// A path from one module to a sibling, or to an item of their parent.
pub struct Import {
    pub from: String,
    pub to: String,
    /// The file and the line.
    pub place: String,
}

/// Returns the names of the modules in a folder.
pub fn modules(folder: &Path) -> BTreeSet<String> {
    let names = entries(folder).filter_map(|path| Some(path.file_stem()?.to_str()?.to_owned()));
    names.filter(|name| !["lib", "main", "mod"].contains(&name.as_str())).collect()
}

/// Returns the imports between the children of the module `parent`, in the crate whose sources are in `src`.
pub fn between_children(src: &Path, parent: &[&str], tests: Tests) -> Vec<Import> {
    let folder = src.join(parent.join("/"));
    let children = modules(&folder);
    let parent_file =
        ["mod.rs", "lib.rs", "main.rs"].iter().map(|name| folder.join(name)).find(|path| path.exists());
    let parent_source = read(&parent_file.expect("the parent module's file"));
    let mut found = Vec::new();
    for file in files(folder) {
        let name = file.strip_prefix(src).ok().and_then(Path::to_str).expect("a path below src");
        let module: Vec<_> = name.trim_end_matches(".rs").trim_end_matches("/mod").split('/').collect();
        let Some(&from) = module.get(parent.len()).filter(|from| children.contains(**from)) else { continue };
        for (line, path) in paths(&read(&file), &module, tests) {
            let Some(&[to, ..]) = path.strip_prefix(parent) else { continue };
            let to = if children.contains(to) { to } else { origin(&parent_source, to).unwrap_or(to) };
            if to != from {
                found.push(Import { from: from.into(), to: to.into(), place: format!("{name}:{line}") });
            }
        }
    }
    assert!(!found.is_empty(), "found no import below {parent:?} in {}", src.display());
    found
}

fn entries(folder: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let paths = fs::read_dir(folder).expect("a source folder").map(|entry| entry.expect("an entry").path());
    paths.filter(|path| path.is_dir() || path.extension().is_some_and(|extension| extension == "rs"))
}

/// Returns the Rust files below a folder.
pub fn files(path: PathBuf) -> Vec<PathBuf> {
    if path.is_dir() { entries(&path).flat_map(files).collect() } else { vec![path] }
}

/// Returns the child from which a parent module imports `item`, so that a re-export cannot hide a cycle.
fn origin<'a>(parent_source: &'a str, item: &str) -> Option<&'a str> {
    let trees = parent_source.match_indices("use ").map(|(at, word)| &parent_source[at + word.len()..]);
    let mut paths = trees.flat_map(|mut tree| expand(&mut tree));
    paths.find(|path| path.len() > 1 && path.ends_with(&[item]))?.into_iter().find(|name| *name != "self")
}

/// Returns the line number and the absolute form of each path that begins with `crate` or `super`.
fn paths<'a>(source: &'a str, module: &[&'a str], tests: Tests) -> Vec<(usize, Vec<&'a str>)> {
    let (mut scope, mut rest, mut found) = (module.to_vec(), source, Vec::new());
    for (number, line) in (1..).zip(source.split_inclusive('\n')) {
        if line.trim_end().ends_with("mod tests {") {
            scope.push("tests");
        } else if line.trim_end() == "}" {
            scope.truncate(module.len());
        }
        let is_exempt = tests == Tests::Exempt && scope.contains(&"tests");
        if !is_exempt && !line.trim_start().starts_with("//") {
            let starts = line.match_indices("crate::").chain(line.match_indices("super::"));
            for (at, _) in starts.filter(|(at, _)| !line[..*at].ends_with(|c| c == ':' || is_in_name(c))) {
                found.extend(expand(&mut &rest[at..]).iter().map(|path| (number, resolve(&scope, path))));
            }
        }
        rest = &rest[line.len()..];
    }
    found
}

/// Returns each path in the source from the place where it names `module`.
pub fn paths_from<'a>(source: &'a str, module: &str) -> Vec<Vec<&'a str>> {
    let starts = source.match_indices(module).filter(|(at, _)| !source[..*at].ends_with(is_in_name));
    starts.flat_map(|(at, _)| expand(&mut &source[at..])).collect()
}

/// Consumes a path such as `a::{b, c::d}`, and returns each path that it stands for.
fn expand<'a>(text: &mut &'a str) -> Vec<Vec<&'a str>> {
    if text.starts_with('{') {
        let mut found = Vec::new();
        while let Some(rest) = text.strip_prefix(['{', ',']) {
            *text = rest.trim_start();
            if !text.starts_with('}') {
                found.extend(expand(text));
            }
            *text = text.trim_start_matches(|c| c != ',' && c != '}');
        }
        *text = text.strip_prefix('}').unwrap_or(text);
        return found;
    }
    let (name, rest) = text.split_at(text.find(|c| !is_in_name(c)).unwrap_or(text.len()));
    *text = rest;
    let Some(rest) = rest.strip_prefix("::") else { return vec![vec![name]] };
    *text = rest;
    expand(text).into_iter().map(|tail| [vec![name], tail].concat()).collect()
}

fn is_in_name(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}

fn resolve<'a>(scope: &[&'a str], path: &[&'a str]) -> Vec<&'a str> {
    let mut absolute = scope.to_vec();
    for &name in path {
        match name {
            "crate" => absolute.clear(),
            "super" => absolute.truncate(absolute.len().saturating_sub(1)),
            "self" => {}
            _ => absolute.push(name),
        }
    }
    absolute
}

#[test]
fn paths_are_found_in_every_spelling() {
    let found = |source, tests| {
        let paths = paths(source, &["status", "registry"], tests);
        paths.iter().map(|(_, path)| path.join("/")).collect::<Vec<_>>().join(" ")
    };
    for (source, expected) in [
        ("use crate::sync::acls;", "sync/acls"),
        ("use crate::sync_more::Thing;", "sync_more/Thing"),
        ("let limit = crate::config::A + *crate::pipeline::B;", "config/A pipeline/B"),
        ("use crate::{\n    config::{self, A as B},\n    sync,\n};", "config config/A sync"),
        ("use super::super::sync;", "sync"),
        ("use super::flow;", "status/flow"),
        ("/// See [`crate::sync`].", ""),
        ("mod tests {\n    use crate::sync;\n}\nuse super::flow;", "status/flow"),
    ] {
        assert_eq!(found(source, Tests::Exempt), expected, "{source}");
    }
    assert_eq!(found("mod tests {\n    use super::super::flow;", Tests::Checked), "status/flow");
}

#[test]
fn a_re_export_leads_to_its_module() {
    let parent = "pub use actor::{A, B};\nuse self::resume::context::C;\npub struct D;";
    assert_eq!(["B", "C", "D"].map(|item| origin(parent, item)), [Some("actor"), Some("resume"), None]);
}
