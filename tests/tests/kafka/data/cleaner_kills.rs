//! Tests a link with `gap.fill=cleaner` while nodes and a destination broker are killed during the copy. One
//! topic is guarded and the other is not. Every replica must end with exactly the source's records.

use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use rand::RngExt;
use tests::lockstep::cleaner_fixture::{BROKERS, CleanerFixture, rows};
use tests::lockstep::fault_setup::{FRESH, OLD};
use tests::lockstep::link_fixture::{LINK, WEST};
use tests::support::scenario::Scenario;
use tests::verify::cleaned::{check_cleaned, wait_leaders_cleaned};
use tests::verify::settled::check_active;

const TOPICS: [&str; 2] = [FRESH.name, OLD.name];
const NODES: usize = 3;
const PARTITIONS: i32 = 3;
const UPDATES: usize = 30_000;
const LONG_HOLE_OFFSETS: u32 = 100_000;
/// At this rate the copy takes minutes, so the first kill interrupts it.
const SLOW: &str = "throughput.max.bytes.per.second=40000";
const FAST: &str = "throughput.max.bytes.per.second=1000000000";
/// A frozen broker stays in the in-sync replicas for longer than this.
const FROZEN_MS: RangeInclusive<u64> = 1_500..=3_000;

#[test]
fn cleaned_mirrors_are_exact_after_kills_during_the_copy() {
    Scenario::share("cleaner-kills", |scenario| {
        scenario.sampled_versions(|version, parent| {
            let mut fixture =
                CleanerFixture::start(scenario, version, parent, NODES, OLD.destination_properties())?;
            fixture.set_link_config("gap.fill=cleaner")?;
            fixture.set_link_config(SLOW)?;
            let mut changelogs = Vec::new();
            for age in [FRESH, OLD] {
                let mut changelog = fixture.changelog(age.name, PARTITIONS, age)?;
                changelog.write_later()?;
                changelog.write_run("counter", LONG_HOLE_OFFSETS)?;
                changelog.write_history(UPDATES)?;
                changelogs.push(changelog);
            }
            scenario.note("the sources are compacted");
            let started = Instant::now();
            TOPICS.into_iter().try_for_each(|topic| fixture.mirror("create", topic, &[]).map(drop))?;
            kill_during_the_copy(scenario, &mut fixture)?;
            TOPICS.into_iter().try_for_each(|topic| fixture.wait_caught_up(topic))?;
            let copied = started.elapsed();
            for topic in TOPICS {
                fixture.wait_reported_clean(topic)?;
                wait_leaders_cleaned(&fixture.sides(topic).1)?;
            }
            eprintln!("last record after {copied:.1?}, leaders clean after {:.1?}", started.elapsed());
            for (topic, changelog) in TOPICS.into_iter().zip(&mut changelogs) {
                let (source, mirror) = fixture.sides(topic);
                check_cleaned(&source, &mirror)?;
                fixture.wait_in_sync(topic)?;
                fixture.clean_followers(topic, changelog)?;
                check_active(fixture.fleet.any()?, WEST, LINK, topic)?;
            }
            fixture.fleet.shut_down()
        })
    });
}

fn kill_during_the_copy(scenario: &Scenario, fixture: &mut CleanerFixture) -> Result<()> {
    let mut rng = scenario.rng();
    wait_copying(fixture)?;
    let node = fixture.fleet.busiest()?;
    fixture.fleet.kill(&node)?;
    fixture.fleet.restart(&node)?;
    scenario.note(&format!("{node} was killed"));

    // The frozen broker delays every acknowledgement, so the next kills hit full pipelines.
    wait_copying(fixture)?;
    let (node, broker) = (fixture.fleet.other_than(&node)?, rng.random_range(BROKERS));
    fixture.west.pause(broker)?;
    fixture.set_link_config(FAST)?;
    std::thread::sleep(Duration::from_millis(rng.random_range(FROZEN_MS)));
    fixture.fleet.kill(&node)?;
    fixture.west.kill(broker)?;
    fixture.fleet.restart(&node)?;
    fixture.west.restart(broker)?;
    scenario.note(&format!("{node} and broker {broker} were killed"));
    Ok(())
}

/// Waits until all partitions run and both mirrors have grown, and checks that neither is complete.
fn wait_copying(fixture: &CleanerFixture) -> Result<()> {
    for topic in TOPICS {
        let (total, before) = fixture.ends(topic)?;
        fixture.wait(topic, "progress", || {
            let all_run =
                rows(&fixture.status(topic)?, "mirror_lags").iter().all(|row| row["state"] == "RUNNING");
            Ok(all_run && fixture.ends(topic)?.1 > before)
        })?;
        let (_, copied) = fixture.ends(topic)?;
        eprintln!("{topic}: {copied} of {total} offsets are copied");
        ensure!(copied < total, "{topic} is complete, so a kill would test nothing");
    }
    Ok(())
}
