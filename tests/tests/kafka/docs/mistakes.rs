//! Makes each mistake on clusters of three brokers, and undoes it with the commands of the manual. Lockstep is an ordinary
//! SASL user with the grants that `lockstep check` has printed, and the link has no setting.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tests::kafka::admin::set_topic_config;
use tests::kafka::client::{Batching, delete_records, delete_topic, write_records};
use tests::kafka::cluster::{KafkaCluster, KafkaConfig};
use tests::kafka::secured::jaas;
use tests::kafka::{acls, groups};
use tests::load::create_topics;
use tests::lockstep::link_fixture::sides;
use tests::support::ports::PortLease;
use tests::support::process::Process;
use tests::support::scenario::Scenario;
use tests::verify::compare;
use tests::verify::wire::RawReader;
use tests::wait_until;

use super::five_steps::commands;
use super::walkthroughs::{path, run_commands, shell, tools};

const LIMIT: Duration = Duration::from_secs(180);
const TOPICS: [&str; 4] = ["orders", "purged", "deleted", "recreated"];
const RECORDS: i64 = 1_000;
const READ: i64 = 400;

struct Site {
    cluster: KafkaCluster,
    ports: ([PortLease; 6], [PortLease; 3]),
}

impl Site {
    fn first_broker(&self) -> String {
        self.ports.0[0].address().to_string()
    }
}

/// Starts three brokers, and writes the client files of Lockstep and of an administrator. The test's own clients use the
/// listener without a login.
fn start(name: &str, version: &str, work: &Path) -> Result<Site> {
    let (own, logins) = (PortLease::take_consecutive::<6>()?, PortLease::take_consecutive::<3>()?);
    let mut config = KafkaConfig {
        brokers: 3,
        first_port: Some(own[0].port()),
        ..KafkaConfig::single(name, work).version(version)
    }
    .property("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
    .property("super.users", "User:ANONYMOUS;User:admin")
    .property("default.replication.factor", "3")
    .property("min.insync.replicas", "2")
    .property("log.retention.check.interval.ms", "1000")
    .property(
        "listener.security.protocol.map",
        "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,LOGIN:SASL_PLAINTEXT",
    )
    .property("inter.broker.listener.name", "PLAINTEXT")
    .property("sasl.enabled.mechanisms", "PLAIN")
    .property(
        "listener.name.login.plain.sasl.jaas.config",
        &jaas("plain.PlainLoginModule", r#"user_admin="admin" user_bob="bob""#),
    );
    for (broker, (pair, login)) in (1..).zip(own.chunks(2).zip(&logins)) {
        let advertised = format!("PLAINTEXT://{},LOGIN://{}", pair[0].address(), login.address());
        let listeners = format!("{advertised},CONTROLLER://{}", pair[1].address());
        config.broker_properties.insert(
            broker,
            [("listeners".into(), listeners), ("advertised.listeners".into(), advertised)].into(),
        );
    }
    for (suffix, user) in [("", "bob"), ("-admin", "admin")] {
        let login = jaas("plain.PlainLoginModule", &format!(r#"username="{user}" password="{user}""#));
        let text = format!(
            "bootstrap.servers={}\nsecurity.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.jaas.config={login}\n",
            logins[0].address()
        );
        fs::write(work.join(format!("{name}{suffix}.properties")), text)?;
    }
    Ok(Site { cluster: KafkaCluster::start(config)?, ports: (own, logins) })
}

struct Walk<'a> {
    east: Site,
    west: Site,
    work: &'a Path,
    environment: BTreeMap<&'static str, String>,
}

#[test]
fn an_ordinary_user_undoes_each_mistake() {
    Scenario::share("mistakes", |scenario| {
        scenario.sampled_versions(|version, work| {
            let (api, peers) = (PortLease::take()?, PortLease::take()?);
            let environment = BTreeMap::from([
                ("PATH", path(&tools(work)?)?),
                ("LOCKSTEP_LISTEN", api.address().to_string()),
                ("LOCKSTEP_PEER_LISTEN", peers.address().to_string()),
                ("LOCKSTEP_URL", format!("http://{}", api.address())),
                ("no_proxy", "localhost,127.0.0.1".to_owned()),
            ]);
            let walk = Walk {
                east: start("east", version, work)?,
                west: start("west", version, work)?,
                work,
                environment,
            };
            let _node = walk.protect()?;
            walk.rescue_topics()?;
            walk.rescue_group()
        })
    });
}

impl Walk<'_> {
    fn run(&self, command: &str) -> Result<String> {
        run_commands(command, self.work, &self.environment).map(|(stdout, stderr)| stdout + &stderr)
    }

    fn protect(&self) -> Result<Process> {
        let east = self.east.cluster.bootstrap();
        for topic in TOPICS {
            create_topics(&east, &[topic.to_owned()], 1, &[])?;
            write_records(&east, topic, 0, RECORDS as u32, Batching::Large)?;
            groups::commit_offsets(&east, "billing", topic, &[(0, READ)])?;
            acls::create(
                &self.east.first_broker(),
                &[&format!("ALLOW User:shop WRITE TOPIC LITERAL {topic} *")],
            )?;
        }
        let [check, select, grant, server, apply] = commands("Protect a cluster")?;
        for command in [&check, &select, &grant, &check] {
            self.run(command)?;
        }
        let server = shell(&format!("exec {server}"), self.work, &self.environment);
        let node = Process::spawn("node", server, &self.work.join("node.log"))?;
        wait_until("the node runs", LIMIT, || self.run("lockstep status").map(drop))?;
        self.run(&apply)?;
        self.wait_until_protected()?;
        Ok(node)
    }

    fn wait_until_protected(&self) -> Result<()> {
        wait_until("the link protects everything", LIMIT, || {
            let output = shell("lockstep link describe east-west", self.work, &self.environment).output()?;
            let described = String::from_utf8(output.stdout)?;
            ensure!(
                described.contains(" PROTECTED: a failover now loses 0 records")
                    && !described.contains("DELETION_DELAYED"),
                "{described}"
            );
            for topic in TOPICS {
                for site in [&self.east, &self.west] {
                    let found = groups::committed_offsets(&site.cluster.bootstrap(), "billing", topic, 1)?;
                    ensure!(found.get(&0) == Some(&READ), "the group is at {found:?} in {topic}");
                }
                let (east, west) = sides(&self.east.cluster, &self.west.cluster, topic);
                compare::records(&east, &west)?;
            }
            Ok(())
        })
    }

    fn log(site: &Site, topic: &str) -> Result<(i64, i64)> {
        let mut reader = RawReader::new(&site.cluster.bootstrap())?;
        Ok((reader.log_start(topic, 0)?, reader.log_end(topic, 0)?))
    }

    fn rescue_topics(&self) -> Result<()> {
        let east = self.east.cluster.bootstrap();
        // A round of the link has to see the group's position before the mistake.
        std::thread::sleep(Duration::from_secs(12));
        set_topic_config(&east, "orders", "retention.ms", "1000")?;
        delete_records(&east, "purged", &[(0, RECORDS)])?;
        delete_topic(&east, "deleted")?;
        delete_topic(&east, "recreated")?;
        create_topics(&east, &["recreated".to_owned()], 1, &[])?;
        write_records(&east, "recreated", 0, 7, Batching::Large)?;
        wait_until("the retention has emptied the topic", LIMIT, || {
            ensure!(Self::log(&self.east, "orders")? == (RECORDS, RECORDS));
            Ok(())
        })?;
        for topic in ["orders", "purged"] {
            groups::commit_offsets(&east, "billing", topic, &[(0, RECORDS)])?;
        }
        wait_until("every mistake is listed", LIMIT, || {
            let listed = self.run("lockstep link rescue east-west")?;
            ensure!(
                TOPICS.iter().all(|topic| listed.lines().any(|line| line.starts_with(topic))),
                "{listed}"
            );
            ensure!(
                listed.matches("may have skipped").count() == 2 && listed.contains("created again"),
                "{listed}"
            );
            Ok(())
        })?;
        println!("{}", self.run("lockstep link describe east-west || true")?);
        let refused = self.run("! lockstep link rescue east-west --topics orders --yes")?;
        ensure!(refused.contains("first set retention.ms=604800000"), "{refused}");
        set_topic_config(&east, "orders", "retention.ms", "604800000")?;
        let refused = self.run("! lockstep link rescue east-west --topics '*' --yes")?;
        ensure!(refused.contains("--export") && Self::log(&self.east, "recreated")? == (0, 7), "{refused}");

        println!("{}", self.run("lockstep link rescue east-west --topics '*' --export saved --yes")?);
        for topic in TOPICS {
            ensure!(
                [Self::log(&self.east, topic)?, Self::log(&self.west, topic)?] == [(0, RECORDS); 2],
                "{topic} differs"
            );
        }
        ensure!(!self.run("lockstep link list")?.contains("rescue"), "the rescue link has stayed");
        ensure!(
            !format!("{:?}", acls::acls(&self.east.first_broker())?).contains("DENY"),
            "the source is still closed"
        );
        self.run("lockstep replay saved --cluster east --yes")?;
        ensure!(Self::log(&self.east, "recreated")? == (0, RECORDS + 7), "the newer records are not back");
        self.wait_until_protected()
    }

    fn rescue_group(&self) -> Result<()> {
        let east = self.east.cluster.bootstrap();
        // The event of a move around a rescue has no command.
        std::thread::sleep(Duration::from_secs(25));
        groups::commit_offsets(&east, "billing", "orders", &[(0, 0)])?;
        let mut command = String::new();
        wait_until("the reset is an event", LIMIT, || {
            let events = self.run("lockstep events --since 1min")?;
            let line =
                events.lines().find(|line| line.contains("moved back by 400 offsets")).context("no event")?;
            command = line[line.find("lockstep link rescue").context("no command")?..].to_owned();
            Ok(())
        })?;
        self.run(&format!("{} --yes", command.trim()))?;
        self.wait_until_protected()
    }
}
