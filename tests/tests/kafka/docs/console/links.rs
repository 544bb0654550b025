//! The steps that change a link or a cluster, and the use of the keyboard.

use anyhow::{Result, ensure};
use broker::Acl;

use super::{Desk, LINK_PAGE, MARKUP_GROUP};

const ACL_SYNC: &str =
    "acl.sync.enable=true\nacl.filters={\"aclFilters\":[{\"resourceFilter\":{},\"accessFilter\":{}}]}";
const BACK_PAGE: &str = "#/links/east/west-east";
/// WebDriver's code for the key.
const ESCAPE: char = '\u{e00c}';

impl Desk {
    pub(super) fn pause_and_resume_the_link(&self) -> Result<()> {
        self.go(LINK_PAGE, "Throughput")?;
        for (action, status) in [("Pause", "LINK_PAUSED"), ("Resume", "ACTIVE")] {
            self.browser.click(&format!("{action} link"))?;
            self.review(&format!("lockstep link {} east-west", action.to_lowercase()))?;
            ensure!(self.status("east-west", "orders")? != status, "a dry run has changed the link");
            self.browser.click(action)?;
            self.wait_for_status("east-west", "orders", status)?;
        }
        // An exported `false` would make `apply` end a later pause.
        ensure!(!self.cli("export")?.contains("cluster.link.paused"), "the resumed link keeps the key");
        Ok(())
    }

    pub(super) fn use_the_keyboard(&self) -> Result<()> {
        self.go(LINK_PAGE, "payments")?;
        self.browser.press("/ord")?;
        let rows =
            self.browser.run("return [...document.querySelectorAll('tbody a')].map(a => a.innerText)")?;
        ensure!(rows == serde_json::json!(["orders"]), "the filter leaves {rows}");
        self.browser.click("Delete link")?;
        self.browser.wait_for("First fail over")?;
        self.browser.press(&ESCAPE.to_string())?;
        self.browser.wait_for("Throughput")?;
        let focused = self.browser.run("return document.activeElement.innerText")?;
        ensure!(focused == "Delete link", "the focus has moved to {focused}");
        Ok(())
    }

    /// The sync withholds a WRITE on a mirror topic, and names its principal in a remark.
    pub(super) fn turn_on_the_acl_sync(&self) -> Result<()> {
        let write = Acl {
            resource_type: 2,
            pattern_type: 3,
            resource_name: "orders".into(),
            principal: format!("User:{MARKUP_GROUP}"),
            host: "*".into(),
            operation: 4,
            permission: 3,
        };
        self.east.cluster.with(|state| state.acls = Some([write].into()));
        self.go(&format!("{LINK_PAGE}/acls"), "ACL sync is off")?;
        self.browser.click("Settings")?;
        self.browser.click("Change settings")?;
        self.browser.fill("configs", "acl.sync.ms=7000\nsasl.password=hunter2")?;
        self.browser.click("Review")?;
        let text = self.browser.wait_for("--config acl.sync.ms=7000")?;
        ensure!(text.contains("--config client.properties") && !text.contains("hunter2"), "{text}");
        self.browser.click("Back")?;
        self.browser.fill("configs", ACL_SYNC)?;
        self.browser.click("Review")?;
        self.review("lockstep link update east-west")?;
        self.browser.click("Apply")?;
        self.browser.click("ACLs")?;
        self.browser.wait_for(MARKUP_GROUP)?;
        ensure!(self.browser.run("return document.getElementById('planted')")?.is_null());
        Ok(())
    }

    /// The promotion of `payments` has lost nothing, so its direction can be reversed.
    pub(super) fn reverse(&self) -> Result<()> {
        self.go(LINK_PAGE, "payments")?;
        self.browser.tick("Select payments")?;
        self.browser.click("Fail back")?;
        self.browser.click("Review")?;
        self.review("lockstep mirror reverse-and-start payments")?;
        self.confirm("payments", "Reverse")?;
        self.browser.wait_for("1 of 1 finished")?;
        self.browser.click("Close")?;
        self.wait_for_status("west-east", "payments", "ACTIVE")?;
        self.go(&format!("{BACK_PAGE}/topics/payments"), "Partitions")?;
        self.browser.click("Reverse")?;
        self.browser.click("Review")?;
        self.review("Clients then write to east")?;
        self.browser.press(&ESCAPE.to_string())
    }

    pub(super) fn delete_the_link_back(&self) -> Result<()> {
        self.go(BACK_PAGE, "payments")?;
        self.browser.click("Delete link")?;
        self.browser.click("Review")?;
        self.browser.wait_for("The dry run failed")?;
        self.browser.click("Back")?;
        self.browser.tick("force")?;
        self.browser.click("Review")?;
        self.review("--failover-mirrors")?;
        self.confirm("west-east", "Delete link")?;
        // The console goes to the overview when the request ends. That must precede the next step's navigation.
        self.browser.wait_for("Worst first")?;
        ensure!(!self.cli("link list")?.contains("west-east"), "the link still exists");
        Ok(())
    }

    pub(super) fn choose_a_relay(&self) -> Result<()> {
        self.cli("relay create site")?;
        self.go("#/fleet", "Disconnected")?;
        self.go("#/clusters", "id-west")?;
        self.browser.click("Register cluster")?;
        self.browser.fill("name", "hidden")?;
        self.browser.fill("bootstrap", &self.east.bootstrap)?;
        self.browser.select("relay", "site")?;
        self.browser.click("Review")?;
        // The address is reachable directly, so the refusal shows that the relay was chosen.
        let text = self.browser.wait_for("The dry run failed")?;
        ensure!(text.contains("--relay site") && text.contains("relay 'site'"), "{text}");
        self.browser.press(&ESCAPE.to_string())
    }

    pub(super) fn unregister(&self) -> Result<()> {
        self.go("#/clusters/east", "Capabilities")?;
        self.browser.click("Unregister")?;
        self.browser.wait_for("The dry run failed")?;
        self.browser.click("Cancel")?;
        self.cli("link delete east-west --yes")?;
        self.browser.click("Unregister")?;
        self.review("lockstep cluster delete east")?;
        self.confirm("east", "Unregister")?;
        self.browser.wait_for("id-west")?;
        ensure!(!self.cli("cluster list")?.contains("id-east"), "the cluster is still registered");
        Ok(())
    }
}
