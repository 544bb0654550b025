//! Repairs a mirror that a stray client has written to, and checks that forms and lists keep what they show.

use anyhow::{Result, ensure};
use serde_json::json;
use tests::kafka::client::{Batching, write_records};
use tests::support::scenario::Scenario;

use super::{Desk, LINK_PAGE};

#[test]
fn the_doctors_button_repairs_a_written_mirror_after_a_download() {
    Scenario::share("console-repair", |scenario| {
        let desk = Desk::start(scenario.directory())?;
        for (name, cluster) in [("east", &desk.east), ("west", &desk.west)] {
            desk.cli(&format!("cluster create {name} --bootstrap-server {}", cluster.bootstrap))?;
        }
        let limited =
            desk.east.cluster.with(|state| state.configure_topic("orders", "retention.ms", "604800000"));
        ensure!(limited.is_ok());
        desk.cli("link create east-west --source east --destination west --all --wait=2m")?;
        desk.sign_in(&desk.admin, "east-west")?;
        desk.return_to_a_filtered_list()?;
        desk.change_the_fields_of_a_form()?;
        desk.drain_and_undrain()?;

        write_records(&desk.west.bootstrap, "orders", 0, 2, Batching::Large)?;
        desk.wait_for_status("east-west", "orders", "FAILED")?;
        write_records(&desk.east.bootstrap, "orders", 0, 5, Batching::Large)?;
        desk.repair()?;
        let saved = std::fs::read_to_string(scenario.directory().join("east-west-only-on-west.jsonl"))?;
        ensure!(saved.lines().count() == 2, "{saved}");

        desk.go(LINK_PAGE, "orders")?;
        desk.browser.click("Delete link")?;
        desk.browser.tick("force")?;
        desk.browser.click("Review")?;
        desk.wait_for_dialog("A failover now loses")?;
        desk.check_the_policy()
    });
}

impl Desk {
    fn wait_for_dialog(&self, words: &str) -> Result<()> {
        tests::wait_until(words, tests::support::browser::LIMIT, || {
            let text = self.browser.run("return document.querySelector('dialog').innerText")?;
            ensure!(text.as_str().is_some_and(|text| text.contains(words)), "{text}");
            Ok(())
        })
    }

    fn return_to_a_filtered_list(&self) -> Result<()> {
        self.go(LINK_PAGE, "payments")?;
        self.browser.press("/ord")?;
        self.browser.click("orders")?;
        self.browser.wait_for("orders-0")?;
        self.browser.run("history.back()")?;
        self.wait_for_texts("tbody a", &["orders"])?;
        self.browser.reload()?;
        self.wait_for_texts("tbody a", &["orders"])
    }

    /// The reverse link's field takes the place of the skipped topics.
    fn change_the_fields_of_a_form(&self) -> Result<()> {
        self.browser.click("Promote link")?;
        self.browser.fill("skip", "payments")?;
        self.browser.tick("reverse")?;
        let shown = self
            .browser
            .run("return ['back', 'skip'].map(name => document.querySelector(`[name=${name}]`).value)")?;
        ensure!(shown == json!(["", "payments"]), "the form shows {shown}");
        self.browser.click("Cancel")
    }

    fn drain_and_undrain(&self) -> Result<()> {
        self.go("#/fleet", "node-1")?;
        for (label, duty) in [("Drain", "Drained"), ("Undrain", "Mirrors")] {
            self.browser.click(label)?;
            self.browser.wait_for("lockstep node")?;
            self.browser.click(label)?;
            self.wait_for_texts("td[data-label=Duty]", &[duty])?;
        }
        Ok(())
    }

    fn repair(&self) -> Result<()> {
        self.go(&format!("{LINK_PAGE}/doctor"), "Checked at")?;
        self.browser.click("Repair orders")?;
        self.review("partition 0 will lack all offsets below 102")?;
        self.ensure_locked("orders")?;
        self.browser.click("Download the records")?;
        self.browser.wait_for("It holds 2 records")?;
        self.browser.tick("saved")?;
        self.confirm("orders", "Repair")?;
        self.wait_for_status("east-west", "orders", "ACTIVE")
    }
}
