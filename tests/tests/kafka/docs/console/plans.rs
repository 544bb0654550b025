//! Checks that a dialog shows what stands in the way of a change, and what the change loses.

use anyhow::{Result, ensure};
use broker::Stop;
use tests::kafka::client::{Batching, write_records};
use tests::support::scenario::Scenario;

use super::{Desk, LINK_PAGE};

const SHOWS_THE_LOSS: &str = "
    const bottom = selector => document.querySelector(selector).getBoundingClientRect().bottom;
    return bottom('dialog .loss') <= bottom('dialog .body')";

#[test]
fn a_dry_run_names_a_mistyped_topic_the_loss_and_an_unreachable_destination() {
    Scenario::share("console-plans", |scenario| {
        let desk = Desk::start(scenario.directory())?;
        for (name, cluster) in [("east", &desk.east), ("west", &desk.west)] {
            desk.cli(&format!("cluster create {name} --bootstrap-server {}", cluster.bootstrap))?;
        }
        desk.sign_in(&desk.admin, "Link two clusters")?;
        desk.mistype_a_topic()?;

        let browser = &desk.browser;
        desk.cli("mirror pause orders --link east-west")?;
        desk.go(LINK_PAGE, "Paused")?;
        write_records(&desk.east.bootstrap, "orders", 0, 1_200, Batching::Large)?;
        browser.resize(375, 600)?;
        browser.click("Fail over link")?;
        browser.wait_for("Dry run passed with warnings")?;
        browser.wait_for("A failover now loses 1,200 records")?;
        ensure!(browser.run(SHOWS_THE_LOSS)? == true, "a phone hides the loss");

        desk.west.cluster.stop_broker(1, Stop::Clean);
        let text = browser.wait_for("cannot use the destination west")?;
        ensure!(text.contains("The dry run found obstacles") && !text.contains("Dry run passed"), "{text}");
        desk.check_the_policy()
    });
}

#[test]
fn the_deletion_of_a_topic_first_offers_the_records_that_only_it_has() {
    Scenario::share("console-deletion", |scenario| {
        let desk = Desk::start(scenario.directory())?;
        for (name, cluster) in [("east", &desk.east), ("west", &desk.west)] {
            desk.cli(&format!("cluster create {name} --bootstrap-server {}", cluster.bootstrap))?;
        }
        desk.cli("link create east-west --source east --destination west --all --wait=2m")?;
        desk.sign_in(&desk.admin, "east-west")?;
        let browser = &desk.browser;

        desk.east.cluster.with(|state| drop(state.delete_topic("payments")));
        desk.go(&format!("{LINK_PAGE}/topics/payments"), "Deleted at the source")?;
        desk.wait_for_texts(".page-header .badge", &["Deleted at the source"])?;
        browser.click("Delete payments")?;
        browser.click("Review")?;
        browser.wait_for("100 records that only west has")?;
        browser.click("Back")?;
        browser.click("Cancel")?;

        write_records(&desk.west.bootstrap, "orders", 0, 2, Batching::Large)?;
        desk.wait_for_status("east-west", "orders", "FAILED")?;
        desk.go(&format!("{LINK_PAGE}/topics/orders"), "FOREIGN_WRITE")?;
        browser.click("Delete")?;
        browser.tick("deletesTopic")?;
        browser.click("Review")?;
        browser.wait_for("2 records that only west has")?;
        desk.ensure_locked("orders")?;
        browser.click("Download the records")?;
        browser.wait_for("It holds 2 records")?;
        browser.tick("saved")?;
        desk.confirm("orders", "Delete mirror and topic")?;
        browser.wait_for("Throughput")?;
        desk.check_the_policy()
    });
}

impl Desk {
    /// Creates the link with a mirror of `orders`.
    fn mistype_a_topic(&self) -> Result<()> {
        let browser = &self.browser;
        browser.click("Create link")?;
        browser.select("source", "east")?;
        browser.select("destination", "west")?;
        browser.fill("name", "east-west ")?;
        browser.fill("topics", "ord*, pyaments")?;
        browser.click("Review")?;
        self.review("The source has no topic that matches 'pyaments'")?;
        let text = browser.wait_for("Dry run passed with warnings")?;
        ensure!(!text.contains("matches 'ord*'"), "{text}");
        browser.click("Create")?;
        browser.wait_for("Throughput")?;
        self.wait_for_status("east-west", "orders", "ACTIVE")
    }
}
