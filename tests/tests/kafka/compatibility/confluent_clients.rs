//! Tests the address for Confluent's clients with their Go SDK, and with the calls of their Terraform provider and
//! command line. The calls are in `tests/clients/confluent/`.

use std::fs;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tests::kafka::client::{delete_records, write_keyed};
use tests::kafka::cluster::{KafkaCluster, KafkaConfig};
use tests::kafka::kfake::go;
use tests::kafka::secured::{PLAIN_USER, SecuredKafka, jaas, quoted};
use tests::load::create_topic;
use tests::lockstep::node::{Node, find_binary};
use tests::support::process::{Process, log_tail};
use tests::support::scenario::Scenario;
use tests::verify::compare::{self, Side};
use tests::verify::settled::compare_topics;
use tests::verify::wire::RawReader;
use tests::{wait_until, workspace_root};

const STEP_LIMIT: Duration = Duration::from_secs(600);
const DELETION_LIMIT: Duration = Duration::from_secs(60);

#[test]
fn the_provider_the_command_line_and_the_sdk_work_unchanged() {
    Scenario::share("confluent-clients", |scenario| {
        let directory = scenario.directory();
        let program = directory.join("confluent-clients");
        let mut build = go();
        build.current_dir(workspace_root().join("tests/clients/confluent"));
        let built = build.args(["build", "-buildvcs=false", "-mod=readonly", "-o"]).arg(&program).output();
        let built = built.context("run Go, which builds the clients")?;
        ensure!(
            built.status.success(),
            "the clients do not build: {}",
            String::from_utf8_lossy(&built.stderr)
        );

        let secured = SecuredKafka::start("east", directory)?;
        let east = &secured.cluster;
        let mut west = KafkaCluster::start(KafkaConfig::single("west", directory))?;
        for topic in ["orders", "payments", "ledger"] {
            create_topic(&east.bootstrap(), topic, 1, &[])?;
            write_keyed(&east.bootstrap(), topic, 0, 100)?;
        }
        create_topic(&west.bootstrap(), "local", 1, &[])?;

        let path = |name: &str| directory.join(name).display().to_string();
        let mut node = Node::prepare(find_binary()?, "node-1", directory)?;
        let key =
            node.cli(&["api-key", "create", "terraform", "--role", "admin", "--file", &path("keys")])?;
        fs::write(path("key"), &key)?;
        // The provider cannot send a truststore.
        fs::write(path("ca.pem"), secured.authority.pem())?;
        node.set_variable("SSL_CERT_FILE", &path("ca.pem"));
        node.start(&["--bootstrap", "--api-keys-file", &path("keys")])?;
        let key_file = format!("file:{}", path("key"));
        for cluster in [east, &west] {
            let address = cluster.bootstrap();
            node.cli(&[
                "cluster",
                "create",
                cluster.name(),
                "--bootstrap-server",
                &address,
                "--api-key",
                &key_file,
            ])?;
        }

        let login = |password: &str| {
            jaas(
                "plain.PlainLoginModule",
                &format!("username=\"{}\" password={}", PLAIN_USER.0, quoted(password)),
            )
        };
        let environment = [
            ("NODE_URL", node.url()),
            ("API_KEY", key.trim().to_owned()),
            ("EAST_LOGIN_ADDRESS", secured.address("BOTH")),
            ("EAST_JAAS", login(PLAIN_USER.1)),
            ("EAST_WRONG_JAAS", login("wrong")),
            ("WEST_ADDRESS", west.bootstrap()),
        ];
        let run = |step: &str| -> Result<()> {
            let mut command = Command::new(&program);
            command.arg(step).envs(environment.clone());
            let log = directory.join(format!("{step}.log"));
            let status = Process::spawn(step, command, &log)?.wait(STEP_LIMIT)?;
            ensure!(status.success(), "step {step} failed:\n{}", log_tail(&log));
            Ok(())
        };

        run("provider-apply")?;
        ensure!(compare_topics(east, &west, "orders")? == 100);
        // The source has no authorizer, and the provider does not know this key.
        let opt_out = "--config=promotion.block.writes=false";
        node.cli(&["link", "update", "terraform", opt_out, "--api-key", &key_file])?;
        run("provider-destroy")?;
        wait_until("only the mirror topics are deleted", DELETION_LIMIT, || {
            let mut reader = RawReader::new(&west.bootstrap())?;
            for (topic, exists) in [("orders", false), ("payments", false), ("local", true)] {
                ensure!(reader.ends_if_exists(topic)?.is_some() == exists, "topic {topic}");
            }
            Ok(())
        })?;
        run("command-line")?;

        run("fail-over")?;
        write_keyed(&east.bootstrap(), "ledger", 0, 5)?;
        write_keyed(&west.bootstrap(), "ledger", 0, 20)?;
        run("lossy-restore")?;
        delete_records(&east.bootstrap(), "ledger", &[(0, 105)])?;
        run("restore")?;
        let side = |name, cluster: &KafkaCluster| Side {
            name,
            bootstrap: cluster.bootstrap(),
            topic: "ledger".into(),
        };
        wait_until("the restored topic equals its source", DELETION_LIMIT, || {
            ensure!(compare::records(&side("west", &west), &side("east", east))?.records == 120);
            Ok(())
        })?;
        west.kill(1)?;
        run("source-down")
    });
}
