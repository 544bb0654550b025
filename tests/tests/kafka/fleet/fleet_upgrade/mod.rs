//! Tests the upgrade of a running fleet and of a data directory, from each released build.
//! `cargo xtask test-kafka fleet_upgrade` builds the released binaries.

mod directory;
mod founding;
mod level_18;
mod level_19;
mod rolling;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use tests::lockstep::link_fixture::LINK;
use tests::lockstep::node::Node;
use tests::support::scenario::Scenario;
use tests::wait_until;

/// Lists the released binaries, separated as in `PATH`.
const OLDER_VARIABLE: &str = "LOCKSTEP_OLDER_BIN";
/// The command level of the build under test.
const LEVEL: u32 = 21;
const LIMIT: Duration = Duration::from_secs(90);

/// Runs `body` in a scenario of its own for each released binary.
fn from_each_release(name: &str, body: impl Fn(&Scenario, &Release) -> Result<()>) {
    from_releases_since(0, name, body);
}

/// Runs `body` for each released binary that has at least this command level.
fn from_releases_since(level: u32, name: &str, body: impl Fn(&Scenario, &Release) -> Result<()>) {
    let binaries = std::env::var_os(OLDER_VARIABLE).unwrap_or_else(|| panic!("{OLDER_VARIABLE} is not set"));
    for binary in std::env::split_paths(&binaries) {
        Scenario::share(name, |scenario| {
            let context = format!("upgrade from {}", binary.display());
            eprintln!("{context}");
            let release = Release::new(binary).context(context.clone())?;
            if release.level < level {
                eprintln!(
                    "This release cannot create the state of command level {level}, so nothing is checked."
                );
                return Ok(());
            }
            body(scenario, &release).context(context)
        });
    }
}

struct Release {
    binary: PathBuf,
    /// The build's command level. [`Release::check_fleet_level`] confirms it if it is below [`LEVEL`].
    level: u32,
}

impl Release {
    /// No command prints the level. The two releases of 0.1.0 differ in the command `relay`, which came with level 18.
    fn new(binary: PathBuf) -> Result<Release> {
        let run =
            |arguments: &[&str]| Command::new(&binary).args(arguments).output().context("run the binary");
        let version = String::from_utf8(run(&["--version"])?.stdout)?;
        let level = match version.split_whitespace().nth(1) {
            Some("0.1.0") if run(&["relay", "--help"])?.status.success() => 18,
            Some("0.1.0") => 17,
            Some("0.2.0") => 19,
            Some("0.3.0") => 20,
            Some("0.4.0") => 21,
            _ => bail!("the command level of {version:?} is unknown. Add it to `Release::new`"),
        };
        Ok(Release { binary, level })
    }

    /// Checks that the member's fleet has reached [`LEVEL`], and therefore refuses a new node of an older level.
    fn check_fleet_level(&self, member: &Node, parent: &Path) -> Result<()> {
        if self.level == LEVEL {
            eprintln!("This release has the command level {LEVEL} too, so the fleet has no node to refuse.");
            return Ok(());
        }
        let (token, address) = (member.cli(&["node", "token"])?, member.peer_address().to_string());
        let mut node = Node::prepare(self.binary.clone(), "outdated", parent)?;
        // A node is ready before it has joined, so the start may succeed although the fleet refuses the node.
        let started = node.start(&["--node-name=outdated", "--join", &address, "--join-token", token.trim()]);
        let reason = format!("command level {}, the fleet requires {LEVEL}", self.level);
        wait_until("the fleet refuses a node of the release", LIMIT, || {
            let log = node.log_text()?;
            ensure!(log.contains(&reason), "the log lacks '{reason}' (start: {started:?}):\n{log}");
            Ok(())
        })
    }

    /// Fails over a mirror that this release created. Builds below level 18 did not record the owners of their
    /// mirrors, so the stop needs a fence and says so.
    fn check_failover(&self, node: &Node, topic: &str) -> Result<()> {
        let output = node.cli_output(&["mirror", "failover", topic, "--link", LINK, "--yes", "--wait"])?;
        let lacks_owners =
            output.stderr.contains("late copies, because the mirror was created while a node ran an older");
        ensure!(output.status.success() && lacks_owners == (self.level < 18), "{output:?}");
        Ok(())
    }
}
