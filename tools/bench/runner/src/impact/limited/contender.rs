//! Starts the first copy of a cell.

use std::fs;

use anyhow::{Context, Result};
use harness::support::process::{Process, log_tail};

use super::matrix::{Cell, Contender};
use super::testbed::Testbed;
use crate::capped::fleet::CappedFleet;
use crate::mirror_maker;

/// A running copy. Dropping it kills its processes.
pub struct FirstCopy<'a> {
    /// The topic at the destination.
    pub topic: String,
    processes: Processes<'a>,
}

enum Processes<'a> {
    Fleet(CappedFleet<'a>),
    MirrorMaker(Process),
}

impl<'a> FirstCopy<'a> {
    pub fn start(testbed: &Testbed<'a>, cell: Cell, backlog: &str) -> Result<Self> {
        let (bench, name) = (testbed.bench, cell.name());
        let (source, destination) = (bench.source.brokers.address(), &testbed.mirror_address);
        let directory = bench.mirror_logs.join(&name);
        fs::create_dir_all(&directory).with_context(|| format!("create {}", directory.display()))?;
        if cell.contender == Contender::MirrorMaker {
            let artifacts = bench.mirror_maker.as_ref().context("MirrorMaker 2 was not downloaded")?;
            let properties = mirror_maker::default_properties(&name, backlog, source, destination);
            let command = mirror_maker::command(artifacts, &properties, &directory)?;
            let log = directory.join("mirror-maker.log");
            let process = bench.network.nodes[0].run(|| Process::spawn("MirrorMaker 2", command, &log))?;
            return Ok(Self {
                topic: format!("{name}.{backlog}"),
                processes: Processes::MirrorMaker(process),
            });
        }
        let binary = bench.binaries.get(&cell.contender).context("the contender has no binary")?;
        let mut fleet = CappedFleet::new(&bench.network);
        (0..cell.nodes).try_for_each(|_| fleet.add_node(binary, &directory))?;
        fleet.create_link(&name, source, destination)?;
        fleet.cli(&["mirror", "create", &name, "--link", &name, "--source-topic", backlog])?;
        Ok(Self { topic: name, processes: Processes::Fleet(fleet) })
    }

    /// Returns the mirror's description or the end of its log.
    pub fn describe(&self) -> String {
        match &self.processes {
            Processes::Fleet(fleet) => fleet
                .cli(&["mirror", "describe", &self.topic, "--link", &self.topic])
                .unwrap_or_else(|error| format!("{error:#}")),
            Processes::MirrorMaker(process) => log_tail(process.log()),
        }
    }
}
