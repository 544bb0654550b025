//! An operator prepares topics at offset 10^12, and makes each known mistake once. West has three brokers, and east has
//! two log directories. Kafka does not document the behaviour that this relies on, so each new version must pass.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tests::kafka::admin::{elect_preferred_leaders, placement, wait_placement};
use tests::kafka::client::{delete_records, topic_names, write_keyed};
use tests::kafka::cluster::{KafkaCluster, KafkaConfig};
use tests::kafka::plugins::with_tiered_storage;
use tests::load::create_topic;
use tests::lockstep::link_fixture::{LINK, WEST, sides};
use tests::lockstep::mirror::{create_link, wait_caught_up};
use tests::lockstep::node::Node;
use tests::lockstep::preparation::{Script, prepare_all};
use tests::support::scenario::Scenario;
use tests::verify::compare;
use tests::verify::settled::check_active;
use tests::wait_until;

const BACK: &str = "east-west-back";
const ORDERS: &str = "orders";
const STATE: &str = "state";
const YOUNG: &str = "young";
const PARTITIONS: i32 = 6;
/// This partition never gets a record.
const EMPTY: i32 = PARTITIONS - 1;
const START: i64 = 1_000_000_000_000;
const LIMIT: Duration = Duration::from_secs(120);

#[test]
fn topics_start_at_a_trillion_despite_every_mistake() {
    Scenario::share("prepared-topics", |scenario| {
        scenario.sampled_versions(|version, directory| {
            let mut world = World::start(version, directory)?;
            let script = world.create_link()?;
            world.refuse_wrong_cluster_and_user(&script)?;
            world.prepare_only_one_broker(&script)?;
            prepare_all(&world.node, LINK, &world.west, directory)?;
            scenario.note("prepared west");
            world.change_leaders_and_restart()?;
            scenario.note("restarted a broker");
            world.restore()
        })
    });
}

/// The log of a tiered topic starts at 0 until its broker has looked for remote segments.
#[test]
fn a_tiered_topic_starts_at_a_trillion() {
    Scenario::share("prepared-tiered-topic", |scenario| {
        scenario.sampled_versions(|version, directory| {
            let config = |name| KafkaConfig::single(name, directory).version(version);
            let (east, west) = KafkaCluster::start_both(config("east"), with_tiered_storage(config(WEST))?)?;
            let mut node = Node::bootstrap("node-1", directory)?;
            east.prepare_directory(ORDERS, 0, START)?;
            create_topic(&east.bootstrap(), ORDERS, 1, &[])?;
            write_keyed(&east.bootstrap(), ORDERS, 0, 10)?;
            create_link(&node, &east, &west, LINK)?;
            node.cli(&["link", "prepare", LINK, "--begin"])?;
            node.cli(&[
                "mirror",
                "create",
                ORDERS,
                "--link",
                LINK,
                "--yes",
                "--config=remote.storage.enable=true",
            ])?;
            prepare_all(&node, LINK, &west, directory)?;
            wait_caught_up(&mut node, &east, &west, (LINK, ORDERS), LIMIT)?;
            let (source, mirror) = sides(&east, &west, ORDERS);
            compare::records(&source, &mirror).map(drop)
        })
    });
}

struct World {
    east: KafkaCluster,
    west: KafkaCluster,
    node: Node,
    directory: PathBuf,
    east_disks: [PathBuf; 2],
}

impl World {
    fn start(version: &str, directory: &Path) -> Result<Self> {
        let east_disks = ["one", "two"].map(|name| directory.join(name));
        let log_dirs = format!("{},{}", east_disks[0].display(), east_disks[1].display());
        let config = |name| KafkaConfig::single(name, directory).version(version);
        let east = KafkaCluster::start(config("east").property("log.dirs", &log_dirs))?;
        let west = KafkaCluster::start(KafkaConfig { brokers: 3, ..config(WEST) })?;
        let node = Node::bootstrap("node-1", directory)?;
        let world = Self { east, west, node, directory: directory.to_owned(), east_disks };
        for cluster in [&world.east, &world.west] {
            world.cli(&format!(
                "cluster create {} --bootstrap-server {}",
                cluster.name(),
                cluster.bootstrap()
            ))?;
        }
        world.create_old_topic(ORDERS, "delete")?;
        world.create_old_topic(STATE, "compact")?;
        // This log starts inside a batch.
        delete_records(&world.east.bootstrap(), ORDERS, &[(0, START + 3)])?;
        create_topic(&world.east.bootstrap(), YOUNG, 1, &[])?;
        write_keyed(&world.east.bootstrap(), YOUNG, 0, 10)?;
        Ok(world)
    }

    fn create_old_topic(&self, topic: &str, policy: &str) -> Result<()> {
        let logs = partition_directories(&self.east_disks, topic);
        for log in &logs {
            fs::create_dir(log)?;
            fs::write(log.join(format!("{START:020}.log")), "")?;
        }
        create_topic(&self.east.bootstrap(), topic, PARTITIONS, &[("cleanup.policy", policy)])?;
        self.write(topic)?;
        for unused in logs.iter().filter(|log| !log.join("leader-epoch-checkpoint").exists()) {
            fs::remove_dir_all(unused)?;
        }
        Ok(())
    }

    fn write(&self, topic: &str) -> Result<()> {
        (0..EMPTY).try_for_each(|partition| write_keyed(&self.east.bootstrap(), topic, partition, 10))
    }

    fn cli(&self, line: &str) -> Result<String> {
        self.node.cli(&Vec::from_iter(line.split(' ')))
    }

    fn compare(&mut self, topic: &str) -> Result<()> {
        wait_caught_up(&mut self.node, &self.east, &self.west, (LINK, topic), LIMIT)?;
        let (source, mirror) = sides(&self.east, &self.west, topic);
        compare::records(&source, &mirror).map(drop)
    }

    fn create_link(&mut self) -> Result<Script> {
        self.cli(&format!("link create {LINK} --source east --destination west --all --prepare"))?;
        let script = Script::write(&self.node, LINK, &self.directory)?;
        self.cli(&format!("link prepare {LINK} --continue --dry-run"))?;
        refused(self.cli(&format!("link prepare {LINK} --continue")), "needs --yes")?;
        refused(self.cli(&format!("link promote {LINK} --yes")), "lockstep link prepare")?;
        self.compare(YOUNG)?;
        ensure!(!topic_names(&self.west.bootstrap())?.iter().any(|name| name == ORDERS || name == STATE));
        let link = self.cli(&format!("link describe {LINK} -o json"))?;
        ensure!(link.contains("AT_RISK") && link.contains("AWAITS_PREPARATION"), "{link}");
        Ok(script)
    }

    fn refuse_wrong_cluster_and_user(&self, script: &Script) -> Result<()> {
        refused(script.run(&[], &self.east_disks), "does not belong to cluster")?;
        // Only root could really become another user.
        let as_other = Script(self.directory.join("as-other-user.sh"));
        fs::write(&as_other.0, format!("id() {{ echo 54321; }}\n{}", fs::read_to_string(&script.0)?))?;
        refused(as_other.run_everywhere(&[], &self.west), "as the broker's user")?;
        check_absent(&self.west.log_directories(), ORDERS)
    }

    /// Broker 1 is only a follower of most partitions. The script then comes too late for the other brokers.
    fn prepare_only_one_broker(&self, script: &Script) -> Result<()> {
        let disks = self.west.log_directories();
        script.run(&[], &disks[..1])?;
        let named = self.continue_unprepared(LINK)?;
        let mut led_by_others = placement(&self.west.bootstrap(), ORDERS)?;
        led_by_others.retain(|_, partition| partition.leader != 1);
        ensure!(named.len() == 4 && named.iter().eq(led_by_others.keys()), "{named:?} {led_by_others:?}");

        refused(script.run(&[], &disks[1..2]), "so it was not prepared")?;
        ensure!(script.run(&["--clean"], &disks[..1])? == "Removed directories: 0");
        for partition in named {
            ensure!(!disks[1].join(format!("{ORDERS}-{partition}/{START:020}.log")).exists());
        }
        self.again(LINK, &disks)?;
        wait_until("the brokers have deleted the topic", LIMIT, || check_absent(&disks, STATE))
    }

    /// Expects `--continue` to fail, and returns the partitions of `orders` that it names.
    fn continue_unprepared(&self, link: &str) -> Result<BTreeSet<i32>> {
        let output = self.node.cli_output(&[
            "link",
            "prepare",
            link,
            "--continue",
            "--wait",
            "--yes",
            "-o",
            "json",
        ])?;
        ensure!(output.status.code() == Some(1) && output.stderr.contains("--again"), "{output:?}");
        let row: Value = serde_json::from_str(&output.stdout)?;
        let topic = &row["topics"][0];
        ensure!(topic["mirror_topic_name"] == ORDERS && topic["state"] == "UNPREPARED", "{row:#}");
        let partitions = topic["unprepared_partitions"].as_array().context("no partitions")?;
        Ok(partitions.iter().filter_map(|found| Some(found["partition"].as_i64()? as i32)).collect())
    }

    fn again(&self, link: &str, disks: &[PathBuf]) -> Result<()> {
        self.cli(&format!("link prepare {link} --again --wait --yes"))?;
        wait_until("the brokers have deleted the topic", LIMIT, || check_absent(disks, ORDERS))
    }

    fn change_leaders_and_restart(&mut self) -> Result<()> {
        let west = self.west.bootstrap();
        for topic in [ORDERS, STATE] {
            self.compare(topic)?;
            wait_until("the mirror is ACTIVE", LIMIT, || check_active(&self.node, WEST, LINK, topic))?;
        }
        let broker = placement(&west, ORDERS)?[&EMPTY].leader;
        self.west.kill(broker as u16)?;
        wait_placement(&west, ORDERS, LIMIT, "led by others", |_, found| {
            ![broker, -1].contains(&found.leader)
        })?;
        self.write(ORDERS)?;
        self.compare(ORDERS)?;
        self.west.restart(broker as u16)?;
        wait_until("the broker leads again", LIMIT, || {
            elect_preferred_leaders(&west, ORDERS, &Vec::from_iter(0..PARTITIONS))?;
            ensure!(placement(&west, ORDERS)?[&EMPTY].leader == broker);
            Ok(())
        })?;
        self.write(ORDERS)?;
        self.compare(ORDERS)?;
        self.compare(STATE)
    }

    fn restore(&mut self) -> Result<()> {
        self.cli(&format!("link failover {LINK} --wait --yes"))?;
        self.write(ORDERS)?;
        let plan = self.cli(&format!("link failback {LINK} --prepare --discard --dry-run -o json"))?;
        ensure!(plan.contains("is deleted first, and then waits"), "{plan}");
        self.cli(&format!("link failback {LINK} --prepare --discard --wait --yes"))?;
        refused(self.cli(&format!("link failback {LINK} --wait --yes")), "wait for 'lockstep link prepare'")?;
        let disks = self.east_disks.clone();
        wait_until("the restore has deleted the topic", LIMIT, || check_absent(&disks, ORDERS))?;
        let script = Script::write(&self.node, BACK, &self.directory)?;

        script.run(&[], &disks[..1])?;
        let named = self.continue_unprepared(BACK)?;
        let on_second_disk =
            (0..PARTITIONS).filter(|index| disks[1].join(format!("{ORDERS}-{index}")).exists());
        ensure!(named.iter().copied().eq(on_second_disk), "{named:?}");
        script.run(&["--clean"], &disks)?;
        self.again(BACK, &disks)?;

        // A broker that starts sets the unused directories aside.
        script.run(&[], &disks)?;
        self.east.kill(1)?;
        self.east.restart(1)?;
        ensure!(self.continue_unprepared(BACK)?.into_iter().eq(0..PARTITIONS));
        self.again(BACK, &disks)?;

        script.run(&[], &disks)?;
        self.cli(&format!("link prepare {BACK} --continue --wait --yes"))?;
        ensure!(script.run(&["--clean"], &disks)? == format!("Removed directories: {PARTITIONS}"));
        self.cli(&format!("link failback {LINK} --wait --yes"))?;
        wait_caught_up(&mut self.node, &self.west, &self.east, (BACK, ORDERS), LIMIT)?;
        let (source, mirror) = sides(&self.west, &self.east, ORDERS);
        compare::records(&source, &mirror).map(drop)
    }
}

fn partition_directories(disks: &[PathBuf], topic: &str) -> Vec<PathBuf> {
    disks
        .iter()
        .flat_map(|disk| (0..PARTITIONS).map(move |index| disk.join(format!("{topic}-{index}"))))
        .collect()
}

fn check_absent(disks: &[PathBuf], topic: &str) -> Result<()> {
    let found = partition_directories(disks, topic).into_iter().find(|directory| directory.exists());
    ensure!(found.is_none(), "{found:?} exists");
    Ok(())
}

fn refused<T>(result: Result<T>, reason: &str) -> Result<()> {
    let error = result.err().with_context(|| format!("expected a refusal with: {reason}"))?;
    ensure!(format!("{error:#}").contains(reason), "{error:#}");
    Ok(())
}
