//! Tests `lockstep doctor`. Lockstep starts with only the ACLs of `--print-acls`. Each case then takes one thing away,
//! runs the printed fix, and sees the finding go.

pub(crate) mod fixture;
mod way_back;

use std::fs;

use anyhow::{Context, Result, ensure};
use tests::kafka::client::{Batching, add_partitions, write_records};
use tests::kafka::secured::PLAIN_USER;
use tests::kafka::{acls, groups};
use tests::load::transactions::{TransactionalProducer, wait_ended};
use tests::load::{PROFILES, create_topic};
use tests::lockstep::link_fixture::{LINK, sides};
use tests::support::scenario::Scenario;
use tests::verify::compare;
use tests::verify::wire::Marker;

use fixture::{By, Fixture};

const ORDERS: &str = "orders";
/// The name needs quoting in a shell, and escaping in a terminal.
const GROUP: &str = "app-it's$HOME\u{1b}[0m";
const WHOLE_LINK: &[&str] = &["--link", LINK];
const WAY_BACK: &str = "# THE WAY BACK";
const SETTINGS: [&str; 6] = [
    "consumer.offset.sync.enable=true",
    r#"consumer.offset.group.filters={"groupFilters":[{"name":"app-","patternType":"PREFIXED","filterType":"INCLUDE"}]}"#,
    "acl.sync.enable=true",
    r#"acl.filters={"aclFilters":[{"resourceFilter":{"resourceType":"any","patternType":"any"},"accessFilter":{"principal":"User:reader","operation":"any","permissionType":"any"}}]}"#,
    "acl.sync.ms=1000",
    "topic.config.sync.ms=1000",
];

#[test]
fn each_printed_fix_cures_its_finding() {
    Scenario::share("doctor", |scenario| {
        let mut fixture = Fixture::start(scenario.directory())?;
        printed_acls_suffice(&fixture, scenario)?;
        let cases = [
            missing_permissions,
            other_writers,
            groups_and_filters,
            topics_without_a_mirror,
            paused_mirror,
            wrong_password,
        ];
        let mut results = Vec::from(cases.map(|case| case(&fixture).and_then(|()| fixture.wait_all_ok())));
        results.extend([silent_node(&mut fixture), failover_without_the_source(&mut fixture)]);
        let failures: Vec<_> =
            results.into_iter().filter_map(Result::err).map(|error| format!("{error:#}")).collect();
        ensure!(failures.is_empty(), "{}", failures.join("\n\n"));
        Ok(())
    });
}

/// Returns the commands in a part of the printed script, whose first line is a comment.
fn commands(script: &str) -> impl Iterator<Item = &str> {
    script.lines().skip(1).filter(|line| !line.starts_with('#'))
}

/// The topic has gaps, so it needs markers too.
fn printed_acls_suffice(fixture: &Fixture, scenario: &Scenario) -> Result<()> {
    let east = fixture.east.cluster.bootstrap();
    create_topic(&east, ORDERS, 1, &[])?;
    let mut producer = TransactionalProducer::new(&east, ORDERS, "writer", PROFILES[1])?;
    producer.begin()?;
    producer.write(0, &mut scenario.rng())?;
    producer.end(Marker::Commit)?;
    wait_ended(&east, ORDERS)?;
    write_records(&east, ORDERS, 0, 100, Batching::Large)?;
    groups::commit_offsets(&east, GROUP, ORDERS, &[(0, 10)])?;
    acls::create(&east, &["ALLOW User:reader READ TOPIC LITERAL orders *"])?;
    for setting in SETTINGS {
        fixture.cli(&["link", "update", LINK, "--config", setting])?;
    }
    let (trial, topic) = (["--cluster", "west", "--trial"], ["--link", LINK, ORDERS]);
    fixture.finding(&trial, "on topic pattern '__lockstep-trial-*'")?;
    fixture.finding(&topic, "denied access")?;
    let script = fixture.cli(&["doctor", "--link", LINK, ORDERS, "--print-acls"])?;
    eprintln!("{script}");
    let (there, _) = script.split_once(WAY_BACK).context("the script has no way back")?;
    for command in commands(there) {
        fixture.run(command, if command.contains("west-admin") { By::KafkaAcls } else { By::Requests })?;
    }
    fixture.cure(&topic, "has no mirror: the link does not create", By::Requests)?;
    fixture.wait_all_ok()?;
    let tried = fixture.cli(&["doctor", "--cluster", "west", "--trial"])?;
    eprintln!("{tried}\n{}", fixture.text(WHOLE_LINK));
    ensure!(tried.contains("0 errors, 0 warnings, 0 not checked"), "{tried}");
    ensure!(fixture.fleet.any()?.get_json("/lockstep/v1/clusters/west")?["trial_time_ms"].is_i64());
    Ok(())
}

fn missing_permissions(fixture: &Fixture) -> Result<()> {
    let (east, west) = (fixture.east.cluster.bootstrap(), fixture.west.cluster.bootstrap());
    let (topic, cluster) =
        (("TOPIC LITERAL orders", "topic 'orders'"), ("CLUSTER LITERAL kafka-cluster", "the cluster"));
    let group = ("GROUP PREFIXED app-", "group pattern");
    for (admin, (resource, shown), operations) in [
        (&east, topic, "READ DESCRIBE_CONFIGS"),
        (&east, group, "DESCRIBE"),
        (&east, cluster, "DESCRIBE"),
        (&west, topic, "READ WRITE ALTER DELETE ALTER_CONFIGS"),
        (&west, ("TRANSACTIONAL_ID PREFIXED lockstep.", "transactional id"), "WRITE"),
        (&west, group, "READ"),
        (&west, cluster, "ALTER DESCRIBE_CONFIGS"),
    ] {
        for operation in operations.split(' ') {
            acls::delete(admin, &[&format!("ALLOW User:alice {operation} {resource} *")])?;
            fixture.cure(WHOLE_LINK, &format!("lacks {operation} on {shown}"), By::Requests)?;
        }
    }
    // Either of these allows markers.
    let [alter, action] =
        ["ALTER", "CLUSTER_ACTION"].map(|name| format!("ALLOW User:alice {name} {} *", cluster.0));
    acls::delete(&west, &[&alter, &action])?;
    fixture.cure(WHOLE_LINK, "lacks ALTER, CLUSTER_ACTION on", By::Requests)?;
    acls::create(&west, &[&format!("DENY User:alice READ GROUP LITERAL {GROUP} *")])?;
    fixture.finding(WHOLE_LINK, "lacks READ on group 'app-it")?;
    ensure!(!fixture.text(WHOLE_LINK).contains('\u{1b}'), "a control character reached the terminal");
    fixture.cure(WHOLE_LINK, "lacks READ on group 'app-it", By::KafkaAcls)?;
    fixture.cli(&["mirror", "resume", ORDERS, "--link", LINK]).map(drop)
}

fn other_writers(fixture: &Fixture) -> Result<()> {
    // The mirror would deny a reader with a name.
    let everybody = ["ALLOW User:* READ TOPIC PREFIXED ord *"];
    acls::create(&fixture.west.cluster.bootstrap(), &everybody)?;
    fixture.finding(WHOLE_LINK, "User:* can read topic 'orders'")?;
    acls::delete(&fixture.west.cluster.bootstrap(), &everybody)?;
    acls::create(&fixture.east.cluster.bootstrap(), &["ALLOW User:app READ TOPIC LITERAL orders *"])?;
    acls::create(&fixture.west.cluster.bootstrap(), &["ALLOW User:app READ TOPIC PREFIXED ord *"])?;
    // A read-only mirror would deny the writer before the doctor sees it.
    fixture.cli(&["link", "update", LINK, "--config", "mirror.read.only=false"])?;
    for acl in ["ALLOW User:app WRITE TOPIC LITERAL orders *", "ALLOW User:app ALL TOPIC PREFIXED ord *"] {
        acls::create(&fixture.west.cluster.bootstrap(), &[acl])?;
        fixture.cure(WHOLE_LINK, "User:app may write to mirror topic 'orders'", By::Requests)?;
    }
    Ok(())
}

fn groups_and_filters(fixture: &Fixture) -> Result<()> {
    groups::commit_offsets(&fixture.west.cluster.bootstrap(), GROUP, ORDERS, &[(0, 50)])?;
    fixture.cure(WHOLE_LINK, "is ahead for group", By::Requests)?;
    for (setting, name, finding) in
        [(SETTINGS[1], "app-", "selects no group"), (SETTINGS[3], "reader", "selects no ACL")]
    {
        fixture.cli(&["link", "update", LINK, "--config", &setting.replace(name, "app-*")])?;
        fixture.cure(WHOLE_LINK, finding, By::Requests)?;
        fixture.cli(&["link", "update", LINK, "--config", setting])?;
    }
    Ok(())
}

fn topics_without_a_mirror(fixture: &Fixture) -> Result<()> {
    let (east, west) = (fixture.east.cluster.bootstrap(), fixture.west.cluster.bootstrap());
    let topic = ["--link", LINK, "later"];
    fixture.cure(&topic, "on topic 'later' at cluster 'east'", By::Requests)?;
    fixture.cure(&topic, "on topic 'later' at cluster 'west'", By::Requests)?;
    fixture.finding(&topic, "does not exist")?;
    acls::delete(&west, &["ALLOW User:alice CREATE TOPIC LITERAL later *"])?;
    fixture.cure(&topic, "lacks CREATE on", By::Requests)?;
    for cluster in [&east, &west] {
        create_topic(cluster, "later", 1, &[])?;
        write_records(cluster, "later", 0, 5, Batching::Single)?;
    }
    fixture.finding(&topic, "exists on cluster 'west'").map(drop)
}

fn paused_mirror(fixture: &Fixture) -> Result<()> {
    let east = fixture.east.cluster.bootstrap();
    fixture.cli(&["mirror", "pause", ORDERS, "--link", LINK])?;
    fixture.finding(WHOLE_LINK, "is paused")?;
    write_records(&east, ORDERS, 0, 30, Batching::Large)?;
    fixture.wait(WHOLE_LINK, |report| (report["failover"]["lost_offsets"] == 30).then_some(()))?;
    fixture.cure(WHOLE_LINK, "is paused", By::Requests)?;
    acls::delete(&fixture.west.cluster.bootstrap(), &["ALLOW User:alice ALTER TOPIC LITERAL orders *"])?;
    fixture.finding(WHOLE_LINK, "lacks ALTER on")?;
    add_partitions(&east, ORDERS, 2)?;
    fixture.finding(WHOLE_LINK, "the source has 1 partition more")?;
    fixture.cure(WHOLE_LINK, "lacks ALTER on", By::Requests)
}

fn wrong_password(fixture: &Fixture) -> Result<()> {
    fs::write(&fixture.password, "outdated")?;
    let found = fixture.finding(WHOLE_LINK, "'node-1', 'node-2' cannot log in to cluster 'west'");
    let report = fixture.doctor(WHOLE_LINK);
    fs::write(&fixture.password, PLAIN_USER.1)?;
    ensure!(report?["failover"]["readiness"] == "BLOCKED");
    found.map(drop)
}

fn silent_node(fixture: &mut Fixture) -> Result<()> {
    fixture.fleet.stop("node-2")?;
    let found = fixture.finding(&["--cluster", "west"], "from node 'node-2'");
    fixture.fleet.restart("node-2")?;
    ensure!(found?["severity"] == "NOT_CHECKED");
    fixture.wait_all_ok()
}

fn failover_without_the_source(fixture: &mut Fixture) -> Result<()> {
    let (source, mirror) = sides(&fixture.east.cluster, &fixture.west.cluster, ORDERS);
    compare::records(&source, &mirror)?;
    // A frozen broker accepts connections and never responds, so only the doctor's own limits end the check.
    fixture.east.cluster.pause(1)?;
    let forecast = fixture.doctor(WHOLE_LINK)?["failover"].take();
    ensure!(forecast["readiness"] == "READY" && forecast["lost_offsets"].is_null(), "{forecast:#}");
    fixture.east.cluster.kill(1)?;
    fixture.finding(WHOLE_LINK, "cannot reach cluster 'east'")?;
    fixture.cli(&["mirror", "failover", ORDERS, "--link", LINK, "--yes", "--wait"])?;
    fixture.finding(&["--link", LINK, ORDERS], "is an ordinary topic now").map(drop)
}
