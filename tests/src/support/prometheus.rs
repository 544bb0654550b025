//! Runs Debian's Prometheus and `promtool`.
//!
//! The package is unpacked and not installed, because an installation would start a service. conda-forge's
//! package has no `promtool`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use crate::kafka::artifacts::kafka_home;
use crate::support::ports::PortLease;
use crate::support::process::{Process, log_tail};
use crate::wait_until;

const START_LIMIT: Duration = Duration::from_secs(120);
const HTTP_LIMIT: Duration = Duration::from_secs(30);

/// A server that scrapes and evaluates its rules every five seconds. Dropping it kills it.
pub struct Prometheus {
    process: Process,
    port: PortLease,
}

impl Prometheus {
    /// Starts a server that scrapes `targets` as the job `lockstep`.
    pub fn start(directory: &Path, targets: &[String], rules: &Path) -> Result<Prometheus> {
        let config = json!({
            "global": {"scrape_interval": "5s", "scrape_timeout": "5s", "evaluation_interval": "5s"},
            "rule_files": [rules],
            "scrape_configs": [{"job_name": "lockstep", "static_configs": [{"targets": targets}]}],
        });
        fs::write(directory.join("prometheus.yaml"), format!("{config:#}")).context("write the config")?;
        let port = PortLease::take()?;
        let mut command = Command::new(program("prometheus")?);
        command.current_dir(directory).arg(format!("--web.listen-address={}", port.address()));
        command.args(["--config.file=prometheus.yaml", "--storage.tsdb.path=prometheus-data"]);
        let process = Process::spawn("prometheus", command, &directory.join("prometheus.log"))?;
        let server = Prometheus { process, port };
        let ready = wait_until("Prometheus responds", START_LIMIT, || server.query("1"));
        ready.with_context(|| log_tail(server.process.log()))?;
        Ok(server)
    }

    /// Evaluates an expression now, and returns the elements of its result.
    pub fn query(&self, expression: &str) -> Result<Vec<Value>> {
        let data = self.get("query", &[("query", expression)]).with_context(|| expression.to_owned())?;
        data["result"].as_array().cloned().context("the result is not a list")
    }

    /// Returns the `data` of a resource under `/api/v1`.
    pub fn get(&self, resource: &str, query: &[(&str, &str)]) -> Result<Value> {
        let config = ureq::Agent::config_builder().timeout_global(Some(HTTP_LIMIT)).proxy(None);
        let agent: ureq::Agent = config.http_status_as_error(false).build().into();
        let request = agent.get(format!("http://{}/api/v1/{resource}", self.port.address()));
        let text = request.query_pairs(query.iter().copied()).call()?.body_mut().read_to_string()?;
        let mut response: Value = serde_json::from_str(&text).with_context(|| text.clone())?;
        ensure!(response["status"] == "success", "{text}");
        Ok(response["data"].take())
    }
}

/// Runs `promtool` in `directory`. A failure is an error with the tool's output.
pub fn promtool(directory: &Path, arguments: &[&str]) -> Result<()> {
    run(Command::new(program("promtool")?).args(arguments).current_dir(directory))
}

/// Returns the path of a program, which is downloaded on its first use.
fn program(name: &str) -> Result<PathBuf> {
    let home = kafka_home().join("debian-prometheus");
    if !home.is_dir() {
        unpack(&home).with_context(|| {
            format!(
                "cannot get Debian's package 'prometheus'. On another system, put the programs prometheus and \
                 promtool into {}/usr/bin",
                home.display()
            )
        })?;
    }
    Ok(home.join("usr/bin").join(name))
}

fn unpack(home: &Path) -> Result<()> {
    let scratch = home.with_extension(std::process::id().to_string());
    let root = scratch.join("root");
    fs::create_dir_all(&root).with_context(|| format!("create {}", root.display()))?;
    // Since Debian 13, promtool has a package of its own.
    for package in ["prometheus", "promtool"] {
        if root.join("usr/bin").join(package).is_file() {
            continue;
        }
        run(Command::new("apt-get").args(["download", package]).current_dir(&scratch))
            .context("the package lists may be stale. Run `apt-get update` as root")?;
        let extract = format!("dpkg-deb --extract {package}_*.deb root");
        run(Command::new("sh").args(["-c", &extract]).current_dir(&scratch))?;
    }
    // Another test process may have finished first.
    let moved = fs::rename(&root, home);
    ensure!(home.is_dir(), "cannot move the programs to {}: {moved:?}", home.display());
    fs::remove_dir_all(&scratch).with_context(|| format!("remove {}", scratch.display()))
}

fn run(command: &mut Command) -> Result<()> {
    let output = command.output().with_context(|| format!("run {command:?}"))?;
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    ensure!(output.status.success(), "{command:?} failed:\n{text}");
    Ok(())
}
