//! Tests API keys, roles, cluster limits and the browser guard through the router.

mod audit;
mod browser;
mod cluster_limits;
mod confluent;
mod console;
mod credentials;
mod local_users;
mod providers;
mod roles;
mod source_limits;
mod tokens;

use std::fs;
use std::net::SocketAddr;
use std::path::PathBuf;

use axum::body::Body;
use axum::http::Request;
use axum::http::request::Builder;
use operations::caller::Role;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::{Reply, TestNode};
use crate::api::auth::key_file::ApiKey;
use crate::api::auth::{AccessControl, Owner, Peer};
use crate::api::router;
use crate::metrics::Exporter;

/// The name, role and clusters of each key.
const KEYS: [(&str, Role, &[&str]); 6] = [
    ("viewer", Role::Viewer, &[]),
    ("operator", Role::Operator, &[]),
    ("admin", Role::Admin, &[]),
    ("west-admin", Role::Admin, &["west"]),
    ("both-operator", Role::Operator, &["id-west", "east"]),
    ("north-viewer", Role::Viewer, &["north"]),
];

/// Returns the line of the named key, and the key as `NAME:SECRET`.
fn key(name: &str) -> (String, String) {
    let (number, (_, role, clusters)) = (0u8..).zip(KEYS).find(|(_, key)| key.0 == name).unwrap();
    let clusters: Vec<String> = clusters.iter().map(ToString::to_string).collect();
    let (key, secret) = ApiKey::generate(name, role, &clusters, [number; 32]).unwrap();
    (key.line(), format!("{name}:{secret}"))
}

fn access_control(flags: &[&str]) -> anyhow::Result<AccessControl> {
    let settings = crate::config::tests::settings(&[&["--data-dir", "unused"], flags].concat(), &[], None);
    AccessControl::from_settings(&settings.unwrap())
}

/// A node with the keys in [`KEYS`].
pub(super) struct KeyedNode {
    node: TestNode,
    file: PathBuf,
    _directory: TempDir,
}

impl KeyedNode {
    pub(super) fn new(mut node: TestNode) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("keys");
        fs::write(&file, KEYS.map(|(name, ..)| key(name).0).join("\n")).unwrap();
        node.use_flags(&["--api-keys-file", file.to_str().unwrap()]);
        Self { node, file, _directory: directory }
    }

    /// Sends a request such as `GET /path` with the named key.
    pub(super) async fn call(&self, name: &str, route: &str, body: Value) -> Reply {
        let request = signed(request(route), name).header("content-type", "application/json");
        self.node.send(request.body(Body::from(body.to_string()))).await
    }

    async fn status(&self, name: &str, route: &str) -> u16 {
        self.call(name, route, Value::Null).await.status
    }

    async fn send(&self, request: Builder) -> Reply {
        self.node.send(request.body(Body::empty())).await
    }
}

impl TestNode {
    fn use_flags(&mut self, flags: &[&str]) {
        self.router = router(self.api.clone(), access_control(flags).unwrap(), Exporter::gauges_only());
    }
}

fn request(route: &str) -> Builder {
    let (method, path) = route.split_once(' ').unwrap();
    Request::builder().method(method).uri(path)
}

fn signed(request: Builder, name: &str) -> Builder {
    request.header("authorization", format!("Bearer {}", key(name).1))
}

fn with_wrong_key(request: Builder) -> Builder {
    request.header("authorization", "Bearer admin:hunter2")
}

/// Makes the request come from the address 127.0.0.`host`.
fn from_host(request: Builder, host: u8) -> Builder {
    request.extension(Peer { address: SocketAddr::from(([127, 0, 0, host], 1000)), tls: false, owner: None })
}

fn own_user() -> u32 {
    rustix::process::geteuid().as_raw()
}

/// Makes the request come from a socket with this owner.
fn owned_by(request: Builder, owner: Option<Owner>) -> Builder {
    request.extension(Peer { address: SocketAddr::from(([127, 0, 0, 1], 1000)), tls: false, owner })
}

/// Returns a list of config entries.
fn entries(pairs: &[(&str, &str)]) -> Value {
    pairs.iter().map(|(name, value)| json!({"name": name, "value": value})).collect()
}
