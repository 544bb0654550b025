//! Accepts, as a user would have to, that a cluster without an authorizer can neither close a mirror nor block a source.
//!
//! nextest runs each test in its own process. A test whose Kafka clusters all have an authorizer gets no flag from here, and
//! so runs with the defaults. Embedded brokers and `allow.everyone.if.no.acl.found` count as having none.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

/// Says for each Kafka cluster of the test whether it has an authorizer.
static AUTHORIZERS: Mutex<Vec<bool>> = Mutex::new(Vec::new());
static IS_OFF: AtomicBool = AtomicBool::new(false);

/// Lets every command of the test run as it is written, whatever its clusters are.
pub fn turn_off() {
    IS_OFF.store(true, Ordering::Relaxed);
}

pub fn note_cluster(has_authorizer: bool) {
    AUTHORIZERS.lock().expect("no holder panics").push(has_authorizer);
}

fn have_authorizers() -> bool {
    let clusters = AUTHORIZERS.lock().expect("no holder panics");
    !clusters.is_empty() && !clusters.contains(&false)
}

/// Returns the flags to append to a command of the CLI. A command that names the setting itself gets none.
pub fn for_command(arguments: &[&str]) -> &'static [&'static str] {
    let names = |text: &str| arguments.iter().any(|argument| argument.contains(text));
    match arguments {
        _ if IS_OFF.load(Ordering::Relaxed) || have_authorizers() => &[],
        ["link", "create", ..] if !names("mirror.read.only") => &["--config", "mirror.read.only=false"],
        ["link" | "mirror", "promote" | "reverse-and-start" | "reverse-and-pause", ..]
            if !names("--block-writes") && !names("--cancel") =>
        {
            &["--block-writes=false"]
        }
        _ => &[],
    }
}
