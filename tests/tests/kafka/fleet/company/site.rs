//! One of the company's Kafka clusters, and what its administrator does there.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::num::NonZeroU32;
use std::path::Path;

use anyhow::{Result, ensure};
use kafka_protocol::messages::AlterUserScramCredentialsRequest;
use kafka_protocol::messages::alter_user_scram_credentials_request::ScramCredentialUpsertion;
use rdkafka::config::{ClientConfig, RDKafkaLogLevel};
use ring::pbkdf2;
use test_client::BlockingConnection;
use tests::kafka::acls;
use tests::kafka::admin::wait_placement;
use tests::kafka::client::{delete_topic_without_waiting, topic_names};
use tests::kafka::cluster::{KafkaCluster, KafkaConfig};
use tests::kafka::secured::jaas;
use tests::load::create_topic;
use tests::support::ports::PortLease;
use tests::verify::wire::RawReader;
use tests::wait_until;

use super::names::{
    ADMIN, ARCHIVE, AUDITOR, LOCAL_USER, LOCKSTEP, MONITOR, NEW_USERS, Name, PARTNER, PASSWORD, USERS,
    acls_of, is_compacted,
};
use super::script::{Authorizer, Past};
use super::{CALL_LIMIT, LIMIT};

const NAMES: [Name; 3] = ["east", "west", "south"];
const PROPERTIES: [(&str, &str); 13] = [
    ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
    ("super.users", "User:ANONYMOUS"),
    ("listener.security.protocol.map", "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,LOGIN:SASL_PLAINTEXT"),
    ("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-256"),
    // Retention and compaction act within seconds, so that a wrong config shows.
    ("log.initial.task.delay.ms", "1000"),
    ("log.retention.check.interval.ms", "2000"),
    ("log.cleaner.backoff.ms", "2000"),
    ("log.flush.start.offset.checkpoint.interval.ms", "2000"),
    // On a busy machine, the first broker waits long for the other controllers.
    ("initial.broker.registration.timeout.ms", "300000"),
    // These values save CPU time.
    ("metadata.max.idle.interval.ms", "5000"),
    ("num.network.threads", "1"),
    ("num.io.threads", "3"),
    ("background.threads", "2"),
];
const SCRAM_SHA_256: i8 = 1;
/// Kafka accepts no lower number.
const SCRAM_ITERATIONS: NonZeroU32 = NonZeroU32::new(4096).expect("the number is positive");

/// Repeats a request, because a controller fences a stalled broker for a moment. A failed attempt may have taken effect,
/// so the error code `done` counts as the success of a later one.
pub fn repeat_request(condition: &str, done: &str, request: impl Fn() -> Result<()>) -> Result<()> {
    let mut attempts = 0;
    let outcome = wait_until(condition, LIMIT, || {
        attempts += 1;
        match request() {
            Err(error) if error.to_string().contains(done) => {
                Ok(if attempts > 1 { Ok(()) } else { Err(error) })
            }
            result => result.map(Ok),
        }
    });
    outcome?
}

pub struct Site {
    pub name: Name,
    pub kafka: KafkaCluster,
    pub brokers: u16,
    logins: Vec<PortLease>,
    _ports: [PortLease; 6],
}

impl Site {
    pub fn start(past: &Past, index: usize, parent: &Path) -> Result<Self> {
        let users = [&USERS[..], &[LOCKSTEP, ADMIN, LOCAL_USER, PARTNER, MONITOR, AUDITOR]].concat();
        let passwords = users.iter().chain(&NEW_USERS).map(|user| format!("user_{user}=\"{PASSWORD}\""));
        let plain = jaas("plain.PlainLoginModule", &Vec::from_iter(passwords).join(" "));
        let is_open = past.authorizers.get(index).is_some_and(|authorizer| *authorizer != Authorizer::Closed);
        let mut config = KafkaConfig::single(NAMES[index], parent)
            .version(past.versions[index % past.versions.len()])
            .property("allow.everyone.if.no.acl.found", &is_open.to_string())
            .property("min.insync.replicas", &past.brokers.min(2).to_string())
            .property("listener.name.login.plain.sasl.jaas.config", &plain)
            .property(
                "listener.name.login.scram-sha-256.sasl.jaas.config",
                &jaas("scram.ScramLoginModule", ""),
            );
        config.properties.extend(PROPERTIES.map(|(key, value)| (key.into(), value.into())));
        config.brokers = past.brokers;
        let ports = PortLease::take_consecutive()?;
        config.first_port = ports.first().map(PortLease::port);
        let mut logins = Vec::new();
        for (id, pair) in (1..=past.brokers).zip(ports.chunks(2)) {
            let login = PortLease::take()?;
            let advertised = format!("PLAINTEXT://{},LOGIN://{}", pair[0].address(), login.address());
            let own = BTreeMap::from([
                ("listeners".into(), format!("{advertised},CONTROLLER://{}", pair[1].address())),
                ("advertised.listeners".into(), advertised),
            ]);
            config.broker_properties.insert(id, own);
            logins.push(login);
        }
        let kafka = KafkaCluster::start(config)?;
        let site = Self { name: NAMES[index], kafka, brokers: past.brokers, logins, _ports: ports };
        users.iter().try_for_each(|user| site.add_user(user))?;
        Ok(site)
    }

    /// Returns the addresses at which every client is a super user.
    pub fn bootstrap(&self) -> String {
        self.kafka.bootstrap()
    }

    fn addresses(&self) -> Vec<String> {
        self.bootstrap().split(',').map(str::to_owned).collect()
    }

    pub fn login_addresses(&self) -> Vec<SocketAddr> {
        self.logins.iter().map(PortLease::address).collect()
    }

    /// Returns the client properties of a user, which both Lockstep and librdkafka read.
    pub fn login(&self, user: &str) -> [(Name, String); 5] {
        let addresses: Vec<_> = self.login_addresses().iter().map(ToString::to_string).collect();
        [
            ("bootstrap.servers", addresses.join(",")),
            ("security.protocol", "SASL_PLAINTEXT".into()),
            ("sasl.mechanism", "SCRAM-SHA-256".into()),
            ("sasl.username", user.into()),
            ("sasl.password", PASSWORD.into()),
        ]
    }

    pub fn super_user(&self) -> ClientConfig {
        let mut config = ClientConfig::new();
        config.set("bootstrap.servers", self.bootstrap()).set_log_level(RDKafkaLogLevel::Emerg);
        config
    }

    pub fn user(&self, user: &str) -> ClientConfig {
        let mut config = self.super_user();
        config.extend(self.login(user).map(|(key, value)| (key.to_owned(), value)));
        config
    }

    pub fn add_user(&self, user: &str) -> Result<()> {
        let salt = self.name.as_bytes();
        let mut salted = vec![0; 32];
        pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, SCRAM_ITERATIONS, salt, PASSWORD.as_bytes(), &mut salted);
        let credential = ScramCredentialUpsertion::default()
            .with_name(user.to_owned().into())
            .with_mechanism(SCRAM_SHA_256)
            .with_iterations(SCRAM_ITERATIONS.get().cast_signed())
            .with_salt(salt.into())
            .with_salted_password(salted.into());
        let request = AlterUserScramCredentialsRequest::default().with_upsertions(vec![credential]);
        wait_until("the user is added", LIMIT, || {
            let mut connection =
                BlockingConnection::connect(self.addresses()[0].parse()?, "company", CALL_LIMIT)?;
            let results = connection.call(0, &request)?.results;
            ensure!(results.iter().all(|result| result.error_code == 0), "{results:?}");
            Ok(())
        })
    }

    pub fn acls(&self) -> Result<acls::Acls> {
        wait_until("the ACLs are listed", LIMIT, || acls::acls(&self.addresses()[0]))
    }

    pub fn grant(&self, grants: &[&str]) -> Result<()> {
        self.set_grants(grants, true)
    }

    /// Waits until every broker has applied the changes that the controller has acknowledged so far.
    pub fn wait_metadata(&self) -> Result<()> {
        let sentinel = ["ALLOW User:lockstep DESCRIBE TRANSACTIONAL_ID LITERAL sentinel"];
        self.set_grants(&sentinel, true)?;
        self.set_grants(&sentinel, false)
    }

    /// Creates or deletes ACLs, and waits until every broker knows of that.
    pub fn set_grants(&self, grants: &[&str], should_exist: bool) -> Result<()> {
        let wanted: Vec<_> = grants.iter().flat_map(|grant| acls_of(grant)).collect();
        let change = if should_exist { acls::create } else { acls::delete };
        wait_until("the ACLs have changed", LIMIT, || {
            for address in self.addresses() {
                let found = acls::acls(&address)?;
                let mut pending: Vec<_> = wanted.iter().map(String::as_str).collect();
                pending.retain(|acl| found.contains(*acl) != should_exist);
                if !pending.is_empty() {
                    change(&address, &pending)?;
                    anyhow::bail!("{pending:?} are pending");
                }
            }
            Ok(())
        })
    }

    pub fn create_topic(&self, topic: &str, partitions: i32) -> Result<()> {
        let configs: &[_] = if is_compacted(topic) {
            &[("cleanup.policy", "compact"), ("segment.ms", "10000"), ("min.cleanable.dirty.ratio", "0.01")]
        } else if topic == ARCHIVE {
            &[("retention.ms", "31536000000")]
        } else {
            &[]
        };
        repeat_request("the topic is created", "TopicAlreadyExists", || {
            create_topic(&self.bootstrap(), topic, partitions, configs)
        })?;
        self.wait_partitions(topic, partitions)
    }

    /// Waits until every broker knows the partitions, and their leaders respond.
    pub fn wait_partitions(&self, topic: &str, partitions: i32) -> Result<()> {
        wait_until("the partitions have leaders", LIMIT, || {
            for address in self.addresses() {
                let ends = RawReader::new(&address)?.ends(topic)?;
                ensure!(ends.contains_key(&(partitions - 1)), "{topic} has only {ends:?}");
            }
            Ok(())
        })
    }

    /// Deletes the topic if it exists.
    pub fn delete_topic(&self, topic: &str) -> Result<()> {
        wait_until("the topic is deleted", LIMIT, || {
            for address in self.addresses() {
                if RawReader::new(&address)?.ends_if_exists(topic)?.is_some() {
                    delete_topic_without_waiting(&address, topic)?;
                    anyhow::bail!("{address} still has {topic}");
                }
            }
            Ok(())
        })
    }

    pub fn for_each_broker(&mut self, action: fn(&mut KafkaCluster, u16) -> Result<()>) -> Result<()> {
        (1..=self.brokers).try_for_each(|id| action(&mut self.kafka, id))
    }

    /// Waits until every replica is in sync, so that the next fault loses no acknowledged record.
    pub fn wait_recovered(&self) -> Result<()> {
        wait_until("the cluster has recovered", LIMIT, || {
            for topic in topic_names(&self.bootstrap())? {
                wait_placement(&self.bootstrap(), &topic, CALL_LIMIT, "in sync", |_, partition| {
                    partition.leader >= 0 && partition.in_sync.len() == partition.replicas.len()
                })?;
            }
            Ok(())
        })
    }
}
