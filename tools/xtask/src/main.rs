//! The project's own commands, run as `cargo xtask …`. Nothing here is part of the product.

mod bench;
mod check;
mod company;
mod crate_tests;
mod deploy;
mod dist;
mod full;
mod kafka;
mod linters;
mod minutes;
mod modules;
mod mutants;
mod nextest;
mod nightly;
mod openapi;
mod parts;
mod progress;
mod released;
mod runner;
mod setup;
mod sim;
mod sources;
mod step;
mod suite;

use std::ffi::OsString;
use std::process::ExitCode;

use clap::{Parser, Subcommand};
use xtask::{build, checkouts, exec, fresh_seed, reports};

use build::Profile;

#[derive(Debug, Parser)]
#[command(bin_name = "cargo xtask", about = "Commands for working on Lockstep")]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Start and stop Apache Kafka clusters on this machine, for trying things by hand
    #[command(subcommand)]
    Kafka(kafka::Command),
    /// Measure Lockstep against a raw copy and MirrorMaker 2. The report goes to target/reports
    #[command(disable_help_flag = true)]
    Bench {
        /// The arguments of the benchmark runner. `cargo xtask bench --help` lists them
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<OsString>,
    },
    /// Run the format check, clippy and the quick tests of the crates
    Check,
    /// Install what the tests on real Kafka need. It installs Debian packages with sudo
    Setup(setup::Arguments),
    /// Run the quick tests of the crates, a short simulation and the demo. Flags add the lints and real Kafka
    Test(suite::Arguments),
    /// List the parts of the full check, each with the commit at which it has passed
    Parts,
    /// Run modules of the tests on real Kafka, and nothing else
    TestKafka {
        /// The modules, such as fleet_gaps [default: all but the upgrade, the deployments and the soak]
        modules: Vec<String>,
        /// The seed of the tests [default: 1]
        #[arg(long)]
        seed: Option<u64>,
        /// Use the build of the full check. The tests of throughput need it
        #[arg(long)]
        optimised: bool,
        /// Use the build of `cargo xtask test --kafka`. This is the default
        #[arg(long, conflicts_with = "optimised")]
        unoptimised: bool,
    },
    /// Play a busy company on real Kafka, with many seeds or with one. The logs go to target/reports
    Company(company::Arguments),
    /// Run the product on simulated hosts, networks, disks and clocks. A seed decides every event
    #[command(disable_help_flag = true)]
    Sim {
        /// The mode and its arguments, which sim/README.md lists
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Check the files of `deploy/` with the tools that read them
    #[command(subcommand)]
    Deploy(deploy::Command),
    /// Build the archive and the Debian package, check them outside the checkout, and write them to target/dist
    Dist(dist::Arguments),
    /// Write the description of the API to target/reports, and compare it with that of the previous release
    Openapi(openapi::Arguments),
    /// Run every test, and repeat those on real Kafka in all variants with new seeds. The log goes to target/reports
    Nightly {
        /// No round on Kafka starts later than this after the first one
        #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
        minutes: u64,
        /// How often the kill test kills the node. A normal run has 20 kills
        #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..))]
        kills: u32,
        /// Run only these modules, such as fleet_gaps [default: all modules, and the other nightly checks]
        modules: Vec<String>,
    },
}

fn main() -> ExitCode {
    let outcome = match Arguments::parse().command {
        Command::Kafka(command) => kafka::run(command),
        Command::Bench { arguments } => setup::require_build_packages().and_then(|()| bench::run(&arguments)),
        Command::Check => check::run(),
        Command::Setup(arguments) => setup::run(&arguments),
        Command::Test(arguments) => suite::run(&arguments),
        Command::Parts => full::list(),
        Command::TestKafka { modules, seed, optimised, unoptimised: _ } => suite::run_kafka_modules(
            &modules,
            seed,
            if optimised { Profile::Optimised } else { Profile::Dev },
        ),
        Command::Company(arguments) => company::run(&arguments),
        Command::Sim { arguments } => sim::run(&arguments),
        Command::Deploy(command) => deploy::run(command),
        Command::Dist(arguments) => dist::run(&arguments),
        Command::Openapi(arguments) => openapi::run(&arguments),
        Command::Nightly { minutes, kills, modules } => nightly::run(minutes, kills, &modules),
    };
    xtask::exit_code(outcome)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_arguments_of_bench_reach_the_runner_unchanged() {
        for given in [&[][..], &["--help"], &["--quick", "--runs", "2"], &["help", "fleet"], &["scale", "-h"]]
        {
            let parsed = Arguments::try_parse_from([&["xtask", "bench"], given].concat()).unwrap();
            assert!(
                matches!(parsed.command, Command::Bench { arguments } if arguments == given),
                "{given:?}"
            );
        }
    }
}
