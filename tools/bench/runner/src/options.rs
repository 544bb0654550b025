//! Command-line options shared by all benchmarks that mirror between two brokers.

use std::fs::{self, File};
use std::path::PathBuf;

use anyhow::{Context, Result};
use harness::kafka::artifacts::KAFKA_DEFAULT;
use harness::support::machine;
use xtask::build::{release_lockstep, released};
use xtask::fresh_seed;

#[derive(Clone, Debug, clap::Args)]
pub struct CommonOptions {
    /// Seed of the generated records, to repeat a run. Random by default
    #[arg(long)]
    seed: Option<u64>,
    /// Kafka version of the brokers
    #[arg(long, value_name = "VERSION", default_value = KAFKA_DEFAULT)]
    pub kafka: String,
    /// Measure this binary instead of building one from this checkout
    #[arg(long, value_name = "FILE")]
    lockstep: Option<PathBuf>,
    /// Use this `raw-path` binary instead of building one from this checkout
    #[arg(long, value_name = "FILE")]
    raw_path: Option<PathBuf>,
    /// Do not take the machine lock that keeps tests from running at the same time. For trial runs only
    #[arg(long)]
    beside_others: bool,
}

impl CommonOptions {
    pub fn seed(&self) -> u64 {
        self.seed.unwrap_or_else(fresh_seed)
    }

    /// Returns the absolute path of the `lockstep` binary, because each node has its own working directory.
    pub fn lockstep(&self) -> Result<PathBuf> {
        let Some(given) = &self.lockstep else { return release_lockstep() };
        fs::canonicalize(given).with_context(|| format!("--lockstep {}", given.display()))
    }

    /// Returns the `raw-path` binary. A build includes only the named features.
    pub fn raw_path(&self, features: &[&str]) -> Result<PathBuf> {
        let Some(given) = &self.raw_path else {
            return released(&["-p", "raw-path", "--features", &features.join(",")], "raw-path");
        };
        fs::canonicalize(given).with_context(|| format!("--raw-path {}", given.display()))
    }

    /// Takes the exclusive machine lock, unless `--beside-others` is set. Dropping the file releases the lock.
    pub fn lock_machine(&self) -> Result<Option<File>> {
        if self.beside_others {
            return Ok(None);
        }
        eprintln!("waiting for the machine, if tests on real Kafka run");
        machine::lock_exclusive().map(Some)
    }

    /// Returns the command line, with the local paths of binaries replaced by `FILE`.
    pub fn command_line(&self) -> String {
        let words = std::env::args().skip(1).map(|word| {
            let given = self.lockstep.iter().chain(&self.raw_path);
            given.fold(word, |word, path| word.replace(&path.display().to_string(), "FILE"))
        });
        format!("cargo xtask bench {}", words.collect::<Vec<_>>().join(" ")).trim_end().to_owned()
    }
}
