//! Installs and upgrades the Helm chart on a real Kubernetes API server. No pod starts there. The module
//! `chart_pods` runs real pods.

mod apply_job;
pub(crate) mod control_plane;
mod local_pods;
mod upgrades;

use std::time::Duration;

use anyhow::Result;
use serde_json::Value;
use tests::support::scenario::Scenario;
use tests::workspace_root;

use control_plane::ControlPlane;

const LIMIT: Duration = Duration::from_secs(180);

/// Runs `body` with a control plane, in whose directory `helm` stands for `deploy/helm`.
fn with_kubernetes(name: &str, body: impl FnOnce(&ControlPlane) -> Result<()>) {
    Scenario::share(name, |scenario| {
        std::os::unix::fs::symlink(workspace_root().join("deploy/helm"), scenario.directory().join("helm"))?;
        body(&ControlPlane::start(scenario.directory(), &[])?)
    });
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map(Vec::as_slice).unwrap_or_default()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
