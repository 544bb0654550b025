//! Tests a failover in the middle of a copy with `gap.fill=cleaner`. The mirror holds older values of the keys
//! that follow the holes, and no filler may delete one of them.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use tests::kafka::admin::set_topic_config;
use tests::kafka::client::write_key;
use tests::load::changelog::Changelog;
use tests::lockstep::cleaner_fixture::{CleanerFixture, DIRTY_RATIO, ON_LEADERS, check_reported};
use tests::lockstep::fault_setup::FRESH;
use tests::support::scenario::Scenario;
use tests::verify::cleaned::{check_fillers, first_filler};
use tests::verify::compare::{Latest, latest_by_key};
use tests::verify::image::LogImage;
use tests::verify::wire::RawReader;

const UPDATES: usize = 30_000;
/// A batch has at most 200,000 fillers, and the rate limit delays the second batch.
const LONG_HOLE_OFFSETS: u32 = 400_000;
/// At this rate either copy takes much longer than a failover.
const SLOW: &str = "throughput.max.bytes.per.second=8000";
const FAST: &str = "throughput.max.bytes.per.second=1000000000";
/// The key that an application writes after the failover.
const NEW_KEY: &str = "after-failover";

/// The latest value of each key, as a consumer builds it without knowing about fillers.
type Table = BTreeMap<(i32, Vec<u8>), Latest>;

#[test]
fn failover_names_the_fillers_and_deletes_no_key() {
    Scenario::share("cleaner-failover", |scenario| {
        scenario.sampled_versions(|version, parent| {
            let fixture = CleanerFixture::start(scenario, version, parent, 1, &[])?;
            fixture.set_link_config("gap.fill=cleaner")?;

            let mut changelog = fixture.changelog("scattered", 1, FRESH)?;
            changelog.write_updates(UPDATES)?;
            let held = copy_and_pause(&fixture, "scattered")?;
            changelog.write_updates(UPDATES)?;
            fail_over(&fixture, "scattered", changelog, held).context("among scattered holes")?;

            let mut changelog = fixture.changelog("long", 1, FRESH)?;
            changelog.write_run("counter", 1)?;
            changelog.write_later()?;
            let held = copy_and_pause(&fixture, "long")?;
            changelog.write_run("counter", LONG_HOLE_OFFSETS)?;
            let end = fail_over(&fixture, "long", changelog, held).context("inside a long hole")?;
            ensure!(end <= LONG_HOLE_OFFSETS.into(), "the mirror stopped behind the hole, at {end}");
            fixture.fleet.shut_down()
        })
    });
}

fn copy_and_pause(fixture: &CleanerFixture, topic: &str) -> Result<Table> {
    fixture.set_link_config(FAST)?;
    fixture.mirror("create", topic, &[])?;
    fixture.wait_caught_up(topic)?;
    fixture.pause(topic)?;
    fixture.set_link_config(SLOW)?;
    latest_by_key(&fixture.sides(topic).1)
}

/// Compacts the source, resumes the mirror and fails over after its first fillers. Returns the mirror's end.
fn fail_over(
    fixture: &CleanerFixture,
    topic: &str,
    mut changelog: Changelog,
    mut table: Table,
) -> Result<i64> {
    changelog.compact()?;
    let (total, paused_at) = fixture.ends(topic)?;
    fixture.mirror("resume", topic, &[])?;
    fixture.wait(topic, "progress", || Ok(fixture.ends(topic)?.1 > paused_at))?;
    let plan = fixture.mirror("failover", topic, &["--dry-run"])?;
    let result = fixture.mirror("failover", topic, &["--yes", "--wait"])?;
    eprintln!("{plan}\n{result}");
    ensure!(plan.contains("filler") && result.contains("filler"), "the fillers are not named");

    let (source, mirror) = fixture.sides(topic);
    let copy = LogImage::read_all(&mirror)?.remove(0);
    eprintln!("{topic}: resumed at {paused_at} and stopped at {} of {total}", copy.end);
    ensure!(copy.end < total, "the copy was complete before the failover");
    check_fillers(&copy)?;
    ensure!(check_reported(&fixture.status(topic)?, ON_LEADERS, &copy)? > 0, "the topic has no fillers");
    for (offset, record) in LogImage::read_all(&source)?[0].records.range(paused_at..copy.end) {
        let key = (0, record.key.clone().context("a record without a key")?);
        match &record.value {
            Some(value) => table.insert(key, (*offset, value.clone())),
            None => table.remove(&key),
        };
    }
    check_table(&table, latest_by_key(&mirror)?).context("before the cleaning")?;
    fixture.wait_original_configs(topic)?;
    clean(fixture, topic)?;
    check_table(&table, latest_by_key(&mirror)?).context("after the cleaning")?;
    Ok(copy.end)
}

/// Writes to the stopped topic until ordinary compaction has removed its fillers.
fn clean(fixture: &CleanerFixture, topic: &str) -> Result<()> {
    let west = fixture.west.bootstrap();
    set_topic_config(&west, topic, "segment.ms", "1000")?;
    set_topic_config(&west, topic, DIRTY_RATIO, "0")?;
    fixture.wait(topic, "the cleaner", || {
        write_key(&west, topic, 0, NEW_KEY, Some("value"))?;
        Ok(first_filler(&mut RawReader::new(&west)?, topic)?.is_none())
    })
}

fn check_table(wanted: &Table, mut found: Table) -> Result<()> {
    found.remove(&(0, NEW_KEY.into()));
    for key in wanted.keys().chain(found.keys()) {
        let (wanted, found) = (wanted.get(key), found.get(key));
        ensure!(wanted == found, "the key {} has {found:?}, not {wanted:?}", key.1.escape_ascii());
    }
    Ok(())
}
