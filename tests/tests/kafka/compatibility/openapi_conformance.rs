//! Checks `/openapi.json` against a running node with schemathesis. The requests are in `tests/clients/schemathesis/`.
//!
//! A generated request can tell the node to connect to any address. The node, its clusters and schemathesis
//! therefore run in a network namespace that has only a loopback interface.

use std::fs;
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use broker::{Settings, TcpCluster, TopicConfigs, system_clock};
use tests::kafka::client::write_keyed;
use tests::lockstep::node::{Node, find_binary};
use tests::support::namespace::Namespace;
use tests::support::process::Process;
use tests::support::python;
use tests::support::scenario::Scenario;
use tests::workspace_root;

const RUN_LIMIT: Duration = Duration::from_secs(1_200);
const MIRROR_LIMIT: Duration = Duration::from_secs(300);

#[test]
fn responses_and_refusals_match_the_description() {
    Scenario::share("openapi-conformance", |scenario| {
        let sources = workspace_root().join("tests/clients/schemathesis");
        let python = python::install("schemathesis")?;
        let directory = scenario.directory();
        Namespace::create()?.run(|| check(&python, &sources, directory))
    });
}

fn check(python: &Path, sources: &Path, directory: &Path) -> Result<()> {
    let runtime = tokio::runtime::Runtime::new()?;
    let start = |id: &'static str| {
        let settings = move |endpoints| Settings::new(id, endpoints, 1);
        runtime.block_on(TcpCluster::listen(IpAddr::V4(Ipv4Addr::LOCALHOST), &[0], settings, system_clock()))
    };
    let (east, west) = (start("id-east")?, start("id-west")?);
    for topic in ["orders", "payments", "written", "lost"] {
        east.cluster.with(|state| state.create_topic(topic, 2, 1, TopicConfigs::default()));
        write_keyed(&east.bootstrap, topic, 0, 10)?;
    }

    let keys = directory.join("keys").display().to_string();
    let mut node = Node::prepare(find_binary()?, "node-1", directory)?;
    let key = node.cli(&["api-key", "create", "tester", "--role", "admin", "--file", &keys])?;
    node.start(&["--bootstrap", "--api-keys-file", &keys])?;

    let mut command = Command::new(python);
    command.arg(sources.join("conformance.py")).args([&node.url(), &east.bootstrap, &west.bootstrap]);
    command.env("API_KEY", key.trim()).env("no_proxy", "*").current_dir(directory);
    let log = directory.join("schemathesis.log");
    let mut script = Process::spawn("schemathesis", command, &log)?;
    let mut is_mirrored = |topic: &str| {
        let end = || west.cluster.with(|state| state.partition(topic, 0).map(|found| found.log.end()));
        let outcome =
            || (end() == Some(10)).then_some(true).or_else(|| script.check_running().err().map(|_| false));
        tests::poll_until(MIRROR_LIMIT, Duration::from_millis(200), outcome) == Some(true)
    };
    if is_mirrored("written") {
        write_keyed(&west.bootstrap, "written", 0, 1)?;
    }
    if is_mirrored("lost") {
        east.cluster.with(|state| state.delete_topic("lost"));
    }
    let status = script.wait(RUN_LIMIT)?;
    ensure!(status.success(), "the node differs from its description:\n{}", fs::read_to_string(log)?);
    ensure!(!node.log_text()?.contains("panicked"), "a handler panicked");
    node.check_running()
}
