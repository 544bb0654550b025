//! Runs the Debian package under systemd and the chart under a kubelet, each in a sandbox and between two real brokers.

mod chart_pods;
mod debian_package;

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tests::kafka::client::write_keyed;
use tests::kafka::cluster::{KafkaCluster, KafkaConfig};
use tests::load::create_topic;
use tests::support::process::stdout;
use tests::support::sandbox::GATEWAY;
use tests::support::scenario::Scenario;
use tests::verify::settled::compare_topics;
use tests::verify::wire::RawReader;
use tests::{wait_until, workspace_root};

/// The previous release, from which both deployments are upgraded.
const RELEASED: &str = "0.5.0";
const RELEASED_COMMIT: &str = "f249422d";
const CURRENT: &str = env!("CARGO_PKG_VERSION");

/// The longest wait, for a node that gets its partitions back, takes about a minute.
const LIMIT: Duration = Duration::from_secs(240);
/// Each check starts several programs, so it must not run all the time.
const CHECK_PAUSE: Duration = Duration::from_secs(2);
const TOPIC: &str = "orders";
const PARTITIONS: i32 = 6;
const RECORDS_PER_STEP: u32 = 50;
/// The first of each broker's three ports. They are free, because the network namespace is the test's own.
const EAST_PORT: u16 = 9100;
const WEST_PORT: u16 = 9200;

/// The source and the destination.
struct Clusters<'a> {
    scenario: &'a Scenario,
    east: KafkaCluster,
    west: KafkaCluster,
}

impl<'a> Clusters<'a> {
    fn start(scenario: &'a Scenario) -> Result<Self> {
        let start = |name: &str, port: u16| {
            let advertised = format!("PLAINTEXT://127.0.0.1:{port},NODES://{}", address_for_nodes(port));
            let config =
                KafkaConfig { first_port: Some(port), ..KafkaConfig::single(name, scenario.directory()) }
                    .property("listeners", &format!("{advertised},CONTROLLER://127.0.0.1:{}", port + 1))
                    .property("advertised.listeners", &advertised)
                    .property(
                        "listener.security.protocol.map",
                        "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,NODES:PLAINTEXT",
                    );
            KafkaCluster::start(config)
        };
        let clusters = Self { scenario, east: start("east", EAST_PORT)?, west: start("west", WEST_PORT)? };
        create_topic(&clusters.east.bootstrap(), TOPIC, PARTITIONS, &[])?;
        Ok(clusters)
    }

    /// Writes to every partition, and compares the whole mirror with its source.
    fn check_mirroring(&self, when: &str) -> Result<()> {
        let source = self.east.bootstrap();
        (0..PARTITIONS).try_for_each(|partition| write_keyed(&source, TOPIC, partition, RECORDS_PER_STEP))?;
        let ends = RawReader::new(&source)?.ends(TOPIC)?;
        wait_until(&format!("the mirror has caught up {when}"), LIMIT, || {
            let mirrored = RawReader::new(&self.west.bootstrap())?.ends_if_exists(TOPIC)?;
            ensure!(mirrored.as_ref() == Some(&ends), "{mirrored:?} is not {ends:?}");
            Ok(())
        })?;
        let records = compare_topics(&self.east, &self.west, TOPIC)?;
        self.scenario.note(&format!("{records} records are equal {when},"));
        Ok(())
    }
}

fn address_for_nodes(first_port: u16) -> String {
    format!("{GATEWAY}:{}", first_port + 2)
}

/// Returns the file for `lockstep apply`.
fn links_file() -> String {
    let [east, west] = [EAST_PORT, WEST_PORT].map(address_for_nodes);
    format!(
        "clusters:\n\
         - {{name: east, configs: {{bootstrap.servers: '{east}'}}}}\n\
         - {{name: west, configs: {{bootstrap.servers: '{west}'}}}}\n\
         links:\n\
         - {{name: east-west, source: east, destination: west, mirrors: [{TOPIC}]}}\n"
    )
}

fn eventually<T>(condition: &str, mut check: impl FnMut() -> Result<T>) -> Result<T> {
    wait_until(condition, LIMIT, || check().inspect_err(|_| std::thread::sleep(CHECK_PAUSE)))
}

/// Waits until the fleet has three live voters of which `upgraded` run this build, and each owns at least `owned_min`
/// partitions. `cli` runs `lockstep` with the given arguments.
fn wait_for_fleet(upgraded: usize, owned_min: u64, cli: impl Fn(&str) -> Result<String>) -> Result<()> {
    eventually("the fleet is complete", || {
        let list = cli("node list --output json")?;
        let nodes: Vec<Value> = serde_json::from_str(&list)?;
        ensure!(nodes.len() == 3, "{list}");
        ensure!(nodes.iter().filter(|node| node["version"] == CURRENT).count() == upgraded, "{list}");
        for node in nodes {
            let votes = node["raft_role"] == "VOTER" || node["raft_role"] == "LEADER";
            ensure!(
                votes && node["state"] == "LIVE" && node["assignments"].as_u64() >= Some(owned_min),
                "{list}"
            );
        }
        Ok(())
    })
}

/// Writes the binary, the licence and the folder `deploy` of the release into `folder`.
fn unpack_release(folder: &Path) -> Result<()> {
    let binary = std::env::var_os("LOCKSTEP_OLDER_BIN").context("LOCKSTEP_OLDER_BIN is not set")?;
    let version = stdout(Command::new(&binary).arg("--version"))?;
    ensure!(version.contains(RELEASED), "LOCKSTEP_OLDER_BIN names {version} instead of {RELEASED}");
    copy_stripped(Path::new(&binary), folder)?;
    let unpack = format!(r#"git archive {RELEASED_COMMIT} LICENSE deploy | tar -x -C "$0""#);
    stdout(Command::new("sh").args(["-c", &unpack]).arg(folder).current_dir(workspace_root())).map(drop)
}

fn copy_stripped(binary: &Path, folder: &Path) -> Result<()> {
    fs::create_dir_all(folder)?;
    stdout(Command::new("strip").arg("-o").arg(folder.join("lockstep")).arg(binary)).map(drop)
}

/// Returns the block of commands in a page that contains `text`.
fn documented(page: &str, text: &str) -> Result<String> {
    let content = fs::read_to_string(workspace_root().join(page))?;
    let mut blocks = content.split("```sh\n").skip(1).filter_map(|rest| rest.split("```").next());
    let block = blocks.find(|block| block.contains(text));
    Ok(block.with_context(|| format!("no commands in {page} contain {text:?}"))?.to_owned())
}
