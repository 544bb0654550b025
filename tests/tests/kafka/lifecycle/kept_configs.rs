//! Tests that a reversal deletes no record through a config, and that a restore and an adoption name such a change.

use std::time::{Duration, SystemTime};

use anyhow::{Result, ensure};
use tests::kafka::admin::set_topic_config;
use tests::kafka::client::{own_topic_configs, write_keyed, write_values};
use tests::load::create_topic;
use tests::lockstep::link_fixture::{LINK, LinkFixture};
use tests::lockstep::mirror::mirrored;
use tests::lockstep::rounds::{Task, wait_rounds};
use tests::support::scenario::Scenario;
use tests::verify::wire::RawReader;
use tests::wait_until;

use super::way_back::{exits_with, has, run};

const BACK: &str = "east-west-back";
const RETENTION: &str = "retention.ms";
const POLICY: &str = "cleanup.policy";
const YEAR: &str = "31536000000";
const WEEK: &str = "604800000";
const DAY_MS: i64 = 86_400_000;
const LIMIT: Duration = Duration::from_secs(90);
/// The brokers keep records for a year by default, and apply a retention several times in each round of a sync.
const BROKERS: [(&str, &str); 4] = [
    ("log.retention.ms", YEAR),
    ("log.retention.check.interval.ms", "200"),
    ("log.initial.task.delay.ms", "0"),
    ("log.cleaner.backoff.ms", "200"),
];
/// The mirror topics, and the flags with which they are created.
const MIRRORS: [(&str, &str); 6] = [
    ("audit", "--config retention.ms=604800000"),
    ("archive", "--config retention.ms=-1"),
    ("lowered", ""),
    ("compacted", ""),
    ("restored", "--config retention.ms=-1"),
    ("single", "--config retention.ms=-1"),
];

#[test]
fn each_cluster_keeps_its_retention_through_a_round_trip() {
    Scenario::share("kept-configs", |scenario| {
        scenario.sampled_versions(|version, parent| {
            let fixture = LinkFixture::start(scenario, version, parent, &BROKERS)?;
            mirror_and_fail_over(&fixture)?;
            failback(&fixture)?;
            return_to_east(&fixture)?;
            clear_override(&fixture)?;
            plan_adoption(&fixture)
        })
    });
}

fn mirror_and_fail_over(fixture: &LinkFixture) -> Result<()> {
    let east = fixture.east.bootstrap();
    let west = fixture.west.bootstrap();
    let syncs = "topic.config.sync.ms=1000,log.start.offset.sync.enable=true";
    run(&fixture.node, &format!("link update {LINK} --config {syncs}"))?;
    for (topic, flags) in MIRRORS {
        create_history(&east, topic, &[])?;
        run(&fixture.node, &format!("mirror create {topic} --link {LINK} {flags}"))?;
    }
    for (topic, _) in MIRRORS {
        wait_for_end(&west, topic, 3)?;
    }
    run(&fixture.node, &format!("link failover {LINK} --yes --wait=2m"))?;
    set_topic_config(&west, "lowered", RETENTION, WEEK)?;
    set_topic_config(&west, "compacted", POLICY, "compact")?;
    set_topic_config(&west, "restored", "retention.bytes", "1000000")?;
    write_keyed(&east, "restored", 0, 1)?;
    wait_for_deletion(&west, "audit")?;
    wait_for_deletion(&west, "lowered")
}

fn failback(fixture: &LinkFixture) -> Result<()> {
    let east = fixture.east.bootstrap();
    let plan = run(&fixture.node, &format!("link failback {LINK} --dry-run"))?;
    run(&fixture.node, &format!("link failback {LINK} --discard --yes --wait=2m"))?;
    write_keyed(&fixture.west.bootstrap(), "compacted", 0, 3)?;
    wait_for_end(
        &east,
        "compacted",
        mirrored(&mut RawReader::new(&fixture.west.bootstrap())?, "compacted")?,
    )?;
    wait_rounds(&fixture.node, BACK, Task::LogStarts, 1)?;
    for (topic, _) in MIRRORS {
        ensure!(log_start(&east, topic)? == 0, "east has deleted records of {topic}");
        let configs = own_topic_configs(&east, topic)?;
        let expected = if topic == "compacted" { "-1" } else { YEAR };
        ensure!(configs.get(RETENTION).map_or(YEAR, String::as_str) == expected, "{topic}: {configs:?}");
        ensure!(configs.get(POLICY).is_none_or(|policy| policy == "delete"), "{topic}: {configs:?}");
    }
    has(
        &plan,
        &[
            "topics 'audit', 'lowered': 'east' keeps log.start.offset.sync.enable=false and retention.ms=31536000000",
            "topic 'compacted': 'east' keeps cleanup.policy=delete ('west' has compact)",
            "topic 'restored': the restore changes retention.bytes from -1 to 1000000",
            "lockstep mirror clear-overrides TOPIC --link east-west-back --cluster east",
        ],
    )
}

/// Reverses one running mirror and then the whole link. Afterwards, east's retention must not reach west's archives.
fn return_to_east(LinkFixture { east, west, node, .. }: &LinkFixture) -> Result<()> {
    let one = run(node, &format!("mirror reverse-and-start single --link {BACK} --yes --wait=2m"))?;
    let all = run(node, &format!("link promote {BACK} --reverse --yes --wait=2m"))?;
    // West has changed this one key of the restored topic. East's brokers decide about the others, as before.
    wait_until("the restored topic sets only one key", LIMIT, || {
        let own = own_topic_configs(&east.bootstrap(), "restored")?;
        ensure!(own.keys().eq(["retention.bytes"]), "{own:?}");
        Ok(())
    })?;
    let archives = ["archive", "restored", "single"];
    for topic in archives {
        set_topic_config(&east.bootstrap(), topic, RETENTION, WEEK)?;
        wait_for_deletion(&east.bootstrap(), topic)?;
    }
    wait_rounds(node, LINK, Task::LogStarts, 1)?;
    for topic in archives {
        ensure!(log_start(&west.bootstrap(), topic)? == 0, "west has deleted records of {topic}");
        has(&run(node, &format!("mirror describe {topic} --link {LINK}"))?, &["retention.ms=-1"])?;
    }
    ensure!(own_topic_configs(&west.bootstrap(), "audit")?[RETENTION] == WEEK);
    ensure!(own_topic_configs(&west.bootstrap(), "compacted")?[POLICY] == "compact");
    has(&one, &["topic 'single': 'west' keeps"])?;
    has(&all, &["topics 'archive', 'restored': 'west' keeps"])
}

fn clear_override(LinkFixture { west, node, .. }: &LinkFixture) -> Result<()> {
    let clear = format!("mirror clear-overrides archive --link {LINK}");
    ensure!(run(node, &clear).is_err(), "the command needs consent");
    has(&run(node, &format!("{clear} --dry-run"))?, &["gives up", "retention.ms=-1"])?;
    has(&exits_with(1, node, &format!("{clear} --key retention --yes"))?, &["no override of that key"])?;
    run(node, &format!("{clear} --key {RETENTION} --yes"))?;
    wait_until("the mirror has east's former retention, for the link's delay", LIMIT, || {
        ensure!(own_topic_configs(&west.bootstrap(), "archive")?[RETENTION] == YEAR);
        Ok(())
    })?;
    run(node, &format!("{clear} --key deletion.delay.ms --yes"))?;
    wait_for_deletion(&west.bootstrap(), "archive")?;
    let overrides = &node.mirror_json("west", LINK, "archive")?["config_overrides"];
    ensure!(overrides[0]["name"] == "log.start.offset.sync.enable" && overrides[1].is_null(), "{overrides}");
    Ok(())
}

fn plan_adoption(LinkFixture { east, west, node, .. }: &LinkFixture) -> Result<()> {
    create_history(&east.bootstrap(), "adopted", &[])?;
    create_history(&west.bootstrap(), "adopted", &[(RETENTION, "-1")])?;
    let adopt = format!("mirror create adopted --link {LINK} --adopt --dry-run");
    let advice = "--config retention.ms=-1";
    has(&run(node, &adopt)?, &["the adoption changes retention.ms from -1 to 31536000000", advice])?;
    let plan = run(node, &format!("{adopt} {advice}"))?;
    ensure!(!plan.contains("the adoption changes"), "{plan}");
    Ok(())
}

/// Creates a topic with three records that are 90 days old.
fn create_history(cluster: &str, topic: &str, configs: &[(&str, &str)]) -> Result<()> {
    let now_ms = SystemTime::UNIX_EPOCH.elapsed()?.as_millis() as i64;
    create_topic(cluster, topic, 1, configs)?;
    write_values(cluster, topic, 0, &[b"a", b"b", b"c"], now_ms - 90 * DAY_MS)
}

fn log_start(cluster: &str, topic: &str) -> Result<i64> {
    Ok(RawReader::new(cluster)?.ends(topic)?[&0].0)
}

fn wait_for_deletion(cluster: &str, topic: &str) -> Result<()> {
    wait_until(&format!("the old records of {topic} are deleted"), LIMIT, || {
        ensure!(log_start(cluster, topic)? > 0);
        Ok(())
    })
}

fn wait_for_end(cluster: &str, topic: &str, end: i64) -> Result<()> {
    wait_until(&format!("{topic} ends at offset {end}"), LIMIT, || {
        ensure!(mirrored(&mut RawReader::new(cluster)?, topic)? == end);
        Ok(())
    })
}
