//! Runs the README's path as written, through a failover and the way home. Lockstep is an ordinary SASL user, and has only
//! the grants that the first `lockstep check` has printed. [`bystanders`] use both clusters meanwhile.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tests::kafka::client::{Batching, topic_names, write_records};
use tests::kafka::cluster::KafkaConfig;
use tests::kafka::secured::{SCRAM_USER, SecuredKafka};
use tests::kafka::{acls, groups};
use tests::load::create_topic;
use tests::lockstep::link_fixture::sides;
use tests::support::ports::PortLease;
use tests::support::process::Process;
use tests::support::scenario::Scenario;
use tests::verify::compare;
use tests::wait_until;

use super::bystanders;
use super::walkthroughs::{path, run_commands, shell, tools};

const LIMIT: Duration = Duration::from_secs(180);
const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";
const SCRAM: &str = "org.apache.kafka.common.security.scram.ScramLoginModule required";
const PRODUCER_GRANT: &str = "ALLOW User:shop WRITE TOPIC LITERAL orders *";
const BLOCK: &str = "DENY User:* WRITE TOPIC LITERAL sensors *";

/// Returns the command lines of a section of the README, without their comments.
pub(super) fn commands<const N: usize>(heading: &str) -> Result<[String; N]> {
    let page = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../README.md"))?;
    let section =
        page.split("\n## ").find(|section| section.starts_with(heading)).context("no such section")?;
    let blocks = section.split("```sh\n").skip(1).filter_map(|rest| rest.split("```").next());
    let lines = blocks.flat_map(str::lines).filter_map(|line| line.split(" # ").next()).map(str::trim);
    let lines = Vec::from_iter(lines.filter(|line| !line.is_empty()).map(str::to_owned));
    lines.try_into().ok().with_context(|| format!("'{heading}' does not have {N} commands"))
}

/// Starts a cluster, and writes the client files of Lockstep and of an administrator. The test's own clients use the
/// listener without a login.
fn start(name: &str, version: &str, work: &Path) -> Result<SecuredKafka> {
    let kafka = bystanders::start_cluster(KafkaConfig::single(name, work).version(version))?;
    for (suffix, mechanism, module, (user, password)) in
        [("", "SCRAM-SHA-512", SCRAM, SCRAM_USER), ("-admin", "PLAIN", PLAIN, ("admin", "admin"))]
    {
        let text = format!(
            "bootstrap.servers={}\nsecurity.protocol=SASL_PLAINTEXT\nsasl.mechanism={mechanism}\n\
             sasl.jaas.config={module} \\\n  username=\"{user}\" password=\"{password}\";\n",
            kafka.address("LOGIN")
        );
        fs::write(work.join(format!("{name}{suffix}.properties")), text)?;
    }
    Ok(kafka)
}

struct Walk<'a> {
    east: SecuredKafka,
    west: SecuredKafka,
    work: &'a Path,
    environment: BTreeMap<&'static str, String>,
}

#[test]
fn the_readme_leads_home_with_only_the_printed_grants() {
    Scenario::share("five-steps", |scenario| {
        scenario.sampled_versions(|version, work| {
            let (api, peers) = (PortLease::take()?, PortLease::take()?);
            let environment = BTreeMap::from([
                ("PATH", path(&tools(work)?)?),
                ("LOCKSTEP_LISTEN", api.address().to_string()),
                ("LOCKSTEP_PEER_LISTEN", peers.address().to_string()),
                ("LOCKSTEP_URL", format!("http://{}", api.address())),
                ("no_proxy", "localhost,127.0.0.1".to_owned()),
            ]);
            let (east, west) = (start("east", version, work)?, start("west", version, work)?);
            let mut walk = Walk { east, west, work, environment };
            let _node = walk.protect()?;
            walk.fail_over_and_return()
        })
    });
}

impl Walk<'_> {
    fn run(&self, command: &str) -> Result<String> {
        run_commands(command, self.work, &self.environment).map(|(stdout, stderr)| stdout + &stderr)
    }

    /// Runs a check, which must print these texts. It must not even make a new cluster create its internal topics.
    fn check(&self, command: &str, expected: &[&str]) -> Result<()> {
        let contents = |kafka: &SecuredKafka| {
            let mut topics = topic_names(&kafka.cluster.bootstrap())?;
            topics.sort();
            anyhow::Ok((topics, acls::acls(&kafka.cluster.bootstrap())?))
        };
        let before = [contents(&self.east)?, contents(&self.west)?];
        let printed = self.run(command)?;
        let after = [contents(&self.east)?, contents(&self.west)?];
        ensure!(before == after, "{before:?} became {after:?}");
        ensure!(expected.iter().all(|text| printed.contains(text)), "the check does not say {expected:?}");
        let has_grants = !printed.contains("THE MISSING GRANTS");
        ensure!(!has_grants || printed.lines().count() < 24, "the report exceeds a screen:\n{printed}");
        let written = fs::read_to_string(self.work.join("link.yaml"))?;
        ensure!(!(printed + &written).contains(SCRAM_USER.1), "the password is shown");
        Ok(())
    }

    /// Returns the node.
    fn protect(&self) -> Result<Process> {
        let east = self.east.cluster.bootstrap();
        for topic in ["orders", "payments"] {
            create_topic(&east, topic, 1, &[])?;
            write_records(&east, topic, 0, 100, Batching::Large)?;
        }
        groups::commit_offsets(&east, "billing", "orders", &[(0, 40)])?;
        acls::create(&east, &[PRODUCER_GRANT])?;
        let reader = bystanders::start_early_reader(&self.east, &self.west)?;

        let [check, select, grant, server, apply] = commands("Protect a cluster")?;
        let wrong =
            fs::read_to_string(self.work.join("east.properties"))?.replace("password=\"", "password=\"x");
        fs::write(self.work.join("wrong.properties"), wrong)?;
        let refusal = self.run("! lockstep check --source wrong.properties --destination west.properties")?;
        ensure!(refusal.contains("wrong.properties, line 4: sasl.jaas.config: "), "{refusal}");
        self.check(&check, &["works as User:bob", "THE WAY BACK", "not ready"])?;
        self.run(&select)?;
        self.run(&grant)?;
        self.check(
            &check,
            &[
                "'orders', 'payments', 'sensors'",
                "at an assumed",
                "B in 210 records",
                "none is missing",
                "Nothing stands",
            ],
        )?;
        let server = shell(&format!("exec {server}"), self.work, &self.environment);
        let node = Process::spawn("node", server, &self.work.join("node.log"))?;
        wait_until("the node runs", LIMIT, || self.run("lockstep status").map(drop))?;
        self.run(&apply)?;
        self.wait_until_equal("east-west", &["orders", "payments", bystanders::TOPIC], 40)?;
        reader.check()?;
        bystanders::check_is_closed(&self.west)?;
        Ok(node)
    }

    fn fail_over_and_return(&mut self) -> Result<()> {
        let (east, west) = (self.east.cluster.bootstrap(), self.west.cluster.bootstrap());
        // The test has no terminal in which to confirm.
        let [failover, failback, promote] = commands("Fail over and return")?.map(|line| line + " --yes");
        self.east.cluster.stop_broker(1)?;
        self.run(&failover)?;
        ensure!(
            acls::acls(&west)?.iter().any(|acl| acl == PRODUCER_GRANT),
            "the producer may not write in west"
        );
        create_topic(&west, "refunds", 1, &[])?;
        let topics = ["orders", "payments", "refunds", bystanders::TOPIC];
        topics.iter().try_for_each(|topic| write_records(&west, topic, 0, 10, Batching::Large).map(drop))?;
        groups::commit_offsets(&west, "billing", "orders", &[(0, 105)])?;

        self.east.cluster.restart(1)?;
        wait_until("east is blocked", LIMIT, || {
            let found = acls::acls(&east)?;
            ensure!(found.contains(BLOCK), "{found:?}");
            Ok(())
        })?;
        bystanders::check_is_closed(&self.east)?;
        write_records(&east, "orders", 0, 3, Batching::Single)?;
        ensure!(
            self.run(&failback)?.contains("Exported 3 records"),
            "the diverged records were not exported"
        );
        self.wait_until_equal("east-west-back", &topics, 105)?;
        bystanders::check_is_closed(&self.east)?;

        let producer = bystanders::start_slow_producer(&self.west)?;
        self.run(&promote)?;
        bystanders::check_has_arrived(producer, &self.east)?;
        topics.iter().try_for_each(|topic| write_records(&east, topic, 0, 10, Batching::Large).map(drop))?;
        groups::commit_offsets(&east, "billing", "orders", &[(0, 115)])?;
        self.wait_until_equal("east-west", &topics, 115)?;
        self.run("lockstep doctor --link east-west").map(drop)
    }

    fn wait_until_equal(&self, link: &str, topics: &[&str], committed: i64) -> Result<()> {
        wait_until(&format!("'{link}' protects everything"), LIMIT, || {
            let output =
                shell(&format!("lockstep link describe {link}"), self.work, &self.environment).output()?;
            let described = String::from_utf8(output.stdout)?;
            ensure!(described.contains(" PROTECTED: a failover now loses 0 records"), "{described}");
            for kafka in [&self.east, &self.west] {
                let found = groups::committed_offsets(&kafka.cluster.bootstrap(), "billing", "orders", 1)?;
                ensure!(found.get(&0) == Some(&committed), "the group is at {found:?}");
            }
            topics.iter().try_for_each(|topic| {
                let (east, west) = sides(&self.east.cluster, &self.west.cluster, topic);
                compare::records(&east, &west).map(drop)
            })
        })
    }
}
