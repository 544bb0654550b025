//! Checks the systemd units. `systemd-analyze` verifies each in a temporary root directory and rates its
//! security exposure.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use super::findings::{DeployCheckOutcome, Findings};
use super::{folder, scratch, tools};
use crate::exec;

const UNIT: &str = "lockstep.service";
pub const RELAY_UNIT: &str = "lockstep-relay.service";
/// The maximum exposure score in tenths, from 0 to 100. systemd 252 rates the unit 11, only because it may connect to
/// brokers at any address. Other versions use slightly different weights.
const EXPOSURE_MAX: u32 = 15;
/// The directory of the system units to which Lockstep's units refer.
const SYSTEM_UNITS: &str = "/lib/systemd/system";
/// The minimum stop timeout. It exceeds the 10 s within which a stopping node hands over its mirrors.
const STOP_SECONDS_MIN: u32 = 15;

/// Each mistake is a description, a text in the unit and its replacement.
const INJECTED_MISTAKES: [(&str, &str, &str); 5] = [
    ("a key that systemd doesn't know", "RestartSec=", "RestarSec="),
    ("a binary that isn't there", "/usr/bin/lockstep ", "/usr/bin/locstep "),
    ("a sandbox with a hole", "\nCapabilityBoundingSet=\n", "\n"),
    ("a stop that is cut short", "TimeoutStopSec=30s", "TimeoutStopSec=5s"),
    ("a data directory that can't be written", "StateDirectory=lockstep", "StateDirectory=other"),
];

pub fn check() -> Result<DeployCheckOutcome> {
    let analyze = match tools::on_path("systemd-analyze") {
        Ok(analyze) => analyze,
        Err(reason) => return Ok(DeployCheckOutcome::Skipped(reason)),
    };
    let unit = fs::read_to_string(folder().join("systemd").join(UNIT)).context("read the unit")?;
    let data_dir = examples_data_dir()?;
    let root = create_root()?;
    let mut findings = check_unit(&analyze, &root, &unit, &data_dir)?;
    for (what, from, to) in INJECTED_MISTAKES {
        let modified = unit.replacen(from, to, 1);
        let is_caught =
            modified != unit && !check_unit(&analyze, &root, &modified, &data_dir)?.problems.is_empty();
        findings.expect(is_caught, format!("planted and not caught: {what}"));
    }
    let relay =
        fs::read_to_string(folder().join("systemd").join(RELAY_UNIT)).context("read the relay's unit")?;
    findings.merge(RELAY_UNIT, analyze_unit(&analyze, &root, RELAY_UNIT, &relay)?);
    Ok(DeployCheckOutcome::Checked(findings))
}

fn examples_data_dir() -> Result<String> {
    let example = fs::read_to_string(folder().join("systemd").join("lockstep.toml"))?;
    let table: toml::Table = example.parse().context("read lockstep.toml")?;
    Ok(table.get("data_dir").and_then(|dir| dir.as_str()).unwrap_or_default().to_owned())
}

/// Creates a root directory that imitates a machine on which Lockstep is installed.
fn create_root() -> Result<PathBuf> {
    let root = scratch("systemd")?;
    let (binaries, units) = (root.join("usr/bin"), root.join("usr/lib/systemd"));
    fs::create_dir_all(&binaries)?;
    fs::create_dir_all(&units)?;
    fs::create_dir_all(root.join("etc/systemd/system"))?;
    std::os::unix::fs::symlink("usr/lib", root.join("lib"))?;
    exec::run(Command::new("cp").args(["-rL", SYSTEM_UNITS]).arg(&units))?;
    let binary = binaries.join("lockstep");
    fs::write(&binary, "#!/bin/sh\n")?;
    fs::set_permissions(&binary, fs::Permissions::from_mode(0o755))?;
    Ok(root)
}

fn analyze_unit(analyze: &Path, root: &Path, name: &str, unit: &str) -> Result<Findings> {
    let mut findings = Findings::default();
    fs::write(root.join("etc/systemd/system").join(name), unit)?;
    let run = |arguments: &[&str]| {
        let mut command = Command::new(analyze);
        exec::capture(command.args(arguments).arg("--root").arg(root).arg("--no-pager").arg(name))
    };
    // Some versions only warn of keys that they don't know.
    let (succeeded, output) = run(&["verify", "--man=no", "--recursive-errors=no"])?;
    findings
        .expect(succeeded && output.trim().is_empty(), format!("systemd-analyze verify: {}", output.trim()));

    let threshold = format!("--threshold={EXPOSURE_MAX}");
    let (is_fine, said) = run(&["security", "--offline=true", &threshold])?;
    let verdict = said.lines().find(|line| line.contains("exposure level")).unwrap_or(&said).trim();
    findings.expect(is_fine, format!("systemd-analyze security, above {EXPOSURE_MAX} tenths: {verdict}"));
    findings.note(format!("systemd-analyze verify has nothing to say; security: {verdict}"));
    Ok(findings)
}

fn check_unit(analyze: &Path, root: &Path, unit: &str, data_dir: &str) -> Result<Findings> {
    let mut findings = analyze_unit(analyze, root, UNIT, unit)?;
    let stop_seconds = value(unit, "TimeoutStopSec").trim_end_matches('s').parse::<u32>().unwrap_or_default();
    findings.expect(stop_seconds >= STOP_SECONDS_MIN, "TimeoutStopSec is too short for a hand-over");
    let state_dir = format!("/var/lib/{}", value(unit, "StateDirectory"));
    findings.expect(state_dir == data_dir, format!("data_dir {data_dir} isn't the unit's state directory"));
    Ok(findings)
}

/// Returns the first value of a unit's key, which is empty if the key is not set.
pub fn value<'a>(unit: &'a str, key: &str) -> &'a str {
    let mut lines = unit.lines().filter_map(|line| line.split_once('='));
    lines.find(|(found, _)| *found == key).map(|(_, value)| value).unwrap_or_default()
}
