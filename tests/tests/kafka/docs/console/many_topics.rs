//! Pages through a link with more topics than one request takes, and fails all of them over.

use anyhow::{Context, Result, ensure};
use broker::TopicConfigs;
use tests::lockstep::link_fixture::LINK;
use tests::lockstep::node::Node;
use tests::support::browser::Browser;
use tests::support::scenario::Scenario;
use tests::wait_until;

use super::LINK_PAGE;
use crate::operations::embedded::{Clusters, LIMIT};

const TOPICS: usize = 520;
const AUTO_CREATE: &str = r#"auto.create.mirror.topics.enable=true
auto.create.mirror.topics.filters={"topicFilters":[{"name":"*","patternType":"LITERAL","filterType":"INCLUDE"}]}
"#;

#[test]
fn all_topics_of_a_large_link_fail_over_together() {
    Scenario::share("console-many-topics", |scenario| {
        let node = Node::bootstrap("node-1", scenario.directory())?;
        let clusters = Clusters::link(&node)?;
        for number in 0..TOPICS {
            let name = format!("topic-{number:03}");
            clusters.east.cluster.with(|state| state.create_topic(&name, 1, 1, TopicConfigs::default()));
        }
        let file = scenario.directory().join("link.properties");
        std::fs::write(&file, AUTO_CREATE)?;
        node.cli(&["link", "update", LINK, "--config", &file.display().to_string()])?;
        wait_until("all topics are mirrored", LIMIT, || ensure_all(&node, "ACTIVE"))?;

        let browser = Browser::start(scenario.directory())?;
        browser.open(&format!("{}/{LINK_PAGE}", node.url()))?;
        browser.wait_for("1–50 of 520")?;
        browser.click("Next")?;
        browser.wait_for("51–100 of 520")?;
        // The risks above the table can name topics too.
        let page =
            browser.run("return document.querySelector('table[aria-label=topics]').innerText")?.to_string();
        ensure!(page.matches("topic-").count() == 50 && page.contains("topic-099"), "{page}");

        browser.click("Fail over link")?;
        let plan = browser.wait_for("topic-007 and 512 more")?;
        ensure!(plan.contains("520 topics: ") && !plan.contains("topic-519"), "{plan}");
        browser.click("Cancel")?;

        browser.tick("Select all matching rows")?;
        browser.click("Fail over")?;
        browser.wait_for("Dry run passed")?;
        browser.wait_for("lockstep mirror failover --pattern '.*' --link east-west")?;
        ensure_all(&node, "ACTIVE").context("after the dry run")?;
        browser.fill("confirmation", LINK)?;
        browser.click("Fail over")?;
        let outcome = browser.wait_for("520 of 520 finished")?;
        ensure!(!outcome.contains("Refused"), "{outcome}");
        ensure_all(&node, "STOPPED")?;
        find_old_events(&browser, &node).context("find old events")
    });
}

/// Only the events of the two registrations name this config, and the topics' events have displaced them.
fn find_old_events(browser: &Browser, node: &Node) -> Result<()> {
    const CONFIG: &str = "bootstrap.servers";
    browser.open(&format!("{}/#/events", node.url()))?;
    let newest = browser.wait_for("The newest 500 events")?;
    ensure!(!newest.contains(CONFIG), "{newest}");
    browser.select("kind", "CLUSTER_CREATED")?;
    browser.wait_for(CONFIG)?;
    browser.reload()?;
    browser.wait_for(CONFIG)?;
    browser.select("kind", "")?;
    browser.wait_for("The newest 500 events")?;
    browser.open(&format!("{}/#/events?events.filter=cluster+created", node.url()))?;
    browser.wait_for(CONFIG).map(drop)
}

fn ensure_all(node: &Node, status: &str) -> Result<()> {
    let summary = node.get_json(&format!("/lockstep/v1/clusters/west/links/{LINK}/topics"))?;
    let topics = summary["topics"].as_array().context("topics")?;
    let count = topics.iter().filter(|topic| topic["mirror_status"] == status).count();
    ensure!(count == TOPICS, "{count} topics are {status}");
    Ok(())
}
