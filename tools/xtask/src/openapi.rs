//! `cargo xtask openapi`: compares the API's description with that of the previous release, using oasdiff.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use harness::kafka::artifacts::kafka_home;
use harness::kafka::kfake;
use harness::support::ports::PortLease;
use harness::support::process::{Process, log_tail};
use harness::{wait_until, workspace_root};
use serde_json::Value;

use crate::build::built_binary;
use crate::dist::{TemporaryDirectory, files_in, write_file};
use crate::{exec, reports};

/// This folder holds the description of the previous release. Its README explains the other files.
pub const RELEASED: &str = "tests/openapi";
const OASDIFF: &str = "oasdiff@v1.39.0";
/// This limit covers a node's start on a busy machine.
const START_LIMIT: Duration = Duration::from_secs(60);

#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// Check this binary instead of a debug build
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
}

pub fn run(arguments: &Arguments) -> Result<()> {
    if let Some(binary) = &arguments.binary {
        return check(binary);
    }
    exec::run(&mut exec::cargo(&["build", "-p", "lockstep"]))?;
    check(&built_binary("debug", "lockstep")?)
}

/// Writes the description of `binary` to `target/reports`, and fails if it is incompatible with the release.
pub fn check(binary: &Path) -> Result<()> {
    let scratch = TemporaryDirectory::new("openapi")?;
    let mut description = describe(binary, scratch.path())?;
    let current = reports::folder()?.join("openapi.json");
    write_file(&current, &format!("{description:#}\n"))?;
    let release = release()?;
    let (passed, output) = compare(&release, &current)?;
    ensure!(passed, "the API fails the comparison with {}:\n{output}", release.display());
    eprintln!("the API is compatible with {}", release.display());

    // The same comparison must notice a missing field.
    let fields =
        description.pointer_mut("/components/schemas/MirrorRow/properties").and_then(Value::as_object_mut);
    fields.and_then(|fields| fields.remove("gap_fill")).context("MirrorRow has no field gap_fill")?;
    let damaged = scratch.path().join("damaged.json");
    write_file(&damaged, &description.to_string())?;
    let (passed, output) = compare(&current, &damaged)?;
    ensure!(!passed && output.contains("gap_fill"), "oasdiff misses a removed field:\n{output}");
    Ok(())
}

fn release() -> Result<PathBuf> {
    let folder = workspace_root().join(RELEASED);
    let descriptions = Vec::from_iter(files_in(&folder)?.into_iter().filter(|name| name.ends_with(".json")));
    let [name] = &descriptions[..] else {
        bail!("{RELEASED} must hold one description, that of the previous release. It has {descriptions:?}");
    };
    Ok(folder.join(name))
}

/// Starts a node on loopback, and returns the description that it serves.
fn describe(binary: &Path, scratch: &Path) -> Result<Value> {
    let api = PortLease::take()?;
    let peer = PortLease::take()?;
    let mut server = Command::new(binary);
    server.env_clear().args(["server", "--bootstrap", "--data-dir"]).arg(scratch.join("data"));
    server.arg(format!("--listen={}", api.address())).arg(format!("--peer-listen={}", peer.address()));
    let node = Process::spawn("node", server, &scratch.join("node.log"))?;
    let mut curl = Command::new("curl");
    curl.args(["--fail", "--silent", "--show-error", "--max-time", "30", "--noproxy", "*"]);
    curl.arg(format!("http://{}/openapi.json", api.address()));
    let text = wait_until("the node serves its description", START_LIMIT, || exec::output(&mut curl))
        .with_context(|| log_tail(node.log()))?;
    serde_json::from_str(&text).context("read /openapi.json")
}

/// Returns whether `newer` is compatible with `older`, and oasdiff's output.
fn compare(older: &Path, newer: &Path) -> Result<(bool, String)> {
    let mut command = Command::new(oasdiff()?);
    command.args(["breaking", "--allow-external-refs=false", "--fail-on=WARN", "--format=singleline"]);
    // With `--flatten-allof`, oasdiff would miss changes inside a nested `allOf`.
    command.arg("--severity-levels").arg(workspace_root().join(RELEASED).join("severities.txt"));
    let accepted = older.with_extension("accepted");
    if accepted.is_file() {
        command.arg("--err-ignore").arg(&accepted).arg("--warn-ignore").arg(&accepted);
    }
    exec::capture(command.arg(older).arg(newer))
}

/// Returns oasdiff. The first call builds it from its Go module, which takes about 40 CPU seconds.
fn oasdiff() -> Result<PathBuf> {
    let folder = kafka_home().join(OASDIFF);
    let program = folder.join("oasdiff");
    if !program.is_file() {
        exec::run(
            kfake::go().arg("install").arg(format!("github.com/oasdiff/{OASDIFF}")).env("GOBIN", &folder),
        )?;
    }
    Ok(program)
}
