//! Tests the binary's API with TLS, mutual TLS and keys, and the CLI against it. No Kafka cluster is needed.

use std::fs;
use std::io::{ErrorKind, Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tests::kafka::secured::Authority;
use tests::lockstep::node::{Node, find_binary};
use tests::poll_until;
use tests::support::scenario::Scenario;
use ureq::tls::{Certificate, RootCerts, TlsConfig};

const RELOAD_LIMIT: Duration = Duration::from_secs(15);
const POLL: Duration = Duration::from_millis(200);
const STALL_LIMIT: Duration = Duration::from_secs(30);
const PROBE_LIMIT: Duration = Duration::from_secs(5);
/// About three times the node's connection limit.
const STALLED_CONNECTIONS: usize = 3_000;

/// A node with TLS and the admin key `root`. The file `ca.pem` has its authority, and `root.key` has its key.
struct SecuredNode {
    node: Node,
    directory: PathBuf,
    authority: Authority,
}

impl SecuredNode {
    fn start(directory: &Path, needs_client_certificate: bool) -> Result<Self> {
        let mut node = Node::prepare(find_binary()?, "node", directory)?;
        node.expect_tls()?;
        let mut secured = Self { node, directory: directory.to_owned(), authority: Authority::new("first")? };
        secured.write("ca.pem", &secured.authority.pem())?;
        secured.write("clients.pem", &secured.authority.pem())?;
        secured.issue(&secured.authority, "server")?;
        secured.create_key("root", "admin")?;
        let mut files =
            vec![("tls-cert", "server.pem"), ("tls-key", "server.key"), ("api-keys-file", "keys")];
        files.extend(needs_client_certificate.then_some(("tls-client-ca", "clients.pem")));
        let flags = files.iter().map(|(flag, file)| format!("--{flag}={}", secured.path(file))).collect();
        secured.node.set_flags(flags);
        secured.node.start(&["--bootstrap"])?;
        Ok(secured)
    }

    fn path(&self, file: &str) -> String {
        self.directory.join(file).display().to_string()
    }

    fn write(&self, file: &str, text: &str) -> Result<()> {
        fs::write(self.path(file), text).with_context(|| format!("write {file}"))
    }

    /// Writes `name`.pem and `name`.key.
    fn issue(&self, authority: &Authority, name: &str) -> Result<()> {
        let issued = authority.issue(name, &["127.0.0.1"])?;
        self.write(&format!("{name}.pem"), &issued.chain)?;
        self.write(&format!("{name}.key"), &issued.key)
    }

    /// Adds an API key, and writes it to `name`.key.
    fn create_key(&self, name: &str, role: &str) -> Result<()> {
        let key =
            self.node.cli(&["api-key", "create", name, "--role", role, "--file", &self.path("keys")])?;
        self.write(&format!("{name}.key"), &key)
    }

    /// Runs a command line in which `@` stands for the test's directory. Returns success and the messages.
    fn run(&self, line: &str) -> Result<(bool, String)> {
        let words: Vec<String> = line.split(' ').map(|word| word.replace('@', &self.path(""))).collect();
        let output = self.node.cli_output(&words.iter().map(String::as_str).collect::<Vec<_>>())?;
        Ok((output.status.success(), output.stderr))
    }

    /// Waits until the command succeeds.
    fn accepts(&self, line: &str) -> Result<()> {
        let passed = poll_until(RELOAD_LIMIT, POLL, || self.run(line).ok().filter(|(passed, _)| *passed));
        passed.map(drop).with_context(|| format!("{line}: {:?}", self.run(line)))
    }

    fn refuses(&self, line: &str, message: &str) -> Result<()> {
        let (passed, messages) = self.run(line)?;
        ensure!(!passed && messages.contains(message), "{line}: expected '{message}' in: {messages}");
        Ok(())
    }

    /// Requests `/healthz` from the TLS port on a new connection.
    #[expect(deprecated, reason = "the other provider would be a second cryptography library")]
    fn probe(&self) -> Result<()> {
        let authority = Certificate::from_pem(self.authority.pem().as_bytes())?;
        let tls = TlsConfig::builder()
            .unversioned_rustls_crypto_provider(Arc::new(rustls::crypto::ring::default_provider()))
            .root_certs(RootCerts::new_with_certs(&[authority]))
            .build();
        let config =
            ureq::Agent::config_builder().tls_config(tls).proxy(None).timeout_global(Some(PROBE_LIMIT));
        let agent: ureq::Agent = config.build().into();
        agent.get(format!("{}/healthz", self.node.url())).call().context("/healthz")?;
        Ok(())
    }
}

#[test]
fn the_cli_connects_with_a_key_and_explains_each_mistake() {
    Scenario::share("api-cli", |scenario| {
        let api = SecuredNode::start(scenario.directory(), false)?;
        api.accepts("node token --ca-file @ca.pem --api-key file:@root.key")?;
        api.refuses("node list --api-key file:@root.key", "--ca-file")?;
        api.refuses("node list --ca-file @ca.pem", "give a key with --api-key")?;
        api.refuses("node list --ca-file @root.key", "no PEM certificate")?;
        let address = api.node.api_address();
        api.refuses(&format!("node token --url http://{address}"), "https://")?;
        let by_name = format!("node list --ca-file @ca.pem --url https://localhost:{}", address.port());
        api.refuses(&by_name, "subject alternative name")?;

        let key = fs::read_to_string(api.path("root.key"))?;
        let (_, secret) = key.trim().split_once(':').context("NAME:SECRET")?;
        for (name, expected) in [("root", true), ("other", false)] {
            let (passed, messages) =
                api.run(&format!("node list --ca-file @ca.pem --api-key {name}:{secret}"))?;
            ensure!(passed == expected && messages.contains("warning: --api-key"), "{messages}");
            ensure!(!messages.contains(secret), "the CLI shows the key");
        }
        ensure!(!api.node.log_text()?.contains(secret), "the log has the key");

        let plain = Node::bootstrap("plain", scenario.directory())?;
        api.refuses(&format!("node list --url https://{}", plain.api_address()), "does not serve TLS")
    });
}

#[test]
fn certificates_and_keys_change_without_a_restart() {
    Scenario::share("api-rotation", |scenario| {
        let mut api = SecuredNode::start(scenario.directory(), true)?;
        let list = |ca: &str, client: &str, key: &str| {
            format!(
                "node list --ca-file @{ca}.pem --client-cert @{client}.pem --client-key @{client}.key \
                 --api-key file:@{key}.key"
            )
        };
        let second = Authority::new("second")?;
        api.write("second.pem", &second.pem())?;
        api.issue(&api.authority, "old")?;
        api.issue(&second, "new")?;
        api.accepts(&list("ca", "old", "root"))?;
        api.refuses("node list --ca-file @ca.pem --api-key file:@root.key", "requires a client certificate")?;
        api.refuses(&list("ca", "new", "root"), "rejected the client certificate")?;
        api.refuses("node list --client-cert @old.pem --client-key @new.key", "does not belong")?;

        let renewed = second.issue_until(3000, "server", &["127.0.0.1"])?;
        let expiry = || api.node.metric("lockstep_api_certificate_expiry_seconds");
        let first_expiry = expiry()?;
        api.write("server.pem", &renewed.chain)?;
        let logged = || api.node.log_text().ok().filter(|log| log.contains("the key does not belong"));
        poll_until(RELOAD_LIMIT, POLL, logged).context("the mismatch is not logged")?;
        api.accepts(&list("ca", "old", "root"))?;
        api.write("server.key", &renewed.key)?;
        api.accepts(&list("second", "old", "root"))?;
        let is_renewed = |seconds: &f64| *seconds > 0.0 && *seconds < first_expiry / 2.0;
        poll_until(RELOAD_LIMIT, POLL, || expiry().ok().filter(is_renewed)).context("the expiry is stale")?;

        api.write("clients.pem", &second.pem())?;
        api.accepts(&list("second", "new", "root"))?;
        api.refuses(&list("second", "old", "root"), "rejected the client certificate")?;

        api.create_key("reader", "viewer")?;
        api.node.cli(&["api-key", "delete", "root", "--file", &api.path("keys")])?;
        api.accepts(&list("second", "new", "reader"))?;
        api.refuses(&list("second", "new", "root"), "check the key in --api-key")?;
        api.refuses(&list("second", "new", "reader").replacen("list", "token", 1), "each key's role")?;
        api.node.sigterm()
    });
}

#[test]
fn stalled_and_flooding_connections_do_not_lock_out_others() {
    Scenario::share("api-stalls", |scenario| {
        let api = SecuredNode::start(scenario.directory(), false)?;
        let maximum = getrlimit(Resource::Nofile).maximum;
        setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum })?;
        let address = api.node.api_address();
        let stall = |index: usize| -> Result<TcpStream> {
            let mut stream = TcpStream::connect(address)?;
            // Every second connection sends the start of a TLS record, and the others send nothing.
            stream.write_all(&[22, 3, 1][..index % 2 * 3])?;
            Ok(stream)
        };
        let held = (0..STALLED_CONNECTIONS).map(stall).collect::<Result<Vec<_>>>()?;
        let stalled_at = Instant::now();
        api.probe()?;
        ensure!(api.node.metric("process_open_fds")? < 1_200.0, "the node keeps too many connections");
        let evicted =
            api.node.metric_with("lockstep_http_connections_dropped_total", "reason=\"evicted\"")?;
        ensure!(evicted >= 1_000.0, "only {evicted} connections were evicted");

        let is_done = AtomicBool::new(false);
        std::thread::scope(|scope| {
            scope.spawn(|| {
                while !is_done.load(Ordering::Relaxed) {
                    // A refused connection is no failure of the node. The probes below judge the node.
                    let _burst: Vec<_> = (0..50).map(stall).collect();
                    std::thread::sleep(Duration::from_millis(50));
                }
            });
            let served = (0..10).try_for_each(|_| api.probe());
            let served =
                served.and_then(|()| api.accepts("node token --ca-file @ca.pem --api-key file:@root.key"));
            is_done.store(true, Ordering::Relaxed);
            served
        })?;

        for mut stream in held {
            stream.set_read_timeout(Some(STALL_LIMIT.saturating_sub(stalled_at.elapsed()).max(POLL)))?;
            let is_closed = match stream.read(&mut [0]) {
                Ok(length) => length == 0,
                Err(error) => error.kind() == ErrorKind::ConnectionReset,
            };
            ensure!(is_closed, "a stalled connection is open after {STALL_LIMIT:?}");
        }
        Ok(())
    });
}

#[test]
fn a_mistake_in_the_log_filter_does_not_silence_the_log() {
    Scenario::share("api-log-filter", |scenario| {
        let mut node = Node::prepare(find_binary()?, "node", scenario.directory())?;
        node.start(&["--bootstrap", "--log", "chatty"])?;
        let log = node.log_text()?;
        ensure!(log.contains("'chatty' is neither a log level") && log.contains("opened the data"), "{log}");
        Ok(())
    });
}
