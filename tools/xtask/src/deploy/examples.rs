//! Checks the example settings, and the values on which several files in `deploy/` must agree.

use std::fs;

use anyhow::{Context, Result};
use serde_json::Value;

use super::findings::{DeployCheckOutcome, Findings};
use super::folder;
use super::known_settings::KnownSettings;
use super::protection::{self, NodeSettings};

/// The user id on which the container file, the compose file and the chart must agree.
const IMAGE_USER: &str = "10001";
const IMAGE_DATA_DIR: &str = "/var/lib/lockstep";

pub fn check(settings: &KnownSettings) -> Result<DeployCheckOutcome> {
    let read =
        |path: &str| fs::read_to_string(folder().join(path)).with_context(|| format!("read deploy/{path}"));
    let mut findings = Findings::default();
    findings.merge("lockstep.toml", node_file(&read("systemd/lockstep.toml")?, settings));
    findings.merge("lockstep.env", variables(&read("systemd/lockstep.env")?, settings));
    let (file, environment) = (read("systemd/lockstep.toml")?, read("systemd/lockstep.env")?);
    findings.merge("systemd", protection::check(&systemd_settings(&file, &environment)));
    findings.merge("Containerfile", container(&read("container/Containerfile")?, settings));
    findings.merge("Chart.yaml", versions(&read("helm/lockstep/Chart.yaml")?));

    let mut caught = |what: &str, wrong: Vec<String>| {
        findings.expect(!wrong.is_empty(), format!("planted and not caught: {what}"));
    };
    caught("a misspelt key", node_file("data_dri = '/'\n", settings).problems);
    caught("a misspelt variable", variables("LOCKSTEP_LOGS=info\n", settings).problems);
    let overridden = systemd_settings(&file, "LOCKSTEP_INSECURE=true\n");
    caught("a variable that turns protection off", protection::check(&overridden).problems);
    caught("an image that runs as root", container("USER 0\n", settings).problems);
    Ok(DeployCheckOutcome::Checked(findings))
}

/// Returns the settings of the unit's node. A file that is not TOML has no settings.
fn systemd_settings(file: &str, environment: &str) -> NodeSettings {
    let variables = environment.lines().filter_map(|line| line.split_once('='));
    let table: toml::Table = file.parse().unwrap_or_default();
    NodeSettings::from_toml(&table).under(NodeSettings::from_variables(variables))
}

/// Checks a node's config file, and each setting that is commented out in it.
fn node_file(text: &str, settings: &KnownSettings) -> Findings {
    let mut findings = Findings::default();
    settings.check_toml(text, &mut findings);
    let offered = text.lines().filter_map(|line| line.strip_prefix("# ")).filter(|line| is_setting(line));
    for line in offered {
        settings.check_toml(line, &mut findings);
    }
    findings
}

/// Returns true if a single word precedes the equals sign. Any other comment line is prose.
fn is_setting(line: &str) -> bool {
    line.split_once(" = ").is_some_and(|(key, _)| !key.contains(' ') && !key.contains('`'))
}

fn variables(text: &str, settings: &KnownSettings) -> Findings {
    let mut findings = Findings::default();
    for line in text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#')) {
        match line.split_once('=') {
            Some((name, _)) => settings.check_variable(name, &mut findings),
            None => findings.expect(false, format!("{line} is no NAME=VALUE")),
        }
    }
    findings
}

fn container(text: &str, settings: &KnownSettings) -> Findings {
    let mut findings = Findings::default();
    let instructions: Vec<&str> = text.lines().collect();
    let has = |wanted: String| instructions.contains(&wanted.as_str());
    findings.expect(has(format!("USER {IMAGE_USER}:{IMAGE_USER}")), format!("runs not as {IMAGE_USER}"));
    findings.expect(has(format!("VOLUME {IMAGE_DATA_DIR}")), format!("{IMAGE_DATA_DIR} is no volume"));
    findings.expect(has(format!("ENV LOCKSTEP_DATA_DIR={IMAGE_DATA_DIR}")), "the data is not in the volume");
    for line in instructions.iter().filter_map(|line| line.strip_prefix("ENV ")) {
        findings.merge("ENV", variables(line, settings));
    }
    findings
}

/// Checks that the chart's versions equal the workspace's version.
fn versions(chart: &str) -> Findings {
    let mut findings = Findings::default();
    let chart: Value = serde_saphyr::from_str(chart).unwrap_or_default();
    for key in ["version", "appVersion"] {
        let matches_workspace = chart.get(key).and_then(Value::as_str) == Some(env!("CARGO_PKG_VERSION"));
        findings
            .expect(matches_workspace, format!("{key} isn't the workspace's {}", env!("CARGO_PKG_VERSION")));
    }
    findings
}
