//! Runs Keycloak and oauth2-proxy on loopback.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tests::kafka::artifacts::{kafka_home, keycloak_home};
use tests::kafka::cluster::JVM_LOW_OVERHEAD;
use tests::kafka::oauth::AUDIENCE;
use tests::support::ports::PortLease;
use tests::support::process::Process;
use tests::wait_until;

pub const PASSWORD: &str = "dummy-password";
/// The realm has a client of each name, whose tokens have that algorithm. Keycloak creates its key at the first use.
pub const ALGORITHMS: [&str; 9] =
    ["RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "EdDSA"];
/// The client that logs in to Kafka with `client-key.pem`.
pub const KAFKA_CLIENT: &str = "mirror";

const GUIDE: &str = include_str!("../../../../../docs/security.md");
const RSA_KEY: &str = include_str!("../../../../../crates/kafka/src/auth/google/dummy-key.pem");
const CLIENT_SECRET: &str = "dummy-client-secret";
/// Keycloak's first start takes about one CPU minute.
const START_LIMIT: Duration = Duration::from_secs(600);
const REQUEST_LIMIT: Duration = Duration::from_secs(60);

pub struct Provider {
    keycloak_port: PortLease,
    proxy_port: PortLease,
    agent: ureq::Agent,
}

impl Provider {
    /// Reserves the addresses, and starts nothing.
    pub fn reserve() -> Result<Self> {
        let agent =
            ureq::Agent::config_builder().proxy(None).timeout_global(Some(REQUEST_LIMIT)).build().new_agent();
        Ok(Self { keycloak_port: PortLease::take()?, proxy_port: PortLease::take()?, agent })
    }

    pub fn issuer(&self) -> String {
        format!("http://{}/realms/main", self.keycloak_port.address())
    }

    pub fn endpoint(&self, name: &str) -> String {
        format!("{}/protocol/openid-connect/{name}", self.issuer())
    }

    pub fn proxy_url(&self) -> String {
        format!("http://{}", self.proxy_port.address())
    }

    pub fn token(&self, client: &str, user: &str) -> Result<String> {
        let form =
            [("grant_type", "password"), ("client_id", client), ("username", user), ("password", PASSWORD)];
        let json: Value = self.agent.post(self.endpoint("token")).send_form(form)?.body_mut().read_json()?;
        Ok(json["access_token"].as_str().context("a response with a token")?.to_owned())
    }

    pub fn start_keycloak(&self, directory: &Path) -> Result<Process> {
        // Keycloak writes into its own folder.
        let home = directory.join("keycloak");
        output(Command::new("cp").arg("-R").arg(keycloak_home()?).arg(&home))?;
        let key = directory.join("client-key.pem");
        fs::write(&key, RSA_KEY)?;
        let certificate =
            output(Command::new("openssl").args(["req", "-x509", "-subj", "/CN=mirror", "-key"]).arg(key))?;
        fs::create_dir_all(home.join("data/import"))?;
        fs::write(home.join("data/import/main-realm.json"), self.realm(&certificate).to_string())?;
        let mut command = Command::new("sh");
        command
            .arg(home.join("bin/kc.sh"))
            .args(["start-dev", "--import-realm", "--http-host=127.0.0.1"])
            .arg(format!("--http-port={}", self.keycloak_port.port()))
            .env("JAVA_OPTS", format!("-Xmx512m {}", JVM_LOW_OVERHEAD.join(" ")));
        self.start("keycloak", command, directory, &self.endpoint("certs"))
    }

    /// Starts oauth2-proxy with the configuration of the guide, but without TLS.
    pub fn start_proxy(&self, directory: &Path, node_url: &str) -> Result<Process> {
        let block = GUIDE.split("```").find_map(|block| block.strip_prefix("toml oauth2-proxy"));
        let config = block
            .context("the guide has no configuration of oauth2-proxy")?
            .replace("https://login.example/realms/main", &self.issuer())
            .replace("https://lockstep.example", &self.proxy_url())
            .replace("https://node-1.example:7780", node_url);
        ensure!(!config.contains("https://"), "an address was not replaced in {config}");
        let file = directory.join("oauth2-proxy.cfg");
        fs::write(&file, config)?;
        let installed = kafka_home().join("oauth2-proxy/bin/oauth2-proxy");
        let mut command = Command::new(if installed.is_file() { installed } else { "oauth2-proxy".into() });
        command
            .arg("--config")
            .arg(file)
            .arg(format!("--http-address={}", self.proxy_port.address()))
            .arg("--cookie-secure=false")
            .env("OAUTH2_PROXY_CLIENT_SECRET", CLIENT_SECRET)
            .env("OAUTH2_PROXY_COOKIE_SECRET", "0".repeat(32));
        self.start("oauth2-proxy", command, directory, &format!("{}/ping", self.proxy_url()))
    }

    fn start(&self, name: &str, command: Command, directory: &Path, probe: &str) -> Result<Process> {
        let mut process = Process::spawn(name, command, &directory.join(format!("{name}.log")))?;
        wait_until(&format!("{name} responds or exits"), START_LIMIT, || {
            if process.exited()?.is_none() {
                self.agent.get(probe).call()?;
            }
            Ok(())
        })?;
        process.check_running()?;
        Ok(process)
    }

    fn realm(&self, certificate: &str) -> Value {
        let groups = json!({
            "name": "groups", "protocol": "openid-connect", "protocolMapper": "oidc-group-membership-mapper",
            "config": {"claim.name": "groups", "full.path": "false", "id.token.claim": "true", "access.token.claim": "true"},
        });
        let audience = |name: &str| {
            json!({
                "name": "audience", "protocol": "openid-connect", "protocolMapper": "oidc-audience-mapper",
                "config": {"included.custom.audience": name, "access.token.claim": "true"},
            })
        };
        let for_scripts = |id: &str, algorithm: &str, audience_name: &str| {
            json!({
                "clientId": id, "publicClient": true, "directAccessGrantsEnabled": true,
                "attributes": {"access.token.signed.response.alg": algorithm},
                "protocolMappers": [groups, audience(audience_name)],
            })
        };
        let certificate: String = certificate.lines().filter(|line| !line.starts_with("-----")).collect();
        let mut clients = vec![
            json!({
                "clientId": "lockstep", "secret": CLIENT_SECRET, "protocolMappers": [groups],
                "redirectUris": [format!("{}/oauth2/callback", self.proxy_url())],
            }),
            json!({
                "clientId": KAFKA_CLIENT, "clientAuthenticatorType": "client-jwt", "serviceAccountsEnabled": true,
                "attributes": {"jwt.credential.certificate": certificate}, "protocolMappers": [audience(AUDIENCE)],
            }),
            for_scripts("wiki", "RS256", "wiki"),
            for_scripts("HS256", "HS256", "lockstep"),
        ];
        clients.extend(ALGORITHMS.map(|name| for_scripts(name, name, "lockstep")));
        let user = |name: &str, groups: &[&str]| {
            json!({
                "username": name, "enabled": true, "firstName": name, "lastName": "Test", "groups": groups,
                "email": format!("{name}@example.com"), "emailVerified": true,
                "credentials": [{"type": "password", "value": PASSWORD}],
            })
        };
        json!({
            "realm": "main", "enabled": true, "accessTokenLifespan": 1800, "clients": clients,
            "groups": [{"name": "sre"}, {"name": "staff"}],
            "users": [user("alice", &["sre", "staff"]), user("victor", &["staff"]), user("guest", &[])],
        })
    }
}

fn output(command: &mut Command) -> Result<String> {
    let output = command.output().with_context(|| format!("run {command:?}"))?;
    ensure!(output.status.success(), "{command:?}: {output:?}");
    Ok(String::from_utf8(output.stdout)?)
}
