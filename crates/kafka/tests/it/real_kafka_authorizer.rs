//! Compares the model of the authorizer, and the inquiry into its rules, with real brokers on seeded random ACLs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use kafka::api::acls::Operation::{
    self, All, Alter, AlterConfigs, Create, Delete, Describe, DescribeConfigs, Read, Write,
};
use kafka::api::acls::{self, Acl, PatternType, Permission, ResourceType};
use kafka::api::authorized;
use kafka::authorizer::inquiry::{self, OPEN_KEY, Usage};
use kafka::authorizer::{Authorizer, Requester, Resource, Rules};
use kafka::client::TcpDial;
use kafka::{Client, ClientConfig, Connection};
use rand::RngExt;
use rand::rngs::StdRng;
use tests::kafka::cluster::KafkaConfig;
use tests::kafka::secured::{PLAIN_USER, SecuredKafka};
use tests::support::scenario::{OLDEST_AND_NEWEST, Scenario};

const ROUNDS: usize = 60;
const NAMES: [&str; 5] = ["a", "ab", "abc", "b", "c"];
const OPERATIONS: [Operation; 8] =
    [Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs];
const ALICE: Requester<'static> = Requester { principal: "User:alice", host: "127.0.0.1" };

#[test]
#[ignore = "starts real brokers; `cargo xtask test --kafka` runs it"]
fn the_model_decides_as_a_real_broker_does() {
    Scenario::share("authorizer", |scenario| {
        let mut rng = scenario.rng();
        let open_version = pick(&mut rng, &OLDEST_AND_NEWEST);
        for version in OLDEST_AND_NEWEST {
            let is_open = version == open_version;
            let config = KafkaConfig::single("broker", &scenario.directory().join(version))
                .version(version)
                .property("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
                .property("super.users", "User:ANONYMOUS")
                .property(OPEN_KEY, &is_open.to_string());
            let kafka = SecuredKafka::start_as(config)?;
            let compared = tokio::runtime::Runtime::new()?.block_on(compare(&kafka, is_open, &mut rng));
            compared.with_context(|| format!("Kafka {version} with {OPEN_KEY}={is_open}"))?;
        }
        Ok(())
    });
}

async fn compare(kafka: &SecuredKafka, is_open: bool, rng: &mut StdRng) -> Result<()> {
    let administrator = client(&[("bootstrap.servers", &kafka.cluster.bootstrap())])?;
    let alice = client(&[
        ("bootstrap.servers", &kafka.address("LOGIN")),
        ("security.protocol", "SASL_PLAINTEXT"),
        ("sasl.mechanism", "PLAIN"),
        ("sasl.username", PLAIN_USER.0),
        ("sasl.password", PLAIN_USER.1),
    ])?;
    let connection = administrator.any_broker().await?;
    let knows_ranges = inquiry::knows_ranges(&connection).await?;
    let truth = Rules { configured_open: Some(is_open), knows_ranges, ..Rules::default() };
    for round in 0..ROUNDS {
        let mut all: BTreeSet<Acl> = (0..round % 15).map(|_| random_acl(rng)).collect();
        all.insert(lists_acls());
        replace_acls(&connection, &all).await?;
        let model = Authorizer::new(&truth, &all);
        compare_decisions(&alice.any_broker().await?, &model).await.with_context(|| format!("{all:#?}"))?;

        let seen = inquiry::rules(&alice, &all, Usage::Writing).await?;
        let hides_default = [ResourceType::Topic, ResourceType::TransactionalId]
            .iter()
            .all(|kind| model.has_acl(&Resource::prefixed(*kind, "")));
        ensure!(
            seen.is_open() == (!hides_default).then_some(is_open) && seen.is_super_user == Some(false),
            "{seen:?} {all:#?}"
        );
        let seen = inquiry::rules(&administrator, &all, Usage::Writing).await?;
        ensure!(
            seen.is_open().is_none() && seen.is_super_user == Some(true) && seen.custom_class.is_none(),
            "{seen:?}"
        );
    }
    Ok(())
}

async fn compare_decisions(alice: &Connection, model: &Authorizer<'_>) -> Result<()> {
    let (_, on_topics) = authorized::on_topics(alice, &NAMES).await?;
    for name in NAMES {
        let allows =
            |operation, kind| model.allows(ALICE, operation, &Resource::literal(kind, name)) == Some(true);
        for operation in OPERATIONS {
            // A broker reports no operation to a client that may not describe the topic.
            let expected = allows(Describe, ResourceType::Topic) && allows(operation, ResourceType::Topic);
            ensure!(
                on_topics[name].allows(operation) == expected,
                "the model says {expected} to {operation} on topic {name}"
            );
        }
        let answer = authorized::may_commit(alice, name).await;
        ensure!(
            answer == Some(allows(Read, ResourceType::Group)),
            "the broker says {answer:?} to group {name}"
        );
        let answer = authorized::may_use_transactional_id(alice, name).await;
        ensure!(
            answer == Some(allows(Write, ResourceType::TransactionalId)),
            "the broker says {answer:?} to id {name}"
        );
    }
    Ok(())
}

fn pick<T: Copy>(rng: &mut StdRng, values: &[T]) -> T {
    values[rng.random_range(0..values.len())]
}

fn random_acl(rng: &mut StdRng) -> Acl {
    let any_operation = pick(rng, &OPERATIONS);
    Acl {
        resource_type: pick(
            rng,
            &[ResourceType::Topic, ResourceType::Topic, ResourceType::Group, ResourceType::TransactionalId],
        ),
        pattern_type: pick(rng, PatternType::EVERY),
        resource_name: pick(rng, &["a", "ab", "abc", "b", "*"]).into(),
        principal: pick(rng, &["User:alice", "User:alice", "User:*", "User:*", "User:Alice", "Group:alice"])
            .into(),
        host: pick(
            rng,
            &["*", "*", "*", "127.0.0.1", "127.0.0.2", "127.0.0.0/8", "127.0.0.1/32", "127.1.0.0/16"],
        )
        .into(),
        operation: pick(rng, &[All, Read, Write, any_operation, any_operation]),
        permission: pick(rng, &[Permission::Allow, Permission::Allow, Permission::Deny]),
    }
}

fn lists_acls() -> Acl {
    Acl {
        resource_type: ResourceType::Cluster,
        pattern_type: PatternType::Literal,
        resource_name: "kafka-cluster".into(),
        principal: ALICE.principal.into(),
        host: "*".into(),
        operation: Describe,
        permission: Permission::Allow,
    }
}

async fn replace_acls(connection: &Connection, wanted: &BTreeSet<Acl>) -> Result<()> {
    let found = acls::describe(connection).await?.acls;
    acls::delete(connection, &Vec::from_iter(&found - wanted), Arc::new(|| true)).await?;
    let created = acls::create(connection, &Vec::from_iter(wanted.clone()), Arc::new(|| true)).await?;
    for _ in 0..3_000 {
        if acls::describe(connection).await?.acls == *wanted {
            return Ok(());
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    bail!("the broker does not list these ACLs: {created:#?}")
}

fn client(configs: &[(&str, &str)]) -> Result<Client> {
    let configs: BTreeMap<_, _> =
        configs.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect();
    Ok(Client::new(ClientConfig::from_configs(&configs)?, Arc::new(TcpDial)))
}
