//! Tests that who may read a mirror may read its source, and that nobody gains anything on the destination's own topics.
//!
//! The link has default settings, Lockstep is no super user, and the judge is a consumer that signs in as alice.

use std::sync::mpsc::{self, TryRecvError};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, ensure};
use tests::kafka::client::write_keyed;
use tests::kafka::{acls, tools};
use tests::load::create_topic;
use tests::lockstep::rounds::{Task, wait_rounds};
use tests::support::scenario::Scenario;
use tests::verify::wire::RawReader;
use tests::wait_until;

use super::acl_access::{check_readable, start_reader};
use crate::auth::doctor::fixture::send_requests;
use crate::lifecycle::whole_link::fixture::{FORWARD, Fixture, LIMIT, LOCKSTEP_ACLS, check_acls, text};

const RECORDS: u32 = 3;
const SECRET: &str = "secret.wages";
/// Only west has this topic.
const OWN: &str = "team.own";
/// The source lets alice read all but the last.
const MIRRORS: [&str; 6] = ["shared", "hers", "team.orders", "wave.first", "wave.second", SECRET];
const IN_BOTH: &str = "ALLOW User:alice READ TOPIC LITERAL shared *";
const WIDE_IN_WEST: &str = "ALLOW User:alice READ TOPIC PREFIXED secret. *";
const ON_WAVES: &str = "ALLOW User:alice READ TOPIC PREFIXED wave. *";
const ON_TOPICS: [&str; 3] =
    ["ALLOW User:alice ALL TOPIC LITERAL hers *", "ALLOW User:alice READ TOPIC PREFIXED team. *", ON_WAVES];

#[test]
fn nobody_gains_access_and_every_revocation_arrives() {
    Scenario::share("access-rule", |scenario| {
        let fixture = &Fixture::start(scenario.directory(), 1, false)?;
        let (east, west) = (&fixture.east.cluster.bootstrap(), &fixture.west.cluster.bootstrap());
        let on_groups =
            Vec::from_iter((0..29).map(|n| format!("ALLOW User:alice READ GROUP LITERAL g{n} *")));
        let others = Vec::from_iter(on_groups.iter().map(String::as_str).chain(ON_TOPICS));
        acls::create(east, &[&LOCKSTEP_ACLS[..], &[IN_BOTH], &others].concat())?;
        acls::create(west, &[&LOCKSTEP_ACLS[..], &[IN_BOTH, WIDE_IN_WEST]].concat())?;
        for (cluster, topic) in MIRRORS.map(|topic| (east, topic)).into_iter().chain([(west, OWN)]) {
            create_topic(cluster, topic, 1, &[])?;
            write_keyed(cluster, topic, 0, RECORDS)?;
        }
        let granted = acls::acls(east)?;
        link_beside_a_wide_reader(fixture)?;
        check_after_two_rounds(fixture, &MIRRORS[..5])?;
        scenario.note("neither a wide grant nor a pattern has opened a topic");

        acls::delete(east, &[IN_BOTH])?;
        check_after_two_rounds(fixture, &MIRRORS[1..5])?;
        scenario.note("a grant of both clusters has ended");

        acls::delete(east, &others)?;
        check_after_two_rounds(fixture, &[])?;
        check_acls(&fixture.west, "ALLOW User:alice", &[WIDE_IN_WEST.to_owned()].into())?;
        restore_as_printed(fixture)?;
        wait_until("east has its ACLs again", LIMIT, || check_acls(&fixture.east, "", &granted))?;
        check_after_two_rounds(fixture, &MIRRORS[..5])?;
        scenario.note("all ACLs of a user were revoked and restored");

        fixture.cli(&["link", "promote", FORWARD.name, "--topics", "wave.first", "--yes"])?;
        acls::delete(east, &[ON_WAVES])?;
        check_after_two_rounds(fixture, &MIRRORS[..4])?;

        fixture.cli(&["mirror", "failover", SECRET, "--link", FORWARD.name, "--yes"])?;
        let mirror = fixture.json(&["mirror", "describe", SECRET, "--link", FORWARD.name])?.to_string();
        ensure!(mirror.contains("keeps denying principal 'User:alice'"), "{mirror}");
        check_after_two_rounds(fixture, &MIRRORS[..4])?;
        scenario.note("a drill has not opened its topic");

        fixture.cli(&["mirror", "delete", SECRET, "--link", FORWARD.name, "--yes"])?;
        wait_until("the topic is west's own", LIMIT, || check_readable(&fixture.west, &[SECRET], &[SECRET]))
    });
}

/// Creates the link while alice keeps asking west for the records that east refuses her.
fn link_beside_a_wide_reader(fixture: &Fixture) -> Result<()> {
    [&fixture.east, &fixture.west].into_iter().try_for_each(|kafka| fixture.register_with_login(kafka))?;
    let west = &fixture.west;
    thread::scope(|scope| {
        let (running, stopped) = mpsc::channel::<()>();
        let reader = scope.spawn(move || {
            while stopped.try_recv() == Err(TryRecvError::Empty) {
                let (consumer, began) = (start_reader(west, SECRET)?, Instant::now());
                while began.elapsed() < Duration::from_millis(500) {
                    let has_read = matches!(consumer.poll(Duration::from_millis(50)), Some(Ok(_)));
                    ensure!(!has_read, "alice has read a record of {SECRET}");
                }
            }
            Ok(())
        });
        fixture.cli(&[
            "link",
            "create",
            FORWARD.name,
            "--source",
            "east",
            "--destination",
            "west",
            "--all",
        ])?;
        fixture.wait_active(FORWARD, &MIRRORS)?;
        wait_until("the secret records are mirrored", LIMIT, || {
            let end = RawReader::new(&west.cluster.bootstrap())?.log_end(SECRET, 0)?;
            ensure!(end == i64::from(RECORDS), "the mirror ends at {end}");
            Ok(())
        })?;
        drop(running);
        reader.join().map_err(|_| anyhow!("the reader has panicked"))?
    })
}

fn check_after_two_rounds(fixture: &Fixture, readable: &[&str]) -> Result<()> {
    wait_rounds(fixture.fleet.any()?, FORWARD.name, Task::Acls, 2)?;
    check_readable(&fixture.west, &[&MIRRORS[..], &[OWN]].concat(), readable)
}

/// Kafka's tool takes seconds to start, so it runs only the first command.
fn restore_as_printed(fixture: &Fixture) -> Result<()> {
    let east = fixture.east.cluster.bootstrap();
    let report = fixture.json(&["doctor", "--link", FORWARD.name])?;
    let findings = report["findings"].as_array().into_iter().flatten();
    let commands = findings.filter_map(|finding| finding["commands"].as_array()).flatten().map(text);
    for (index, command) in commands.filter(|command| command.starts_with("kafka-acls")).enumerate() {
        let command = command.replace('\'', "");
        let words = Vec::from_iter(command.split(' '));
        let is_for_east =
            words.starts_with(&["kafka-acls", "--bootstrap-server", &fixture.east.address("LOGIN")]);
        ensure!(is_for_east, "the doctor prints {command}: {report:#}");
        match index {
            0 => drop(tools::run("AclCommand", &[&["--bootstrap-server", &east], &words[5..]].concat(), "")?),
            _ => send_requests(&east, &words)?,
        }
    }
    Ok(())
}
