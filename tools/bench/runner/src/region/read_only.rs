//! Times the failover of read-only mirrors, whose DENY ACLs the destination's controller must delete.

use anyhow::{Result, ensure};

use super::workload::Workload;
use super::{RegionBench, wait_until};

const TOPICS: u32 = 25;
const WRITERS: usize = 40;
const UNRELATED_ACLS: u32 = 20_000;

impl RegionBench<'_> {
    pub(super) fn read_only(&mut self) -> Result<()> {
        let few = self.opening_seconds(0)?;
        let many = self.opening_seconds(UNRELATED_ACLS)?;
        self.add(
            "Read-only: as a multiple of the time without unrelated ACLs",
            TOPICS,
            many / few,
            Some(2.0),
        );
        Ok(())
    }

    fn opening_seconds(&mut self, unrelated: u32) -> Result<f64> {
        let mut workload = Workload::on_kafka(TOPICS);
        workload.acls_per_topic = 0;
        self.on_testbed(workload, |bench, testbed| {
            testbed.fill_source()?;
            let mut others = Workload::on_kafka(TOPICS + unrelated).topic_list();
            testbed.destination.allow_writers(1, &others.split_off(TOPICS as usize))?;
            testbed.destination.allow_writers(WRITERS, &testbed.topics)?;
            testbed.protect(false)?;
            testbed.time_cli(&["link", "update", "east-west", "--config", "mirror.read.only=true"])?;
            wait_until("every writer is denied", || {
                Ok(testbed.destination.denied_writers()? == WRITERS * testbed.topics.len())
            })?;
            let seconds = testbed.fail_over()?;
            ensure!(testbed.destination.denied_writers()? == 0, "the failover has left a DENY");
            bench.add(
                &format!("Read-only: failover with {unrelated} unrelated ACLs (s)"),
                TOPICS,
                seconds,
                None,
            );
            Ok(seconds)
        })
    }
}
