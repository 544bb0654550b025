//! Rescues a topic that was deleted and created again, after saving the records of the new topic.

use anyhow::{Result, ensure};
use broker::TopicConfigs;
use tests::kafka::client::{Batching, write_records};
use tests::support::scenario::Scenario;

use super::{Desk, LINK_PAGE};

#[test]
fn a_recreated_topic_comes_back_after_a_download_of_its_newer_records() {
    Scenario::share("console-rescue", |scenario| {
        let desk = Desk::start(scenario.directory())?;
        for (name, cluster) in [("east", &desk.east), ("west", &desk.west)] {
            desk.cli(&format!("cluster create {name} --bootstrap-server {}", cluster.bootstrap))?;
        }
        desk.cli("link create east-west --source east --destination west --all --wait=2m")?;
        desk.east.cluster.with(|state| {
            drop(state.delete_topic("orders"));
            state.create_topic("orders", 2, 1, TopicConfigs::default())
        });
        write_records(&desk.east.bootstrap, "orders", 0, 7, Batching::Large)?;
        desk.sign_in(&desk.admin, "east-west")?;
        desk.go(LINK_PAGE, "deleted and created again")?;
        desk.rescue()?;
        let end = desk.east.cluster.with(|state| state.partition("orders", 0).map(|found| found.log.end()));
        ensure!(end == Some(100), "east ends at {end:?}");
        let saved = std::fs::read_to_string(scenario.directory().join("east-west-only-on-east.jsonl"))?;
        ensure!(saved.lines().count() == 7, "{saved}");
        desk.check_the_policy()
    });
}

impl Desk {
    fn rescue(&self) -> Result<()> {
        let browser = &self.browser;
        browser.click("Rescue")?;
        browser.fill("topics", "orders")?;
        browser.click("Review")?;
        self.review("It regains 100 offsets")?;
        self.ensure_locked("east-west")?;
        browser.click("Download the records")?;
        browser.wait_for("It holds 7 records")?;
        browser.tick("saved")?;
        self.confirm("east-west", "Rescue")?;
        browser.wait_for("Done")?;
        self.wait_for_status("east-west", "orders", "ACTIVE")
    }
}
