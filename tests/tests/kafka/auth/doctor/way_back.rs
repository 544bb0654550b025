//! Tests that a reversal is refused before it blocks anything, and finishes with only the printed grants.

use anyhow::{Context, Result, ensure};
use tests::kafka::client::{Batching, write_records};
use tests::kafka::{acls, groups};
use tests::load::create_topic;
use tests::lockstep::link_fixture::{LINK, sides};
use tests::support::scenario::Scenario;
use tests::verify::compare;
use tests::wait_until;

use super::fixture::{By, Fixture, LIMIT};
use super::{ORDERS, SETTINGS, WAY_BACK, commands};

const BACK: &str = "east-west-back";
const PROMOTE: [&str; 8] =
    ["link", "promote", LINK, "--topics", ORDERS, "--block-writes", "--reverse", "--yes"];

#[test]
fn a_reversal_is_refused_until_it_has_the_printed_grants() {
    Scenario::share("way-back", |scenario| {
        let fixture = &Fixture::start_with(scenario.directory(), 1, false)?;
        let (east, west) = (fixture.east.cluster.bootstrap(), fixture.west.cluster.bootstrap());
        create_topic(&east, ORDERS, 1, &[])?;
        write_records(&east, ORDERS, 0, 100, Batching::Large)?;
        groups::commit_offsets(&east, "app-1", ORDERS, &[(0, 10)])?;
        for setting in SETTINGS {
            fixture.cli(&["link", "update", LINK, "--config", setting])?;
        }
        let script = fixture.cli(&["doctor", "--link", LINK, ORDERS, "--print-acls"])?;
        eprintln!("{script}");
        let (there, back) = script.split_once(WAY_BACK).context("the script has no way back")?;
        commands(there).try_for_each(|command| fixture.run(command, By::Requests))?;
        acls::create(&east, &["ALLOW User:alice ALTER CLUSTER LITERAL kafka-cluster *"])?;
        fixture.cure(&["--link", LINK, ORDERS], "has no mirror: the link does not create", By::Requests)?;
        fixture.wait(&["--link", LINK], |report| (report["failover"]["lost_offsets"] == 0).then_some(()))?;

        let missing = ["WRITE on the topic in 'east'", "'lockstep.*' in 'east'", "--print-acls"];
        check_refused(fixture, &[&PROMOTE[..], &["--dry-run"]].concat(), &missing)?;
        check_refused(fixture, &PROMOTE, &missing)?;
        ensure!(!acls::acls(&east)?.iter().any(|acl| acl.contains("DENY")), "east is blocked");

        commands(back).try_for_each(|command| fixture.run(command, By::Requests))?;
        fixture.cli(&[&PROMOTE[..], &["--wait=2m"]].concat())?;
        write_records(&west, ORDERS, 0, 10, Batching::Large)?;
        groups::commit_offsets(&west, "app-1", ORDERS, &[(0, 105)])?;
        wait_until("east follows west", LIMIT, || {
            ensure!(groups::committed_offsets(&east, "app-1", ORDERS, 1)?.get(&0) == Some(&105));
            let (mirror, source) = sides(&fixture.east.cluster, &fixture.west.cluster, ORDERS);
            compare::records(&source, &mirror)
        })?;
        a_restore_is_ruled_out(fixture)
    });
}

fn a_restore_is_ruled_out(fixture: &Fixture) -> Result<()> {
    let setting = "'west' has delete.topic.enable=false";
    fixture.finding(&["--link", BACK], setting)?;
    fixture.cli(&["link", "failover", BACK, "--yes", "--wait=1m"])?;
    for kafka in [&fixture.east, &fixture.west] {
        write_records(&kafka.cluster.bootstrap(), ORDERS, 0, 1, Batching::Single)?;
    }
    check_refused(fixture, &["link", "failback", BACK, "--discard", "--yes"], &[setting])?;
    // East deletes topics, and the printed grants suffice to find that out.
    let plan = fixture.cli(&["link", "revert", BACK, "--dry-run", "-o", "json"])?;
    ensure!(plan.contains("RESTORED") && !plan.contains("not known"), "{plan}");
    Ok(())
}

fn check_refused(fixture: &Fixture, command: &[&str], expected: &[&str]) -> Result<()> {
    let output = fixture.fleet.any()?.cli_output(command)?;
    let printed = output.stdout + &output.stderr;
    eprintln!("{printed}");
    let unwrapped = Vec::from_iter(printed.split_whitespace()).join(" ");
    ensure!(output.status.code() == Some(1), "{command:?} has ended with {}", output.status);
    ensure!(expected.iter().all(|text| unwrapped.contains(text)), "{command:?} does not say {expected:?}");
    Ok(())
}
