//! Two clusters with authorizers, a fleet, and the checks that the tests share.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tests::kafka::acls::{Acls, acls};
use tests::kafka::cluster::KafkaConfig;
use tests::kafka::secured::{SCRAM_USER, SecuredKafka};
use tests::lockstep::fleet::Fleet;
use tests::verify::compare::Side;
use tests::verify::image::LogImage;
use tests::wait_until;

use super::producer::Records;

/// The longest step waits for a lost node's requests to expire, and then for a quiet source.
pub const LIMIT: Duration = Duration::from_secs(150);
pub const PARTITIONS: i32 = 2;
pub const LOCKSTEP_ACLS: [&str; 4] = [
    "ALLOW User:bob ALL TOPIC LITERAL * *",
    "ALLOW User:bob ALL GROUP LITERAL * *",
    "ALLOW User:bob ALL TRANSACTIONAL_ID LITERAL * *",
    "ALLOW User:bob ALL CLUSTER LITERAL kafka-cluster *",
];

#[derive(Clone, Copy)]
pub struct Link {
    pub name: &'static str,
    pub destination: &'static str,
}

pub const FORWARD: Link = Link { name: "east-west", destination: "west" };
pub const BACK: Link = Link { name: "east-west-back", destination: "east" };

pub struct Fixture {
    pub east: SecuredKafka,
    pub west: SecuredKafka,
    pub fleet: Fleet,
    pub directory: PathBuf,
}

impl Fixture {
    /// With `is_open`, everyone may use a resource that has no ACL.
    pub fn start(directory: &Path, nodes: usize, is_open: bool) -> Result<Self> {
        let start = |name| {
            let config = KafkaConfig::single(name, directory)
                .property("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
                .property("allow.everyone.if.no.acl.found", &is_open.to_string())
                .property("super.users", "User:ANONYMOUS");
            SecuredKafka::start_as(config)
        };
        let (east, west) = (start("east")?, start("west")?);
        Ok(Self {
            east,
            west,
            fleet: Fleet::bootstrap(directory, nodes, false)?,
            directory: directory.into(),
        })
    }

    pub fn cli(&self, command: &[&str]) -> Result<String> {
        self.fleet.any()?.cli(command)
    }

    /// Runs a command with `-o json`, and returns its output whatever its exit code is.
    pub fn json(&self, command: &[&str]) -> Result<Value> {
        let output = self.fleet.any()?.cli_output(&[command, &["-o", "json"]].concat())?;
        serde_json::from_str(&output.stdout).with_context(|| format!("{command:?}: {output:?}"))
    }

    /// Runs a command that must fail with a message that contains each of `expected`.
    pub fn check_refused(&self, command: &[&str], expected: &[&str]) -> Result<()> {
        let output = self.fleet.any()?.cli_output(command)?;
        let printed = output.stdout + &output.stderr;
        eprintln!("lockstep {}\n{printed}", command.join(" "));
        ensure!(!output.status.success(), "{command:?} succeeded");
        ensure!(expected.iter().all(|text| printed.contains(text)), "{command:?} lacks {expected:?}");
        Ok(())
    }

    /// Registers the cluster with a login that is no super user, and needs [`LOCKSTEP_ACLS`].
    pub fn register_with_login(&self, kafka: &SecuredKafka) -> Result<()> {
        let address = kafka.address("LOGIN");
        let (user, password) = SCRAM_USER;
        let file = self.directory.join("client.properties");
        let configs = format!(
            "bootstrap.servers={address}\nsecurity.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-256\n\
             sasl.username={user}\nsasl.password={password}\n"
        );
        std::fs::write(&file, configs)?;
        self.cli(&["cluster", "create", kafka.cluster.name(), "--config", &file.to_string_lossy()])?;
        Ok(())
    }

    pub fn create_link(&self) -> Result<()> {
        let create = ["link", "create", FORWARD.name, "--source", "east", "--destination", "west", "--all"];
        self.cli(&[&create[..], &["--config", "acl.sync.ms=1000,metadata.max.age.ms=1000"]].concat())
            .map(drop)
    }

    pub fn link(&self, Link { name, destination }: Link) -> Result<Value> {
        self.fleet.any()?.get_json(&format!("/kafka/v3/clusters/{destination}/links/{name}"))
    }

    pub fn operation(&self, Link { name, destination }: Link) -> Result<Value> {
        self.fleet.any()?.get_json(&format!("/lockstep/v1/clusters/{destination}/links/{name}/operation"))
    }

    /// Waits for the end of the link's operation, which must leave it in `state`.
    pub fn wait_ended(&self, link: Link, state: &str) -> Result<Value> {
        let row = wait_until("the operation has ended", LIMIT, || {
            let row = self.operation(link)?;
            ensure!(row["operation"]["state"] != "RUNNING", "{row:#}");
            Ok(row)
        })?;
        ensure!(row["operation"]["state"] == state, "the operation is not {state}: {row:#}");
        Ok(row)
    }

    /// Checks that the fleet has no mirrors but these, and that all have this status.
    pub fn check_mirrors(&self, link: Link, topics: &[&str], status: &str) -> Result<()> {
        let list = self.fleet.any()?.get_json("/kafka/v3/clusters/-/links/-/mirrors")?;
        let found: BTreeSet<_> = items(&list["data"])
            .map(|row| ["link_name", "mirror_topic_name", "mirror_status"].map(|key| text(&row[key])))
            .collect();
        let wanted: BTreeSet<_> = topics.iter().map(|topic| [link.name, topic, status]).collect();
        ensure!(found == wanted, "the mirrors are {found:?} instead of {wanted:?}");
        Ok(())
    }

    /// Waits until the link reports this topic or group as still active in east.
    pub fn wait_active_at_source(&self, name: &str) -> Result<()> {
        wait_until(&format!("the link reports {name} as active in east"), LIMIT, || {
            let risks = &self.link(FORWARD)?["protection"]["risks"];
            let names_it =
                |risk: &Value| risk["kind"] == "ACTIVE_AT_SOURCE" && risk.to_string().contains(name);
            ensure!(items(risks).any(names_it), "{risks:#}");
            Ok(())
        })
    }

    pub fn wait_active(&self, link: Link, topics: &[&str]) -> Result<()> {
        wait_until("all mirrors are ACTIVE", LIMIT, || self.check_mirrors(link, topics, "ACTIVE"))
    }
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Checks that exactly these topics have this outcome in an operation or its plan.
pub fn check_outcome(row: &Value, outcome: &str, topics: &[&str]) -> Result<()> {
    let groups = items(&row["outcomes"]).filter(|group| group["outcome"] == outcome);
    let found: BTreeSet<_> = groups.flat_map(|group| items(&group["topics"])).map(text).collect();
    ensure!(found == topics.iter().copied().collect(), "{topics:?} should be {outcome}: {row:#}");
    Ok(())
}

/// Returns the ACL that `--block-writes` creates.
pub fn block(topic: &str) -> String {
    format!("DENY User:* WRITE TOPIC LITERAL {topic} *")
}

/// Returns the ACL with which a read-only mirror refuses the application.
pub fn named_block(topic: &str) -> String {
    format!("DENY User:alice WRITE TOPIC LITERAL {topic} *")
}

pub fn write_access(topic: &str) -> String {
    format!("ALLOW User:alice WRITE TOPIC LITERAL {topic} *")
}

/// Waits until the cluster's ACLs that contain `part` are exactly `wanted`.
pub fn wait_acls(kafka: &SecuredKafka, part: &str, wanted: &Acls) -> Result<()> {
    wait_until(&format!("{} has the right ACLs", kafka.cluster.name()), LIMIT, || {
        check_acls(kafka, part, wanted)
    })
}

pub fn check_acls(kafka: &SecuredKafka, part: &str, wanted: &Acls) -> Result<()> {
    let mut found = acls(&kafka.cluster.bootstrap())?;
    found.retain(|acl| acl.contains(part));
    let name = kafka.cluster.name();
    ensure!(
        found == *wanted,
        "{name} lacks {:?}, and should not have {:?}",
        wanted - &found,
        &found - wanted
    );
    Ok(())
}

pub fn side(kafka: &SecuredKafka, topic: &str) -> Side {
    let name = if kafka.cluster.name() == "east" { "east" } else { "west" };
    Side { name, bootstrap: kafka.cluster.bootstrap(), topic: topic.to_owned() }
}

/// Returns the records that a consumer of the topic receives.
pub fn read(kafka: &SecuredKafka, topic: &str) -> Result<Records> {
    let mut all = Records::new();
    for LogImage { partition, records, .. } in LogImage::read_all(&side(kafka, topic))? {
        all.extend(
            records
                .into_iter()
                .map(|(offset, record)| ((partition, offset), record.value.unwrap_or_default())),
        );
    }
    Ok(all)
}
