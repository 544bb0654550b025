//! `cargo xtask deploy` checks the files in `deploy/` with the tools that will read them, and against the
//! settings that the built binary accepts.
//!
//! If a tool is missing and cannot be installed, its check is reported as skipped. The checks also inject
//! mistakes into copies of their files and fail if a mistake goes undetected, which proves that they can
//! fail.

mod chart;
mod chart_rules;
mod compose;
mod examples;
mod findings;
mod image;
mod known_settings;
mod protection;
mod relay;
mod systemd;
pub mod tools;

use std::path::{Path, PathBuf};

use anyhow::{Result, bail};
use clap::Subcommand;
use harness::workspace_root;

use crate::build::built_binary;
use crate::exec;

use findings::{DeployCheckOutcome, Findings};
use known_settings::KnownSettings;

/// The Cargo profile of release builds.
pub const RELEASE: &str = "release";

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Check the systemd units, the compose file, the Helm chart, the relay's files, the examples and, with
    /// --image, the container image
    Check {
        /// Also build the image from a locally made base and run it. Uses the release profile unless another
        /// Cargo profile is given
        #[arg(long, value_name = "PROFILE", num_args = 0..=1, default_missing_value = RELEASE)]
        image: Option<String>,
        /// The binary whose settings the files are checked against. A debug build by default
        #[arg(long, value_name = "FILE")]
        binary: Option<PathBuf>,
    },
}

pub fn run(command: Command) -> Result<()> {
    let Command::Check { image, binary } = command;
    let binary = match binary {
        Some(binary) => binary,
        None => {
            exec::run(&mut exec::cargo(&["build", "-p", "lockstep"]))?;
            built_binary("debug", "lockstep")?
        }
    };
    check(&binary)?;
    image.map_or(Ok(()), |profile| check_image(&profile).map(drop))
}

/// Runs all checks except that of the image, and returns those that lacked a tool.
pub fn check(binary: &Path) -> Result<Vec<String>> {
    let settings = KnownSettings::from_binary(binary)?;
    report_outcomes(vec![
        ("examples", examples::check(&settings)?),
        ("systemd", systemd::check()?),
        ("compose", compose::check(&settings)?),
        ("chart", chart::check(&settings)?),
        ("relay", relay::check(binary)?),
    ])
}

/// Checks the image, and returns a short label for the outcome. This takes minutes, mostly for the build.
pub fn check_image(profile: &str) -> Result<&'static str> {
    let outcome = image::check(profile)?;
    let word = if matches!(outcome, DeployCheckOutcome::Skipped(_)) { "NOT CHECKED" } else { "passed" };
    report_outcomes(vec![("image", outcome)]).map(|_| word)
}

fn report_outcomes(parts: Vec<(&str, DeployCheckOutcome)>) -> Result<Vec<String>> {
    let (mut wrong, mut skipped) = (0, Vec::new());
    println!();
    for (part, outcome) in parts {
        match outcome {
            DeployCheckOutcome::Skipped(reason) => {
                println!("deploy: {part} SKIPPED, NOT CHECKED: {reason}");
                skipped.push(format!("the check '{part}' of deploy/: {reason}"));
            }
            DeployCheckOutcome::Checked(Findings { problems: found, notes: told }) => {
                told.iter().for_each(|line| println!("deploy: {part}: {line}"));
                found.iter().for_each(|line| println!("deploy: {part} WRONG: {line}"));
                wrong += found.len();
            }
        }
    }
    if wrong > 0 {
        bail!("{wrong} findings in deploy/");
    }
    Ok(skipped)
}

fn folder() -> PathBuf {
    workspace_root().join("deploy")
}

/// Returns an empty directory under `target/` for renderings and for copies with injected mistakes.
fn scratch(part: &str) -> Result<PathBuf> {
    let folder = workspace_root().join("target").join("deploy").join(part);
    if folder.exists() {
        std::fs::remove_dir_all(&folder)?;
    }
    std::fs::create_dir_all(&folder)?;
    Ok(folder)
}
