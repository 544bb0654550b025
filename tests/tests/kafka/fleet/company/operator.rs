//! Runs the operator's commands, other than those that move the clients.

use std::fs;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tests::lockstep::node::Node;
use tests::lockstep::preparation::prepare_all;
use tests::wait_until;

use super::life::BATCH_RECORDS;
use super::names::{ARCHIVE, LOCKSTEP, Name, TWIN_TOPIC};
use super::site::Site;
use super::{Company, FIRST_NODE, LIMIT};

/// The link to each cluster.
const LINKS: [Name; 2] = ["east-west-back", "east-west"];

pub fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

impl Company {
    fn destination(&self) -> usize {
        if self.is_stopped { self.active } else { 1 - self.active }
    }

    /// Returns the link that protects the clients, or that has just stopped.
    pub fn link(&self) -> Name {
        LINKS[self.destination()]
    }

    /// Returns the part of a route that names the link.
    pub fn link_path(&self) -> String {
        format!("clusters/{}/links/{}", self.sites[self.destination()].name, self.link())
    }

    /// Returns a node, which is started first if none runs.
    pub fn node(&mut self) -> Result<&Node> {
        if self.fleet.any().is_err() {
            self.fleet.restart(FIRST_NODE)?;
        }
        self.fleet.any()
    }

    pub fn get(&mut self, path: &str) -> Result<Value> {
        let node = self.node()?;
        wait_until("the node responds", LIMIT, || node.get_json(path))
    }

    /// Runs a command that must succeed, and prints it with its output.
    pub fn run(&mut self, command: &str) -> Result<()> {
        eprintln!("    $ lockstep {command}");
        let output = self.node()?.cli_output(&Vec::from_iter(command.split_whitespace()))?;
        let printed = output.stdout + &output.stderr;
        ensure!(output.status.success(), "`lockstep {command}` has failed:\n{printed}");
        printed.lines().for_each(|line| eprintln!("      {line}"));
        self.last_output = printed;
        Ok(())
    }

    /// Returns the JSON that a command prints, whatever its exit code is, or else its message as a string.
    pub fn ask(&mut self, command: &str) -> Result<Value> {
        let output =
            self.node()?.cli_output(&Vec::from_iter(command.split_whitespace().chain(["-o", "json"])))?;
        Ok(serde_json::from_str(&output.stdout).unwrap_or_else(|_| (output.stdout + &output.stderr).into()))
    }

    pub fn register(&self, site: &Site) -> Result<()> {
        let file = self.directory.join(format!("{}.properties", site.name));
        fs::write(&file, site.login(LOCKSTEP).map(|(key, value)| format!("{key}={value}\n")).concat())?;
        self.fleet.any()?.register_cluster(site.name, &file)
    }

    pub fn protect(&mut self) -> Result<()> {
        self.sites.iter().try_for_each(|site| self.register(site))?;
        let mut command = format!(
            "link create east-west --source east --destination west --all --exclude-topics {TWIN_TOPIC}"
        );
        if self.past.excludes_local_topics {
            command += ",west.*,south.* --exclude-groups west-*";
        }
        if self.past.wants_consistent_cuts {
            command += " --config failover.consistency=transactional";
        }
        if self.past.has_high_offsets {
            command += " --prepare";
        }
        self.run(&command)?;
        self.prepare_after(&command)
    }

    /// Prepares the topics that a command has left waiting in the standby.
    pub fn prepare_after(&self, command: &str) -> Result<()> {
        if !command.contains("--prepare") {
            return Ok(());
        }
        let link = LINKS[1 - self.active];
        // The script refuses a restored topic until the broker has deleted it.
        wait_until("the topics are prepared", LIMIT, || {
            prepare_all(self.fleet.any()?, link, &self.standby().kafka, &self.directory)
        })
    }

    pub fn set_paused(&mut self, is_paused: bool) -> Result<()> {
        if self.is_paused == is_paused {
            return Ok(());
        }
        self.is_paused = is_paused;
        self.run(&format!("link {} {}", if is_paused { "pause" } else { "resume" }, self.link()))
    }

    pub fn delete_mirror(&mut self, topic: Name) -> Result<()> {
        self.ledger.copies_of_deleted.remove(topic);
        self.run(&format!("mirror delete {topic} --link {} --delete-topic --yes", self.link()))
    }

    pub fn shorten_archive(&mut self) -> Result<()> {
        let archive = self.ledger.partition(ARCHIVE, 0);
        archive.start = BATCH_RECORDS;
        let old: Vec<_> = archive.records.range(..archive.start).map(|(_, record)| record.clone()).collect();
        self.ledger.single_copies.extend(old);
        self.delete_mirror(ARCHIVE)?;
        let create =
            format!("mirror create {ARCHIVE} --link {} --config retention.ms=604800000", self.link());
        super::check::poll(|| Ok(self.run(&create)))?
            .context("the deleted mirror cannot be created again")?;
        self.check()
    }
}
