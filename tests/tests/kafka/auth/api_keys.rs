//! Tests `lockstep api-key` together with a running node that reads the file.

use std::fs;

use anyhow::{Context, ensure};
use tests::lockstep::node::{Node, find_binary};
use tests::support::scenario::Scenario;

#[test]
fn keys_are_created_used_and_deleted_without_a_restart() {
    Scenario::share("api-keys", |scenario| {
        let path = |name: &str| scenario.directory().join(name).display().to_string();
        let file = path("api-keys");
        let mut node = Node::prepare(find_binary()?, "node-1", scenario.directory())?;
        // Returns the value for --api-key, and the key's secret.
        let create = |node: &Node, name: &str, role: &str| -> anyhow::Result<(String, String)> {
            let key = node.cli(&["api-key", "create", name, "--role", role, "--file", &file])?;
            fs::write(path(name), &key)?;
            let secret = key.trim_end().strip_prefix(&format!("{name}:")).context("NAME:SECRET on stdout")?;
            Ok((format!("file:{}", path(name)), secret.to_owned()))
        };
        let (admin, secret) = create(&node, "alice", "admin")?;
        node.start(&["--bootstrap", "--api-keys-file", &file])?;
        ensure!(node.get("/lockstep/v1/nodes")?.status == 401);
        node.cli(&["node", "list", "--api-key", &admin])?;

        let (viewer, _) = create(&node, "bob", "viewer")?;
        node.cli(&["node", "list", "--api-key", &viewer])?;
        let refused = node.cli_output(&["node", "token", "--api-key", &viewer])?;
        ensure!(refused.status.code() == Some(1) && refused.stderr.contains("role admin"), "{refused:?}");
        let limited =
            ["api-key", "create", "team", "--role", "operator", "--source", "east", "--file", &file];
        ensure!(node.cli_output(&limited)?.status.code() == Some(2), "--source needs --cluster");
        node.cli(&[&limited[..], &["--cluster", "west"]].concat())?;
        ensure!(fs::read_to_string(&file)?.ends_with(" west sources=east\n"));
        let listed = node.cli(&["api-key", "list", "--file", &file])?;
        ensure!(listed.contains("alice") && listed.contains("viewer"), "{listed}");

        node.cli(&["api-key", "delete", "bob", "--file", &file])?;
        ensure!(node.cli_output(&["node", "list", "--api-key", &viewer])?.status.code() == Some(1));
        let refusals = |reason: &str| node.metric_with("lockstep_api_refused_requests_total", reason);
        ensure!(refusals("unauthenticated")? >= 2.0 && refusals("forbidden")? >= 1.0);

        let text = fs::read_to_string(&file)?;
        fs::write(&file, "broken")?;
        node.cli(&["node", "list", "--api-key", &admin])?;
        let log = node.log_text()?;
        ensure!(log.contains("cannot use the API keys file; the previous keys remain valid"), "{log}");
        ensure!([log, text, listed].iter().all(|shown| !shown.contains(&secret)), "the secret was revealed");
        node.sigterm()
    });
}
