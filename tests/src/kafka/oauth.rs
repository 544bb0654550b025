//! Runs a real token server (mock-oauth2-server) on loopback, and brokers that check its tokens with Kafka's own
//! validator.
//!
//! The server issues a token to any client. The token's audience is the scope that the client asked for.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};

use crate::kafka::artifacts::Artifacts;
use crate::kafka::cluster::{HEAP_SINGLE_BROKER, JVM_LOW_OVERHEAD, KafkaCluster, KafkaConfig};
use crate::poll_until;
use crate::support::ports::PortLease;
use crate::support::process::{Process, log_tail};

/// The audience that the brokers expect.
pub const AUDIENCE: &str = "kafka";

const START_LIMIT: Duration = Duration::from_secs(60);
const START_POLL: Duration = Duration::from_millis(200);
const REQUEST_LIMIT: Duration = Duration::from_secs(10);

/// A running token server. Dropping it kills the server.
pub struct TokenServer {
    _process: Process,
    port: PortLease,
}

impl TokenServer {
    pub fn start(directory: &Path) -> Result<TokenServer> {
        let (artifacts, port) = (Artifacts::ensure_token_server()?, PortLease::take()?);
        let mut command = Command::new("java");
        command
            .args(JVM_LOW_OVERHEAD)
            .args(["-Xmx128m", "-cp", artifacts.class_path().as_str()])
            .arg("no.nav.security.mock.oauth2.StandaloneMockOAuth2ServerKt")
            // By default the server listens on all addresses.
            .env("SERVER_HOSTNAME", "127.0.0.1")
            .env("SERVER_PORT", port.port().to_string())
            .current_dir(directory);
        let log = directory.join("token-server.log");
        let server = TokenServer { _process: Process::spawn("the token server", command, &log)?, port };
        poll_until(START_LIMIT, START_POLL, || server.token().ok()).with_context(|| {
            format!("the token server did not start; end of its log:\n{}", log_tail(&log))
        })?;
        Ok(server)
    }

    fn issuer(&self) -> String {
        format!("http://{}/default", self.port.address())
    }

    pub fn endpoint(&self) -> String {
        format!("{}/token", self.issuer())
    }

    /// Returns a token that the brokers accept for an hour.
    pub fn token(&self) -> Result<String> {
        let config = ureq::Agent::config_builder().proxy(None).timeout_global(Some(REQUEST_LIMIT)).build();
        let form = [
            ("grant_type", "client_credentials"),
            ("client_id", "a"),
            ("client_secret", "b"),
            ("scope", AUDIENCE),
        ];
        let mut response = ureq::Agent::new_with_config(config).post(self.endpoint()).send_form(form)?;
        let json: serde_json::Value = response.body_mut().read_json()?;
        Ok(json["access_token"].as_str().context("a response with a token")?.to_owned())
    }
}

/// A single broker with an OAUTHBEARER listener, and a plaintext listener for the harness.
pub struct OAuthKafka {
    pub cluster: KafkaCluster,
    ports: [PortLease; 3],
}

impl OAuthKafka {
    /// Starts a broker whose sessions end after `session`.
    pub fn start(name: &str, parent: &Path, server: &TokenServer, session: Duration) -> Result<OAuthKafka> {
        let issuer = server.issuer();
        Self::start_for_issuer(name, parent, &issuer, &format!("{issuer}/jwks"), session)
    }

    /// Like [`start`](Self::start), for any issuer and the URL of its keys.
    pub fn start_for_issuer(
        name: &str,
        parent: &Path,
        issuer: &str,
        keys: &str,
        session: Duration,
    ) -> Result<OAuthKafka> {
        let ports = PortLease::take_consecutive::<3>()?;
        let [plain, controller, oauth] = ports.each_ref().map(PortLease::address);
        let advertised = format!("PLAINTEXT://{plain},OAUTH://{oauth}");
        let package = "org.apache.kafka.common.security.oauthbearer";
        let mut config = KafkaConfig::single(name, parent)
            .property("listeners", &format!("{advertised},CONTROLLER://{controller}"))
            .property("advertised.listeners", &advertised)
            .property(
                "listener.security.protocol.map",
                "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,OAUTH:SASL_PLAINTEXT",
            )
            .property("inter.broker.listener.name", "PLAINTEXT")
            .property("sasl.enabled.mechanisms", "OAUTHBEARER")
            .property("sasl.oauthbearer.jwks.endpoint.url", keys)
            .property("sasl.oauthbearer.expected.audience", AUDIENCE)
            .property("sasl.oauthbearer.expected.issuer", issuer)
            .property("listener.name.oauth.connections.max.reauth.ms", &session.as_millis().to_string())
            .property(
                "listener.name.oauth.oauthbearer.sasl.jaas.config",
                &format!("{package}.OAuthBearerLoginModule required;"),
            )
            .property(
                "listener.name.oauth.oauthbearer.sasl.server.callback.handler.class",
                &format!("{package}.OAuthBearerValidatorCallbackHandler"),
            );
        config.first_port = Some(plain.port());
        let mut jvm: Vec<String> = JVM_LOW_OVERHEAD.map(str::to_owned).into();
        jvm.push(HEAP_SINGLE_BROKER.to_owned());
        jvm.push(format!("-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={keys}"));
        Ok(OAuthKafka { cluster: KafkaCluster::start_tuned(config, &[], jvm)?, ports })
    }

    /// Returns the address of the OAUTHBEARER listener.
    pub fn address(&self) -> String {
        self.ports[2].address().to_string()
    }

    /// Returns the lines of a client's properties file that do not depend on the source of the token.
    pub fn properties(&self) -> String {
        let address = self.address();
        format!("bootstrap.servers={address}\nsecurity.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER\n")
    }
}
