//! Tests what a service manager sees of a node: its log, and its response to signals.

use anyhow::ensure;
use serde_json::Value;
use tests::kafka::groups::commit_offsets;
use tests::lockstep::link_fixture::LINK;
use tests::lockstep::node::{Node, find_binary};
use tests::support::process::{Signal, signal_pid};
use tests::support::scenario::Scenario;
use tests::wait_until;

use super::embedded::{Clusters, LIMIT, mirror};

const GROUP: &str = "g\r\n2027-01-01T00:00:00Z  INFO forged\u{202e}\u{9b}";
const ALL_GROUPS: &str = r#"{"groupFilters":[{"name":"*","patternType":"LITERAL","filterType":"INCLUDE"}]}"#;
const GROUP_SYNC: [(&str, &str); 4] = [
    ("consumer.offset.sync.policy", "no-rewind"),
    ("consumer.offset.group.filters", ALL_GROUPS),
    ("consumer.offset.sync.ms", "1000"),
    ("consumer.offset.sync.enable", "true"),
];

#[test]
fn a_group_name_forges_no_line_of_the_log() {
    for (format, shown) in [("text", r"INFO forged\u{202e}\u{9b}"), ("json", r"INFO forged\u202e\u009b")] {
        Scenario::share("log-lines", |scenario| {
            let mut node = Node::prepare(find_binary()?, "node-1", scenario.directory())?;
            node.start(&["--bootstrap", "--log-format", format])?;
            let clusters = Clusters::link(&node)?;
            clusters.create_topic("orders", 1, &[])?;
            mirror(&node, "orders", &[])?;
            node.set_link_configs(LINK, &GROUP_SYNC)?;
            commit_offsets(&clusters.east.bootstrap, GROUP, "orders", &[(0, 1)])?;
            node.cli(&["link", "sync-offsets", LINK])?;
            // The sync logs that it overwrites a commit which it has not made.
            commit_offsets(&clusters.west.bootstrap, GROUP, "orders", &[(0, 3)])?;
            commit_offsets(&clusters.east.bootstrap, GROUP, "orders", &[(0, 9)])?;
            let log = wait_until("the log names the group", LIMIT, || {
                let log = node.log_text()?;
                ensure!(log.contains("forged"), "{log}");
                Ok(log)
            })?;
            ensure!(log.contains(shown) && !log.contains(['\r', '\u{202e}', '\u{9b}']), "{log}");
            for line in log.lines().filter(|line| line.contains("forged")) {
                ensure!(!line.starts_with("2027-01-01T00:00:00Z"), "{line}");
                ensure!(format == "text" || serde_json::from_str::<Value>(line).is_ok(), "{line}");
            }
            Ok(())
        });
    }
}

#[test]
fn a_node_outlives_sighup() {
    Scenario::share("sighup", |scenario| {
        let mut node = Node::bootstrap("node-1", scenario.directory())?;
        signal_pid(node.pid()?, Signal::HUP)?;
        wait_until("the node logs the signal", LIMIT, || {
            ensure!(node.log_text()?.contains("SIGHUP is ignored"));
            Ok(())
        })?;
        node.cli(&["status"])?;
        node.sigterm()
    });
}

#[test]
fn a_tiny_limit_on_memory_ends_a_node_with_one_line() {
    Scenario::share("memory-limit", |scenario| {
        let script = r#"ulimit -d 61440 && exec timeout 20 "$0" server --bootstrap --data-dir "$1""#;
        let mut command = std::process::Command::new("sh");
        let output = command.args(["-c", script]).arg(find_binary()?).arg(scenario.directory()).output()?;
        let said = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.code() == Some(1) && said.lines().count() == 1, "{said:.500}");
        ensure!(said.contains("ulimit -d allows this process 60 MiB"), "{said}");
        Ok(())
    });
}
