//! Migrates from the cluster under test to Apache Kafka.

use anyhow::Result;

use super::case::{Case, EAST};

/// A source that lacks one of these gives its mirrors a weaker guarantee.
const WEAKENING: [&str; 3] = ["topic_ids", "leader_epochs", "describe_configs"];

/// Lockstep reaches the source at `address`, and must find that it lacks exactly the capabilities in `missing`.
pub fn check(mut case: Case, address: &str, missing: &[&str]) -> Result<()> {
    case.link(address, &case.destination)?;
    let (plain, transactional) = (case.topic("plain")?, case.topic("transactional")?);
    let failed_over = case.topic("failed-over")?;
    case.write_transactions(&transactional)?;
    let topics = [&*plain, &*transactional, &*failed_over];
    topics.iter().try_for_each(|topic| case.mirror(&["create", topic]).map(drop))?;
    topics.iter().try_for_each(|topic| case.check_exact(topic))?;
    case.check_offset_sync(&plain)?;

    case.kill_under_load(&plain)?;
    case.write(&plain)?;
    case.write_transactions(&transactional)?;
    topics.iter().try_for_each(|topic| case.check_exact(topic))?;
    let weaker: Vec<&str> = WEAKENING.into_iter().filter(|name| missing.contains(name)).collect();
    case.check_weaker_guarantees(&plain, "source", &weaker)?;

    case.mirror(&["failover", &failed_over, "--yes"])?;
    case.promote(&[&plain, &transactional], !missing.contains(&"describe_configs"))?;
    case.check_stopped(&failed_over)?;
    case.check_missing(EAST, missing)?;
    case.scenario.note(&format!("{} is a source", case.name));
    case.node.sigterm()
}
