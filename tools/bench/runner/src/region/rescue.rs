//! The rows of `link rescue`, and the cost of the deletion delay on an idle link.

use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::Result;

use super::testbed::RegionTestbed;
use super::workload::Workload;
use super::{RegionBench, wait_until};
use crate::client::Client;

const BATCH: [&[u8]; 512] = [&[b'x'; 1_024]; 512];
const EXTRA_SECONDS_MAX: f64 = 15.0;
const MANY_TOPICS_RATIO_MAX: f64 = 1.5;
const IDLE_RATIO_MAX: f64 = 1.1;
const IDLE_TOPICS: u32 = 100;
const LINK: &str = "/lockstep/v1/clusters/west/links/east-west";

impl RegionBench<'_> {
    pub(super) fn rescue(&mut self) -> Result<()> {
        let bytes = self.arguments.rescue_megabytes as usize * 1_000_000;
        self.on_testbed(Workload::on_kafka(1), |bench, testbed| {
            testbed.fill_source()?;
            let mut written = 0;
            while written < bytes {
                written += testbed.source.append_batch(&testbed.topics, &BATCH)?;
            }
            let (copy, rescue) = copy_and_rescue(testbed)?;
            bench.add("Rescue: the plain copy of a large topic (s)", 1, copy, None);
            bench.add("Rescue: until the source takes writes to it (s)", 1, rescue, None);
            bench.add("Rescue: beyond the plain copy (s)", 1, rescue - copy, Some(EXTRA_SECONDS_MAX));
            Ok(())
        })?;
        let topics = self.arguments.cut_over_topics;
        self.on_testbed(Workload::on_kafka(topics), |bench, testbed| {
            testbed.fill_source()?;
            let (copy, rescue) = copy_and_rescue(testbed)?;
            bench.add("Rescue: the first copy of many topics (s)", topics, copy, None);
            bench.add("Rescue: until the source takes writes to all (s)", topics, rescue, None);
            bench.add(
                "Rescue: as a multiple of the first copy",
                topics,
                rescue / copy,
                Some(MANY_TOPICS_RATIO_MAX),
            );
            Ok(())
        })
    }

    /// Only the embedded brokers count requests. They leave out Fetch and Produce, which makes the ratio worse.
    pub(super) fn idle_delay(&mut self) -> Result<()> {
        let rest = Duration::from_secs(self.arguments.rest);
        self.on_testbed(Workload::embedded(IDLE_TOPICS), |bench, testbed| {
            testbed.fill_source()?;
            testbed.protect(false)?;
            let requests = || anyhow::Ok(testbed.source.requests()? + testbed.destination.requests()?);
            let count = || {
                let before = requests()?;
                sleep(rest);
                anyhow::Ok((requests()? - before) as f64)
            };
            let with = count()?;
            let off = "link update east-west --config deletion.delay.ms=0 --config log.start.offset.sync.enable=false --yes";
            testbed.time_cli(&Vec::from_iter(off.split(' ')))?;
            bench.add("Delay: idle requests, as a multiple of those without it", IDLE_TOPICS, with / count()?, Some(IDLE_RATIO_MAX));
            Ok(())
        })
    }
}

/// Returns the seconds of the link's first copy, and those from the rescue's command until every topic is open again.
fn copy_and_rescue(testbed: &RegionTestbed) -> Result<(f64, f64)> {
    let RegionTestbed { source, destination, topics, .. } = testbed;
    let [_, copy] = testbed.protect(false)?;
    Client::open(&source.bootstrap())?
        .delete_topics(&Vec::from_iter(topics.iter().map(|topic| topic.name.clone())))?;
    let is_retired = || {
        Ok(testbed.get_json("/kafka/v3/clusters/west/links/east-west")?["topic_names"]
            .as_array()
            .is_some_and(Vec::is_empty))
    };
    wait_until("the link has noticed the deletions", is_retired)?;
    let begun = Instant::now();
    testbed.time_cli(&["link", "rescue", "east-west", "--topics", "*", "--yes", "--wait=false"])?;
    // A topic is done once its promotion has lifted the ACLs that close it.
    wait_until("every topic is back", || {
        let rescue = testbed.get_json(&format!("{LINK}/rescue"))?;
        anyhow::ensure!(rescue["state"] != "FAILED", "the rescue has failed: {}", rescue["topics"][0]);
        Ok(rescue["topics"]
            .as_array()
            .is_some_and(|all| all.len() == topics.len() && all.iter().all(|topic| topic["state"] == "DONE")))
    })?;
    let seconds = begun.elapsed().as_secs_f64();
    source.wait_for_copy_of(destination, topics)?;
    Ok((copy, seconds))
}
