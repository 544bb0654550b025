//! Tests what operators do to machines: they restore a backup, clone a node, and change a password.

use std::fs;
use std::path::Path;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Result, ensure};
use tests::kafka::acls;
use tests::kafka::admin::set_topic_config;
use tests::kafka::client::{own_topic_configs, topic_names, write_keyed};
use tests::kafka::cluster::{KafkaCluster, KafkaConfig};
use tests::kafka::groups::{commit_offsets, committed_offsets};
use tests::kafka::secured::{SCRAM_USER, SecuredKafka};
use tests::load::{Load, LoadConfig, create_topic};
use tests::lockstep::fleet::Fleet;
use tests::lockstep::mirror::{create_mirror, mirrored, wait_caught_up};
use tests::lockstep::node::Node;
use tests::support::scenario::Scenario;
use tests::verify::wire::RawReader;
use tests::wait_until;

use crate::lifecycle::way_back::{exits_with, has, run};

const LINK: &str = "east-west";
const TOPIC: &str = "orders";
const READER: &str = "ALLOW User:audit READ TOPIC LITERAL orders *";
const LIMIT: Duration = Duration::from_secs(90);
/// Every task of a link runs within this time.
const ROUNDS: Duration = Duration::from_secs(10);

fn with_acls(name: &str, directory: &Path) -> Result<KafkaCluster> {
    KafkaCluster::start(
        KafkaConfig::single(name, directory)
            .property("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
            .property("super.users", "User:ANONYMOUS"),
    )
}

/// Returns everything that a link could change.
fn contents(west: &str) -> Result<String> {
    let records = mirrored(&mut RawReader::new(west)?, TOPIC)?;
    let (topics, configs) = (topic_names(west)?, own_topic_configs(west, TOPIC)?);
    let topics = std::collections::BTreeSet::from_iter(topics);
    let offsets = committed_offsets(west, "billing", TOPIC, 1)?;
    Ok(format!("{records} {topics:?} {configs:?} {offsets:?} {:?}", acls::acls(west)?))
}

#[test]
fn a_node_from_a_backup_leaves_production_alone() {
    Scenario::share("restored-node", |scenario| {
        let directory = scenario.directory();
        let (source, destination) = (with_acls("east", directory)?, with_acls("west", directory)?);
        let (east, west) = (source.bootstrap(), destination.bootstrap());
        create_topic(&east, TOPIC, 1, &[("retention.ms", "604800000")])?;
        write_keyed(&east, TOPIC, 0, 20)?;
        commit_offsets(&east, "billing", TOPIC, &[(0, 5)])?;
        acls::create(&east, &[READER])?;
        let mut node = Node::bootstrap("original", directory)?;
        for cluster in [&source, &destination] {
            run(
                &node,
                &format!("cluster create {} --bootstrap-server {}", cluster.name(), cluster.bootstrap()),
            )?;
        }
        let create = "link create east-west --source east --destination west --all --config acl.sync.destination.closed=true";
        run(&node, create)?;
        wait_until("west has the reader", LIMIT, || has(&contents(&west)?, &["User:audit", "20 "]))?;
        wait_caught_up(&mut node, &source, &destination, (LINK, TOPIC), LIMIT)?;
        node.sigterm()?;
        let mut restored = node.copy("restored", directory)?;
        node.restart()?;
        run(&node, "link failover east-west --yes --wait")?;
        wait_until("the record has the stop", LIMIT, || {
            has(&run(&node, "link recover east-west --destination west --dry-run -o json")?, &["\"STOPPED\""])
        })?;
        node.kill9()?;

        set_topic_config(&west, TOPIC, "retention.ms", "2592000000")?;
        acls::delete(&west, &[READER])?;
        write_keyed(&east, TOPIC, 0, 7)?;
        commit_offsets(&east, "billing", TOPIC, &[(0, 19)])?;
        create_topic(&east, "later", 1, &[])?;
        let production = contents(&west)?;
        restored.restart()?;
        let advice = "lockstep link recover east-west --destination west";
        wait_until("the node notices", LIMIT, || {
            has(&run(&restored, "link describe east-west")?, &[advice])
        })?;
        sleep(ROUNDS);
        ensure!(contents(&west)? == production, "{production} has become {}", contents(&west)?);

        run(&restored, "link recover east-west --destination west --yes")?;
        has(&run(&restored, "mirror list --link east-west")?, &["STOPPED"])?;
        ensure!(contents(&west)? == production, "{production} has become {}", contents(&west)?);

        let empty = Node::bootstrap("empty", directory)?;
        for cluster in [&source, &destination] {
            run(
                &empty,
                &format!("cluster create {} --bootstrap-server {}", cluster.name(), cluster.bootstrap()),
            )?;
        }
        has(&exits_with(1, &empty, create)?, &[advice])
    });
}

#[test]
fn without_a_record_a_written_mirror_holds_the_link_until_it_is_resumed_and_repaired() {
    Scenario::share("written-while-down", |scenario| {
        let directory = scenario.directory();
        let east = KafkaCluster::start(KafkaConfig::single("east", directory))?;
        let west = KafkaCluster::start(KafkaConfig::single("west", directory))?;
        create_topic(&east.bootstrap(), TOPIC, 2, &[])?;
        let write =
            |count| (0..2).try_for_each(|partition| write_keyed(&east.bootstrap(), TOPIC, partition, count));
        let ends = || {
            Ok::<_, anyhow::Error>(Vec::from_iter(
                RawReader::new(&west.bootstrap())?.ends(TOPIC)?.into_values(),
            ))
        };
        let wait_for = |wanted: [(i64, i64); 2]| {
            wait_until("the mirror's offsets", LIMIT, || {
                ensure!(ends()? == wanted, "{:?}", ends()?);
                Ok(())
            })
        };
        write(10)?;
        let mut node = Node::bootstrap("node-1", directory)?;
        create_mirror(&node, &east, &west, LINK, TOPIC)?;
        node.set_link_configs(LINK, &[("recovery.record.enable", "false")])?;
        wait_for([(0, 10); 2])?;
        node.sigterm()?;
        write_keyed(&west.bootstrap(), TOPIC, 1, 2)?;
        write(5)?;

        node.restart()?;
        let describe = || run(&node, "link describe east-west");
        wait_until("the node notices", LIMIT, || has(&describe()?, &["orders[1]", "link resume east-west"]))?;
        sleep(ROUNDS);
        ensure!(ends()? == [(0, 10), (0, 12)]);
        has(&run(&node, "link resume east-west")?, &["Resumed link"])?;
        wait_for([(0, 15), (0, 12)])?;

        let repair = "mirror repair orders --link east-west --yes";
        wait_until("the failure", LIMIT, || {
            has(&exits_with(1, &node, repair)?, &["10 to 11", "--export FILE"])
        })?;
        run(&node, &format!("{repair} --discard"))?;
        wait_for([(0, 15), (12, 15)])?;
        node.kill9()?;
        write(5)?;
        node.restart()?;
        wait_for([(0, 20), (12, 20)])?;
        run(&node, "verify orders --link east-west").map(drop)
    });
}

#[test]
fn a_node_without_spare_descriptors_is_a_risk() {
    Scenario::share("few-descriptors", |scenario| {
        let directory = scenario.directory();
        let east = KafkaCluster::start(KafkaConfig::single("east", directory))?;
        let west = KafkaCluster::start(KafkaConfig::single("west", directory))?;
        create_topic(&east.bootstrap(), TOPIC, 1, &[])?;
        let node = Node::bootstrap("node-1", directory)?;
        create_mirror(&node, &east, &west, LINK, TOPIC)?;
        let describe = || run(&node, "link describe east-west -o json");
        wait_until("the link is protected", LIMIT, || has(&describe()?, &["\"PROTECTED\""]))?;

        // Idle connections to the API take nearly all descriptors.
        let process = rustix::process::Pid::from_raw(node.pid()? as i32);
        let open = fs::read_dir(format!("/proc/{}/fd", node.pid()?))?.count() as u64;
        let limit = rustix::process::Rlimit { current: Some(open + 230), maximum: Some(open + 230) };
        rustix::process::prlimit(process, rustix::process::Resource::Nofile, limit)?;
        let connections = Vec::from_iter((0..220).map(|_| std::net::TcpStream::connect(node.api_address())));
        wait_until("the risk", LIMIT, || has(&describe()?, &["\"AT_RISK\"", "file descriptors"]))?;
        drop(connections);
        wait_until("the risk ends", LIMIT, || has(&describe()?, &["\"PROTECTED\""]))
    });
}

#[test]
fn one_of_two_processes_of_a_node_stops_and_says_why() {
    Scenario::share("cloned-node", |scenario| {
        let directory = scenario.directory();
        let east = KafkaCluster::start(KafkaConfig::single("east", directory))?;
        let west = KafkaCluster::start(KafkaConfig::single("west", directory))?;
        create_topic(&east.bootstrap(), TOPIC, 9, &[])?;
        let mut fleet = Fleet::bootstrap(directory, 3, false)?;
        create_mirror(fleet.any()?, &east, &west, LINK, TOPIC)?;
        wait_until("the mirror exists", LIMIT, || has(&topic_names(&west.bootstrap())?.join(" "), &[TOPIC]))?;
        let (name, leader) = (fleet.follower()?, fleet.raft_leader()?);
        let original = fleet.node(&name)?;
        original.pause()?;
        let copied = original.copy("clone", directory);
        original.resume()?;
        let mut clone = copied?;
        clone.restart()?;

        ensure!(!original.wait_for_exit(LIMIT)?.success());
        has(&original.log_text()?, &["runs twice", &clone.peer_address().to_string()])?;
        (0..9).try_for_each(|partition| write_keyed(&east.bootstrap(), TOPIC, partition, 3))?;
        wait_caught_up(fleet.node(&leader)?, &east, &west, (LINK, TOPIC), LIMIT)
    });
}

#[test]
fn a_password_that_no_longer_works_is_a_risk_while_the_old_sessions_mirror() {
    Scenario::share("changed-password", |scenario| {
        let directory = scenario.directory();
        let east = KafkaCluster::start(KafkaConfig::single("east", directory))?;
        let west = SecuredKafka::start("west", directory)?;
        create_topic(&east.bootstrap(), TOPIC, 1, &[])?;
        let load = Load::start(&LoadConfig::fresh(&east.bootstrap(), TOPIC, 1, 20, scenario.seed()))?;
        let password = directory.join("password");
        fs::write(&password, SCRAM_USER.1)?;
        let mut node = Node::bootstrap("node-1", directory)?;
        node.register_cluster("west", &west.login_properties(&password, directory)?)?;
        run(&node, &format!("cluster create east --bootstrap-server {}", east.bootstrap()))?;
        run(
            &node,
            "link create east-west --source east --destination west --topics orders --config mirror.read.only=false",
        )?;
        let describe = |node: &Node| run(node, "link describe east-west -o json");
        wait_until("the link is protected", LIMIT, || {
            has(&describe(&node)?, &["\"PROTECTED\"", "\"ACTIVE\""])
        })?;
        wait_until("the first record", LIMIT, || {
            ensure!(mirrored(&mut RawReader::new(&west.cluster.bootstrap())?, TOPIC)? > 0);
            Ok(())
        })?;

        // Every task of the link has opened its connections by then.
        sleep(ROUNDS);
        fs::write(&password, "former-password")?;
        wait_until("the risk", LIMIT, || {
            has(&describe(&node)?, &["\"AT_RISK\"", "a new login to the destination fails"])
        })?;
        load.stop()?;
        wait_caught_up(&mut node, &east, &west.cluster, (LINK, TOPIC), LIMIT)?;
        fs::write(&password, SCRAM_USER.1)?;
        wait_until("the risk ends", LIMIT, || has(&describe(&node)?, &["\"PROTECTED\""]))
    });
}
