//! Tests that a source's quota for one user paces only that user's link.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use tests::kafka::client::write_values;
use tests::kafka::cluster::{KafkaCluster, KafkaConfig};
use tests::kafka::secured::{SCRAM_USER, SecuredKafka};
use tests::kafka::tools;
use tests::load::{create_topic, now_ms};
use tests::lockstep::mirror::wait_caught_up;
use tests::lockstep::node::Node;
use tests::support::scenario::Scenario;

const QUOTA: &str = "consumer_byte_rate=400000";
const VALUE: &[u8] = &[7; 100_000];
/// The quota's savings cover this backlog, so only the governor makes it take about 10 s.
const LIMITED_RECORDS: usize = 40;
const LIMITED_TIME_MIN: Duration = Duration::from_secs(7);
/// At the quota, this backlog would take 100 s.
const FREE_RECORDS: usize = 400;
const LIMIT: Duration = Duration::from_secs(60);

#[test]
fn a_quota_paces_only_the_link_of_its_user_whichever_starts_first() {
    Scenario::share("user-quotas", |scenario| {
        let directory = scenario.directory();
        let east = SecuredKafka::start("east", directory)?;
        let west = KafkaCluster::start(KafkaConfig::single("west", directory))?;
        let (plain, (user, password)) = (east.cluster.bootstrap(), SCRAM_USER);
        let alter = ["--bootstrap-server", &plain, "--alter", "--add-config", QUOTA, "--user", user];
        tools::run("ConfigCommand", &alter, "")?;
        let login = format!(
            "bootstrap.servers={}\nsecurity.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-256\n\
             sasl.username={user}\nsasl.password={password}\n",
            east.address("LOGIN")
        );
        let file = |name: &str| directory.join(format!("{name}.properties"));
        std::fs::write(file("limited"), login)?;
        std::fs::write(file("free"), format!("bootstrap.servers={plain}\n"))?;
        std::fs::write(file("destination"), format!("bootstrap.servers={}\n", west.bootstrap()))?;
        let mut node = Node::bootstrap("node-1", directory)?;
        node.register_cluster("west", &file("destination"))?;
        for (round, order) in [["limited", "free"], ["free", "limited"]].into_iter().enumerate() {
            for kind in order {
                let (name, configs) = (format!("{kind}-{round}"), file(kind).display().to_string());
                let records = if kind == "free" { FREE_RECORDS } else { LIMITED_RECORDS };
                create_topic(&plain, &name, 1, &[])?;
                write_values(&plain, &name, 0, &vec![VALUE; records], now_ms())?;
                node.cli(&["link", "create", &name, "--destination", "west", "--config", &configs])?;
            }
            for kind in ["free", "limited"] {
                let (name, started_at) = (format!("{kind}-{round}"), Instant::now());
                node.cli(&["mirror", "create", &name, "--link", &name])?;
                wait_caught_up(&mut node, &east.cluster, &west, (&name, &name), LIMIT)
                    .context(name.clone())?;
                let took = started_at.elapsed();
                ensure!(kind == "free" || took >= LIMITED_TIME_MIN, "{name} was copied in {took:?}");
            }
        }
        Ok(())
    });
}
