//! Tests which context a link copies, and what it reports about the others.

use anyhow::{Result, ensure};
use tests::lockstep::link_fixture::{LINK, WEST};
use tests::support::scenario::Scenario;

use super::fixture::{Fixture, SYNC_ON};
use crate::operations::embedded::mirror;

const WITHOUT_TEAM: &str = concat!(
    r#"{"subjectFilters":[{"name":"*","patternType":"LITERAL","filterType":"INCLUDE"},"#,
    r#"{"name":":.team:","patternType":"PREFIXED","filterType":"EXCLUDE"}]}"#
);

fn promote(fixture: &Fixture, is_complete: bool) -> Result<()> {
    fixture.run("link promote east-west --yes --wait")?;
    let result = &fixture.node.mirror_json(WEST, LINK, "orders")?["stop_result"];
    ensure!(result["complete"] == is_complete, "{result:#}");
    Ok(())
}

#[test]
fn the_address_selects_the_context() {
    Scenario::share("schema-address-context", |scenario| {
        let fixture = Fixture::start(scenario)?;
        let Fixture { east, west, .. } = &fixture;
        east.register("users-value", "email")?;
        west.register("own-value", "own")?;
        let id = east.register(":.team:orders-value", "iban")?;
        // An address with a password is stored encrypted.
        let with_password = east.flag().replace("://", "://user:password@");
        fixture.run(&format!("cluster update east {with_password}/contexts/.team"))?;
        fixture.run(&format!("cluster update west {}/contexts/.team", west.flag()))?;
        fixture.turn_on()?;
        fixture.clusters.create_topic("orders", 1, &[])?;
        mirror(&fixture.node, "orders", &[])?;
        let report = fixture.link().wait("a pass has ended", |schemas| schemas["subjects"].is_u64())?;
        ensure!(report["subjects"] == 1, "{report:#}");
        west.check_fenced(":.team:")?;
        west.register("own-value", "writable")?;

        promote(&fixture, true)?;
        ensure!(west.get(&format!("/contexts/.team/schemas/ids/{id}"))?.to_string().contains("iban"));
        fixture.link().wait_state("RELEASED")?;
        ensure!(west.register(":.team:orders-value", "local")? > id + 1);
        Ok(())
    });
}

#[test]
fn an_omitted_context_is_a_risk_unless_a_person_left_it_out() {
    Scenario::share("schema-omitted-context", |scenario| {
        let fixture = Fixture::mirroring(scenario, &["orders"])?;
        let link = fixture.link();
        fixture.east.register(":.team:orders-value", "iban")?;
        link.wait("the context is named", |schemas| schemas["remarks"].to_string().contains(".team"))?;
        let protection = link.protection()?;
        ensure!(
            protection["level"] == "PARTIAL" && protection["risks"].to_string().contains(".team"),
            "{protection:#}"
        );

        for (key, value) in
            [("schema.sync.source.context", "."), ("schema.sync.subject.filters", WITHOUT_TEAM)]
        {
            fixture.run(&format!("link update east-west --config={key}={value}"))?;
            link.wait_risk("SCHEMAS_NOT_SYNCED", false)?;
            fixture.run(&format!("link update east-west --delete-config={key}"))?;
            link.wait_risk("SCHEMAS_NOT_SYNCED", true)?;
        }
        let contexts = "--config=schema.sync.source.context=team --config=schema.sync.context=team";
        fixture.run(&format!("link create team --source east --destination west {SYNC_ON} {contexts}"))?;
        link.wait_risk("SCHEMAS_NOT_SYNCED", false)?;

        fixture.east.register(":.late:orders-value", "iban")?;
        promote(&fixture, false)
    });
}
