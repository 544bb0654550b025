//! Tests that a link is not PROTECTED while its destination would refuse a client, and that the outage of the source does
//! not hide who that is.

use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tests::kafka::{acls, tools};
use tests::load::create_topic;
use tests::support::scenario::Scenario;
use tests::wait_until;

use super::fixture::{FORWARD, Fixture, LIMIT, LOCKSTEP_ACLS, text, wait_acls};

const TOPICS: [&str; 3] = ["audit", "clicks", "orders"];
/// The second user has the name of a certificate.
const GRANTS: [&str; 6] = [
    "ALLOW User:ann READ TOPIC LITERAL audit *",
    "ALLOW User:ann READ TOPIC LITERAL orders *",
    "ALLOW User:CN=ben,O=shop READ TOPIC LITERAL orders *",
    "ALLOW User:CN=ben,O=shop READ GROUP LITERAL * *",
    "ALLOW User:cat READ TOPIC LITERAL orders *",
    "ALLOW User:dan WRITE TOPIC LITERAL clicks *",
];
const DENIES: [&str; 3] = [
    "DENY User:ann READ TOPIC LITERAL audit *",
    "DENY User:ann READ TOPIC LITERAL orders *",
    "DENY User:CN=ben,O=shop READ GROUP LITERAL billing *",
];
const REFUSED: [&str; 3] = [
    "User:ann (a DENY of READ on topic 'audit', a DENY of READ on topic 'orders')",
    "User:CN=ben,O=shop (a DENY of READ on group 'billing')",
    "User:cat (no SCRAM-SHA-512 login)",
];

#[test]
fn a_refused_client_lowers_the_protection_and_is_named_during_the_outage() {
    Scenario::share("refused-clients", |scenario| {
        let mut fixture = Fixture::start(scenario.directory(), 1, false)?;
        let (east, west) = (fixture.east.cluster.bootstrap(), fixture.west.cluster.bootstrap());
        for kafka in [&fixture.east, &fixture.west] {
            acls::create(&kafka.cluster.bootstrap(), &LOCKSTEP_ACLS)?;
            change_login(&kafka.cluster.bootstrap(), "--add-config", "SCRAM-SHA-512=[password=secret]")?;
            fixture.register_with_login(kafka)?;
        }
        TOPICS.iter().try_for_each(|topic| create_topic(&east, topic, 1, &[]))?;
        acls::create(&east, &GRANTS)?;
        fixture.create_link()?;
        fixture.wait_active(FORWARD, &TOPICS)?;
        wait_level(&fixture, "PROTECTED", &[])?;

        let own_writer = ["ALLOW User:eve WRITE TOPIC PREFIXED or *"];
        fixture.cli(&["link", "update", FORWARD.name, "--config", "mirror.read.only=false"])?;
        acls::create(&west, &own_writer)?;
        wait_level(&fixture, "PARTIAL", &["MIRROR_WRITABLE", "User:eve (WRITE on the topic prefix 'or')"])?;
        fixture.cli(&["link", "update", FORWARD.name, "--delete-config", "mirror.read.only"])?;
        wait_acls(
            &fixture.west,
            "DENY User:eve",
            &["DENY User:eve WRITE TOPIC LITERAL orders *".into()].into(),
        )?;
        wait_level(&fixture, "PROTECTED", &[])?;
        acls::delete(&west, &own_writer)?;

        acls::create(&west, &DENIES)?;
        change_login(&west, "--delete-config", "SCRAM-SHA-512")?;
        wait_level(&fixture, "PARTIAL", &REFUSED)?;
        only_the_refused_users_topic_is_incomplete(&fixture).context("single stops")?;
        acceptance_raises_the_level(&fixture).context("acceptance")?;
        fixture.east.cluster.kill(1)?;
        the_outage_hides_nobody(&fixture).context("outage")
    });
}

fn only_the_refused_users_topic_is_incomplete(fixture: &Fixture) -> Result<()> {
    for (topic, is_complete) in [("audit", false), ("clicks", true)] {
        fixture.cli(&["mirror", "failover", topic, "--link", FORWARD.name, "--yes", "--wait"])?;
        let result = &fixture.json(&["mirror", "describe", topic, "--link", FORWARD.name])?["stop_result"];
        let names_the_user = text(&result["summary"]).contains("User:ann");
        ensure!(result["complete"] == is_complete && names_the_user != is_complete, "{result:#}");
    }
    Ok(())
}

fn acceptance_raises_the_level(fixture: &Fixture) -> Result<()> {
    let update =
        ["link", "update", FORWARD.name, "--config", "acl.sync.accepted.differences=User:ann,User:cat"];
    fixture.check_refused(&update, &["separate them with ';'"])?;
    let of_orders = || {
        let mut mirror = fixture.json(&["mirror", "describe", "orders", "--link", FORWARD.name])?;
        anyhow::Ok(mirror["protection"].take())
    };
    run_printed_command(fixture, &of_orders()?)?;
    let protection = of_orders()?;
    ensure!(protection["level"] == "PROTECTED", "{protection:#}");
    ensure!(protection.to_string().contains("as accepted"), "{protection:#}");
    let report = fixture.json(&["doctor", "--link", FORWARD.name])?;
    ensure!(report["failover"]["readiness"] == "READY", "{report:#}");
    fixture.cli(&["link", "update", FORWARD.name, "--delete-config", "acl.sync.accepted.differences"])?;
    ensure!(of_orders()?["level"] == "PARTIAL");
    Ok(())
}

fn the_outage_hides_nobody(fixture: &Fixture) -> Result<()> {
    wait_until("the link reports the outage", LIMIT, || {
        let protection = &fixture.link(FORWARD)?["protection"];
        ensure!(protection.to_string().contains("SOURCE_UNAVAILABLE"), "{protection:#}");
        Ok(())
    })?;
    let name = FORWARD.name;
    for command in [
        &["status"][..],
        &["link", "describe", name],
        &["doctor", "--link", name],
        &["link", "failover", name, "--dry-run"],
    ] {
        let printed = printed(fixture, command)?;
        ensure!(
            ["User:ann (", REFUSED[1], REFUSED[2]].iter().all(|user| printed.contains(user)),
            "{command:?}"
        );
    }
    const DENIED_SINCE: &str = "User:cat (a DENY of ALL on the topic prefix 'or')";
    let west = fixture.west.cluster.bootstrap();
    change_login(&west, "--add-config", "SCRAM-SHA-512=[password=secret]")?;
    acls::create(&west, &["DENY User:cat ALL TOPIC PREFIXED or *"])?;
    wait_level(fixture, "UNKNOWN", &[DENIED_SINCE])?;

    fixture.cli(&["link", "update", name, "--config", "acl.sync.accepted.differences=User:ann"])?;
    let result = printed(fixture, &["link", "failover", name, "--yes", "--wait"])?;
    ensure!(result.contains(REFUSED[1]) && result.contains(DENIED_SINCE), "the result lacks a user");
    let result = &fixture.json(&["mirror", "describe", "orders", "--link", name])?["stop_result"];
    let summary = text(&result["summary"]);
    ensure!(summary.contains(DENIED_SINCE) && !summary.contains("User:ann"), "{result:#}");
    Ok(())
}

/// Returns the output of a command on one line, whatever its exit code is.
fn printed(fixture: &Fixture, command: &[&str]) -> Result<String> {
    let output = fixture.fleet.any()?.cli_output(command)?;
    let printed = output.stdout + &output.stderr;
    eprintln!("$ lockstep {}\n{printed}", command.join(" "));
    Ok(Vec::from_iter(printed.split_whitespace()).join(" "))
}

/// Lets a shell split the command with which the risk accepts its users, and runs it.
fn run_printed_command(fixture: &Fixture, protection: &Value) -> Result<()> {
    let mut risks = protection["risks"].as_array().into_iter().flatten();
    let risk = risks.find(|risk| risk["code"] == "ACCESS_LOST").with_context(|| format!("{protection:#}"))?;
    let (_, arguments) = text(&risk["fix"]).split_once("run: lockstep ").context("the fix has no command")?;
    let output = Command::new("bash").args(["-c", &format!("printf '%s\\0' {arguments}")]).output()?;
    fixture.cli(&Vec::from_iter(String::from_utf8(output.stdout)?.split_terminator('\0'))).map(drop)
}

fn change_login(bootstrap: &str, flag: &str, config: &str) -> Result<()> {
    let arguments = ["--bootstrap-server", bootstrap, "--alter", flag, config, "--user", "cat"];
    tools::run("ConfigCommand", &arguments, "").map(drop)
}

fn wait_level(fixture: &Fixture, level: &str, texts: &[&str]) -> Result<()> {
    wait_until(&format!("the link is {level} with {texts:?}"), LIMIT, || {
        let protection = &fixture.link(FORWARD)?["protection"];
        let risks = protection["risks"].to_string();
        ensure!(
            protection["level"] == level && texts.iter().all(|text| risks.contains(text)),
            "{protection:#}"
        );
        Ok(())
    })
}
