//! Two clusters with authorizers, a fleet of two nodes, and an operator who runs the doctor's commands.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;
use tests::kafka::cluster::KafkaConfig;
use tests::kafka::secured::{PLAIN_USER, SecuredKafka};
use tests::kafka::{acls, tools};
use tests::lockstep::fleet::Fleet;
use tests::lockstep::link_fixture::LINK;
use tests::poll_until;

pub const LIMIT: Duration = Duration::from_secs(45);
const POLL: Duration = Duration::from_millis(250);

pub struct Fixture {
    pub fleet: Fleet,
    pub east: SecuredKafka,
    pub west: SecuredKafka,
    pub password: PathBuf,
}

/// The method of executing a `kafka-acls` command.
#[derive(Clone, Copy, PartialEq)]
pub enum By {
    KafkaAcls,
    /// The equivalent requests, which save the start of a JVM.
    Requests,
}

impl Fixture {
    pub fn start(parent: &Path) -> Result<Self> {
        Self::start_with(parent, 2, true)
    }

    pub fn start_with(parent: &Path, nodes: usize, west_deletes_topics: bool) -> Result<Self> {
        let (fleet, password) = (Fleet::bootstrap(parent, nodes, false)?, parent.join("password"));
        fs::write(&password, PLAIN_USER.1)?;
        let start = |name: &str| {
            let config = KafkaConfig::single(name, parent)
                .property("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
                .property("delete.topic.enable", &(name == "east" || west_deletes_topics).to_string())
                .property("super.users", "User:ANONYMOUS");
            let kafka = SecuredKafka::start_as(config)?;
            let configs = kafka.plain_properties(&password, parent)?;
            fleet.any()?.cli(&["cluster", "create", name, "--config", &configs.to_string_lossy()])?;
            anyhow::Ok(kafka)
        };
        let (east, west) = (start("east")?, start("west")?);
        fleet.any()?.cli(&["link", "create", LINK, "--source", "east", "--destination", "west"])?;
        Ok(Self { fleet, east, west, password })
    }

    pub fn cli(&self, arguments: &[&str]) -> Result<String> {
        self.fleet.any()?.cli(arguments)
    }

    /// Returns the report, after checking that the exit code agrees with it.
    pub fn doctor(&self, arguments: &[&str]) -> Result<Value> {
        let output = self.fleet.any()?.cli_output(&[&["doctor", "-o", "json"], arguments].concat())?;
        let report: Value = serde_json::from_str(&output.stdout).context(output.stderr)?;
        let has_error = findings(&report).any(|finding| finding["severity"] == "ERROR");
        ensure!(output.status.code() == Some(has_error.into()), "{}: {report:#}", output.status);
        Ok(report)
    }

    pub fn text(&self, arguments: &[&str]) -> String {
        let output = self.fleet.any().and_then(|node| node.cli_output(&[&["doctor"], arguments].concat()));
        output.map_or_else(|error| error.to_string(), |output| output.stdout + &output.stderr)
    }

    pub fn wait<T>(&self, arguments: &[&str], extract: impl Fn(&Value) -> Option<T>) -> Result<T> {
        let found =
            poll_until(LIMIT, POLL, || self.doctor(arguments).map(|report| extract(&report)).transpose());
        found.with_context(|| format!("the report stays:\n{}", self.text(arguments)))?
    }

    /// Waits for a finding that is not OK and contains `text`.
    pub fn finding(&self, arguments: &[&str], text: &str) -> Result<Value> {
        let found = self
            .wait(arguments, |report| problem(report, text).cloned())
            .with_context(|| format!("no finding says \"{text}\""))?;
        eprintln!("{}", self.text(arguments));
        Ok(found)
    }

    /// Waits for a finding, runs its commands, and waits until it is gone.
    pub fn cure(&self, arguments: &[&str], text: &str, by: By) -> Result<()> {
        for command in self.finding(arguments, text)?["commands"].as_array().context("commands")? {
            self.run(command.as_str().context("a command")?, by)?;
        }
        self.wait(arguments, |report| problem(report, text).is_none().then_some(()))
    }

    /// Waits until the only problem is the way back, whose grants the caller has withheld.
    pub fn wait_all_ok(&self) -> Result<()> {
        self.wait(&["--link", LINK], |report| {
            let is_ready =
                report["failover"]["readiness"] == "READY" && report["failover"]["lost_offsets"] == 0;
            let problems = findings(report).filter(|finding| finding["severity"] != "OK").count();
            (is_ready && problems == 1 && problem(report, "the way back needs").is_some()).then_some(())
        })
    }

    /// Runs a printed command. A shell splits it into words. The administrator uses the listener without a login.
    pub fn run(&self, command: &str, by: By) -> Result<()> {
        let output = Command::new("bash").args(["-c", &format!("printf '%s\\0' {command}")]).output()?;
        let words = String::from_utf8(output.stdout)?;
        match &words.split_terminator('\0').collect::<Vec<_>>()[..] {
            ["lockstep", arguments @ ..] => self.cli(arguments).map(drop),
            ["kafka-acls", "--bootstrap-server", servers, "--command-config", _, flags @ ..] => {
                let is_named =
                    |kafka: &&SecuredKafka| *servers == format!("localhost:{}", kafka.port("LOGIN"));
                let admin = [&self.east, &self.west]
                    .into_iter()
                    .find(is_named)
                    .context("a cluster")?
                    .cluster
                    .bootstrap();
                match by {
                    By::KafkaAcls => tools::run(
                        "AclCommand",
                        &[&["--bootstrap-server", &admin, "--force"], flags].concat(),
                        "",
                    )
                    .map(drop),
                    By::Requests => send_requests(&admin, flags),
                }
            }
            _ => bail!("cannot run {command}"),
        }
    }
}

fn findings(report: &Value) -> impl Iterator<Item = &Value> {
    report["findings"].as_array().into_iter().flatten()
}

fn problem<'a>(report: &'a Value, text: &str) -> Option<&'a Value> {
    findings(report).find(|finding| {
        finding["severity"] != "OK"
            && finding["message"].as_str().is_some_and(|message| message.contains(text))
    })
}

pub fn send_requests(admin: &str, flags: &[&str]) -> Result<()> {
    let values =
        |name: &'static str| flags.windows(2).filter(move |pair| pair[0] == name).map(|pair| pair[1]);
    let allowed = values("--allow-principal").map(|who| format!("ALLOW {who}"));
    let who = allowed
        .chain(values("--deny-principal").map(|who| format!("DENY {who}")))
        .next()
        .context("a principal")?;
    let pattern = values("--resource-pattern-type").next().unwrap_or("literal").to_uppercase();
    let mut resources = Vec::from_iter(flags.contains(&"--cluster").then_some(("CLUSTER", "kafka-cluster")));
    for (flag, kind) in
        [("--topic", "TOPIC"), ("--group", "GROUP"), ("--transactional-id", "TRANSACTIONAL_ID")]
    {
        resources.extend(values(flag).map(|name| (kind, name)));
    }
    let send = if flags.contains(&"--remove") { acls::delete } else { acls::create };
    for operation in values("--operation") {
        let operation = operation.replace("Configs", "_Configs").replace("Action", "_Action").to_uppercase();
        for (kind, name) in &resources {
            send(admin, &[&format!("{who} {operation} {kind} {pattern} {name} *")])?;
        }
    }
    Ok(())
}
