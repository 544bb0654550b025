//! Builds the released version, from which the upgrade tests start.

use std::path::PathBuf;

use anyhow::{Context, Result, ensure};

use crate::build::PROFILE;
use crate::{checkouts, exec};

/// The commit of the last release.
pub const COMMIT: &str = "b033b91";
/// The test module that needs the released binary.
pub const UPGRADE_MODULE: &str = "fleet_upgrade";
/// Names the released binary for that module. If it is already set, xtask builds nothing.
pub const BINARY_VARIABLE: &str = "LOCKSTEP_OLDER_BIN";

/// Returns the `lockstep` binary of `revision`.
pub fn binary(revision: &str) -> Result<PathBuf> {
    if let Some(binary) = std::env::var_os(BINARY_VARIABLE).map(PathBuf::from) {
        eprintln!("{BINARY_VARIABLE} is set: upgrading from {} instead of {revision}", binary.display());
        return Ok(binary);
    }
    let folder = checkouts::folder("released");
    let checkout = checkouts::check_out(revision, &folder).with_context(|| {
        format!("cannot check out {revision}. A shallow clone needs `git fetch --unshallow`")
    })?;
    let mut build = exec::cargo(&["build", "--profile", PROFILE, "-p", "lockstep"]);
    exec::run(build.current_dir(&checkout).env("CARGO_TARGET_DIR", &folder))
        .with_context(|| format!("cannot build {revision}"))?;
    let binary = folder.join(PROFILE).join("lockstep");
    ensure!(binary.is_file(), "the build did not produce {}", binary.display());
    Ok(binary)
}
