//! Runs MIT's KDC on loopback, and brokers that accept its tickets. No program reads the machine's `krb5.conf` or
//! ticket cache, or looks a realm up in DNS.

use std::fs;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tests::kafka::cluster::{JVM_LOW_OVERHEAD, KafkaCluster, KafkaConfig};
use tests::kafka::secured::Authority;
use tests::lockstep::node::Node;
use tests::poll_until;
use tests::support::ports::PortLease;
use tests::support::process::{Process, Signal, log_tail};

pub const REALM: &str = "LOCKSTEP.TEST";
pub const MODULE: &str = "com.sun.security.auth.module.Krb5LoginModule required";
const PACKAGES: &str = "install krb5-kdc, krb5-admin-server, krb5-user and libfaketime";
const SESSION_MS: &str = "5000";

pub struct Realm {
    directory: PathBuf,
    kdc: Option<Process>,
    port: PortLease,
}

/// A single broker with two GSSAPI listeners, and a plaintext listener for the harness.
pub struct KerberosKafka {
    pub cluster: KafkaCluster,
    /// The address of the SASL_PLAINTEXT listener.
    pub plain: String,
    /// The address of the SASL_SSL listener.
    pub tls: String,
    _ports: [PortLease; 4],
}

impl Realm {
    pub fn start(directory: &Path) -> Result<Self> {
        let mut realm = Self { directory: directory.to_owned(), kdc: None, port: PortLease::take()? };
        let (address, folder) = (realm.port.address(), directory.display());
        // Without `kdc_timesync = 0`, the library would adopt the KDC's clock.
        for (name, adopts_clock) in [("krb5.conf", 1), ("own-clock.conf", 0)] {
            let config = format!(
                "[libdefaults]\ndefault_realm = {REALM}\nudp_preference_limit = 1\nqualify_shortname = \"\"\n\
                 dns_lookup_kdc = false\ndns_lookup_realm = false\ndns_uri_lookup = false\nrdns = false\n\
                 dns_canonicalize_hostname = false\nkdc_timesync = {adopts_clock}\n\
                 [realms]\n{REALM} = {{\nkdc = {address}\n}}\n"
            );
            fs::write(realm.path(name), config)?;
        }
        let profile = format!(
            "[kdcdefaults]\nkdc_listen = {address}\nkdc_tcp_listen = {address}\n[logging]\ndefault = STDERR\n\
             [realms]\n{REALM} = {{\ndatabase_name = {folder}/principals\nkey_stash_file = {folder}/stash\n\
             default_principal_flags = +preauth\n}}\n"
        );
        fs::write(realm.path("kdc.conf"), profile)?;
        let authority = Authority::new("CA")?;
        let broker = authority.issue("broker", &["localhost"])?;
        fs::write(realm.path("ca.pem"), authority.pem())?;
        fs::write(realm.path("broker.pem"), broker.key + broker.chain.as_str())?;
        realm.run("/usr/sbin/kdb5_util", &["create", "-s", "-P", "dummy-master-password"])?;
        realm.add("kafka/localhost", "1d")?;
        realm.restart_kdc(None)?;
        Ok(realm)
    }

    pub fn path(&self, name: &str) -> String {
        self.directory.join(name).display().to_string()
    }

    pub fn keytab(&self, principal: &str) -> String {
        self.path(&format!("{}.keytab", principal.replace('/', "-")))
    }

    /// Adds a principal whose tickets last for `lifetime`, and writes its keytab.
    pub fn add(&self, principal: &str, lifetime: &str) -> Result<()> {
        self.admin(&["addprinc", "-randkey", "-maxlife", lifetime, principal])?;
        self.rotate(principal)
    }

    /// Gives a principal a new key, and replaces its keytab.
    pub fn rotate(&self, principal: &str) -> Result<()> {
        self.admin(&["ktadd", "-k", &self.path("new.keytab"), principal])?;
        Ok(fs::rename(self.path("new.keytab"), self.keytab(principal))?)
    }

    pub fn admin(&self, arguments: &[&str]) -> Result<()> {
        self.run("/usr/sbin/kadmin.local", arguments)
    }

    pub fn kinit(&self, principal: &str, cache: &str) -> Result<()> {
        self.run("kinit", &["-k", "-t", &self.keytab(principal), "-c", &self.path(cache), principal])
    }

    /// Returns the number of ticket-granting tickets that the KDC has issued to a principal.
    pub fn issued(&self, principal: &str) -> Result<usize> {
        let (log, request) =
            (fs::read_to_string(self.path("kdc.log"))?, format!(" {principal}@{REALM} for krbtgt/"));
        Ok(log.lines().filter(|line| line.contains("ISSUE") && line.contains(&request)).count())
    }

    pub fn signal(&mut self, signal: Signal) -> Result<()> {
        self.kdc.as_mut().context("the KDC does not run")?.signal(signal)
    }

    /// Starts the KDC, optionally with a clock that is off by an amount such as `+1h`.
    pub fn restart_kdc(&mut self, skew: Option<&str>) -> Result<()> {
        self.kdc.take().map(|mut kdc| kdc.kill()).transpose()?;
        let mut command = self.command("/usr/sbin/krb5kdc");
        command.arg("-n");
        if let Some(skew) = skew {
            let library = format!("/usr/lib/{}-linux-gnu/faketime/libfaketime.so.1", std::env::consts::ARCH);
            ensure!(Path::new(&library).exists(), "{PACKAGES}");
            command.env("LD_PRELOAD", library).env("FAKETIME", skew).env("FAKETIME_DISABLE_SHM", "1");
        }
        let log = self.directory.join("kdc.log");
        self.kdc = Some(Process::spawn("the KDC", command, &log)?);
        let accepts = || TcpStream::connect(self.port.address()).ok().map(drop);
        poll_until(Duration::from_secs(30), Duration::from_millis(50), accepts)
            .with_context(|| log_tail(&log))
    }

    /// Restarts a node with one of the realm's config files, and with the default ticket cache `default-cache`.
    pub fn restart_node(&self, node: &mut Node, config: &str) -> Result<()> {
        node.sigterm()?;
        node.set_variable("KRB5_CONFIG", &self.path(config));
        node.set_variable("KRB5CCNAME", &self.path("default-cache"));
        node.restart()
    }

    /// Starts a broker at which only `user` and the harness have permissions.
    pub fn kafka(&self, name: &str, user: &str) -> Result<KerberosKafka> {
        let ports = PortLease::take_consecutive::<4>()?;
        let [plain, tls] = [2, 3].map(|index| format!("localhost:{}", ports[index].port()));
        let advertised =
            format!("PLAINTEXT://{},SASL_PLAINTEXT://{plain},SASL_SSL://{tls}", ports[0].address());
        let protocols =
            "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT,SASL_SSL:SASL_SSL";
        let keytab = self.keytab("kafka/localhost");
        let jaas = format!(
            "{MODULE} useKeyTab=true storeKey=true keyTab='{keytab}' principal='kafka/localhost@{REALM}';"
        );
        let mut config = KafkaConfig::single(name, &self.directory)
            .property("listeners", &format!("{advertised},CONTROLLER://{}", ports[1].address()))
            .property("advertised.listeners", &advertised)
            .property("listener.security.protocol.map", protocols)
            .property("sasl.kerberos.service.name", "kafka")
            .property("listener.name.sasl_plaintext.gssapi.sasl.jaas.config", &jaas)
            .property("listener.name.sasl_ssl.gssapi.sasl.jaas.config", &jaas)
            .property("connections.max.reauth.ms", SESSION_MS)
            .property("ssl.keystore.type", "PEM")
            .property("ssl.keystore.location", &self.path("broker.pem"))
            .property("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
            .property("super.users", &format!("User:ANONYMOUS;User:{user}"));
        config.first_port = Some(ports[0].port());
        let mut jvm: Vec<String> = JVM_LOW_OVERHEAD.map(str::to_owned).into();
        jvm.extend(["-Xmx512m".to_owned(), format!("-Djava.security.krb5.conf={}", self.path("krb5.conf"))]);
        Ok(KerberosKafka { cluster: KafkaCluster::start_tuned(config, &[], jvm)?, plain, tls, _ports: ports })
    }

    fn command(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        command.env("KRB5_CONFIG", self.path("krb5.conf")).env("KRB5_KDC_PROFILE", self.path("kdc.conf"));
        command.env("KRB5CCNAME", self.path("admin-cache")).env("USER", "admin");
        command
    }

    fn run(&self, program: &str, arguments: &[&str]) -> Result<()> {
        let output = self.command(program).args(arguments).output().context(PACKAGES)?;
        ensure!(
            output.status.success(),
            "{program} {arguments:?}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        Ok(())
    }
}
