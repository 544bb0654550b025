//! Tests the upgrade of a running and of a stopped fleet from the previous release.
//! `cargo xtask test-kafka fleet_upgrade` builds the released binary.

mod fixture;
mod founding;
mod rolling;
mod secured_link;
mod stopped;
mod whole_link;
mod wrapped_keys;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Result, ensure};
use tests::lockstep::fleet::Fleet;
use tests::lockstep::node::{Node, find_binary};
use tests::support::scenario::Scenario;
use tests::wait_until;

/// Names the released binary.
const OLDER_VARIABLE: &str = "LOCKSTEP_OLDER_BIN";
/// The command level of the build under test. That of the release is one lower.
const LEVEL: u32 = 23;
const LIMIT: Duration = Duration::from_secs(90);

fn from_release(name: &str, body: impl Fn(&Scenario, &Release) -> Result<()>) {
    let binary = std::env::var_os(OLDER_VARIABLE).unwrap_or_else(|| panic!("{OLDER_VARIABLE} is not set"));
    let release = Release { binary: binary.into() };
    Scenario::share(name, |scenario| body(scenario, &release));
}

fn stop(fleet: &mut Fleet, names: &[String]) -> Result<()> {
    names.iter().try_for_each(|name| fleet.stop(name))
}

/// Starts these stopped nodes with the build under test. Their APIs respond afterwards, but they may still be STARTING.
fn start_upgraded(fleet: &mut Fleet, names: &[String]) -> Result<()> {
    for name in names {
        fleet.node(name)?.replace_binary(find_binary()?);
        fleet.restart(name)?;
    }
    Ok(())
}

struct Release {
    binary: PathBuf,
}

impl Release {
    /// Checks that the member's fleet has reached [`LEVEL`], and therefore refuses a new node of an older level.
    fn check_fleet_level(&self, member: &Node, parent: &Path) -> Result<()> {
        let (token, address) = (member.cli(&["node", "token"])?, member.peer_address().to_string());
        let mut node = Node::prepare(self.binary.clone(), "outdated", parent)?;
        // A node is ready before it has joined, so the start may succeed although the fleet refuses the node.
        let started = node.start(&["--node-name=outdated", "--join", &address, "--join-token", token.trim()]);
        let reason = format!("command level {}, the fleet requires {LEVEL}", LEVEL - 1);
        wait_until("the fleet refuses a node of the release", LIMIT, || {
            let log = node.log_text()?;
            ensure!(log.contains(&reason), "the log lacks '{reason}' (start: {started:?}):\n{log}");
            Ok(())
        })
    }
}
