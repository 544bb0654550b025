//! `cargo xtask bench impact` measures how a first copy affects a client that needs the same resource.
//!
//! - `cpu`: the set-up in which the destination's CPU is that resource.
//! - `limited`: the set-ups in which a network, a disk or a quota is.

pub mod cpu;
mod limited;

use std::path::PathBuf;

use anyhow::Result;

use self::limited::matrix::Selection;
use crate::options::CommonOptions;

#[derive(Clone, Debug, clap::Args)]
pub struct Arguments {
    /// Seconds for which the client is measured in each run. 15 by default, and 10 where the CPU is the limit
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(2..=600))]
    seconds: Option<u64>,
    /// Directory for the brokers' logs. The default is in memory, so that no disk or cache is a bottleneck. The
    /// destination of the set-up `disk` does not use it
    #[arg(long, value_name = "DIRECTORY", default_value = "/dev/shm")]
    logs: PathBuf,
    #[command(flatten)]
    ground: CommonOptions,
    #[command(flatten)]
    selection: Selection,
    #[command(flatten)]
    cpu: Option<cpu::CpuOptions>,
}

pub fn run(arguments: &Arguments) -> Result<()> {
    match &arguments.cpu {
        Some(options) => cpu::run(arguments, options),
        None => limited::run(arguments),
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct CommandLine {
        #[command(flatten)]
        arguments: Arguments,
    }

    pub fn parse(flags: &str) -> Result<Arguments, clap::Error> {
        let words = std::iter::once("impact").chain(flags.split_whitespace());
        CommandLine::try_parse_from(words).map(|line| line.arguments)
    }

    #[test]
    fn only_its_own_flags_select_the_cpu() {
        let selects_cpu = |flags| parse(flags).unwrap().cpu.is_some();
        assert!(selects_cpu("--cpu") && selects_cpu("--megabytes 4800 --seconds 5"));
        assert!(!selects_cpu("") && !selects_cpu("--seconds 5 --load 30"));
        assert!(parse("--runs 1 --load 30").is_err());
    }
}
