//! The `lockstep` binary.

mod allocator;

use std::process::ExitCode;

fn main() -> ExitCode {
    lockstep::run()
}
