//! Tests `link promote --block-writes`, its cancellation, and the link after the promotion.

use std::fs;
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::time::UNIX_EPOCH;

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Signal, kill_process};
use tests::kafka::acls::{self, Acls};
use tests::kafka::client::{delete_records, write_transaction};
use tests::kafka::groups::{Member, commit_offsets, committed_offsets};
use tests::load::create_topic;
use tests::lockstep::rounds::{Task, wait_rounds};
use tests::support::scenario::Scenario;
use tests::verify::wire::RawReader;
use tests::wait_until;

use super::fixture::{
    FORWARD, Fixture, LIMIT, PARTITIONS, block, check_acls, check_outcome, read, text, wait_acls,
    write_access,
};
use super::producer::{Load, check_denied, write};

const ORDERS: &str = "orders";
/// This topic has no ACL at first. Its owner then closes it with the same DENY that Lockstep uses.
const ARCHIVE: &str = "archive";
const TOPICS: [&str; 2] = [ORDERS, ARCHIVE];
const GROUP: &str = "billing";
/// West is open, so it also has the DENY for nobody that closes a mirror without other ACLs.
const DENIES_EVERYBODY: &str = "DENY User:*";
const PROMOTE: [&str; 5] = ["link", "promote", FORWARD.name, "--block-writes", "--yes"];

type Step = fn(&mut Fixture) -> Result<()>;

/// The steps with the property that each one checks. A step continues from the state that the last one left.
const STEPS: [(&str, Step); 7] = [
    ("all topics are mirrored", protect),
    ("a topic without ACLs is not blocked", refuse_open_topic),
    ("a cancellation removes only Lockstep's DENY, also after a crash", cancel),
    ("the block is shown, and ends at its timeout without the terminal", time_out),
    ("a promotion blocks producers and waits only for a group with unread records", promote),
    ("a group at the old cluster is reported", report_active_group),
    ("`apply` does not restart auto-create", apply_again),
];

#[test]
fn a_cut_over_blocks_writers_and_waits_for_groups() {
    Scenario::share("cut-over", |scenario| {
        let mut fixture = Fixture::start(scenario.directory(), 1, true)?;
        for (property, step) in STEPS {
            step(&mut fixture).with_context(|| format!("while checking that {property}"))?;
            scenario.note(&format!("checked that {property}"));
        }
        Ok(())
    });
}

fn blocks(topics: &[&str]) -> Acls {
    topics.iter().copied().map(block).collect()
}

fn protect(fixture: &mut Fixture) -> Result<()> {
    let east = fixture.east.cluster.bootstrap();
    for cluster in [&fixture.east.cluster, &fixture.west.cluster] {
        fixture.cli(&["cluster", "create", cluster.name(), "--bootstrap-server", &cluster.bootstrap()])?;
    }
    acls::create(&east, &[&write_access(ORDERS)])?;
    for topic in TOPICS {
        create_topic(&east, topic, PARTITIONS, &[])?;
        write(&fixture.east, topic)?;
    }
    commit_offsets(&east, GROUP, ORDERS, &[(0, 0), (1, 0)])?;
    fixture.create_link()?;
    fixture.wait_active(FORWARD, &TOPICS)?;
    Ok(fs::write(fixture.directory.join("links.yaml"), fixture.cli(&["export"])?)?)
}

fn refuse_open_topic(fixture: &mut Fixture) -> Result<()> {
    fixture.check_refused(&PROMOTE, &[ARCHIVE, "allow.everyone.if.no.acl.found"])?;
    fixture.check_mirrors(FORWARD, &TOPICS, "ACTIVE")?;
    check_acls(&fixture.east, "DENY", &blocks(&[]))
}

fn cancel(fixture: &mut Fixture) -> Result<()> {
    let east = fixture.east.cluster.bootstrap();
    acls::create(&east, &[&write_access(ARCHIVE), &block(ARCHIVE)])?;
    wait_acls(&fixture.west, DENIES_EVERYBODY, &blocks(&[ARCHIVE]))?;
    // The member keeps the promotion from finishing.
    let member = Member::join(&east, GROUP, ORDERS, &[])?;
    fixture.cli(&[&PROMOTE[..], &["--wait=false"]].concat())?;
    wait_acls(&fixture.east, "DENY", &blocks(&TOPICS))?;
    check_denied(&fixture.east, ORDERS)?;

    // The new process finds both entries at the source, and only the catalog says which one is Lockstep's.
    fixture.fleet.kill_all()?;
    fixture.fleet.restart_all()?;
    wait_rounds(fixture.fleet.any()?, FORWARD.name, Task::Acls, 2)?;
    check_acls(&fixture.west, DENIES_EVERYBODY, &blocks(&[ARCHIVE]))?;
    fixture.cli(&["link", "promote", FORWARD.name, "--cancel", "--yes"])?;
    fixture.fleet.kill_all()?;
    fixture.fleet.restart_all()?;

    fixture.wait_ended(FORWARD, "CANCELLED")?;
    wait_acls(&fixture.east, "DENY", &blocks(&[ARCHIVE]))?;
    fixture.wait_active(FORWARD, &TOPICS)?;
    ensure!(fixture.link(FORWARD)?["auto_create_ended"] != true, "auto-create is still ended");
    write(&fixture.east, ORDERS)?;
    member.leave()?;
    acls::delete(&east, &[&block(ARCHIVE)])?;
    wait_acls(&fixture.west, DENIES_EVERYBODY, &blocks(&[]))
}

fn time_out(fixture: &mut Fixture) -> Result<()> {
    const BLOCKED: &str = "Production is blocked";
    fixture.check_refused(&[&PROMOTE[..], &["--block-timeout", "5s"]].concat(), &["15 seconds"])?;
    let member = Member::join(&fixture.east.cluster.bootstrap(), GROUP, ORDERS, &[])?;
    let node = fixture.fleet.any()?;
    let mut command = Command::new(node.binary());
    command.args(PROMOTE).args(["--block-timeout", "20s", "--wait"]).env("LOCKSTEP_URL", node.url());
    let mut terminal = command.stdin(Stdio::null()).stderr(Stdio::piped()).spawn()?;
    let mut lines = BufReader::new(terminal.stderr.take().context("no pipe")?).lines().map_while(Result::ok);
    let names_block = |line: &str| line.contains(BLOCKED) || line.contains("Production is being blocked");
    ensure!(lines.any(|line| names_block(&line)), "the wait does not mention the block");
    kill_process(Pid::from_child(&terminal), Signal::INT)?;
    ensure!(
        lines.any(|line| names_block(&line) && line.contains("--cancel")),
        "Ctrl-C does not mention the block"
    );
    ensure!(!terminal.wait()?.success(), "the interrupted command has succeeded");
    tests::wait_until("the status shows the block", std::time::Duration::from_secs(10), || {
        ensure!(fixture.cli(&["status"])?.starts_with(BLOCKED));
        Ok(())
    })?;
    wait_acls(&fixture.east, "DENY", &blocks(&TOPICS))?;

    let row = fixture.wait_ended(FORWARD, "CANCELLED")?;
    ensure!(row["next_steps"].to_string().contains("block timeout"), "{row:#}");
    write(&fixture.east, ORDERS)?;
    ensure!(!fixture.cli(&["status"])?.contains(BLOCKED), "the status still mentions the block");
    member.leave()?;
    fixture.wait_active(FORWARD, &TOPICS)
}

/// Starts a member that has nothing left to read, although its group has committed no log end. A marker follows its
/// offset in one partition. In the other it has no offset, and all records are deleted.
fn join_finished_group(east: &str) -> Result<Member> {
    let ends = RawReader::new(east)?.ends(ARCHIVE)?;
    write_transaction(east, ARCHIVE, 0, &[b"last"], UNIX_EPOCH.elapsed()?.as_millis() as i64)?;
    commit_offsets(east, "finished", ARCHIVE, &[(0, ends[&0].1 + 1)])?;
    delete_records(east, ARCHIVE, &[(1, ends[&1].1)])?;
    Member::join(east, "finished", ARCHIVE, &[])
}

fn promote(fixture: &mut Fixture) -> Result<()> {
    let (east, west) = (fixture.east.cluster.bootstrap(), fixture.west.cluster.bootstrap());
    let mut written = read(&fixture.east, ORDERS)?;
    let finished = join_finished_group(&east)?;
    let load = Load::start(&fixture.east, ORDERS)?;
    let member = Member::join(&east, GROUP, ORDERS, &[])?;
    // The second command starts the promotion.
    for command in [&[&PROMOTE[..], &["--dry-run"]].concat(), &[&PROMOTE[..], &["--wait=false"]].concat()] {
        let row = fixture.json(command)?;
        ensure!(
            row["warnings"].to_string().contains("would stay blocked by group 'billing', whose"),
            "{row:#}"
        );
    }
    wait_until("the promotion names the group", LIMIT, || {
        let row = fixture.operation(FORWARD)?;
        ensure!(text(&row["waiting_for"]).contains(GROUP), "{row:#}");
        Ok(())
    })?;
    wait_rounds(fixture.fleet.any()?, FORWARD.name, Task::Acls, 2)?;
    fixture.check_mirrors(FORWARD, &TOPICS, "PENDING_STOPPED")?;
    check_acls(&fixture.west, DENIES_EVERYBODY, &blocks(&[]))?;
    let deliveries = load.finish()?;
    ensure!(deliveries.has_denial(), "the running producer was not refused");
    written.extend(deliveries.acknowledged);

    // The group reads to the end and commits, but keeps its member.
    member.start_committing();
    check_outcome(&fixture.wait_ended(FORWARD, "DONE")?, "STOPPED", &TOPICS)?;
    member.leave()?;
    finished.leave()?;
    ensure!(read(&fixture.west, ORDERS)? == written, "west does not have exactly the acknowledged records");
    let ends = RawReader::new(&east)?.ends(ORDERS)?.into_iter().map(|(index, (_, end))| (index, end));
    let positions = committed_offsets(&west, GROUP, ORDERS, PARTITIONS)?;
    ensure!(positions == ends.collect(), "west lacks the group's last commit: {positions:?}");
    write(&fixture.west, ORDERS)?;
    check_denied(&fixture.east, ORDERS)
}

fn report_active_group(fixture: &mut Fixture) -> Result<()> {
    let member = Member::join(&fixture.east.cluster.bootstrap(), "forgotten", ORDERS, &[])?;
    member.start_committing();
    fixture.wait_active_at_source("forgotten")?;
    member.leave().map(drop)
}

fn apply_again(fixture: &mut Fixture) -> Result<()> {
    create_topic(&fixture.east.cluster.bootstrap(), "late", PARTITIONS, &[])?;
    write(&fixture.east, "late")?;
    fixture.cli(&["apply", "-f", &fixture.directory.join("links.yaml").to_string_lossy(), "--yes"])?;
    wait_rounds(fixture.fleet.any()?, FORWARD.name, Task::AutoCreate, 3)?;
    ensure!(
        fixture.link(FORWARD)?["auto_create_ended"] == true,
        "the link does not show that auto-create ended"
    );
    fixture.check_mirrors(FORWARD, &TOPICS, "STOPPED")?;
    check_acls(&fixture.east, "DENY", &blocks(&TOPICS))?;
    check_acls(&fixture.west, DENIES_EVERYBODY, &blocks(&[]))
}
