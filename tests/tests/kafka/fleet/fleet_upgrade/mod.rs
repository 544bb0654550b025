//! Tests the upgrade of a running fleet from 0.4.0 and later releases, and of a stopped fleet from each release.
//! `cargo xtask test-kafka fleet_upgrade` builds the released binaries.

mod fixture;
mod founding;
mod level_18;
mod level_19;
mod outdated_members;
mod rolling;
mod stopped;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use tests::lockstep::fleet::Fleet;
use tests::lockstep::link_fixture::LINK;
use tests::lockstep::node::{Node, find_binary};
use tests::support::scenario::{Scenario, all_variants};
use tests::wait_until;

/// Lists the released binaries, separated as in `PATH`.
const OLDER_VARIABLE: &str = "LOCKSTEP_OLDER_BIN";
/// The command level of the build under test.
const LEVEL: u32 = 22;
/// The command level of 0.4.0, which is the oldest release that runs beside this build.
const OLDEST_PEER_LEVEL: u32 = 21;
/// The command level of the first release.
const FIRST_LEVEL: u32 = 17;
const LIMIT: Duration = Duration::from_secs(90);

/// Runs `body` for the release with this command level.
fn from_release(level: u32, name: &str, body: impl Fn(&Scenario, &Release) -> Result<()>) {
    from_releases(|found| found == level, name, body);
}

/// Runs `body` for each release that runs beside this build.
fn from_peer_releases(name: &str, body: impl Fn(&Scenario, &Release) -> Result<()>) {
    from_releases(|found| found >= OLDEST_PEER_LEVEL, name, body);
}

/// Runs `body` for each release that has at least this command level. Unless all variants run, it leaves out the releases
/// between the first one and 0.4.0.
fn from_releases_since(level: u32, name: &str, body: impl Fn(&Scenario, &Release) -> Result<()>) {
    let is_chosen = |found| all_variants() || found == FIRST_LEVEL || found >= OLDEST_PEER_LEVEL;
    from_releases(|found| found >= level && is_chosen(found), name, body);
}

/// Runs `body` in a scenario of its own for each listed binary whose command level is wanted.
fn from_releases(
    is_wanted: impl Fn(u32) -> bool,
    name: &str,
    body: impl Fn(&Scenario, &Release) -> Result<()>,
) {
    let binaries = std::env::var_os(OLDER_VARIABLE).unwrap_or_else(|| panic!("{OLDER_VARIABLE} is not set"));
    let releases: Result<Vec<_>> = std::env::split_paths(&binaries).map(Release::new).collect();
    let mut releases = releases.unwrap_or_else(|error| panic!("{OLDER_VARIABLE}: {error:#}"));
    releases.retain(|release| is_wanted(release.level));
    assert!(!releases.is_empty(), "{OLDER_VARIABLE} lists no release from which {name} can start");
    for release in releases {
        Scenario::share(name, |scenario| {
            let context =
                format!("upgrade from command level {}, {}", release.level, release.binary.display());
            eprintln!("{context}");
            body(scenario, &release).context(context)
        });
    }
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
            Some("0.5.0") => 22,
            _ => bail!("the command level of {version:?} is unknown. Add it to `Release::new`"),
        };
        Ok(Release { binary, level })
    }

    /// Divides the nodes into the groups that the manual upgrades together: single nodes from 0.4.0 on, and all
    /// nodes from an older release.
    fn upgrade_groups<'a>(&self, names: &'a [String]) -> impl Iterator<Item = &'a [String]> {
        names.chunks(if self.level >= OLDEST_PEER_LEVEL { 1 } else { names.len() })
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
