//! The steps that check who may act as the relay, and what the fleet can reach through it.

use std::fs;
use std::io::ErrorKind;
use std::net::TcpListener;

use anyhow::{Context, Result, ensure};
use tests::kafka::client::{Batching, write_records};
use tests::lockstep::link_fixture::{LINK, WEST};
use tests::lockstep::mirror::mirrored;
use tests::support::connect_proxy::USER_AND_PASSWORD;
use tests::support::process::{Process, Signal};
use tests::verify::wire::RawReader;
use tests::wait_until;

use super::features::CUT_OFF;
use super::fixture::{Fixture, LIMIT, NAMED, RELAY};

/// The relay logs this text when a node refuses its token.
const TOKEN_REFUSED: &str = "the fleet has no relay with this token";

pub fn refuse_wrong_token(fixture: &mut Fixture) -> Result<()> {
    let process = fixture.spawn(&fixture.deleted_relay, "wrong-token", USER_AND_PASSWORD)?;
    wait_logged(&process, TOKEN_REFUSED)?;
    ensure!(fixture.proxy.tunnels() > 0, "the process did not reach the node");
    check_disconnected(fixture)
}

pub fn report_wrong_proxy_password(fixture: &mut Fixture) -> Result<()> {
    const PASSWORD: &str = "wrong-password";
    let process = fixture.spawn(&fixture.relay, "wrong-login", &format!("Aladdin:{PASSWORD}"))?;
    let log = wait_logged(&process, "407 Proxy Authentication Required")?;
    ensure!(fixture.proxy.refused_logins() > 0, "the proxy refused no login");
    ensure!(!log.contains(PASSWORD), "the log shows the proxy's password:\n{log}");
    check_disconnected(fixture)
}

pub fn register_source(fixture: &mut Fixture) -> Result<()> {
    let address = fixture.east_gate.address().to_string();
    let direct = ["cluster", "create", "east", "--bootstrap-server", &address];
    let relayed = [&direct[..], &["--relay", RELAY]].concat();
    fixture.check_refused(&direct, &["no response"])?;
    fixture.check_refused(&relayed, &[NAMED])?;
    let mut process = fixture.spawn(&fixture.relay, "relay", USER_AND_PASSWORD)?;
    fixture.relay.wait_connected(&[&fixture.node], 1)?;
    // All later steps need a relay that has outlived this signal.
    process.signal(Signal::HUP)?;
    fixture.process = Some(process);
    fixture.node.cli(&relayed).map(drop)
}

pub fn refuse_other_address(fixture: &mut Fixture) -> Result<()> {
    let other = TcpListener::bind("127.0.0.1:0")?;
    other.set_nonblocking(true)?;
    for host in ["127.0.0.1", "localhost"] {
        let address = format!("{host}:{}", other.local_addr()?.port());
        let create = ["cluster", "create", "other", "--bootstrap-server", &address, "--relay", RELAY];
        fixture.check_refused(&create, &[NAMED, "--allow"])?;
    }
    // The kernel would have queued a connection, even one that is closed by now.
    let accepted = other.accept().map_err(|error| error.kind());
    ensure!(matches!(accepted, Err(ErrorKind::WouldBlock)), "the address was connected: {accepted:?}");
    Ok(())
}

pub fn delete_relay(fixture: &mut Fixture) -> Result<()> {
    let mut destination = RawReader::new(&fixture.west.bootstrap())?;
    let before = mirrored(&mut destination, CUT_OFF)?;
    fixture.wait_status(CUT_OFF, "ACTIVE")?;
    fixture.node.cli(&["relay", "delete", RELAY, "--yes"])?;
    // A fetch that is waiting at the source would return these records, if its connection were still open.
    write_records(&fixture.east.bootstrap(), CUT_OFF, 0, 100, Batching::Large)?;
    wait_until("the mirror is SOURCE_UNAVAILABLE and names the relay", LIMIT, || {
        let mirror = fixture.node.mirror_json(WEST, LINK, CUT_OFF)?;
        let names_relay = mirror["health_reason"].as_str().is_some_and(|reason| reason.contains(NAMED));
        ensure!(mirror["mirror_status"] == "SOURCE_UNAVAILABLE" && names_relay, "{mirror:#}");
        Ok(())
    })?;
    ensure!(mirrored(&mut destination, CUT_OFF)? == before, "records passed through the deleted relay");
    wait_logged(fixture.process.as_ref().context("the relay was not started")?, TOKEN_REFUSED)?;

    let findings = fixture.relay_findings()?;
    ensure!(findings.iter().any(|finding| finding["severity"] == "ERROR"), "{findings:#?}");
    let row = fixture.relay.row(&fixture.node)?;
    ensure!(row["state"] == "DELETED", "{row:#}");
    Ok(())
}

fn check_disconnected(fixture: &Fixture) -> Result<()> {
    let row = fixture.relay.row(&fixture.node)?;
    ensure!(
        row["state"] == "DISCONNECTED" && row["processes"].as_array().is_some_and(Vec::is_empty),
        "{row:#}"
    );
    Ok(())
}

/// Waits until the process has logged `text`, and returns its log.
fn wait_logged(process: &Process, text: &str) -> Result<String> {
    wait_until(&format!("the relay logs \"{text}\""), LIMIT, || {
        let log = fs::read_to_string(process.log())?;
        ensure!(log.contains(text), "its log is:\n{log}");
        Ok(log)
    })
}
