//! The helpers that `cargo xtask` shares with the benchmark runner in `tools/bench/runner`.

pub mod build;
pub mod checkouts;
pub mod exec;
pub mod reports;

use std::process::ExitCode;

use rand::RngExt;

/// Prints the error of a command, if any, and returns the exit code.
pub fn exit_code(outcome: anyhow::Result<()>) -> ExitCode {
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            // Returning the error from main would print a useless backtrace.
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Returns a random seed that is short enough to type.
pub fn fresh_seed() -> u64 {
    rand::rng().random_range(1..1_000_000_000)
}
