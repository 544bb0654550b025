//! Upgrades a link with `--all`. Its state includes copied ACLs, a schema sync, and ordered offsets or consistent cuts.

use anyhow::{Context, Result, ensure};
use test_registry::Flavor;
use tests::kafka::acls::{self, Acls};
use tests::kafka::client::write_keyed;
use tests::kafka::cluster::{KafkaCluster, KafkaConfig};
use tests::kafka::groups::{Member, commit_offsets, committed_offsets};
use tests::load::create_topic;
use tests::lockstep::fleet::Fleet;
use tests::lockstep::link_fixture::{LINK, WEST};
use tests::support::scenario::Scenario;
use tests::verify::compare::{self, Side};
use tests::wait_until;

use super::stopped::cause_snapshot;
use super::{LIMIT, Release, from_release, start_upgraded, stop};
use crate::schemas::registry::TestRegistry;

const GROUP: &str = "app";
/// The link withholds this grant until its mirrors have stopped.
const WRITE_GRANT: &str = "ALLOW User:writer WRITE TOPIC LITERAL topic-1 *";
const BLOCK: &str = "DENY User:* WRITE TOPIC LITERAL topic-1 *";
const PROMOTE: [&str; 5] = ["link", "promote", LINK, "--block-writes", "--yes"];
const SHORT_INTERVALS: &str =
    "--config=acl.sync.ms=1000,consumer.offset.sync.ms=1000,metadata.max.age.ms=1000,schema.sync.ms=1000";

#[test]
#[ignore = "needs the released binary in LOCKSTEP_OLDER_BIN"]
fn a_link_with_everything_is_protected_after_each_step_of_an_upgrade() {
    from_release("whole-link-upgrade", |scenario, release| {
        let mut fixture = Fixture::start(scenario, release, 3, &[])?;
        for names in fixture.fleet.names().chunks(1) {
            fixture.upgrade(names).with_context(|| format!("the upgrade of {names:?}"))?;
            scenario.note(&format!("the upgrade of {names:?} has ended"));
        }
        release.check_fleet_level(fixture.fleet.any()?, scenario.directory())?;
        fixture.fail_over_and_back()
    });
}

#[test]
#[ignore = "needs the released binary in LOCKSTEP_OLDER_BIN"]
fn a_snapshot_with_consistent_cuts_opens() {
    from_release("cuts-upgrade", |scenario, release| {
        let mut fixture =
            Fixture::start(scenario, release, 1, &["--config=failover.consistency=transactional"])?;
        cause_snapshot(fixture.fleet.any()?)?;
        fixture.upgrade(&fixture.fleet.names())?;
        release.check_fleet_level(fixture.fleet.any()?, scenario.directory())?;
        wait_until("the link has a consistent cut", LIMIT, || {
            let protection = fixture.protection()?;
            ensure!(protection["cut"]["consistent"] == true, "{protection:#}");
            Ok(())
        })?;
        fixture.fail_over_and_back()
    });
}

#[test]
#[ignore = "needs the released binary in LOCKSTEP_OLDER_BIN"]
fn a_running_promotion_survives_an_upgrade() {
    from_release("promotion-upgrade", |scenario, release| check_promotion(scenario, release, 3));
}

#[test]
#[ignore = "needs the released binary in LOCKSTEP_OLDER_BIN"]
fn a_running_promotion_ends_in_a_fleet_of_both_versions() {
    from_release("mixed-promotion", |scenario, release| check_promotion(scenario, release, 2));
}

/// Starts a promotion on three nodes of the release, and lets it end after `upgraded` of them were upgraded.
fn check_promotion(scenario: &Scenario, release: &Release, upgraded: usize) -> Result<()> {
    let mut fixture = Fixture::start(scenario, release, 3, &[])?;
    fixture.change_source()?;
    fixture.wait_protected()?;
    let east = fixture.east.kafka.bootstrap();
    let west = fixture.west.kafka.bootstrap();
    // The member holds the promotion until it has committed this record.
    write_keyed(&east, "topic-1", 0, 1)?;
    let member = Member::join(&east, GROUP, "topic-1", &[])?;
    fixture.fleet.any()?.cli(&PROMOTE)?;
    for names in fixture.fleet.names()[..upgraded].chunks(1) {
        stop(&mut fixture.fleet, names)?;
        fixture.start_upgraded(names)?;
    }
    wait_until("the promotion still waits for the group", LIMIT, || {
        let row =
            fixture.fleet.any()?.get_json(&format!("/lockstep/v1/clusters/{WEST}/links/{LINK}/operation"))?;
        ensure!(row["waiting_for"].to_string().contains("group 'app'"), "{row:#}");
        Ok(())
    })?;
    ensure!(acls::acls(&east)?.contains(BLOCK), "the upgrade has lifted the block");
    member.start_committing();
    fixture.fleet.any()?.cli(&[&PROMOTE[..], &["--wait"]].concat())?;
    member.leave()?;
    let found = acls::acls(&west)?;
    ensure!(found.contains(WRITE_GRANT) && !found.contains(BLOCK), "west has the ACLs {found:?}");
    fixture.check_topics_equal()?;
    fixture.fleet.shut_down()
}

struct Site {
    name: &'static str,
    kafka: KafkaCluster,
    registry: TestRegistry,
}

impl Site {
    fn start(name: &'static str, scenario: &Scenario, fleet: &Fleet) -> Result<Site> {
        let config = KafkaConfig::single(name, scenario.directory())
            .property("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
            .property("super.users", "User:ANONYMOUS");
        let kafka = KafkaCluster::start(config)?;
        let registry = TestRegistry::in_memory(Flavor::Confluent)?;
        fleet.any()?.cli(&[
            "cluster",
            "create",
            name,
            "--bootstrap-server",
            &kafka.bootstrap(),
            &registry.flag(),
        ])?;
        Ok(Site { name, kafka, registry })
    }

    fn side(&self, topic: &str) -> Side {
        Side { name: self.name, bootstrap: self.kafka.bootstrap(), topic: topic.to_owned() }
    }
}

struct Fixture {
    fleet: Fleet,
    east: Site,
    west: Site,
    topics: Vec<String>,
}

impl Fixture {
    /// Starts a fleet of the release, and waits until its link protects east.
    fn start(scenario: &Scenario, release: &Release, nodes: usize, flags: &[&str]) -> Result<Fixture> {
        let fleet = Fleet::bootstrap_binary(release.binary.clone(), scenario.directory(), nodes, false)?;
        let east = Site::start("east", scenario, &fleet)?;
        let west = Site::start(WEST, scenario, &fleet)?;
        acls::create(&east.kafka.bootstrap(), &[WRITE_GRANT])?;
        let mut fixture = Fixture { fleet, east, west, topics: Vec::new() };
        // The topic exists before the link, because the sync copies a write grant whose topic it cannot find.
        fixture.change_source()?;
        let create =
            ["link", "create", LINK, "--source=east", "--destination", WEST, "--all", SHORT_INTERVALS];
        fixture.fleet.any()?.cli(&[&create, flags].concat())?;
        fixture.wait_protected().context("before the upgrade")?;
        Ok(fixture)
    }

    /// The source changes while the nodes are down, so the new processes must know from the catalog what the link copied.
    fn upgrade(&mut self, names: &[String]) -> Result<()> {
        stop(&mut self.fleet, names)?;
        self.change_source()?;
        self.start_upgraded(names)?;
        self.wait_protected()
    }

    fn start_upgraded(&mut self, names: &[String]) -> Result<()> {
        start_upgraded(&mut self.fleet, names)?;
        self.fleet.wait_settled(self.fleet.names().len()).map(drop)
    }

    /// Adds a topic with a schema, moves the only read grant to it, and writes and commits a record in every topic.
    fn change_source(&mut self) -> Result<()> {
        let source = self.east.kafka.bootstrap();
        if let Some(previous) = self.topics.last() {
            acls::delete(&source, &[&read_grant(previous)])?;
        }
        let added = format!("topic-{}", self.topics.len() + 1);
        create_topic(&source, &added, 1, &[])?;
        acls::create(&source, &[&read_grant(&added)])?;
        self.east.registry.register(&format!("{added}-value"), &added.replace('-', "_"))?;
        self.topics.push(added);
        for (end, topic) in (1..).zip(self.topics.iter().rev()) {
            write_keyed(&source, topic, 0, 1)?;
            commit_offsets(&source, GROUP, topic, &[(0, end)])?;
        }
        Ok(())
    }

    fn protection(&self) -> Result<serde_json::Value> {
        Ok(self.fleet.any()?.get_json(&format!("/kafka/v3/clusters/{WEST}/links/{LINK}"))?["protection"]
            .take())
    }

    fn wait_protected(&self) -> Result<()> {
        wait_until("west has everything, and the link is PROTECTED", LIMIT, || {
            let protection = self.protection()?;
            ensure!(protection["level"] == "PROTECTED", "{protection:#}");
            let mut found = acls::acls(&self.west.kafka.bootstrap())?;
            // Only the new version gives the mirror this part of the withheld grant.
            found.remove(&WRITE_GRANT.replace("WRITE", "DESCRIBE"));
            let wanted = Acls::from_iter(self.topics.last().map(|topic| read_grant(topic)));
            ensure!(found == wanted, "west has the ACLs {found:?}");
            self.check_equal()
        })
    }

    /// Checks that both sites have the same committed offsets, records and schemas.
    fn check_equal(&self) -> Result<()> {
        self.check_topics_equal()?;
        self.west.registry.check_copy_of(&self.east.registry, "")
    }

    fn check_topics_equal(&self) -> Result<()> {
        for topic in &self.topics {
            let in_east = committed_offsets(&self.east.kafka.bootstrap(), GROUP, topic, 1)?;
            let in_west = committed_offsets(&self.west.kafka.bootstrap(), GROUP, topic, 1)?;
            ensure!(
                in_east == in_west,
                "{topic} has the offsets {in_east:?} in east and {in_west:?} in west"
            );
            compare::records(&self.east.side(topic), &self.west.side(topic))?;
        }
        Ok(())
    }

    /// Checks that the upgraded fleet can stop and reverse what the release has created.
    fn fail_over_and_back(mut self) -> Result<()> {
        self.change_source()?;
        self.wait_protected().context("at the new command level")?;
        let west = self.west.kafka.bootstrap();
        self.fleet.any()?.cli(&["link", "failover", LINK, "--yes", "--wait"])?;
        wait_until("west has the withheld grant", LIMIT, || {
            ensure!(acls::acls(&west)?.contains(WRITE_GRANT));
            Ok(())
        })?;
        self.topics.iter().try_for_each(|topic| write_keyed(&west, topic, 0, 1))?;
        self.fleet.any()?.cli(&["link", "failback", LINK, "--yes", "--wait"])?;
        wait_until("east follows west", LIMIT, || self.check_equal())?;
        self.fleet.shut_down()
    }
}

fn read_grant(topic: &str) -> String {
    format!("ALLOW User:reader READ TOPIC LITERAL {topic} *")
}
