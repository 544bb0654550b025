//! Tests how a node reaches a registry: logins, TLS, the allow-list and a relay.

use std::fs;
use std::sync::Arc;

use anyhow::{Result, ensure};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig};
use test_registry::{Response, Server};
use tests::kafka::secured::Authority;
use tests::lockstep::node::{Node, find_binary};
use tests::lockstep::relay::Relay;
use tests::support::ports::PortLease;
use tests::support::scenario::Scenario;

use super::fixture::Fixture;
use super::registry::TestRegistry;

const PASSWORD: &str = "dummy-registry-password";
const TOKEN: &str = "dummy-registry-token";

fn require_authorization(server: &Server, wanted: String) {
    server.set_hook(move |request, handle| {
        let is_known = request.headers.get("authorization") == Some(&wanted);
        Some(if is_known {
            handle()
        } else {
            Response::new(401, r#"{"error_code":401,"message":"Unauthorized"}"#)
        })
    });
}

fn mutual_tls(authority: &Authority) -> Result<ServerConfig> {
    #[expect(deprecated, reason = "the other provider would be a second cryptography library")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(authority.pem().as_bytes())?)?;
    let verifier = WebPkiClientVerifier::builder_with_provider(roots.into(), provider.clone()).build()?;
    let issued = authority.issue("registry", &["127.0.0.1"])?;
    let chain = vec![CertificateDer::from_pem_slice(issued.chain.as_bytes())?];
    Ok(ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_client_cert_verifier(verifier)
        .with_single_cert(chain, PrivateKeyDer::from_pem_slice(issued.key.as_bytes())?)?)
}

#[test]
fn basic_bearer_and_mutual_tls_work_and_no_secret_is_shown() {
    Scenario::share("schema-logins", |scenario| {
        let fixture = Fixture::start(scenario)?;
        let write = |name: &str, text: &str| {
            let path = scenario.directory().join(name);
            fs::write(&path, text).map(|()| path.display().to_string())
        };
        let update = |cluster: &str, properties: &str| {
            fixture.node.cli(&[
                "cluster",
                "update",
                cluster,
                "--config",
                &write("client.properties", properties)?,
            ])
        };
        let authority = Authority::new("registries")?;
        let secured = fixture.west.server.another_port(Some(mutual_tls(&authority)?))?;
        let basic = BASE64_STANDARD.encode(format!("alice:{PASSWORD}"));
        require_authorization(&fixture.east.server, format!("Basic {basic}"));
        require_authorization(&secured, format!("Bearer {TOKEN}"));
        fixture.east.seed()?;

        let client = authority.issue("lockstep", &[])?;
        update(
            "east",
            &format!("basic.auth.credentials.source=USER_INFO\nbasic.auth.user.info=alice:{PASSWORD}"),
        )?;
        let properties = format!(
            "schema.registry.url={}\nbearer.auth.credentials.source=STATIC_TOKEN\nbearer.auth.token={TOKEN}\n\
             schema.registry.ssl.keystore.type=PEM\nschema.registry.ssl.keystore.location={}\n\
             schema.registry.ssl.truststore.type=PEM\nschema.registry.ssl.truststore.location={}",
            secured.url(),
            write("client.pem", &(client.key + &client.chain))?,
            write("other-ca.pem", &Authority::new("other")?.pem())?,
        );
        update("west", &properties)?;
        fixture.turn_on()?;
        fixture.link().wait_error(&["destination", "certificate"])?;
        ensure!(secured.requests() == 0, "the token went to an untrusted server");
        update(
            "west",
            &format!("schema.registry.ssl.truststore.location={}", write("ca.pem", &authority.pem())?),
        )?;
        fixture.wait_copied()?;

        update("east", &format!("basic.auth.user.info=bob:{PASSWORD}"))?;
        fixture.link().wait_error(&["source", "401"])?;
        let mut shown = fixture.refusal("doctor --link east-west")?;
        for line in
            ["export", "cluster describe east -o json", "cluster describe west", "link describe east-west"]
        {
            shown += &fixture.run(line)?;
        }
        shown += &fixture.node.log_text()?;
        for file in fs::read_dir(fixture.node.data())? {
            shown += &String::from_utf8_lossy(&fs::read(file?.path()).unwrap_or_default());
        }
        for secret in [PASSWORD, TOKEN, &basic] {
            ensure!(!shown.contains(secret), "{secret} is shown or stored in plain text");
        }
        Ok(())
    });
}

#[test]
fn a_registry_outside_the_allow_list_is_not_contacted() {
    Scenario::share("schema-allow-list", |scenario| {
        let (east, west) = TestRegistry::pair()?;
        let outside = east.server.another_port(None)?;
        let mut node = Node::prepare(find_binary()?, "node-1", scenario.directory())?;
        node.start(&[
            "--bootstrap",
            &format!("--token-endpoints-allow={},{}", east.server.url(), west.server.url()),
        ])?;
        let fixture = Fixture::with(node, (east, west))?;
        fixture.east.seed()?;
        fixture.run(&format!("cluster update east --config=schema.registry.url={}", outside.url()))?;
        fixture.turn_on()?;
        fixture.link().wait_error(&["--token-endpoints-allow"])?;
        fixture.doctor()?;

        fixture.run(&format!("cluster update east {}", fixture.east.flag()))?;
        fixture.wait_copied()?;
        let location = format!("{}/subjects", outside.url());
        fixture
            .east
            .server
            .set_hook(move |_, _| Some(Response::new(307, "").with_header("Location", &location)));
        fixture.link().wait_error(&["307"])?;
        ensure!(outside.connections() == 0, "the node connected to an address outside its allow-list");
        Ok(())
    });
}

#[test]
fn the_registry_of_a_relayed_source_is_reached_only_through_the_relay() {
    Scenario::share("schema-relay", |scenario| {
        let port = PortLease::take()?;
        let listen = port.address().to_string();
        let mut node = Node::prepare(find_binary()?, "node-1", scenario.directory())?;
        node.start(&["--bootstrap", "--relay-listen", &listen])?;
        let fixture = Fixture::with(node, TestRegistry::pair()?)?;
        let (east, brokers) = (&fixture.east, &fixture.clusters.east.bootstrap);
        east.seed()?;
        let relay = Relay::create(&fixture.node, "dc1", scenario.directory())?;
        let only_brokers = relay.spawn("only-brokers", &["--connect", &listen, "--allow", brokers])?;
        relay.wait_connected(&[&fixture.node], 1)?;
        fixture.run("cluster update east --relay dc1")?;
        fixture.turn_on()?;
        fixture.link().wait_error(&["relay 'dc1'", "--allow"])?;
        fixture.doctor()?;
        ensure!(east.server.connections() == 0, "the node bypassed the relay");

        drop(only_brokers);
        let allow = format!("{brokers},{}", east.server.address());
        let _process = relay.spawn("with-registry", &["--connect", &listen, "--allow", &allow])?;
        fixture.wait_copied()
    });
}
