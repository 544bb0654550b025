//! Accepts, as a user would have to, that a cluster without an authorizer can neither close a mirror nor block a source.
//!
//! nextest runs each test in its own process. A test whose clusters all have an authorizer gets no flag from here, and so
//! runs with the defaults.

use std::sync::atomic::{AtomicBool, Ordering};

static LACKS_AUTHORIZER: AtomicBool = AtomicBool::new(false);

/// Notes that the test uses a cluster without an authorizer.
pub fn accept_open_cluster() {
    LACKS_AUTHORIZER.store(true, Ordering::Relaxed);
}

/// Returns the flags to append to a command of the CLI. A command that names the setting itself gets none.
pub fn for_command(arguments: &[&str]) -> &'static [&'static str] {
    let names = |text: &str| arguments.iter().any(|argument| argument.contains(text));
    match arguments {
        _ if !LACKS_AUTHORIZER.load(Ordering::Relaxed) => &[],
        ["link", "create", ..] if !names("mirror.read.only") => &["--config", "mirror.read.only=false"],
        ["link" | "mirror", "promote" | "reverse-and-start" | "reverse-and-pause", ..]
            if !names("--block-writes") && !names("--cancel") =>
        {
            &["--block-writes=false"]
        }
        _ => &[],
    }
}
