//! The steps that check that Lockstep refuses every operation that would write through a relay.

use anyhow::{Result, ensure};
use tests::kafka::acls::acls;
use tests::lockstep::link_fixture::{LINK, WEST};
use tests::verify::wire::RawReader;

use super::features::{CUT_OFF, FAILED_OVER};
use super::fixture::{Fixture, NAMED, RELAY};

pub fn refuse_destination(fixture: &mut Fixture) -> Result<()> {
    let add_relay = format!("connection.relay={RELAY}");
    let both_ways = "link.mode=BIDIRECTIONAL";
    for command in [
        &["link", "create", "west-east", "--source", WEST, "--destination", "east"][..],
        &["link", "create", "both", "--source", "east", "--destination", WEST, "--config", both_ways],
        &["cluster", "update", WEST, "--config", &add_relay],
    ] {
        fixture.check_refused(command, &[NAMED])?;
        fixture.check_refused(&[command, &["--no-validate"]].concat(), &[NAMED])?;
    }
    fixture.check_refused(&["doctor", "--cluster", "east", "--trial"], &[NAMED])?;
    let links = fixture.json(&["link", "list"])?;
    ensure!(links.as_array().map(Vec::len) == Some(1), "a refused link exists: {links:#}");
    Ok(())
}

pub fn refuse_block(fixture: &mut Fixture) -> Result<()> {
    let before = acls(&fixture.east.bootstrap())?;
    for flag in ["--block-writes", "--reverse"] {
        fixture.check_refused(&["link", "promote", LINK, flag, "--yes"], &[NAMED])?;
    }
    fixture.wait_status(CUT_OFF, "ACTIVE")?;
    ensure!(acls(&fixture.east.bootstrap())? == before, "a refused promotion changed the source's ACLs");
    Ok(())
}

pub fn refuse_failback(fixture: &mut Fixture) -> Result<()> {
    let mut source = RawReader::new(&fixture.east.bootstrap())?;
    for (command, topic, status) in [
        ("reverse-and-start", CUT_OFF, "ACTIVE"),
        ("reverse-and-pause", CUT_OFF, "ACTIVE"),
        ("reverse-and-start", FAILED_OVER, "STOPPED"),
        ("truncate-and-restore", FAILED_OVER, "STOPPED"),
    ] {
        let before = source.ends(topic)?;
        fixture.check_refused(&["mirror", command, topic, "--link", LINK, "--yes"], &[NAMED])?;
        fixture.wait_status(topic, status)?;
        ensure!(source.ends(topic)? == before, "{command} changed the source topic");
    }
    fixture.check_refused(&["link", "failback", LINK, "--discard", "--yes"], &[NAMED])
}
