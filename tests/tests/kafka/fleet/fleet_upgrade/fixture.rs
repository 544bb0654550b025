//! A fleet with a link between two clusters that have no load.

use anyhow::{Result, ensure};
use tests::kafka::client::write_transaction;
use tests::kafka::cluster::KafkaCluster;
use tests::load::{create_topic, now_ms};
use tests::lockstep::fleet::Fleet;
use tests::lockstep::link_fixture::{LINK, WEST, sides};
use tests::lockstep::mirror::wait_caught_up;
use tests::verify::compare;
use tests::verify::settled::{check_active_or_starting, wait_no_lag};

use super::LIMIT;

/// No test loses this node.
pub const FIRST_NODE: &str = "node-1";

pub struct Fixture {
    pub fleet: Fleet,
    pub east: KafkaCluster,
    pub west: KafkaCluster,
}

impl Fixture {
    /// Creates a topic with one record, and mirrors it.
    pub fn add_mirror(&mut self, topic: &str) -> Result<()> {
        let source = self.east.bootstrap();
        create_topic(&source, topic, 1, &[])?;
        write_transaction(&source, topic, 0, &[b"before"], now_ms())?;
        self.fleet.any()?.cli(&["mirror", "create", topic, "--link", LINK])?;
        self.settle(topic)
    }

    /// Writes a second record, and checks that the mirror has exactly the two records of its source.
    pub fn check_mirror_continues(&mut self, topic: &str) -> Result<()> {
        write_transaction(&self.east.bootstrap(), topic, 0, &[b"after"], now_ms())?;
        self.settle(topic)?;
        let (at_source, at_mirror) = sides(&self.east, &self.west, topic);
        ensure!(compare::records(&at_source, &at_mirror)?.records == 2);
        Ok(())
    }

    fn settle(&mut self, topic: &str) -> Result<()> {
        let node = self.fleet.node(FIRST_NODE)?;
        wait_caught_up(node, &self.east, &self.west, (LINK, topic), LIMIT)?;
        wait_no_lag(node, WEST, LINK, topic)?;
        check_active_or_starting(node, WEST, LINK, topic)
    }
}
