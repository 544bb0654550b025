//! Tests `gap.fill=cleaner` while the destination does not remove the fillers. The mirror and `verify` name
//! them, a running chained mirror skips them, and promotions and new chained mirrors wait for the cleaner.

use std::path::Path;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tests::kafka::admin::{set_cluster_config, set_topic_config};
use tests::load::changelog::CLEANER_BACKOFF;
use tests::lockstep::cleaner_fixture::{
    BROKERS, CleanerFixture, ON_LEADERS, check_original_configs, check_reported, rows,
};
use tests::lockstep::fault_setup::FRESH;
use tests::lockstep::link_fixture::{LINK, WEST};
use tests::lockstep::mirror::mirrored;
use tests::lockstep::rounds::{Task, wait_rounds_on_all};
use tests::support::scenario::{self, Scenario};
use tests::verify::cleaned::{check_cleaned, check_fillers, wait_leaders_cleaned};
use tests::verify::compare::{self, Side};
use tests::verify::image::{check_same_log, check_same_records, read_both};
use tests::verify::wire::RawReader;

/// This topic waits only for the cleaner.
const STALLED: &str = "stalled";
/// This topic also waits for `min.compaction.lag.ms`.
const LAGGED: &str = "lagged";
/// This topic has a chained mirror before its first filler.
const RELAYED: &str = "relayed";
/// The link of the chained mirrors. It leads back to the source cluster, under other topic names.
const CHAIN: &str = "chain";
const LAG: &str = "min.compaction.lag.ms";
const DAY_MS: &str = "86400000";
const PARTITIONS: i32 = 2;
const UPDATES: usize = 600;
/// The fillers of this hole get the reserved key.
const LONG_HOLE_OFFSETS: u32 = 5_000;

#[derive(Clone, Copy, Debug)]
enum Cleaner {
    Off,
    Slow,
}

#[test]
fn promotions_and_chained_mirrors_wait_for_the_cleaner() {
    Scenario::share("cleaner-waits", |scenario| {
        scenario.sampled_versions(|version, parent| {
            for (number, cleaner) in (0..).zip([Cleaner::Off, Cleaner::Slow]) {
                if scenario::all_variants() || scenario.seed() % 2 == number {
                    let name = format!("{cleaner:?}");
                    wait_for_the_cleaner(scenario, version, &parent.join(&name), cleaner).context(name)?;
                }
            }
            Ok(())
        })
    });
}

fn wait_for_the_cleaner(scenario: &Scenario, version: &str, parent: &Path, cleaner: Cleaner) -> Result<()> {
    let property = match cleaner {
        Cleaner::Off => ("log.cleaner.enable", "false"),
        Cleaner::Slow => (CLEANER_BACKOFF.0, DAY_MS),
    };
    let mut fixture = CleanerFixture::start(scenario, version, parent, 1, &[property])?;
    fixture.set_link_config("gap.fill=cleaner")?;
    let node = fixture.fleet.any()?;
    node.cli(&["link", "create", CHAIN, "--source", WEST, "--destination", "east"])?;
    node.cli(&["link", "update", CHAIN, "--config", "topic.config.sync.ms=1000"])?;
    check_running_chain(&fixture).context("a running chained mirror")?;
    scenario.note("the running chained mirror is exact");

    for (topic, lag_ms) in [(STALLED, "0"), (LAGGED, DAY_MS)] {
        fixture.changelog(topic, PARTITIONS, FRESH)?.write_history(UPDATES)?;
        set_topic_config(&fixture.east.bootstrap(), topic, LAG, lag_ms)?;
        fixture.mirror("create", topic, &[])?;
        fixture.wait_caught_up(topic)?;
        check_fillers_are_named(&fixture, topic)?;
        create_chained(&fixture, topic)?;
        fixture.mirror("promote", topic, &["--yes", "--wait=false"])?;
    }
    check_waiting(&fixture, STALLED)?;
    start_cleaner(&mut fixture, cleaner)?;
    check_finishes(&fixture, STALLED)?;
    wait_leaders_cleaned(&fixture.sides(RELAYED).1)?;
    check_chained(&fixture, RELAYED)?;

    check_waiting(&fixture, LAGGED)?;
    fixture.wait(LAGGED, "the name of the obstacle", || {
        Ok(rows(&fixture.status(LAGGED)?, ON_LEADERS).iter().any(|row| mentions(&row["message"], LAG)))
    })?;
    set_topic_config(&fixture.east.bootstrap(), LAGGED, LAG, "0")?;
    check_finishes(&fixture, LAGGED)?;
    fixture.fleet.shut_down()
}

fn start_cleaner(fixture: &mut CleanerFixture, cleaner: Cleaner) -> Result<()> {
    match cleaner {
        Cleaner::Slow => set_cluster_config(&fixture.west.bootstrap(), CLEANER_BACKOFF.0, CLEANER_BACKOFF.1),
        Cleaner::Off => BROKERS.into_iter().try_for_each(|broker| {
            fixture.west.stop_broker(broker)?;
            fixture.west.restart_with(broker, ("log.cleaner.enable", "true"))?;
            [STALLED, LAGGED, RELAYED].into_iter().try_for_each(|topic| fixture.wait_in_sync(topic))
        }),
    }
}

fn check_running_chain(fixture: &CleanerFixture) -> Result<()> {
    let mut changelog = fixture.changelog(RELAYED, PARTITIONS, FRESH)?;
    changelog.write_later()?;
    fixture.mirror("create", RELAYED, &[])?;
    fixture.wait_caught_up(RELAYED)?;
    create_chained(fixture, RELAYED)?;
    check_chained(fixture, RELAYED)?;
    fixture.pause(RELAYED)?;
    changelog.write_run("counter", LONG_HOLE_OFFSETS)?;
    changelog.write_history(UPDATES)?;
    fixture.mirror("resume", RELAYED, &[])?;
    check_chained(fixture, RELAYED)?;
    check_fillers_are_named(fixture, RELAYED)?;
    fixture.wait_temporary_configs(RELAYED)?;
    wait_rounds(fixture)?;
    check_original_configs(&fixture.east, &chained(RELAYED))?;
    fixture.fleet.any()?.cli(&["verify", &chained(RELAYED), "--link", CHAIN, "--all"]).map(drop)
}

/// Checks that each offset of a hole has a filler, and that the status, `describe` and `verify` name them.
fn check_fillers_are_named(fixture: &CleanerFixture, topic: &str) -> Result<()> {
    let (status, (source, mirror)) = (fixture.status(topic)?, fixture.sides(topic));
    for (original, mut copy) in read_both(&source, &mirror)? {
        check_fillers(&copy)?;
        let holes: i64 = original.gaps().iter().map(|gap| gap.end - gap.start).sum();
        let fillers = i64::try_from(check_reported(&status, ON_LEADERS, &copy)?)?;
        ensure!(fillers > 0 && fillers == holes, "{topic} has {fillers} fillers for {holes} offsets");
        copy.split_fillers();
        check_same_records(&original, &copy)?;
    }
    let verified = fixture.fleet.any()?.cli(&["verify", topic, "--link", LINK, "--all"])?;
    for output in [verified, fixture.mirror("describe", topic, &[])?] {
        ensure!(output.contains("filler"), "the fillers are not named: {output}");
    }
    Ok(())
}

fn check_waiting(fixture: &CleanerFixture, topic: &str) -> Result<()> {
    fixture.wait(topic, "the reasons of the promotion and the chained mirror", || {
        for status in [fixture.status(topic)?, chained_status(fixture, topic)?] {
            ensure!(mentions(&status["waiting_for"], "filler"), "{status}");
        }
        // The promotion's quiet time must be over, so that only the fillers hold it back.
        Ok(fixture.status(topic)?["waiting_for"]
            .as_str()
            .is_some_and(|reason| reason.starts_with("the fillers")))
    })?;
    wait_rounds(fixture)?;
    let status = fixture.status(topic)?;
    eprintln!("{topic} waits for {}", status["waiting_for"]);
    ensure!(status["mirror_status"] == "PENDING_STOPPED", "the promotion did not wait: {status:#}");
    ensure!(chained_end(fixture, topic)? == 0, "the chained mirror of {topic} did not wait");
    Ok(())
}

fn check_finishes(fixture: &CleanerFixture, topic: &str) -> Result<()> {
    let lifted = Instant::now();
    fixture.wait_state(topic, "STOPPED")?;
    eprintln!("{topic}: promoted {:.1?} after the obstacle was lifted", lifted.elapsed());
    let (source, mirror) = fixture.sides(topic);
    check_cleaned(&source, &mirror)?;
    fixture.wait_original_configs(topic)?;
    check_chained(fixture, topic)
}

/// Waits for the chained mirror and compares it with the first source. It must have no hole, because a hole
/// could be a copied filler that was cleaned later.
fn check_chained(fixture: &CleanerFixture, topic: &str) -> Result<()> {
    fixture.wait(topic, "the chained mirror", || {
        ensure!(
            chained_end(fixture, topic)? == fixture.ends(topic)?.0,
            "{}",
            chained_status(fixture, topic)?
        );
        Ok(true)
    })?;
    let (source, _) = fixture.sides(topic);
    let last = Side { name: "chained mirror", topic: chained(topic), ..source.clone() };
    read_both(&source, &last)?.iter().try_for_each(|(original, copy)| check_same_log(original, copy))?;
    compare::records(&source, &last).map(drop)
}

fn chained(topic: &str) -> String {
    format!("{topic}-chained")
}

fn create_chained(fixture: &CleanerFixture, topic: &str) -> Result<()> {
    let create = ["mirror", "create", &chained(topic), "--link", CHAIN, "--source-topic", topic];
    fixture.fleet.any()?.cli(&create).map(drop)
}

fn chained_status(fixture: &CleanerFixture, topic: &str) -> Result<Value> {
    fixture.fleet.any()?.mirror_json("east", CHAIN, &chained(topic))
}

fn chained_end(fixture: &CleanerFixture, topic: &str) -> Result<i64> {
    mirrored(&mut RawReader::new(&fixture.east.bootstrap())?, &chained(topic))
}

fn wait_rounds(fixture: &CleanerFixture) -> Result<()> {
    wait_rounds_on_all(fixture.fleet.running(), &[LINK, CHAIN], Task::TopicConfigs, 3)
}

fn mentions(text: &Value, word: &str) -> bool {
    text.as_str().is_some_and(|text| text.contains(word))
}
