//! Measures one piece of work: its time, the CPU time of the client and the node, their memory, and the output.

use std::fs::{self, File};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use super::estate::Estate;
use crate::proc;

/// Work that changes nothing is repeated for this long, because the kernel counts CPU time in steps of 10 ms.
const REPEATED_FOR: Duration = Duration::from_millis(600);
const IDLE_WATCH: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug, Default)]
pub struct Cost {
    pub seconds: f64,
    pub cpu_seconds: f64,
    /// The client's peak and the growth of the node.
    pub memory_bytes: f64,
    pub output_bytes: f64,
}

pub struct Meter<'a> {
    pub estate: &'a Estate,
    /// The cores that the node uses while nobody asks it anything.
    idle_cores: f64,
}

impl<'a> Meter<'a> {
    pub fn new(estate: &'a Estate) -> Result<Self> {
        let before = proc::cpu(estate.node.pid()?)?;
        std::thread::sleep(IDLE_WATCH);
        let used = proc::cpu(estate.node.pid()?)?.since(before);
        Ok(Self { estate, idle_cores: used.seconds() / IDLE_WATCH.as_secs_f64() })
    }

    /// Returns the mean cost of `work`, which returns what it has cost outside the node.
    pub fn measure(&self, repeats: bool, mut work: impl FnMut() -> Result<Cost>) -> Result<Cost> {
        let pid = self.estate.node.pid()?;
        let (cpu, memory, begun) = (proc::cpu(pid)?, proc::memory_bytes(pid)?, Instant::now());
        let mut runs = vec![work()?];
        while repeats && begun.elapsed() < REPEATED_FOR {
            runs.push(work()?);
        }
        let (seconds, count) = (begun.elapsed().as_secs_f64(), runs.len() as f64);
        let node_seconds = (proc::cpu(pid)?.since(cpu).seconds() - self.idle_cores * seconds).max(0.0);
        Ok(Cost {
            seconds: seconds / count,
            cpu_seconds: (node_seconds + runs.iter().map(|run| run.cpu_seconds).sum::<f64>()) / count,
            memory_bytes: runs[0].memory_bytes + proc::memory_bytes(pid)?.saturating_sub(memory) as f64,
            output_bytes: runs[0].output_bytes,
        })
    }

    /// Runs a program under GNU time. It must exit with 0.
    pub fn run(&self, program: &Path, arguments: &str) -> Result<Cost> {
        let directory = &self.estate.directory;
        let [usage, output] = ["usage", "output"].map(|name| directory.join(name));
        let file = File::create(&output)?;
        let mut command = Command::new("time");
        command.args(["--format=%U %S %M", "--output"]).arg(&usage).arg(program).args(arguments.split(' '));
        command.current_dir(directory).env("LOCKSTEP_URL", self.estate.node.url()).stdin(Stdio::null());
        let status = command.stdout(file.try_clone()?).stderr(file).status().context("start GNU time")?;
        ensure!(status.success(), "'{arguments}' has failed: {:.2000}", fs::read_to_string(&output)?);
        let usage = fs::read_to_string(usage)?;
        let numbers = usage.split_whitespace().map(str::parse).collect::<Result<Vec<f64>, _>>()?;
        let [user, system, kibibytes] = numbers[..] else { anyhow::bail!("GNU time says {usage:?}") };
        let output_bytes = fs::metadata(output)?.len() as f64;
        Ok(Cost { seconds: 0.0, cpu_seconds: user + system, memory_bytes: kibibytes * 1_024.0, output_bytes })
    }
}
