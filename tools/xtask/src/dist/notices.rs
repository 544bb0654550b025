//! Collects the licence notices of the third-party code in the binary.
//!
//! cargo-deny checks the licences against `deny.toml`, and lists the crates. A crate's declared licence does not cover
//! the C libraries that it bundles, so the notices quote every licence file at any depth of the crate.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use harness::workspace_root;
use serde::Deserialize;

use super::files_in;
use crate::{exec, setup};

const INTRODUCTION: &str = "\
Lockstep is licensed under the Apache License 2.0. Its text is in the archive's file LICENSE, and on Debian in
/usr/share/common-licenses/Apache-2.0.

Lockstep is built from the Rust standard library (MIT OR Apache-2.0, copyright The Rust Project Contributors) and
from the crates below. Each text follows the list of the files that contain it. The list includes crates and files
that only the build uses. The bundled zstd library offers two licences, and Lockstep uses it under the BSD licence.
";
/// The name of a licence file, or of its folder, starts with one of these words.
const PREFIXES: [&str; 5] = ["COPYING", "COPYRIGHT", "LICENCE", "LICENSE", "NOTICE"];

#[derive(Deserialize)]
struct Metadata {
    packages: Vec<Package>,
}

#[derive(Deserialize)]
struct Package {
    name: String,
    version: String,
    authors: Vec<String>,
    license: Option<String>,
    manifest_path: PathBuf,
}

pub(super) fn generate(target: &str) -> Result<String> {
    cargo_deny(target, &["check", "licenses"])?;
    let listed = cargo_deny(target, &["list", "--format", "json", "--layout", "crate"])?;
    // Each key has the form `NAME VERSION SOURCE`.
    let listed: BTreeMap<String, serde_json::Value> =
        serde_json::from_str(&listed).context("read cargo-deny's list")?;
    let mut cargo = exec::cargo(&["metadata", "--locked", "--format-version=1", "--all-features"]);
    let metadata = exec::output(cargo.args(["--filter-platform", target]))?;
    let metadata: Metadata = serde_json::from_str(&metadata).context("read cargo's metadata")?;

    let mut places_by_text: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for key in listed.keys().filter(|key| !key.contains(" path+file:")) {
        let found = metadata
            .packages
            .iter()
            .find(|package| key.starts_with(&format!("{} {} ", package.name, package.version)));
        let package = found.with_context(|| format!("cargo does not know the crate {key}"))?;
        let licence = package.license.as_deref().unwrap_or("no declared licence");
        for (file, text) in texts(package)? {
            let place = format!("{} {} ({licence}): {file}", package.name, package.version);
            places_by_text.entry(text).or_default().push(place);
        }
    }
    let rule = "=".repeat(80);
    let mut sections: Vec<String> = places_by_text
        .iter()
        .map(|(text, places)| format!("\n{rule}\n{}\n{rule}\n\n{}\n", places.join("\n"), text.trim_end()))
        .collect();
    sections.sort();
    Ok(format!("{INTRODUCTION}{}", sections.concat()))
}

fn cargo_deny(target: &str, arguments: &[&str]) -> Result<String> {
    let mut command = exec::in_workspace(setup::tool("cargo-deny")?);
    command.args(["--manifest-path", "node/Cargo.toml", "--features", "audit", "--exclude-dev", "--locked"]);
    exec::output(command.args(["--target", target]).args(arguments))
}

/// Returns the crate's licence texts by file. A crate without a file of its own gets the standard text of its licence.
fn texts(package: &Package) -> Result<BTreeMap<String, String>> {
    let folder = package.manifest_path.parent().context("a manifest has no folder")?;
    let mut texts = BTreeMap::new();
    for file in files_in(folder)?.iter().filter(|file| is_notice(file)) {
        let content =
            fs::read(folder.join(file)).with_context(|| format!("read {file} of {}", package.name))?;
        texts.insert(file.clone(), String::from_utf8_lossy(&content).into_owned());
    }
    // A file in another folder belongs to bundled code.
    if !texts.keys().any(|file| file.split('/').next().is_some_and(is_notice)) {
        let text = match package.license.as_deref() {
            Some("Apache-2.0" | "MIT OR Apache-2.0" | "MIT/Apache-2.0") => {
                fs::read_to_string(workspace_root().join("LICENSE")).context("read LICENSE")?
            }
            Some("MIT") if !package.authors.is_empty() => {
                format!("Copyright (c) {}\n\n{}", package.authors.join(", "), include_str!("mit.txt"))
            }
            _ => bail!("the crate {} has no licence file. Add its text in {}", package.name, file!()),
        };
        texts.insert("the standard text, because the crate has no licence file".to_owned(), text);
    }
    Ok(texts)
}

fn is_notice(file: &str) -> bool {
    let is_code = Path::new(file).extension().is_some_and(|extension| extension == "rs");
    !is_code
        && file.to_uppercase().split('/').any(|part| PREFIXES.iter().any(|prefix| part.starts_with(prefix)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_crate_needs_a_licence_file_or_a_standard_text() {
        let folder = tempfile::tempdir().unwrap();
        let mut package = Package {
            name: "a-sys".to_owned(),
            version: "1.0.0".to_owned(),
            authors: vec!["Ada".to_owned()],
            license: Some("MIT".to_owned()),
            manifest_path: folder.path().join("Cargo.toml"),
        };
        assert!(texts(&package).unwrap().values().any(|text| text.starts_with("Copyright (c) Ada")));
        package.license = Some("MIT AND Zlib".to_owned());
        assert!(texts(&package).is_err());
        for file in ["LICENSES/MIT.txt", "library/COPYING", "library/main.c", "src/notice.rs"] {
            crate::dist::write_file(&folder.path().join(file), "text").unwrap();
        }
        let files: Vec<String> = texts(&package).unwrap().into_keys().collect();
        assert_eq!(files, ["LICENSES/MIT.txt", "library/COPYING"]);
    }
}
