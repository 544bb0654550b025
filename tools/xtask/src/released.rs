//! Builds the previous release, from which the upgrade tests start.

use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result};
use harness::workspace_root;

use crate::{checkouts, exec, nextest};

/// The commit of the previous release. The crates' tests open the recorded data of all earlier ones.
pub const PREVIOUS: &str = "f249422d";
/// The module of the upgrade tests.
pub const UPGRADE_MODULE: &str = "fleet_upgrade";
/// Names the released binary for the tests. If it is already set, xtask builds nothing.
pub const BINARY_VARIABLE: &str = "LOCKSTEP_OLDER_BIN";

pub fn is_needed_by(modules: &[String]) -> bool {
    modules
        .iter()
        .any(|module| nextest::short_name(module) == UPGRADE_MODULE || nextest::needs_sandbox(module))
}

/// Returns the released binary if these modules need it.
pub fn binary_for(modules: &[String]) -> Result<Option<PathBuf>> {
    is_needed_by(modules).then(binary).transpose()
}

/// Names the build from which the full check upgrades.
pub fn describe() -> String {
    std::env::var_os(BINARY_VARIABLE).map_or_else(|| PREVIOUS.to_owned(), |path| path.display().to_string())
}

/// Returns the value of [`BINARY_VARIABLE`].
pub fn binary() -> Result<PathBuf> {
    match std::env::var_os(BINARY_VARIABLE) {
        Some(binary) => {
            eprintln!("{BINARY_VARIABLE} is set: upgrading from {}", binary.display());
            Ok(binary.into())
        }
        None => build(PREVIOUS),
    }
}

/// Returns the folder that keeps the binary. It is outside the checkout, so it outlives `cargo clean` and serves
/// every clone.
fn cache_folder() -> Result<PathBuf> {
    let chosen = std::env::var_os("XDG_CACHE_HOME").map(PathBuf::from).filter(|path| path.is_absolute());
    let cache = chosen.or_else(|| std::env::home_dir().map(|home| home.join(".cache")));
    let folder = cache.context("set HOME or XDG_CACHE_HOME")?.join("lockstep/released");
    fs::create_dir_all(&folder).with_context(|| format!("create {}", folder.display()))?;
    Ok(folder)
}

/// Returns the `lockstep` binary of `revision`, which is kept under the hash of its commit.
fn build(revision: &str) -> Result<PathBuf> {
    let commit =
        checkouts::git(&workspace_root(), &["rev-parse", "--verify", &format!("{revision}^{{commit}}")])
            .with_context(|| {
                format!("cannot find {revision}. A shallow clone needs `git fetch --unshallow`")
            })?;
    let binary = cache_folder()?.join(format!("lockstep-{commit}"));
    if binary.is_file() {
        return Ok(binary);
    }
    let folder = checkouts::folder("released");
    let checkout = checkouts::check_out(&commit, &folder)?;
    let mut build = exec::cargo(&["build", "--config", "profile.dev.debug=false", "-p", "lockstep"]);
    exec::run(build.current_dir(&checkout).env("CARGO_TARGET_DIR", &folder))
        .with_context(|| format!("cannot build {revision}"))?;
    // The rename keeps an interrupted copy from passing for the binary.
    let unfinished = binary.with_extension(format!("new-{}", std::process::id()));
    let built = folder.join("debug").join("lockstep");
    fs::copy(&built, &unfinished)
        .and_then(|_| fs::rename(&unfinished, &binary))
        .with_context(|| format!("cannot copy {} to {}", built.display(), binary.display()))?;
    Ok(binary)
}
