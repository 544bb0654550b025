//! Tests the web console in headless Chromium, against a node with API keys and two embedded clusters.

mod drawing;
mod links;
mod many_topics;
mod plans;
mod repair;
mod rescue;
mod round_trip;
mod skipped_history;
mod waves;

use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context, Result, ensure};
use broker::{Settings, Stop, TcpCluster, TopicConfigs, system_clock};
use serde_json::{Value, json};
use tests::kafka::client::{Batching, write_records};
use tests::kafka::groups::commit_offsets;
use tests::lockstep::node::{Node, find_binary};
use tests::support::browser::{Browser, LIMIT};
use tests::support::scenario::Scenario;
use tests::wait_until;

/// A consumer group's id can be any text.
const MARKUP_GROUP: &str = "<img id=planted src=x onerror=alert(1)>";
const LINK_PAGE: &str = "#/links/west/east-west";
/// The width and the height that a browser's bars leave to the page in a window of 1280 by 720 pixels.
const VIEWPORT: (u32, u32) = (1280, 600);
/// Returns the names of the dialog's controls that approve a change and that the user cannot see without scrolling.
const HIDDEN_APPROVALS: &str = "
    const isHidden = control => {
      const { left, right, top, bottom } = control.getBoundingClientRect();
      return [top + 2, bottom - 2].some(y => document.elementFromPoint((left + right) / 2, y) !== control);
    };
    const controls = document.querySelectorAll('dialog :is([name=confirmation], [name=discard], [name=saved], [type=submit])');
    return [...controls].filter(isHidden).map(control => control.name || control.textContent)";

struct Desk {
    browser: Browser,
    node: Node,
    east: TcpCluster,
    west: TcpCluster,
    /// The file with the admin's key.
    key_file: String,
    admin: String,
    viewer: String,
    _runtime: tokio::runtime::Runtime,
}

#[test]
fn an_operator_signs_in_links_two_clusters_fails_over_and_fails_back() {
    Scenario::share("console", |scenario| {
        let desk = Desk::start(scenario.directory())?;
        desk.sign_in("alice:wrong", "the API key is not valid")?;
        desk.sign_in(&desk.admin, "Register your first cluster")?;
        desk.create().context("create clusters, a link and mirrors")?;
        desk.use_the_keyboard().context("use the keyboard")?;
        desk.pause_and_resume_the_link().context("pause the link")?;
        desk.turn_on_the_acl_sync().context("sync ACLs")?;
        desk.promote().context("promote")?;
        desk.pause_and_fall_behind().context("pause")?;
        desk.visit_every_page().context("visit every page")?;
        desk.follow_the_doctor().context("follow the doctor")?;
        desk.fail_over().context("fail over")?;
        desk.failback_and_delete().context("fail back")?;
        desk.reverse().context("reverse")?;
        desk.delete_the_link_back().context("delete a link")?;
        desk.choose_a_relay().context("choose a relay")?;
        desk.browser.click("Sign out")?;
        desk.sign_in(&desk.viewer, "victor")?;
        desk.go(LINK_PAGE, "Throughput")?;
        let buttons = desk.browser.run("return document.querySelectorAll('[data-role]:enabled').length")?;
        ensure!(buttons == 0, "a viewer is offered {buttons} changes");
        desk.browser.click("Sign out")?;
        desk.sign_in(&desk.admin, "alice")?;
        desk.unregister().context("unregister a cluster")?;
        desk.check_the_policy()
    });
}

impl Desk {
    /// Opens the console's sign-in page. East has the topics `orders` and `payments`.
    fn start(directory: &Path) -> Result<Desk> {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let embedded = |name: &str| {
            let settings = |endpoints| Settings::new(name, endpoints, 1);
            runtime.block_on(TcpCluster::listen(Ipv4Addr::LOCALHOST.into(), &[0], settings, system_clock()))
        };
        let (east, west) = (embedded("id-east")?, embedded("id-west")?);
        for topic in ["orders", "payments"] {
            east.cluster.with(|state| state.create_topic(topic, 2, 1, TopicConfigs::default()));
            write_records(&east.bootstrap, topic, 0, 100, Batching::Large)?;
        }
        for cluster in [&east, &west] {
            cluster.cluster.with(|state| state.acls = Some(Default::default()));
        }
        let path = |name: &str| directory.join(name).display().to_string();
        let mut node = Node::prepare(find_binary()?, "node-1", directory)?;
        let create_key = |name, role| {
            let key = node.cli(&["api-key", "create", name, "--role", role, "--file", &path("keys")]);
            key.map(|key| key.trim().to_owned())
        };
        let (admin, viewer) = (create_key("alice", "admin")?, create_key("victor", "viewer")?);
        std::fs::write(path("alice.key"), &admin)?;
        node.start(&["--bootstrap", "--node-name", "node-1", "--api-keys-file", &path("keys")])?;
        let browser = Browser::start(directory)?;
        browser.resize(VIEWPORT.0, VIEWPORT.1)?;
        browser.open(&node.url())?;
        Ok(Desk { browser, node, east, west, key_file: path("alice.key"), admin, viewer, _runtime: runtime })
    }

    fn sign_in(&self, key: &str, expected: &str) -> Result<()> {
        self.browser.fill("key", key)?;
        self.browser.click("Sign in")?;
        self.browser.wait_for(expected).map(drop)
    }

    fn go(&self, page: &str, expected: &str) -> Result<()> {
        self.browser.open(&format!("{}/{page}", self.node.url()))?;
        self.browser.wait_for(expected).map(drop)
    }

    /// Runs a command line of words without spaces, with the admin's key.
    fn cli(&self, line: &str) -> Result<String> {
        let key = format!("file:{}", self.key_file);
        self.node.cli(&line.split(' ').chain(["--api-key", &key]).collect::<Vec<_>>())
    }

    fn status(&self, link: &str, topic: &str) -> Result<Value> {
        let mirror = self.cli(&format!("mirror describe {topic} --link {link} --output json"))?;
        Ok(serde_json::from_str::<Value>(&mirror)?["mirror_status"].take())
    }

    fn wait_for_status(&self, link: &str, topic: &str, status: &str) -> Result<()> {
        wait_until(&format!("'{topic}' is {status}"), LIMIT, || {
            ensure!(self.status(link, topic)? == status);
            Ok(())
        })
    }

    /// Waits for the dry run, and checks that the approval is in view and that the CLI accepts the dialog's command line.
    fn review(&self, expected: &str) -> Result<()> {
        self.browser.wait_for("Dry run passed")?;
        let text = self.browser.wait_for(expected)?;
        let hidden = self.browser.run(HIDDEN_APPROVALS)?;
        ensure!(hidden == json!([]), "the dialog hides {hidden}: {text}");
        let command = text.lines().find_map(|line| line.strip_prefix("lockstep ")).context("no command")?;
        self.cli(&format!("{} --dry-run", command.replace('\'', ""))).map(drop)
    }

    fn ensure_locked(&self, typed: &str) -> Result<()> {
        self.browser.fill("confirmation", typed)?;
        let is_locked = self.browser.run("return document.querySelector('dialog [type=submit]').disabled")?;
        ensure!(is_locked == true, "typing {typed:?} is enough to apply the change");
        Ok(())
    }

    fn confirm(&self, typed: &str, button: &str) -> Result<()> {
        self.ensure_locked("something else")?;
        self.browser.fill("confirmation", typed)?;
        self.browser.click(button)
    }

    fn create(&self) -> Result<()> {
        let browser = &self.browser;
        for (name, cluster) in [("east", &self.east), ("west", &self.west)] {
            browser.click("Register cluster")?;
            browser.fill("name", name)?;
            browser.fill("bootstrap", &cluster.bootstrap)?;
            browser.click("Review")?;
            self.review(&format!("id-{name}"))?;
            browser.click("Register")?;
        }
        browser.click("Create link")?;
        browser.select("source", "east")?;
        browser.select("destination", "west")?;
        browser.fill("name", MARKUP_GROUP)?;
        browser.click("Review")?;
        browser.wait_for("link_name:")?;
        browser.click("Back")?;
        browser.fill("name", "east-west")?;
        browser.fill("configs", "availability.check.ms=1000")?;
        browser.click("Review")?;
        self.review("--groups '*'")?;
        browser.click("Create")?;
        browser.wait_for("No mirror topics yet")?;
        self.go(&format!("{LINK_PAGE}/unmirrored"), "does not create mirrors automatically")?;
        for topic in ["orders", "payments"] {
            browser.click("Mirror a topic")?;
            browser.fill("topic", topic)?;
            browser.click("Review")?;
            self.review("100 records")?;
            ensure!(self.status("east-west", topic).is_err(), "the dry run has created the mirror");
            browser.click("Create mirror")?;
        }
        self.go("#/", "A failover now loses 0 records (0 s behind)")
    }

    fn promote(&self) -> Result<()> {
        self.go(&format!("{LINK_PAGE}/topics/payments"), "Partitions")?;
        self.browser.click("Promote")?;
        self.review("lockstep mirror promote payments")?;
        // The promotion cannot finish before the page has shown that it waits for this producer.
        let (is_shown, source) = (AtomicBool::new(false), &self.east.bootstrap);
        std::thread::scope(|threads| {
            let producer = threads.spawn(|| {
                while !is_shown.load(Ordering::Relaxed) {
                    write_records(source, "payments", 0, 1, Batching::Large)?;
                }
                anyhow::Ok(())
            });
            let shown = self.confirm("payments", "Promote").and_then(|()| self.browser.wait_for("Waits for"));
            is_shown.store(true, Ordering::Relaxed);
            shown.and(producer.join().expect("the producer does not panic"))
        })?;
        self.browser.wait_for("1 of 1 finished")?;
        ensure!(self.status("east-west", "payments")? == "STOPPED");
        self.browser.click("Close")
    }

    /// Leaves `orders` paused, and 25 records behind.
    fn pause_and_fall_behind(&self) -> Result<()> {
        // The sync cannot commit an offset beyond the mirror's end, so the group stays in the list.
        commit_offsets(&self.east.bootstrap, MARKUP_GROUP, "orders", &[(0, 120)])?;
        self.go(&format!("{LINK_PAGE}/groups"), MARKUP_GROUP)?;
        ensure!(self.browser.run("return document.getElementById('planted')")?.is_null());
        self.go(&format!("{LINK_PAGE}/topics/orders"), "Partitions")?;
        for (action, status) in [("Pause", "PAUSED"), ("Resume", "ACTIVE")] {
            self.browser.click(action)?;
            self.review(&format!("lockstep mirror {} orders", action.to_lowercase()))?;
            self.browser.click(action)?;
            self.wait_for_status("east-west", "orders", status)?;
        }
        self.cli("mirror pause orders --link east-west")?;
        self.browser.wait_for("Paused")?;
        write_records(&self.east.bootstrap, "orders", 0, 25, Batching::Large)?;
        self.go("#/", "A failover now loses 25 records")
    }

    fn visit_every_page(&self) -> Result<()> {
        let tab = |name: &str| format!("{LINK_PAGE}/{name}");
        let pages = [
            (LINK_PAGE.to_owned(), "less than an hour"),
            (tab("topics/orders"), "node-1"),
            (tab("acls"), "ACL filters"),
            (tab("tasks"), "Topic configs"),
            (tab("throttling"), "Not throttled"),
            (tab("events"), "alice"),
            (tab("doctor"), "Resume orders"),
            (tab("settings"), "availability.check.ms"),
            ("#/clusters".to_owned(), "id-west"),
            ("#/clusters/west".to_owned(), "Capabilities"),
            ("#/fleet".to_owned(), "No relays"),
            ("#/events".to_owned(), "bootstrap.servers"),
            // The error message repeats the name from the address.
            (format!("#/links/west/{MARKUP_GROUP}"), MARKUP_GROUP),
            ("#/".to_owned(), "east-west"),
        ];
        self.browser.resize(390, 800)?;
        for (page, expected) in pages {
            self.go(&page, expected)?;
            let excess = "return document.documentElement.scrollWidth - document.documentElement.clientWidth";
            ensure!(self.browser.run(excess)? == 0, "{page} is wider than a phone");
            ensure!(self.browser.run("return document.getElementById('planted')")?.is_null(), "{page}");
        }
        self.browser.resize(VIEWPORT.0, VIEWPORT.1)?;
        self.browser.reload()?;
        self.browser.wait_for("alice").map(drop)
    }

    /// The doctor's command is a button, which opens the dialog of that command.
    fn follow_the_doctor(&self) -> Result<()> {
        self.go(&format!("{LINK_PAGE}/doctor"), "Checked at")?;
        // The last two belong to the promoted topic.
        self.wait_for_texts(".findings button.step", &["Resume orders", "Fail back link", "Revert link"])?;
        self.wait_for_texts(".notice .step:disabled", &["Resume link"])?;
        self.browser.click("Resume orders")?;
        self.review("lockstep mirror resume orders --link east-west")?;
        self.browser.click("Cancel")
    }

    fn fail_over(&self) -> Result<()> {
        self.east.cluster.stop_broker(1, Stop::Clean);
        self.go(
            "#/",
            "A failover now loses an unknown number of records\nThe last known lag was 25 offsets",
        )?;
        self.browser.click("Fail over link")?;
        self.review("The last known lag was 25 offsets")?;
        self.confirm("east-west", "Fail over")?;
        self.browser.wait_for("Done")?;
        ensure!(self.status("east-west", "orders")? == "STOPPED");
        self.browser.wait_for("Fail back link")?;
        self.go("#/", "Mirroring has ended with a failover to 'west'")?;
        self.browser.wait_for("Unprotected")?;
        let written = write_records(&self.west.bootstrap, "orders", 0, 1, Batching::Large)?;
        ensure!(written.start >= 100, "the topic continues at offset {}", written.start);
        Ok(())
    }

    fn failback_and_delete(&self) -> Result<()> {
        self.east.cluster.start_broker(1);
        self.cli("link create west-east --source west --destination east")?;
        self.go(&format!("{LINK_PAGE}/topics/orders"), "Partitions")?;
        self.browser.click("Fail back")?;
        self.browser.select("method", "truncate-and-restore")?;
        self.browser.click("Review")?;
        self.review("25 records that only east has")?;
        self.ensure_locked("orders")?;
        self.browser.tick("discard")?;
        self.confirm("orders", "Delete and restore")?;
        self.browser.wait_for("1 of 1 finished")?;
        self.browser.click("Close")?;
        self.go("#/links/east/west-east/topics/orders", "Partitions")?;
        self.browser.click("Delete")?;
        self.browser.click("Review")?;
        self.review("lockstep mirror delete orders")?;
        self.confirm("orders", "Delete mirror")?;
        self.browser.wait_for("No mirror topics yet")?;
        ensure!(self.status("west-east", "orders").is_err(), "the mirror still exists");
        Ok(())
    }

    /// Checks that the console has caused no error or violation, and that a violation would have been seen.
    fn check_the_policy(&self) -> Result<()> {
        let mut log = self.browser.take_log()?;
        // The browser also logs each response with an error status.
        log.retain(|entry| entry["source"] != "network");
        ensure!(log.is_empty(), "the browser has logged {log:#?}");
        ensure!(self.browser.run("document.body.innerHTML = '<p>'").is_err(), "a string became markup");
        self.browser.run("document.body.setAttribute('style', 'color: red')")?;
        wait_until("the browser logs a violation", LIMIT, || {
            let log = Value::from(self.browser.take_log()?).to_string();
            ensure!(log.contains("Content Security Policy"), "{log}");
            Ok(())
        })
    }
}
