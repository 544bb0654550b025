//! Two brokers, one node and two links with default settings. `main` has the topics whose number grows, and `side` has a
//! few small topics and one large one.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};
use harness::lockstep::node::Node;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::region::cluster::{READ, RegionCluster, WRITE};
use crate::region::wait_until;
use crate::region::workload::Topic;

pub const BULK: &str = "side.bulk";
const SIDE_TOPICS: u32 = 5;
const TOPICS_PER_TEAM: usize = 10;
const BATCH: [&[u8]; 512] = [&[b'x'; 1_024]; 512];
/// Every sync has had a round with all mirrors after this time.
const SETTLE: Duration = Duration::from_secs(15);

pub struct Estate {
    pub node: Node,
    pub east: RegionCluster,
    pub west: RegionCluster,
    pub topics: Vec<Topic>,
    pub directory: PathBuf,
}

/// Most topics have one partition, and their names have 10 to 70 characters.
fn draw_topics(link: &str, count: u32, rng: &mut StdRng) -> Vec<Topic> {
    let topic = |number| {
        let word = String::from_iter((0..rng.random_range(3..60)).map(|_| rng.random_range('a'..='z')));
        let partitions = if rng.random_ratio(1, 10) { rng.random_range(2..=6) } else { 1 };
        Topic { name: format!("{link}.{word}-{number}"), partitions }
    };
    (0..count).map(topic).collect()
}

impl Estate {
    pub fn start(
        lockstep: &Path,
        kafka: &str,
        directory: &Path,
        (topics, megabytes): (u32, u32),
        seed: u64,
    ) -> Result<Self> {
        let rng = &mut StdRng::seed_from_u64(seed);
        let (east, west) = (
            RegionCluster::start_kafka("east", kafka, directory)?,
            RegionCluster::start_kafka("west", kafka, directory)?,
        );
        let (topics, side) = (draw_topics("main", topics, rng), draw_topics("side", SIDE_TOPICS, rng));
        let bulk = [Topic { name: BULK.to_owned(), partitions: 1 }];
        for some in [&topics[..], &side, &bulk] {
            east.create_topics(some)?;
            east.append(some)?;
        }
        let mut bytes = 0;
        while bytes < megabytes as usize * 1_000_000 {
            bytes += east.append_batch(&bulk, &BATCH)?;
        }
        for (team, some) in topics.chunks(TOPICS_PER_TEAM).enumerate() {
            east.commit(&format!("main.group-{team}"), some, 1)?;
            for operation in [READ, WRITE] {
                east.allow(&format!("User:team-{team}"), operation, some)?;
            }
        }
        let node = Node::bootstrap_binary(lockstep.to_owned(), "node-1", directory)?;
        let estate = Self { node, east, west, topics, directory: directory.to_owned() };
        for (name, cluster) in [("east", &estate.east), ("west", &estate.west)] {
            estate.node.cli(&["cluster", "create", name, "--bootstrap-server", &cluster.bootstrap()])?;
            std::fs::write(
                directory.join(format!("{name}.properties")),
                format!("bootstrap.servers={}\n", cluster.bootstrap()),
            )?;
        }
        for link in ["main", "side"] {
            let create = format!(
                "link create {link} --source east --destination west --topics {link}.* --groups {link}.* --all"
            );
            estate.node.cli(&Vec::from_iter(create.split(' ')))?;
        }
        for some in [&estate.topics[..], &side, &bulk] {
            estate.west.wait_for_copy_of(&estate.east, some)?;
        }
        estate.wait_protected("west", "main")?;
        std::thread::sleep(SETTLE);
        Ok(estate)
    }

    /// Gives each failed-over topic a record that only east has, and two in west, which its group reads.
    pub fn diverge(&self) -> Result<()> {
        self.east.append(&self.topics)?;
        (0..2).try_for_each(|_| self.west.append_batch(&self.topics, &[b"in west".as_slice()]).map(drop))?;
        let mut teams = self.topics.chunks(TOPICS_PER_TEAM).enumerate();
        teams.try_for_each(|(team, some)| self.west.commit(&format!("main.group-{team}"), some, 3))
    }

    pub fn wait_protected(&self, cluster: &str, link: &str) -> Result<()> {
        let path = format!("/kafka/v3/clusters/{cluster}/links/{link}");
        let protection = || anyhow::Ok(self.node.get_json(&path)?["protection"].take());
        wait_until("the link is PROTECTED", || Ok(protection()?["level"] == "PROTECTED"))
            .with_context(|| format!("{:?}", protection()))
    }
}
