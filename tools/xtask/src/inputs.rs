//! Decides which files can change the result of a check. A pass stays valid until one of them changes.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use harness::workspace_root;

use crate::{nextest, sources};

/// The folder of the end-to-end tests.
pub const END_TO_END: &str = "tests/tests/kafka";
/// All end-to-end tests share these files.
const HARNESS: [&str; 4] = ["tests/Cargo.toml", "tests/clients", "tests/src", "tests/tests/kafka/main.rs"];
/// The tests in a sandbox also depend on its scripts and on the package.
const DEPLOYMENTS: [&str; 4] =
    ["deploy/debian", "deploy/systemd", "tests/deployments", "tools/xtask/src/dist"];
/// No file in these folders is built into the product. A new folder counts as part of the product.
const OUTSIDE_PRODUCT: [&str; 8] = [".ci", ".config", ".github", "deploy", "docs", "sim", "tests", "tools"];

/// A set of files. Each set includes the product's sources.
#[derive(Debug, Clone, Copy)]
pub enum Inputs<'a> {
    Everything,
    /// All files except the end-to-end tests and xtask. The crates' tests also read the docs.
    Crates,
    /// These files and folders.
    ProductAnd(&'a [&'a str]),
    /// The simulation, and the pages that it reads.
    Simulation,
    /// These modules of the end-to-end tests, the modules that they import, the harness, and the files that they read.
    Modules(&'a [String]),
}

/// The files of the checkout at one moment.
#[derive(Clone)]
pub struct Snapshot(BTreeMap<PathBuf, File>);

#[derive(Clone)]
struct File {
    /// The checksum covers the path and the content.
    checksum: u32,
    /// The text is empty unless the file holds Rust code.
    code: String,
    module: Option<String>,
    is_product: bool,
}

impl Snapshot {
    pub fn read() -> Result<Snapshot> {
        let mut snapshot = Snapshot(BTreeMap::new());
        for path in sources::list()? {
            let content = fs::read(workspace_root().join(&path)).with_context(|| format!("read {path:?}"))?;
            snapshot.insert(path, &content);
        }
        Ok(snapshot)
    }

    pub fn insert(&mut self, path: PathBuf, content: &[u8]) {
        let is_rust = path.extension().is_some_and(|extension| extension == "rs");
        let file = File {
            checksum: crc32c::crc32c_append(crc32c::crc32c(path.as_os_str().as_encoded_bytes()), content),
            code: if is_rust { String::from_utf8_lossy(content).into_owned() } else { String::new() },
            module: module_of_file(&path),
            is_product: is_product(&path),
        };
        self.0.insert(path, file);
    }

    /// Returns the modules of the end-to-end tests, each as `folder::name`.
    pub fn modules(&self) -> BTreeSet<&str> {
        self.0.values().filter_map(|file| file.module.as_deref()).collect()
    }

    pub fn checksum(&self, inputs: Inputs<'_>) -> u32 {
        match inputs {
            Inputs::Everything => self.checksum_with(|_| true),
            Inputs::Crates => self.checksum_with(|path| !is_in(path, &[END_TO_END, "tools/xtask"])),
            Inputs::ProductAnd(places) => self.checksum_with(|path| is_in(path, places)),
            Inputs::Simulation => {
                let mut places = vec!["sim/Cargo.toml", "sim/regressions.txt", "sim/src"];
                places.extend(self.files_in("sim/src").flat_map(|(_, file)| named_places(&file.code)));
                self.checksum_with(|path| is_in(path, &places))
            }
            Inputs::Modules(modules) => {
                let own = self.files_of_modules(modules);
                let mut places = self.places_read_by(&own);
                places.extend(HARNESS);
                if modules.iter().any(|module| nextest::needs_sandbox(module)) {
                    places.extend(DEPLOYMENTS);
                }
                self.checksum_with(|path| own.contains_key(path) || is_in(path, &places))
            }
        }
    }

    fn checksum_with(&self, is_input: impl Fn(&Path) -> bool) -> u32 {
        let inputs = self.0.iter().filter(|(path, file)| file.is_product || is_input(path));
        inputs.fold(0, |sum, (_, file)| crc32c::crc32c_append(sum, &file.checksum.to_be_bytes()))
    }

    fn files_in(&self, folder: &str) -> impl Iterator<Item = (&PathBuf, &File)> {
        self.0.range(PathBuf::from(folder)..).take_while(move |(path, _)| path.starts_with(folder))
    }

    /// Returns the files of these modules, of their folders, and of all modules that those files import.
    fn files_of_modules(&self, modules: &[String]) -> BTreeMap<&Path, &File> {
        let known = self.modules();
        let mut pending: Vec<&str> = modules.iter().map(String::as_str).collect();
        let mut found = BTreeMap::new();
        while let Some(module) = pending.pop() {
            let folder = module.split("::").next().unwrap_or(module);
            let parent = Path::new(END_TO_END).join(folder).join("mod.rs");
            for (path, file) in self.files_in(END_TO_END) {
                let is_own = file.module.as_deref() == Some(module) || *path == parent;
                if is_own && found.insert(path.as_path(), file).is_none() {
                    pending.extend(imported_modules(&file.code, folder, &known));
                }
            }
        }
        found
    }

    /// Returns the places that these files name, or that a file of the harness names whose name they mention.
    fn places_read_by<'a>(&'a self, files: &BTreeMap<&Path, &'a File>) -> Vec<&'a str> {
        let mut places: Vec<_> = files.values().flat_map(|file| named_places(&file.code)).collect();
        for (path, helper) in self.files_in("tests/src") {
            let named: Vec<_> = named_places(&helper.code).collect();
            let name = path.file_stem().unwrap_or_default().to_string_lossy();
            if !named.is_empty() && (name == "mod" || files.values().any(|file| file.code.contains(&*name))) {
                places.extend(named);
            }
        }
        places
    }
}

fn is_in(path: &Path, places: &[&str]) -> bool {
    places.iter().any(|place| path.starts_with(place))
}

fn is_product(path: &Path) -> bool {
    let is_page = path.extension().is_some_and(|extension| extension == "md");
    let is_test = path.iter().any(|part| part == "tests" || part == "tests.rs");
    !is_page && !is_test && !is_in(path, &OUTSIDE_PRODUCT)
}

/// Returns `folder::name` for a file that belongs to a module of the end-to-end tests.
pub fn module_of_file(path: &Path) -> Option<String> {
    let mut parts = path.strip_prefix(END_TO_END).ok()?.iter();
    let folder = parts.next()?.to_str()?;
    let name = parts.next()?.to_str()?.trim_end_matches(".rs");
    (name != "mod" && name.chars().all(is_in_identifier)).then(|| format!("{folder}::{name}"))
}

/// Returns `folder::name` for the full name of an end-to-end test.
pub fn module_of_test(test: &str) -> String {
    test.split("::").take(2).collect::<Vec<_>>().join("::")
}

fn is_in_identifier(letter: char) -> bool {
    letter.is_alphanumeric() || letter == '_'
}

/// Returns the modules whose names follow `crate::` or `super::` in a statement of a file in `own_folder`. A namesake
/// counts too, which can only repeat a test needlessly.
fn imported_modules<'a>(code: &str, own_folder: &str, known: &BTreeSet<&'a str>) -> Vec<&'a str> {
    let paths = ["crate::", "super::"].into_iter().flat_map(|root| code.split(root).skip(1));
    let statements = paths.filter_map(|rest| rest.split(';').next());
    let words: BTreeSet<_> =
        statements.flat_map(|text| text.split(|letter| !is_in_identifier(letter))).collect();
    let is_named = |module: &&str| module.split("::").all(|part| part == own_folder || words.contains(part));
    known.iter().copied().filter(is_named).collect()
}

/// Returns the README, and the files and folders in `docs/` and `deploy/`, if string literals name them. A path with a
/// placeholder stands for the folder before the placeholder.
fn named_places(code: &str) -> impl Iterator<Item = &str> {
    let literals = code.split('"').map(|text| text.trim_start_matches("../"));
    literals.filter(|text| ["README.md", "docs/", "deploy/"].iter().any(|start| text.starts_with(start))).map(
        |path| match path.split_once('{') {
            Some((fixed, _)) => fixed.trim_end_matches(|letter| letter != '/'),
            None => path,
        },
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_outdates_only_the_modules_that_it_can_affect() {
        let mut before = Snapshot(BTreeMap::new());
        for (path, code) in [
            ("a/first.rs", "use super::{\n    shared::Fixture,\n};"),
            ("a/shared.rs", "use crate::b::deep::inner::start;"),
            ("a/alone.rs", r#"read(format!("../docs/guides/step-{number}.md"));"#),
            ("b/deep/inner.rs", "use tests::support::examples;"),
            ("b/shared.rs", ""),
        ] {
            before.insert(Path::new(END_TO_END).join(path), code.as_bytes());
        }
        before.insert("tests/src/support/examples.rs".into(), br#"include_str!("../../../docs/login.md")"#);
        let all = "a::alone a::first a::shared b::deep b::shared";
        for (changed, expected) in [
            ("tests/tests/kafka/a/first.rs", "a::first"),
            ("tests/tests/kafka/a/mod.rs", "a::alone a::first a::shared"),
            ("tests/tests/kafka/b/shared.rs", "b::shared"),
            ("tests/tests/kafka/b/deep/new.rs", "a::first a::shared b::deep"),
            ("docs/login.md", "a::first a::shared b::deep"),
            ("docs/guides/step-1.md", "a::alone"),
            ("docs/limits.md", ""),
            ("actors/src/sync/tests.rs", ""),
            ("tools/xtask/src/sim.rs", ""),
            ("tests/src/lib.rs", all),
            ("crates/server/console/app.js", all),
            ("Cargo.lock", all),
            ("new-crate/src/lib.rs", all),
        ] {
            let mut after = before.clone();
            after.insert(changed.into(), b"changed");
            let mut outdated = Vec::from_iter(before.modules());
            outdated.retain(|module| {
                let inputs = Inputs::Modules(&[(*module).to_owned()]);
                before.checksum(inputs) != after.checksum(inputs)
            });
            assert_eq!(outdated.join(" "), expected, "{changed}");
        }
    }

    #[test]
    fn a_test_and_its_file_have_the_same_module() {
        let file = Path::new(END_TO_END).join("docs/console/round_trip.rs");
        assert_eq!(module_of_file(&file), Some(module_of_test("docs::console::round_trip::an_operator")));
    }
}
