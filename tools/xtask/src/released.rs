//! Builds the released versions, from which the upgrade tests start.

use std::ffi::OsString;
use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result};
use harness::support::scenario::all_variants;
use harness::workspace_root;

use crate::{checkouts, exec, nextest};

/// The commits of all releases, oldest first.
pub const COMMITS: [&str; 6] = ["b033b91", "e6761b88", "45663d1b", "fffe1ffb", "e34b0233", "f249422d"];
/// The previous release, from which the package and the pods are upgraded.
const PREVIOUS: &str = COMMITS[COMMITS.len() - 1];
/// The releases that the upgrade tests need unless they run all variants. They open the data of the oldest release,
/// try 0.3.0 as a member that this build does not run beside, and upgrade running fleets of 0.4.0 and the previous release.
const USUAL_COMMITS: [&str; 4] = [COMMITS[0], "fffe1ffb", "e34b0233", PREVIOUS];
/// The module of the upgrade tests.
pub const UPGRADE_MODULE: &str = "fleet_upgrade";
/// Lists the released binaries for that module, separated as in `PATH`. If it is already set, xtask builds nothing.
pub const BINARY_VARIABLE: &str = "LOCKSTEP_OLDER_BIN";

pub fn are_needed_by(modules: &[String]) -> bool {
    !commits_for(modules).is_empty()
}

/// Returns the commits from which the upgrade tests start.
pub fn for_upgrades() -> &'static [&'static str] {
    if all_variants() { &COMMITS } else { &USUAL_COMMITS }
}

fn commits_for(modules: &[String]) -> &'static [&'static str] {
    if modules.iter().any(|module| nextest::short_name(module) == UPGRADE_MODULE) {
        for_upgrades()
    } else if modules.iter().any(|module| nextest::needs_sandbox(module)) {
        &[PREVIOUS]
    } else {
        &[]
    }
}

/// Returns the value of [`BINARY_VARIABLE`] for these modules, if they need one.
pub fn binaries_for(modules: &[String]) -> Result<Option<OsString>> {
    are_needed_by(modules).then(|| binaries(commits_for(modules))).transpose()
}

/// Names the builds from which the full check upgrades.
pub fn describe() -> String {
    std::env::var_os(BINARY_VARIABLE)
        .map_or_else(|| for_upgrades().join(" "), |paths| paths.display().to_string())
}

/// Returns the value of [`BINARY_VARIABLE`] for these revisions.
pub fn binaries(revisions: &[impl AsRef<str>]) -> Result<OsString> {
    if let Some(binaries) = std::env::var_os(BINARY_VARIABLE) {
        eprintln!("{BINARY_VARIABLE} is set: upgrading only from {}", binaries.display());
        return Ok(binaries);
    }
    let binaries = revisions.iter().map(|revision| binary(revision.as_ref())).collect::<Result<Vec<_>>>()?;
    std::env::join_paths(binaries).with_context(|| format!("cannot list the binaries in {BINARY_VARIABLE}"))
}

/// Returns the folder that keeps the binaries. It is outside the checkout, so it outlives `cargo clean` and serves
/// every clone.
fn cache_folder() -> Result<PathBuf> {
    let chosen = std::env::var_os("XDG_CACHE_HOME").map(PathBuf::from).filter(|path| path.is_absolute());
    let cache = chosen.or_else(|| std::env::home_dir().map(|home| home.join(".cache")));
    let folder = cache.context("set HOME or XDG_CACHE_HOME")?.join("lockstep/released");
    fs::create_dir_all(&folder).with_context(|| format!("create {}", folder.display()))?;
    Ok(folder)
}

/// Returns the `lockstep` binary of `revision`. All revisions share one target folder, so that they share the
/// builds of their dependencies. Each binary is kept under the hash of its commit.
fn binary(revision: &str) -> Result<PathBuf> {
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
