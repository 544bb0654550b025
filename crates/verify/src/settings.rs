//! Converts a cluster's Kafka client configuration to librdkafka properties. Secret references are resolved
//! on this machine. Stores of every format reach librdkafka as PEM in memory.

use std::sync::Arc;

use kafka::client::{Dial, NodeDial};
use kafka::config::{TlsSettings, TlsVersions};
use kafka::{ClientConfig, Error, LoginContext, TlsPem};
use tokio::runtime::Runtime;

use super::token::TokenSource;

/// The largest `socket.timeout.ms` that librdkafka accepts.
const SOCKET_TIMEOUT_MS_MAX: u128 = 300_000;

/// librdkafka has no setting for the lowest TLS version, but `ssl.cipher.suites` affects only TLS 1.2 and older.
/// OpenSSL never offers this suite without a pre-shared key, so only TLS 1.3 remains.
const NO_TLS_12_SUITE: &str = "PSK-AES256-GCM-SHA384";

type Properties = Vec<(&'static str, String)>;

/// Everything that librdkafka needs to connect to one cluster.
pub struct ReaderSettings {
    /// The properties contain secrets and must never be printed.
    pub properties: Properties,
    pub tokens: Option<TokenSource>,
}

/// Returns the librdkafka settings for `config`. Token requests run on `runtime`.
///
/// # Errors
/// Returns [`Error::Config`] for an unresolvable reference or an unusable value. With several keys in a key
/// store, it may also return the error of a handshake.
pub fn librdkafka(config: &ClientConfig, runtime: &Arc<Runtime>) -> Result<ReaderSettings, Error> {
    let context = LoginContext::default();
    let dial: Arc<dyn Dial> = Arc::new(NodeDial(context.clone()));
    let security = &config.security;
    let protocol = match (&security.tls, &security.sasl) {
        (None, None) => "plaintext",
        (Some(_), None) => "ssl",
        (None, Some(_)) => "sasl_plaintext",
        (Some(_), Some(_)) => "sasl_ssl",
    };
    let timeout_ms = config.request_timeout.as_millis().min(SOCKET_TIMEOUT_MS_MAX);
    let mut properties = vec![
        ("bootstrap.servers", config.bootstrap.join(",")),
        ("client.id", format!("{}-verify", config.client_id)),
        ("socket.timeout.ms", timeout_ms.to_string()),
        ("security.protocol", protocol.to_owned()),
    ];
    if let Some(tls) = &security.tls {
        let pem = runtime.block_on(kafka::tls_as_pem(tls, &config.bootstrap, &*dial))?;
        add_tls(&mut properties, tls, pem);
    }
    let mut tokens = None;
    if let Some(sasl) = &security.sasl {
        if let Some((username, password)) = sasl.user_and_password(&context.secrets)? {
            properties.push(("sasl.mechanism", sasl.mechanism.name().to_owned()));
            properties.push(("sasl.username", username.reveal_text()));
            properties.push(("sasl.password", password.reveal_text()));
        } else {
            properties.push(("sasl.mechanism", "OAUTHBEARER".to_owned()));
            tokens = Some(TokenSource { config: config.clone(), dial, runtime: runtime.clone() });
        }
    }
    Ok(ReaderSettings { properties, tokens })
}

fn add_tls(properties: &mut Properties, tls: &TlsSettings, pem: TlsPem) {
    let algorithm = if tls.verify_host_name { "https" } else { "none" };
    properties.push(("ssl.endpoint.identification.algorithm", algorithm.to_owned()));
    properties.push(match pem.trust {
        Some(trust) => ("ssl.ca.pem", trust),
        // Let librdkafka search for the system's CA certificates.
        None => ("ssl.ca.location", "probe".to_owned()),
    });
    if let Some((chain, key)) = pem.identity {
        properties.push(("ssl.certificate.pem", chain));
        properties.push(("ssl.key.pem", key.reveal_text()));
    }
    if tls.versions == TlsVersions::Only13 {
        properties.push(("ssl.cipher.suites", NO_TLS_12_SUITE.to_owned()));
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn properties(pairs: &[(&str, &str)]) -> Result<BTreeMap<&'static str, String>, String> {
        let configs = pairs.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect();
        let config = ClientConfig::from_configs(&configs).expect("client keys");
        let runtime = Arc::new(tokio::runtime::Builder::new_current_thread().build().expect("a runtime"));
        let settings = librdkafka(&config, &runtime).map_err(|error| error.to_string())?;
        assert_eq!(settings.tokens.is_some(), pairs.contains(&("sasl.mechanism", "OAUTHBEARER")));
        Ok(settings.properties.into_iter().collect())
    }

    #[test]
    fn plaintext_cluster_needs_only_bootstrap_servers() {
        let found = properties(&[("bootstrap.servers", "a:1, b:2")]).expect("properties");
        let shown: Vec<String> = found.iter().map(|(key, value)| format!("{key}={value}")).collect();
        assert_eq!(
            shown,
            [
                "bootstrap.servers=a:1,b:2",
                "client.id=lockstep-verify",
                "security.protocol=plaintext",
                "socket.timeout.ms=30000"
            ]
        );
    }

    #[test]
    fn password_reference_is_read_from_its_file() {
        let directory = tempfile::tempdir().expect("a directory");
        let password = directory.path().join("password");
        std::fs::write(&password, "p=1;2\n").expect("written");
        let reference = format!("file:{}", password.display());
        let pairs = [
            ("bootstrap.servers", "a:1"),
            ("security.protocol", "SASL_PLAINTEXT"),
            ("sasl.mechanism", "SCRAM-SHA-256"),
            ("sasl.username", "bob"),
            ("sasl.password", &reference),
        ];
        let found = properties(&pairs).expect("properties");
        let login = ["security.protocol", "sasl.mechanism", "sasl.username", "sasl.password"];
        assert_eq!(login.map(|key| &*found[key]), ["sasl_plaintext", "SCRAM-SHA-256", "bob", "p=1;2"]);

        std::fs::remove_file(&password).expect("removed");
        let error = properties(&pairs).expect_err("no password");
        assert!(error.starts_with(&format!("sasl.password: cannot read {}", password.display())), "{error}");
    }

    #[test]
    fn a_jaas_line_is_read_as_the_node_reads_it() {
        let line = r#"org.apache.kafka.common.security.plain.PlainLoginModule required username="al" password="p\"w";"#;
        let pairs = [
            ("bootstrap.servers", "a:1"),
            ("security.protocol", "SASL_PLAINTEXT"),
            ("sasl.mechanism", "PLAIN"),
            ("sasl.jaas.config", line),
        ];
        let found = properties(&pairs).expect("properties");
        assert_eq!((&*found["sasl.username"], &*found["sasl.password"]), ("al", "p\"w"));
    }

    #[test]
    fn one_file_may_hold_key_and_chain() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = |name: &str| directory.path().join(name).display().to_string();
        let issue = || rcgen::generate_simple_self_signed(vec!["a".to_owned()]).expect("a certificate");
        let client = issue();
        let (ca, certificate, key) =
            (issue().cert.pem(), client.cert.pem(), client.signing_key.serialize_pem());
        let (ca, certificate, key) = (ca.as_str(), certificate.as_str(), key.as_str());
        let one_line = format!("{key}{certificate}").replace('\n', " ");
        std::fs::write(path("client.pem"), one_line).expect("written");
        std::fs::write(path("ca.pem"), ca).expect("written");
        let pairs = [
            ("bootstrap.servers", "a:1".to_owned()),
            ("security.protocol", "SSL".to_owned()),
            ("ssl.truststore.location", path("ca.pem")),
            ("ssl.keystore.location", path("client.pem")),
            ("ssl.endpoint.identification.algorithm", String::new()),
        ];
        let pairs = pairs.each_ref().map(|(key, value)| (*key, value.as_str()));
        let found = properties(&pairs).expect("properties");
        assert_eq!(found["security.protocol"], "ssl");
        assert_eq!(found["ssl.endpoint.identification.algorithm"], "none");
        assert_eq!(
            (&*found["ssl.ca.pem"], &*found["ssl.certificate.pem"], &*found["ssl.key.pem"]),
            (ca, certificate, key)
        );
        std::fs::write(path("client.pem"), certificate).expect("written");
        let error = properties(&pairs).expect_err("no key");
        assert_eq!(error, "ssl.keystore.location: contains no PEM private key (-----BEGIN PRIVATE KEY-----)");
    }

    #[test]
    fn a_token_login_has_no_password() {
        let pairs = [
            ("bootstrap.servers", "a:1"),
            ("security.protocol", "SASL_SSL"),
            ("sasl.mechanism", "OAUTHBEARER"),
            ("sasl.oauthbearer.token.endpoint.url", "file:/run/token"),
        ];
        let found = properties(&pairs).expect("properties");
        assert_eq!((&*found["sasl.mechanism"], found.get("sasl.password")), ("OAUTHBEARER", None));
    }

    #[test]
    fn system_ca_certificates_are_used_without_a_truststore() {
        let found = properties(&[("bootstrap.servers", "a:1"), ("security.protocol", "SSL")]);
        let found = found.expect("properties");
        assert_eq!((&*found["ssl.ca.location"], found.get("ssl.ca.pem")), ("probe", None));
        assert_eq!(found["ssl.endpoint.identification.algorithm"], "https");
    }
}
