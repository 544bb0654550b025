//! Tests live mirroring of the output and changelog topics of an exactly-once Kafka Streams application. The
//! application commits every 200 ms, and some of its transactions abort.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tests::load::compaction::{self, KeyedLoad, MIXED, check_compacted};
use tests::load::create_topic;
use tests::load::streams::CountsApp;
use tests::load::transactions::wait_ended;
use tests::lockstep::link_fixture::LinkFixture;
use tests::poll_until;
use tests::support::scenario::Scenario;
use tests::verify::compare::{self, View};
use tests::verify::image::{check_same_log, read_both};
use tests::verify::wire::RawReader;

const PARTITIONS: i32 = 3;
const READINGS: &str = "readings";
const COUNTS: &str = "counts";

/// This limit covers compiling the application, joining its group and building its state.
const BEGUN_LIMIT: Duration = Duration::from_secs(90);
/// The time for which the test runs after each kill of the node or the application.
const RUN_AFTER_KILL: Duration = Duration::from_secs(10);
const CATCH_UP_LIMIT: Duration = Duration::from_secs(240);
const POLL: Duration = Duration::from_millis(250);

#[test]
fn exactly_once_streams_topics_are_mirrored_live() {
    Scenario::share("streams", |scenario| {
        scenario.sampled_versions(|version, parent| {
            let mut fixture = LinkFixture::start(scenario, version, parent, &compaction::BROKER_PROPERTIES)?;
            let bootstrap = fixture.east.bootstrap();
            create_topic(&bootstrap, READINGS, PARTITIONS, &[])?;
            create_topic(&bootstrap, COUNTS, PARTITIONS, &[])?;
            let load = KeyedLoad::start(&bootstrap, &[(READINGS, MIXED)], PARTITIONS, fixture.seed);
            let mut counts = CountsApp::start(version, parent, &bootstrap, READINGS, COUNTS)?;
            wait_counted(&bootstrap, &mut counts)?;
            fixture.mirror(&[COUNTS, CountsApp::CHANGELOG])?;

            fixture.kill_while_mirroring(COUNTS)?;
            counts.kill_and_start()?;
            std::thread::sleep(RUN_AFTER_KILL);
            fixture.kill_while_mirroring(CountsApp::CHANGELOG)?;
            std::thread::sleep(RUN_AFTER_KILL);
            eprintln!("{} records written for it", load.stop()?);
            counts.stop()?;
            for topic in [COUNTS, CountsApp::CHANGELOG] {
                wait_ended(&bootstrap, topic)?;
                fixture.settle(topic, CATCH_UP_LIMIT)?;
            }
            check_output(&fixture)?;
            check_changelog(&fixture)?;
            fixture.node.sigterm()
        })
    });
}

fn wait_counted(bootstrap: &str, counts: &mut CountsApp) -> Result<()> {
    let mut reader = RawReader::new(bootstrap)?;
    let begun = poll_until(BEGUN_LIMIT, POLL, || {
        let written = counts.check_running().and_then(|()| reader.log_end(COUNTS, 0));
        written.map(|end| (end > 0).then_some(())).transpose()
    });
    begun.with_context(|| format!("Kafka Streams has counted nothing after {BEGUN_LIMIT:?}"))?
}

fn check_output(fixture: &LinkFixture) -> Result<()> {
    let (source, mirror) = fixture.sides(COUNTS);
    let (mut markers, mut aborted) = (0, 0);
    for (one, two) in &read_both(&source, &mirror)? {
        check_same_log(one, two).with_context(|| format!("{COUNTS}, partition {}", one.partition))?;
        (markers, aborted) = (markers + one.markers.len(), aborted + one.aborted.len());
    }
    let committed = compare::records(&source, &mirror)?;
    let uncommitted = compare::records_as((&source, View::Committed), (&mirror, View::Uncommitted))?;
    ensure!(
        committed == uncommitted && committed.records > 0 && markers > 0,
        "{committed:?}, {uncommitted:?}"
    );
    eprintln!("{COUNTS}: equal {committed:?}, {markers} markers, {aborted} aborted records at the source");
    Ok(())
}

fn check_changelog(fixture: &LinkFixture) -> Result<()> {
    let (source, mirror) = fixture.sides(CountsApp::CHANGELOG);
    for (one, two) in &read_both(&source, &mirror)? {
        check_compacted(one, two).with_context(|| format!("the changelog, partition {}", one.partition))?;
    }
    let (ours, theirs) = (compare::latest_by_key(&source)?, compare::latest_by_key(&mirror)?);
    ensure!(ours == theirs && !ours.is_empty(), "the state that a mirror restores is another");
    eprintln!("the changelog restores the same {} counts from both ends", ours.len());
    Ok(())
}
