//! Runs careless clients beside the commands of the docs. They use a topic that no command names, and whose log starts above
//! zero.

use std::time::Duration;

use anyhow::{Result, ensure};
use rdkafka::ClientConfig;
use tests::kafka::acls;
use tests::kafka::client::write_keyed;
use tests::kafka::cluster::KafkaConfig;
use tests::kafka::secured::{SecuredKafka, jaas};
use tests::load::create_topic;
use tests::verify::compare::Side;
use tests::verify::image::LogImage;
use tests::wait_until;

use crate::fleet::company::careless::{EarlyReader, ForgottenProducer, check_stray_write_is_refused};

pub const TOPIC: &str = "sensors";
/// The user's password is its name.
const USER: &str = "sensor";
const RECORDS: u32 = 10;
const LOG_START: i64 = 20_000;
const ARRIVAL_LIMIT: Duration = Duration::from_secs(30);
const GRANTS: [&str; 2] =
    ["ALLOW User:sensor READ TOPIC LITERAL sensors *", "ALLOW User:sensor WRITE TOPIC LITERAL sensors *"];

/// Starts a cluster with an authorizer. Its super users are `admin`, whose password is its name, and all clients without a
/// login.
pub fn start_cluster(config: KafkaConfig) -> Result<SecuredKafka> {
    let users = jaas("plain.PlainLoginModule", &format!(r#"user_admin="admin" user_{USER}="{USER}""#));
    let config = config
        .property("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
        .property("listener.name.login.plain.sasl.jaas.config", &users)
        .property("super.users", "User:ANONYMOUS;User:admin");
    SecuredKafka::start_as(config)
}

fn login(kafka: &SecuredKafka) -> ClientConfig {
    let mut config = ClientConfig::new();
    config
        .set("bootstrap.servers", kafka.address("LOGIN"))
        .set("broker.address.family", "v4")
        .set("security.protocol", "SASL_PLAINTEXT")
        .set("sasl.mechanism", "PLAIN")
        .set("sasl.username", USER)
        .set("sasl.password", USER);
    config
}

/// Creates the topic in east, and starts its reader in west. Both clusters already let the user read and write.
pub fn start_early_reader(east: &SecuredKafka, west: &SecuredKafka) -> Result<EarlyReader> {
    east.cluster.prepare_directory(TOPIC, 0, LOG_START)?;
    create_topic(&east.cluster.bootstrap(), TOPIC, 1, &[])?;
    write_keyed(&east.cluster.bootstrap(), TOPIC, 0, RECORDS)?;
    [east, west].iter().try_for_each(|kafka| acls::create(&kafka.cluster.bootstrap(), &GRANTS))?;
    EarlyReader::start(login(west), TOPIC)
}

pub fn check_is_closed(kafka: &SecuredKafka) -> Result<()> {
    check_stray_write_is_refused(login(kafka), TOPIC)
}

pub fn start_slow_producer(source: &SecuredKafka) -> Result<ForgottenProducer> {
    ForgottenProducer::start(login(source), TOPIC, "slow".into())
}

/// Checks that none of the producer's acknowledged records is stranded. After a drill, the last one still has to be mirrored.
pub fn check_has_arrived(producer: ForgottenProducer, destination: &SecuredKafka) -> Result<()> {
    let acknowledged = producer.finish()?;
    let side = Side { name: "destination", bootstrap: destination.cluster.bootstrap(), topic: TOPIC.into() };
    wait_until("the slow producer's records have arrived", ARRIVAL_LIMIT, || {
        let found = &LogImage::read_all(&side)?[0].records;
        for record in &acknowledged {
            let value = found.get(&record.offset).and_then(|found| found.value.as_deref());
            ensure!(
                value == Some(record.value.as_bytes()),
                "{} lacks {record:?}",
                destination.cluster.name()
            );
        }
        Ok(())
    })
}
