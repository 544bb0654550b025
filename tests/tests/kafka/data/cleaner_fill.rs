//! Tests `gap.fill=cleaner` as the choice for one mirror whose source is idle. Partition leaders lose their
//! fillers without a further record, also after a leader change. Followers lose theirs with later records.

use std::time::Instant;

use anyhow::{Context, Result, ensure};
use tests::kafka::admin::{placement, wait_placement};
use tests::load::create_topic;
use tests::lockstep::cleaner_fixture::{BROKERS, CleanerFixture, LIMIT, ON_FOLLOWERS, check_reported};
use tests::lockstep::fault_setup::{FRESH, OLD};
use tests::support::scenario::Scenario;
use tests::verify::cleaned::{check_cleaned, check_fillers, wait_leaders_cleaned};
use tests::verify::image::LogImage;

const PARTITIONS: i32 = 3;
const UPDATES: usize = 9_000;
/// This hole is too long to share a batch with the next record.
const LONG_HOLE_OFFSETS: u32 = 100_000;
const CLEANER: [&str; 2] = ["--config", "gap.fill=cleaner"];

#[test]
fn fillers_leave_the_leaders_of_an_idle_mirror_and_later_its_followers() {
    Scenario::share("cleaner-fill", |scenario| {
        scenario.sampled_versions(|version, parent| {
            let mut fixture =
                CleanerFixture::start(scenario, version, parent, 1, OLD.destination_properties())?;
            let mut changelogs = Vec::new();
            for age in [FRESH, OLD] {
                let mut changelog = fixture.changelog(age.name, PARTITIONS, age)?;
                changelog.write_updates(UPDATES / 10)?;
                changelog.write_later()?;
                changelog.write_run("counter", LONG_HOLE_OFFSETS)?;
                changelog.write_history(UPDATES)?;
                copy(&fixture, age.name)?;
                check_followers_are_reported(&fixture, age.name)?;
                changelogs.push((age.name, changelog));
            }
            change_leaders(&mut fixture).context("after a leader change")?;
            scenario.note("the new leaders are clean");
            for (topic, changelog) in &mut changelogs {
                fixture.clean_followers(topic, changelog)?;
            }
            scenario.note("the followers are clean");
            check_only_compacted_topics_qualify(&fixture)?;
            fixture.fleet.shut_down()
        })
    });
}

fn check_only_compacted_topics_qualify(fixture: &CleanerFixture) -> Result<()> {
    let plan = fixture.mirror("create", "second", &["--source-topic", FRESH.name, "--dry-run"])?;
    eprintln!("{plan}");
    ensure!(plan.contains("gap.fill=cleaner"), "the dry run does not offer the cleaner: {plan}");
    create_topic(&fixture.east.bootstrap(), "plain", 1, &[])?;
    let plan = fixture.mirror("create", "plain", &["--dry-run"])?;
    ensure!(!plan.contains("gap.fill=cleaner"), "the topic is not compacted: {plan}");
    let refusal = fixture.mirror("create", "plain", &CLEANER).err().context("a plain topic was accepted")?;
    ensure!(refusal.to_string().contains("compact"), "{refusal}");
    ensure!(fixture.status("plain").is_err(), "the refused mirror exists");
    Ok(())
}

fn copy(fixture: &CleanerFixture, topic: &str) -> Result<()> {
    let started = Instant::now();
    fixture.mirror("create", topic, &CLEANER)?;
    fixture.wait_caught_up(topic)?;
    let copied = started.elapsed();
    fixture.wait_reported_clean(topic)?;
    let (cleaned, (offsets, _)) = (started.elapsed(), fixture.ends(topic)?);
    eprintln!(
        "{topic}: {offsets} offsets, last record after {copied:.1?}, leaders clean after {cleaned:.1?}"
    );
    let status = fixture.status(topic)?;
    ensure!(status["gap_fill"] == "cleaner" && status["timestamp_lookups"].is_null(), "{status:#}");
    let (source, mirror) = fixture.sides(topic);
    check_cleaned(&source, &mirror)
}

fn check_followers_are_reported(fixture: &CleanerFixture, topic: &str) -> Result<()> {
    let (status, (_, mirror)) = (fixture.status(topic)?, fixture.sides(topic));
    let mut fillers = 0;
    for broker in BROKERS {
        for image in LogImage::read_replicas(&mirror, broker.into())? {
            check_fillers(&image)?;
            fillers += check_reported(&status, ON_FOLLOWERS, &image)?;
        }
    }
    ensure!(fillers > 0, "no follower holds a filler, so a leader change would test nothing");
    let described = fixture.mirror("describe", topic, &[])?;
    ensure!(described.to_lowercase().contains("follower"), "{described}");
    fixture.wait_temporary_configs(topic)
}

/// Kills the leader of a partition with a long hole. That broker also leads a partition of the other topic.
fn change_leaders(fixture: &mut CleanerFixture) -> Result<()> {
    let bootstrap = fixture.west.bootstrap();
    let leader = placement(&bootstrap, FRESH.name)?[&0].leader;
    fixture.west.kill(leader.try_into()?)?;
    let killed = Instant::now();
    for topic in [FRESH.name, OLD.name] {
        wait_placement(&bootstrap, topic, LIMIT, "moved", |_, found| ![leader, -1].contains(&found.leader))?;
        let (source, mirror) = fixture.sides(topic);
        wait_leaders_cleaned(&mirror)
            .with_context(|| format!("{:?}", fixture.mirror("describe", topic, &[])))?;
        eprintln!("{topic}: new leaders clean {:.1?} after the kill", killed.elapsed());
        fixture.wait_reported_clean(topic)?;
        check_cleaned(&source, &mirror)?;
    }
    fixture.west.restart(leader.try_into()?)?;
    [FRESH.name, OLD.name].into_iter().try_for_each(|topic| fixture.wait_in_sync(topic))
}
