//! Runs a real broker with listeners for TLS, mutual TLS, and SASL with and without TLS. Each test gets its
//! own users, CAs and certificates.
//!
//! The harness's clients do not use TLS or SASL. The broker keeps a plaintext listener for them.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair,
    KeyUsagePurpose,
};

use crate::kafka::cluster::{KafkaCluster, KafkaConfig};
use crate::support::ports::PortLease;

/// A user with a password.
pub type User = (&'static str, &'static str);

/// The PLAIN user, whose password has characters that are special in JAAS and in properties files.
pub const PLAIN_USER: User = ("alice", r#"p "q" \\ü,="#);
/// The SCRAM user. Its password is simple, because `kafka-storage format` rejects those special characters.
pub const SCRAM_USER: User = ("bob", "bobs-password");

pub const MECHANISMS: [&str; 3] = ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"];

/// The maximum session lifetime on the `BRIEF` listener.
pub const BRIEF_SESSION_MS: u64 = 3_000;

/// The name, security protocol and `ssl.client.auth` of each listener.
const LISTENERS: [(&str, &str, &str); 5] = [
    ("TLS", "SSL", "none"),
    ("MUTUAL", "SSL", "required"),
    ("LOGIN", "SASL_PLAINTEXT", "none"),
    ("BRIEF", "SASL_PLAINTEXT", "none"),
    ("BOTH", "SASL_SSL", "none"),
];

/// The expiry year of certificates that should never expire.
const DISTANT_EXPIRY_YEAR: i32 = 4096;

/// A CA of one test.
pub struct Authority(CertifiedIssuer<'static, KeyPair>);

/// A certificate with its key, in PEM.
pub struct IssuedCertificate {
    pub chain: String,
    pub key: String,
}

impl Authority {
    pub fn new(name: &str) -> Result<Authority> {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        Ok(Authority(CertifiedIssuer::self_signed(params, KeyPair::generate()?)?))
    }

    pub fn pem(&self) -> String {
        self.0.pem()
    }

    /// Issues a certificate for a broker with these host names and addresses, or for a client.
    pub fn issue(&self, name: &str, hosts: &[&str]) -> Result<IssuedCertificate> {
        self.issue_until(DISTANT_EXPIRY_YEAR, name, hosts)
    }

    /// Like [`issue`](Self::issue), for a certificate that expires on the first day of `year`.
    pub fn issue_until(&self, year: i32, name: &str, hosts: &[&str]) -> Result<IssuedCertificate> {
        let hosts: Vec<String> = hosts.iter().map(ToString::to_string).collect();
        let mut params = CertificateParams::new(hosts)?;
        params.not_after = rcgen::date_time_ymd(year, 1, 1);
        params.distinguished_name.push(DnType::CommonName, name);
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let certificate = params.signed_by(&key, &self.0)?;
        Ok(IssuedCertificate { chain: certificate.pem(), key: key.serialize_pem() })
    }
}

/// A single broker that advertises `localhost`, or another given host, on its secured listeners.
pub struct SecuredKafka {
    pub cluster: KafkaCluster,
    pub authority: Authority,
    /// A client certificate that the MUTUAL listener accepts.
    pub client: IssuedCertificate,
    host: String,
    ports: BTreeMap<&'static str, PortLease>,
    _own: [PortLease; 2],
}

impl SecuredKafka {
    /// Starts a broker of the default version, its data and certificates in `parent`/`name`.
    pub fn start(name: &str, parent: &Path) -> Result<SecuredKafka> {
        Self::start_as(KafkaConfig::single(name, parent))
    }

    /// Like [`start`](Self::start), with another version or with additional broker properties.
    pub fn start_as(config: KafkaConfig) -> Result<SecuredKafka> {
        Self::start_on("localhost", config)
    }

    /// Like [`start_as`](Self::start_as), with the secured listeners on `host`.
    pub fn start_on(host: &str, mut config: KafkaConfig) -> Result<SecuredKafka> {
        let authority = Authority::new(&format!("CA of {}", config.name))?;
        let broker = authority.issue("broker", &[host])?;
        fs::create_dir_all(&config.directory)
            .with_context(|| format!("create {}", config.directory.display()))?;
        let ca_path = config.directory.join("ca.pem").display().to_string();
        let broker_path = config.directory.join("broker.pem").display().to_string();
        fs::write(&ca_path, authority.pem()).context("write the CA")?;
        fs::write(&broker_path, format!("{}{}", broker.key, broker.chain))
            .context("write the certificate")?;

        // A broker uses two consecutive ports, and the listener properties need both.
        let own = PortLease::take_consecutive::<2>()?;
        let first_port = own[0].port();
        config.first_port = Some(first_port);
        let ports = LISTENERS.iter().map(|(name, ..)| Ok((*name, PortLease::take()?)));
        let ports = ports.collect::<Result<BTreeMap<_, _>>>()?;
        config.properties.extend(listener_properties(host, first_port, &ports));
        for (name, protocol, client_auth) in LISTENERS {
            let prefix = format!("listener.name.{}", name.to_lowercase());
            let more = [
                if protocol.ends_with("SSL") { tls(&broker_path, &ca_path, client_auth) } else { vec![] },
                if protocol.starts_with("SASL") { sasl() } else { vec![] },
            ];
            // A test's own property for a listener takes precedence.
            for (key, value) in more.concat() {
                config.properties.entry(format!("{prefix}.{key}")).or_insert(value);
            }
        }
        let scram = format!("name={},password={}", SCRAM_USER.0, SCRAM_USER.1);
        let users = ["256", "512"].map(|hash| format!("SCRAM-SHA-{hash}=[{scram}]"));
        let users = users.map(|user| ["--add-scram".to_owned(), user]).concat();
        let cluster = KafkaCluster::start_formatted(config, &users)?;
        let client = authority.issue("client", &[])?;
        Ok(SecuredKafka { cluster, authority, client, host: host.to_owned(), ports, _own: own })
    }

    /// Returns the port of the listener TLS, MUTUAL, LOGIN, BRIEF or BOTH.
    ///
    /// # Panics
    ///
    /// Panics if the listener is unknown.
    pub fn port(&self, listener: &str) -> u16 {
        self.ports[listener].port()
    }

    /// Returns the advertised `host:port` of a listener.
    pub fn address(&self, listener: &str) -> String {
        format!("{}:{}", self.host, self.port(listener))
    }

    /// Writes a properties file for SASL_SSL with SCRAM. The CA and the password are in separate files.
    pub fn login_properties(&self, password: &Path, directory: &Path) -> Result<PathBuf> {
        let name = self.cluster.name();
        let ca = directory.join(format!("{name}-ca.pem"));
        fs::write(&ca, self.authority.pem()).context("write the CA")?;
        let keys = format!(
            "bootstrap.servers={}\n\
             security.protocol=SASL_SSL\n\
             sasl.mechanism=SCRAM-SHA-512\n\
             sasl.username={}\n\
             sasl.password=file:{}\n\
             ssl.truststore.location={}\n",
            self.address("BOTH"),
            SCRAM_USER.0,
            password.display(),
            ca.display()
        );
        write(directory.join(format!("{name}.properties")), &keys)
    }

    /// Writes a properties file for SASL_PLAINTEXT with PLAIN. The password is in a separate file.
    pub fn plain_properties(&self, password: &Path, directory: &Path) -> Result<PathBuf> {
        let keys = format!(
            "bootstrap.servers={}\n\
             security.protocol=SASL_PLAINTEXT\n\
             sasl.mechanism=PLAIN\n\
             sasl.username={}\n\
             sasl.password=file:{}\n",
            self.address("LOGIN"),
            PLAIN_USER.0,
            password.display()
        );
        write(directory.join(format!("{}.properties", self.cluster.name())), &keys)
    }

    /// Writes a properties file for SSL with a client certificate. The certificate and its key share one
    /// file, and the CA is inline in the properties.
    pub fn certificate_properties(&self, directory: &Path) -> Result<PathBuf> {
        let name = self.cluster.name();
        let client = directory.join(format!("{name}-client.pem"));
        fs::write(&client, format!("{}{}", self.client.key, self.client.chain)).context("write the key")?;
        let keys = format!(
            "bootstrap.servers={}\n\
             security.protocol=SSL\n\
             ssl.keystore.location={}\n\
             ssl.truststore.certificates={}\n",
            self.address("MUTUAL"),
            client.display(),
            self.authority.pem().trim_end().replace('\n', "\\n\\\n")
        );
        write(directory.join(format!("{name}.properties")), &keys)
    }

    /// Returns the `security.protocol` of a listener.
    ///
    /// # Panics
    ///
    /// Panics if the listener is unknown.
    pub fn protocol(&self, listener: &str) -> &'static str {
        LISTENERS.iter().find(|(name, ..)| *name == listener).expect("a listener's name").1
    }
}

fn write(path: PathBuf, text: &str) -> Result<PathBuf> {
    fs::write(&path, text).with_context(|| format!("write {}", path.display()))?;
    Ok(path)
}

fn listener_properties(
    host: &str,
    first_port: u16,
    ports: &BTreeMap<&str, PortLease>,
) -> BTreeMap<String, String> {
    let secured = ports.iter().map(|(name, port)| format!(",{name}://{host}:{}", port.port()));
    let advertised = format!("PLAINTEXT://127.0.0.1:{first_port}{}", secured.collect::<String>());
    let protocols = LISTENERS.iter().map(|(name, protocol, _)| format!(",{name}:{protocol}"));
    let protocols = format!("CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT{}", protocols.collect::<String>());
    [
        ("listeners", format!("{advertised},CONTROLLER://127.0.0.1:{}", first_port + 1)),
        ("advertised.listeners", advertised),
        ("listener.security.protocol.map", protocols),
        ("inter.broker.listener.name", "PLAINTEXT".to_owned()),
        ("sasl.enabled.mechanisms", MECHANISMS.join(",")),
        ("listener.name.brief.connections.max.reauth.ms", BRIEF_SESSION_MS.to_string()),
    ]
    .into_iter()
    .map(|(key, value)| (key.to_owned(), value))
    .collect()
}

fn tls(broker_path: &str, ca_path: &str, client_auth: &str) -> Vec<(String, String)> {
    [
        ("ssl.keystore.type", "PEM"),
        ("ssl.keystore.location", broker_path),
        ("ssl.truststore.type", "PEM"),
        ("ssl.truststore.location", ca_path),
        ("ssl.client.auth", client_auth),
    ]
    .map(|(key, value)| (key.to_owned(), value.to_owned()))
    .to_vec()
}

fn sasl() -> Vec<(String, String)> {
    let plain = jaas("plain.PlainLoginModule", &format!("user_{}={}", PLAIN_USER.0, quoted(PLAIN_USER.1)));
    // A properties file has escapes of its own and is read as Latin-1.
    let plain = plain.replace('\\', "\\\\").replace('ü', "\\u00fc");
    let scram = jaas("scram.ScramLoginModule", "");
    vec![
        ("plain.sasl.jaas.config".to_owned(), plain),
        ("scram-sha-256.sasl.jaas.config".to_owned(), scram.clone()),
        ("scram-sha-512.sasl.jaas.config".to_owned(), scram),
    ]
}

/// Returns a value for `sasl.jaas.config`.
pub fn jaas(module: &str, options: &str) -> String {
    format!("org.apache.kafka.common.security.{module} required {options};")
}

/// Quotes and escapes a value for JAAS.
pub fn quoted(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
}
