//! The speed baseline ("floor") of the benchmarks. It copies raw batches between two brokers with as little
//! work as possible, using blocking sockets and three threads. It is not the product and must never be used
//! as one.
//!
//! It checks neither CRCs nor leader epochs, never retries, supports one broker per cluster, and exits at the
//! first error. `cargo xtask bench` compares Lockstep with it to measure what Lockstep's safety checks cost.
//!
//! The binary also has tools for benchmarking any mirror. `load` and `offsets` write topics of an exact
//! shape. `probe` measures the latency through an idle mirror. `pace` is a producer that measures how a
//! mirror affects client latency. `gaps` is the baseline for topics with transaction markers.

mod append;
mod batch;
mod buffer;
mod changelog;
mod copy;
mod fetch;
mod load;
mod offsets;
mod pace;
mod probe;
mod transactions;
mod wire;

use std::process::ExitCode;

use clap::{Parser, Subcommand};

#[derive(Debug, Parser)]
#[command(about = "The speed baseline and helper tools of `cargo xtask bench`; not the product")]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Copy a topic into an existing topic that is empty or holds a partial copy
    Copy(copy::Arguments),
    /// Write records and gaps to an empty topic as fast as shared requests allow, until killed
    Gaps(transactions::GapArguments),
    /// Write batches of an exact shape and print the amount written
    Load(load::Arguments),
    /// Fill a topic with many offsets in few bytes
    Offsets(offsets::Arguments),
    /// Write batches at a fixed rate and print the acknowledgement latency for each second
    Pace(pace::Arguments),
    /// Write single records to the source and print how long each took to reach the destination
    Probe(probe::Arguments),
}

fn main() -> ExitCode {
    let outcome = match Arguments::parse().command {
        Command::Copy(arguments) => copy::run(&arguments),
        Command::Gaps(arguments) => transactions::run_gap_probe(&arguments),
        Command::Load(arguments) => load::run(&arguments),
        Command::Offsets(arguments) => offsets::run(&arguments),
        Command::Pace(arguments) => pace::run(&arguments),
        Command::Probe(arguments) => probe::run(&arguments),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}
