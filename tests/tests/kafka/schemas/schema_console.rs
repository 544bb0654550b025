//! Shows a schema conflict in a browser.

use tests::support::browser::Browser;
use tests::support::scenario::Scenario;

use super::fixture::Fixture;

#[test]
fn the_console_lists_a_conflict_with_its_subject_as_text() {
    Scenario::share("schema-console", |scenario| {
        let fixture = Fixture::mirroring(scenario, &["orders"])?;
        fixture.run("link failover east-west --yes --wait")?;
        fixture.link().wait_state("RELEASED")?;
        fixture.east.register("<b>late", "late")?;
        let browser = Browser::start(scenario.directory())?;
        browser.open(&format!("{}/#/links/west/east-west/schemas", fixture.node.url()))?;
        ["Versions with their ids", "New ids are above", "Difference", "<b>late"]
            .into_iter()
            .try_for_each(|text| browser.wait_for(text).map(drop))
    });
}
