//! Commands and checks for links from east to west.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use serde_json::Value;
use tests::kafka::client::topic_names;
use tests::lockstep::fleet::Fleet;
use tests::wait_until;

pub const LIMIT: Duration = Duration::from_secs(150);
pub const STAGING_PREFIX: &str = "__lockstep-staging-";
pub const TRANSACTIONAL: &str = "transactional";

pub struct Operator {
    pub fleet: Fleet,
}

impl Operator {
    /// Runs a command line of words without spaces.
    pub fn run(&self, line: &str) -> Result<()> {
        self.fleet.any()?.cli(&line.split_whitespace().collect::<Vec<_>>()).map(drop)
    }

    /// Creates a link for the topics and groups whose names begin with the link's. `TRANSACTIONAL` is left to the
    /// default.
    pub fn create_link(&self, link: &str, consistency: &str) -> Result<()> {
        let setting = match consistency {
            TRANSACTIONAL => String::new(),
            other => format!("--config failover.consistency={other}"),
        };
        self.run(&format!(
            "link create {link} --source east --destination west --topics {link}* --groups {link}* {setting}"
        ))
    }

    pub fn protection(&self, link: &str) -> Result<Value> {
        Ok(self.fleet.any()?.get_json(&format!("/kafka/v3/clusters/west/links/{link}"))?["protection"].take())
    }

    pub fn wait_active(&self, link: &str, topics: &[String]) -> Result<()> {
        topics.iter().try_for_each(|topic| {
            wait_until(&format!("'{topic}' is ACTIVE"), LIMIT, || {
                let mirror = self.fleet.any()?.mirror_json("west", link, topic)?;
                ensure!(mirror["mirror_status"] == "ACTIVE", "{mirror:#}");
                Ok(())
            })
        })
    }

    /// Checks that the link has a consistent cut that is newer than `time`.
    pub fn check_cut_since(&self, link: &str, time: Instant) -> Result<()> {
        let elapsed_ms = time.elapsed().as_millis();
        let protection = self.protection(link)?;
        let is_newer = protection["cut"]["age_ms"].as_u64().is_some_and(|age| u128::from(age) < elapsed_ms);
        ensure!(protection["cut"]["consistent"] == true && is_newer, "{protection:#}");
        Ok(())
    }

    pub fn wait_cut_since(&self, link: &str, time: Instant) -> Result<()> {
        wait_until(&format!("'{link}' has a new cut"), LIMIT, || self.check_cut_since(link, time))
    }

    /// Waits for the end of the link's operation, and returns the assessment in its result.
    pub fn wait_done(&self, link: &str) -> Result<Value> {
        wait_until(&format!("the operation of '{link}' is done"), LIMIT, || {
            let path = format!("/lockstep/v1/clusters/west/links/{link}/operation");
            let mut row = self.fleet.any()?.get_json(&path)?;
            ensure!(row["operation"]["state"] == "DONE", "{row:#}");
            Ok(row["protection"].take())
        })
    }

    /// Runs an operation such as `failover`, and returns the assessment in its result.
    pub fn operate(&self, link: &str, operation: &str) -> Result<Value> {
        self.run(&format!("link {operation} {link} --yes"))?;
        self.wait_done(link)
    }
}

pub fn has_risk(protection: &Value, kind: &str) -> bool {
    protection["risks"].as_array().into_iter().flatten().any(|risk| risk["kind"] == kind)
}

pub fn wait_staging_topics(bootstrap: &str, count: usize) -> Result<()> {
    wait_until(&format!("{count} staging topics exist"), LIMIT, || {
        let mut topics = topic_names(bootstrap)?;
        topics.retain(|topic| topic.starts_with(STAGING_PREFIX));
        ensure!(topics.len() == count, "they are {topics:?}");
        Ok(())
    })
}
