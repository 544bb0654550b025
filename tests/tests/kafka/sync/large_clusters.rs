//! Tests a destination with 100,000 ACLs and a controller mutation quota.

use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context, Result, ensure};
use tests::kafka::client::{Batching, write_records, write_transaction};
use tests::kafka::{acls, admin};
use tests::load::create_topic;
use tests::lockstep::link_fixture::{LINK, LinkFixture, WEST};
use tests::poll_until;
use tests::support::scenario::Scenario;

const VERSION: &str = "4.4.0";
const PROPERTIES: [(&str, &str); 2] = [
    ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
    ("super.users", "User:ANONYMOUS"),
];
const LIMIT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(500);

const EVERY_ACL: &str = r#"acl.filters={"aclFilters":[{"resourceFilter":{},"accessFilter":{}}]}"#;
const ACLS_OF_ORDERS: &str = r#"acl.filters={"aclFilters":[{"resourceFilter":{"resourceType":"topic","patternType":"match","name":"orders"},"accessFilter":{}}]}"#;

#[test]
fn mirrors_work_on_large_and_limited_clusters() {
    Scenario::share("large-clusters", |scenario| {
        let mut link = start(scenario, scenario.directory())?;
        let results = [many_acls(&link), mutation_quota(&mut link)];
        let failures: Vec<_> =
            results.into_iter().filter_map(Result::err).map(|e| format!("{e:#}")).collect();
        ensure!(failures.is_empty(), "{}", failures.join("\n\n"));
        link.node.sigterm()
    });
}

fn start(scenario: &Scenario, parent: &Path) -> Result<LinkFixture> {
    let mut link = LinkFixture::start(scenario, VERSION, parent, &PROPERTIES)?;
    for topic in ["orders", "payments"] {
        create_topic(&link.east.bootstrap(), topic, 1, &[])?;
        write_records(&link.east.bootstrap(), topic, 0, 10, Batching::Large)?;
        link.mirror(&[topic])?;
        link.settle(topic, LIMIT)?;
    }
    Ok(link)
}

fn set(link: &LinkFixture, configs: &[&str]) -> Result<()> {
    configs
        .iter()
        .try_for_each(|config| link.node.cli(&["link", "update", LINK, "--config", config]).map(drop))
}

fn wait_output(link: &LinkFixture, command: &[&str], text: &str) -> Result<()> {
    let shown = poll_until(LIMIT, POLL, || link.node.cli(command).ok().filter(|shown| shown.contains(text)));
    println!("{}", shown.with_context(|| format!("no '{text}' in {:?}", link.node.cli(command)))?);
    Ok(())
}

fn many_acls(link: &LinkFixture) -> Result<()> {
    let (east, west) = (link.east.bootstrap(), link.west.bootstrap());
    let other = |n| {
        format!(
            "ALLOW User:CN=service-{n:06},OU=platform-engineering,O=Example,C=US READ TOPIC LITERAL other-topic-{n:06} *"
        )
    };
    for chunk in (0..100_000).map(other).collect::<Vec<_>>().chunks(5_000) {
        acls::create(&west, &chunk.iter().map(String::as_str).collect::<Vec<_>>())?;
    }
    let wait_for = |acl: &str| {
        let found = poll_until(LIMIT, POLL, || acls::acls(&west).ok()?.contains(acl).then_some(()));
        found.with_context(|| format!("no {acl}: {:?}", link.node.cli(&["link", "task", "list", LINK])))
    };
    let (read, prefixed) =
        ("ALLOW User:a READ TOPIC LITERAL orders *", "ALLOW User:b READ TOPIC PREFIXED ord *");
    acls::create(&east, &[read, "ALLOW User:a WRITE TOPIC LITERAL * *"])?;
    set(link, &[EVERY_ACL, "acl.sync.enable=true"])?;
    wait_for(read).context("the whole list fits into the default limit")?;

    link.node.cli(&["cluster", "update", WEST, "--config", "list.response.max.bytes=1000000"])?;
    let refusal = "the limit is 1000000; raise list.response.max.bytes";
    wait_output(link, &["link", "task", "list", LINK], refusal)?;
    acls::create(&east, &[prefixed])?;
    set(link, &[ACLS_OF_ORDERS])?;
    wait_for(prefixed).context("the brokers apply a narrow filter")?;

    set(link, &[EVERY_ACL])?;
    link.node.cli(&["mirror", "failover", "orders", "--link", LINK, "--yes", "--wait"])?;
    wait_for("ALLOW User:a WRITE TOPIC LITERAL orders *").context("a stop reads only its topic's ACLs")?;
    set(link, &["acl.sync.enable=false"])
}

/// The quota allows a burst of 5 partitions, so the first topic uses it up for longer than the test runs.
fn mutation_quota(link: &mut LinkFixture) -> Result<()> {
    let east = link.east.bootstrap();
    admin::set_quota(&link.west.bootstrap(), "lockstep", "controller_mutation_rate", 0.5)?;
    create_topic(&east, "wide", 130, &[])?;
    create_topic(&east, "next", 1, &[])?;
    link.mirror(&["wide"])?;
    link.settle("wide", LIMIT)?;
    link.mirror(&["next"])?;
    wait_output(link, &["mirror", "describe", "next", "--link", LINK], "controller_mutation_rate")?;
    // The gap that a transaction leaves is filled with a marker, which must not wait for the quota.
    write_transaction(&east, "payments", 0, &[b"paid"], UNIX_EPOCH.elapsed()?.as_millis() as i64)?;
    write_records(&east, "payments", 0, 10, Batching::Large)?;
    link.settle("payments", LIMIT)
}
