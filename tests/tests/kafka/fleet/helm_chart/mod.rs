//! Installs and upgrades the Helm chart on a real Kubernetes API server. No pod starts there. The module
//! `chart_pods` runs real pods.

mod apply_job;
pub(crate) mod control_plane;
mod generated_secrets;
mod local_pods;
mod upgrades;

use std::process::Command;
use std::time::Duration;

use anyhow::Result;
use serde_json::Value;
use tests::support::process::stdout;
use tests::support::scenario::Scenario;
use tests::workspace_root;

use control_plane::ControlPlane;

const LIMIT: Duration = Duration::from_secs(180);
/// The commits of 0.5.0 and all later releases.
const PEER_RELEASES: [&str; 1] = ["f249422d"];

/// Runs `body` with a control plane, in whose directory `helm` stands for `deploy/helm`.
fn with_kubernetes(name: &str, body: impl FnOnce(&ControlPlane) -> Result<()>) {
    Scenario::share(name, |scenario| {
        std::os::unix::fs::symlink(workspace_root().join("deploy/helm"), scenario.directory().join("helm"))?;
        body(&ControlPlane::start(scenario.directory(), &[])?)
    });
}

/// Writes the chart of this commit to `released.tgz`.
fn pack_release(plane: &ControlPlane, commit: &str) -> Result<()> {
    let mut archive = Command::new("git");
    archive.current_dir(workspace_root()).args(["archive", "--prefix=lockstep/", "--output"]);
    archive.arg(plane.directory.join("released.tgz")).arg(format!("{commit}:deploy/helm/lockstep"));
    stdout(&mut archive).map(drop)
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map(Vec::as_slice).unwrap_or_default()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
