//! Tests `mirror.read.only` and `link failback --block-writes`. Lockstep is no super user, so a wrong DENY stops it.

use std::fs;

use anyhow::{Result, ensure};
use tests::kafka::acls::{self, Acls};
use tests::load::create_topic;
use tests::support::scenario::Scenario;
use tests::wait_until;

use super::fixture::{
    BACK, FORWARD, Fixture, LIMIT, LOCKSTEP_ACLS, PARTITIONS, named_block, read, wait_acls, write_access,
};
use super::producer::{Load, check_denied, write};

const ORDERS: &str = "orders";
const OPEN: &str = "guestbook";

#[test]
fn only_lockstep_writes_to_a_read_only_mirror() {
    Scenario::share("read-only", |scenario| {
        let fixture = Fixture::start(scenario.directory(), 1, false)?;
        let Fixture { east, west, .. } = &fixture;
        for kafka in [east, west] {
            acls::create(&kafka.cluster.bootstrap(), &LOCKSTEP_ACLS)?;
            acls::create(&kafka.cluster.bootstrap(), &[&write_access(ORDERS)])?;
            fixture.register_with_login(kafka)?;
        }
        let for_everybody = "ALLOW User:* WRITE TOPIC LITERAL guestbook *";
        acls::create(&west.cluster.bootstrap(), &[for_everybody])?;
        // A broker applies an ACL only after the controller has acknowledged it.
        wait_acls(west, OPEN, &Acls::from([for_everybody.to_owned()]))?;
        for topic in [ORDERS, OPEN] {
            create_topic(&east.cluster.bootstrap(), topic, PARTITIONS, &[])?;
        }
        let create = "link create east-west --source east --destination west --all";
        let created = fixture.json(&Vec::from_iter(create.split(' ')))?;
        ensure!(created["warnings"].to_string().contains("cannot close topic 'guestbook'"), "{created:#}");
        fixture.wait_active(FORWARD, &[ORDERS, OPEN])?;
        check_denied(west, ORDERS)?;
        write(east, ORDERS)?;
        wait_equal(&fixture)?;

        fixture.cli(&["link", "failover", FORWARD.name, "--yes", "--wait"])?;
        wait_acls(west, "DENY", &Acls::new())?;
        write(west, ORDERS)?;

        let stray = write(east, ORDERS)?.len();
        let forgotten = Load::start(east, ORDERS)?;
        let export = fixture.directory.join("export");
        let flag = format!("--export={}", export.display());
        fixture.cli(&["link", "failback", FORWARD.name, "--block-writes", &flag, "--yes", "--wait"])?;
        let acknowledged = stray + forgotten.finish()?.acknowledged.len();
        let exported = fs::read_to_string(export.join("orders.jsonl"))?.lines().count();
        ensure!(exported == acknowledged, "{exported} of {acknowledged} records were exported");
        wait_acls(east, "DENY", &Acls::from([named_block(ORDERS)]))?;
        check_denied(east, ORDERS)?;
        wait_equal(&fixture)?;

        fixture.cli(&["link", "delete", BACK.name, "--failover-mirrors", "--yes"])?;
        wait_acls(east, "DENY", &Acls::new())
    });
}

fn wait_equal(fixture: &Fixture) -> Result<()> {
    wait_until("both clusters have the same orders", LIMIT, || {
        ensure!(read(&fixture.east, ORDERS)? == read(&fixture.west, ORDERS)?, "the records differ");
        Ok(())
    })
}
