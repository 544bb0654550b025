//! Finds or installs the programs that check the files in `deploy/`. Each function returns the program's path
//! or the reason why it is unavailable.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result};
use harness::workspace_root;

use crate::exec;

/// The newest Helm version that conda-forge has built.
const HELM_PACKAGE: &str = "kubernetes-helm=4.2.0";
const HELM_MODULE: &str = "helm.sh/helm/v4/cmd/helm";
const HELM_VERSION: &str = "v4.3.1";
/// The minor Go version that Helm's module requires. An older Go would download another toolchain.
const GO_MINOR_MIN: u32 = 27;

/// A validator that includes the schemas of many Kubernetes versions, so it needs no network.
const VALIDATOR: &str = "kubernetes-validate";
const VALIDATOR_VERSION: &str = "1.37.0";

/// The path of a program, or the reason why it is unavailable.
pub type ToolLookup = Result<PathBuf, String>;

pub fn on_path(program: &str) -> ToolLookup {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let mut places = std::env::split_paths(&path).map(|folder| folder.join(program));
    places.find(|place| place.is_file()).ok_or_else(|| format!("{program} isn't installed"))
}

/// Returns the directory for one version of a tool. It is kept between checks.
fn install_directory(tool: &str, version: &str) -> PathBuf {
    workspace_root().join("target").join("tools").join(format!("{tool}-{version}"))
}

/// Returns Helm from conda-forge if micromamba is available, and otherwise builds it from source.
pub fn helm() -> Result<ToolLookup> {
    let Ok(micromamba) = on_path("micromamba") else { return built_helm() };
    let folder = install_directory("conda", &HELM_PACKAGE.replace('=', "-"));
    let helm = folder.join("bin").join("helm");
    if !helm.is_file() {
        let mut create = Command::new(micromamba);
        create.args(["create", "--yes", "--quiet", "--channel", "conda-forge", HELM_PACKAGE, "--prefix"]);
        exec::run(create.arg(&folder))?;
    }
    Ok(Ok(helm))
}

/// Builds Helm from its Go module. The first build takes minutes.
fn built_helm() -> Result<ToolLookup> {
    let folder = install_directory("helm", HELM_VERSION);
    let helm = folder.join("helm");
    if helm.is_file() {
        return Ok(Ok(helm));
    }
    let go = match on_path("go") {
        Ok(go) => go,
        Err(reason) => return Ok(Err(format!("no helm: {reason}"))),
    };
    let (_, version) =
        exec::capture(Command::new(&go).args(["env", "GOVERSION"]).env("GOTOOLCHAIN", "local"))?;
    if go_minor(version.trim()).is_none_or(|minor| minor < GO_MINOR_MIN) {
        return Ok(Err(format!("no helm: it needs Go 1.{GO_MINOR_MIN}, here is {}", version.trim())));
    }
    let mut install = Command::new(&go);
    install.args(["install", &format!("{HELM_MODULE}@{HELM_VERSION}")]);
    exec::run(install.env("GOBIN", &folder).env("GOTOOLCHAIN", "local"))?;
    Ok(Ok(helm))
}

/// Parses the minor version from a line such as `go1.26.8`.
fn go_minor(version: &str) -> Option<u32> {
    version.strip_prefix("go1.")?.split(|letter: char| !letter.is_ascii_digit()).next()?.parse().ok()
}

/// Returns the validator, which pip installs into its own virtual environment on first use.
pub fn kubernetes_validate() -> Result<ToolLookup> {
    let folder = install_directory(VALIDATOR, VALIDATOR_VERSION);
    let program = folder.join("bin").join(VALIDATOR);
    if program.is_file() {
        return Ok(Ok(program));
    }
    let python = match on_path("python3") {
        Ok(python) => python,
        Err(reason) => return Ok(Err(format!("no {VALIDATOR}: {reason}"))),
    };
    let (has_venv, _) = exec::capture(Command::new(&python).args(["-c", "import ensurepip, venv"]))?;
    if !has_venv {
        return Ok(Err(format!("no {VALIDATOR}: Python lacks venv (Debian: python3-venv)")));
    }
    fs::create_dir_all(&folder).with_context(|| format!("create {}", folder.display()))?;
    exec::run(Command::new(&python).args(["-m", "venv"]).arg(&folder))?;
    let mut pip = Command::new(folder.join("bin").join("pip"));
    exec::run(pip.args(["install", "--quiet", &format!("{VALIDATOR}=={VALIDATOR_VERSION}")]))?;
    Ok(Ok(program))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_minor_version_of_go_is_read() {
        assert_eq!(go_minor("go1.26.8"), Some(26));
        assert_eq!(go_minor("go1.19"), Some(19));
        assert_eq!(go_minor("devel"), None);
    }

    #[test]
    fn the_error_names_a_missing_program() {
        assert_eq!(on_path("no-such-program"), Err("no-such-program isn't installed".to_owned()));
        assert!(on_path("sh").is_ok());
    }
}
