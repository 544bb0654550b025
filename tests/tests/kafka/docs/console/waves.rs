//! Selects and promotes one wave.

use anyhow::ensure;
use tests::support::scenario::Scenario;

use super::{Desk, LINK_PAGE};

/// A wave fails only in a race or after a refusal, so the test rewrites the finished wave's state in the responses.
const REPORT_A_FAILURE: &str = r#"
    const real = fetch;
    window.fetch = async (...request) => {
      const response = await real(...request);
      return new Response((await response.text()).replaceAll('"state":"DONE"', '"state":"FAILED"'), response);
    };"#;

#[test]
fn an_operator_promotes_a_wave() {
    Scenario::share("console-wave", |scenario| {
        let desk = Desk::start(scenario.directory())?;
        for (name, cluster) in [("east", &desk.east), ("west", &desk.west)] {
            desk.cli(&format!("cluster create {name} --bootstrap-server {}", cluster.bootstrap))?;
        }
        desk.cli("link create east-west --source east --destination west --all --wait=2m")?;
        desk.sign_in(&desk.admin, "east-west")?;
        desk.go(LINK_PAGE, "Throughput")?;
        let browser = &desk.browser;
        browser.click("Promote link")?;
        browser.fill("wave", "ord*, pyaments")?;
        browser.click("Review")?;
        browser.wait_for("'pyaments' matches no source topic")?;
        browser.click("Back")?;
        browser.fill("wave", "ord*")?;
        browser.tick("blockWrites")?;
        browser.click("Review")?;
        desk.review("lockstep link promote east-west --cluster west --topics 'ord*' --block-writes")?;
        browser.wait_for("Still mirrored from east to west")?;
        desk.confirm("east-west", "Promote wave")?;
        browser.wait_for("The link goes on for its other topics")?;
        for (topic, expected) in [("orders", "STOPPED"), ("payments", "ACTIVE")] {
            let status = desk.status("east-west", topic)?;
            ensure!(status == expected, "'{topic}' is {status}");
        }
        browser.wait_for("The promotion of 1 topic ended")?;
        desk.go("#/", "None needs attention")?;
        browser.run(REPORT_A_FAILURE)?;
        browser.click("Repeat the promotion")?;
        browser.click("Review")?;
        desk.review("lockstep link promote east-west --cluster west --topics orders")?;
        desk.check_the_policy()
    });
}
