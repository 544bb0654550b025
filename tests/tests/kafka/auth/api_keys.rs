//! Tests whom a running node admits without keys, and with the file that `lockstep api-key` writes.

use std::fs;

use anyhow::{Context, ensure};
use rustix::process::{Uid, geteuid};
use rustix::thread::set_thread_uid;
use tests::lockstep::node::{Node, find_binary};
use tests::support::scenario::Scenario;

#[test]
fn a_node_without_keys_refuses_other_users_and_foreign_hosts() {
    Scenario::share("no-api-keys", |scenario| {
        const NODES: &str = "/lockstep/v1/nodes";
        const OTHER_USER: u32 = 12_345;
        let mut node = Node::bootstrap("node-1", scenario.directory())?;
        node.cli(&["node", "list"])?;
        let foreign = ureq::get(node.url() + NODES).header("host", "page.example").call();
        ensure!(matches!(foreign, Err(ureq::Error::StatusCode(403))), "{foreign:?}");

        if geteuid().is_root() {
            // A socket belongs to the user of the thread that opens it.
            let as_other_user = || -> anyhow::Result<_> {
                set_thread_uid(Uid::from_raw(OTHER_USER))?;
                Ok([node.get(NODES)?, node.post("/lockstep/v1/secret-keys")?, node.get("/metrics")?])
            };
            let responses = std::thread::scope(|scope| scope.spawn(as_other_user).join());
            let [read, change, metrics] = responses.ok().context("the thread has panicked")??;
            for refused in [read, change] {
                let names_user = refused.body.contains(&format!("comes from uid {OTHER_USER}"));
                ensure!(refused.status == 403 && names_user, "{refused:?}");
            }
            ensure!(metrics.status == 200, "{metrics:?}");
        } else {
            scenario.note("NOT CHECKED: only root can send a request as another user");
        }
        node.sigterm()
    });
}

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
