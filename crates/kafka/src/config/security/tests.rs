use rcgen::{CertifiedKey, generate_simple_self_signed};

use super::*;
use crate::ClientConfig;

/// The tests use this text for every secret. It must not appear in any message.
const MARKER: &str = "MaRkEr";

fn read(pairs: &[(&str, &str)]) -> Result<ClientConfig, String> {
    let mut configs: BTreeMap<String, String> =
        pairs.iter().map(|(k, v)| (k.to_string(), v.to_string())).collect();
    configs.insert("bootstrap.servers".into(), "a:1".into());
    ClientConfig::from_configs(&configs).map_err(|e| e.to_string())
}

fn read_with(protocol: &str, pairs: &[(&str, &str)]) -> Result<ClientConfig, String> {
    let mut all = vec![("security.protocol", protocol)];
    all.extend(pairs);
    read(&all)
}

#[test]
fn without_keys_a_connection_is_plain() {
    assert_eq!(read(&[]).unwrap().security, Security::default());
    assert_eq!(read_with("plaintext", &[("sasl.mechanism", " ")]).unwrap().security, Security::default());
}

#[test]
fn every_protocol_and_mechanism_is_read() {
    let login = [("sasl.username", "u"), ("sasl.password", "p")];
    for mechanism in [Mechanism::Plain, Mechanism::ScramSha256, Mechanism::ScramSha512] {
        for (protocol, tls) in [("SASL_PLAINTEXT", false), ("SASL_SSL", true)] {
            let keys = [login[0], login[1], ("sasl.mechanism", mechanism.name())];
            let security = read_with(protocol, &keys).unwrap().security;
            assert_eq!((security.tls.is_some(), security.sasl.unwrap().mechanism), (tls, mechanism));
        }
    }
    let jaas = "a.PlainLoginModule required username=\"u\" password=\"p\";";
    assert!(read_with("SASL_PLAINTEXT", &[("sasl.mechanism", "PLAIN"), ("sasl.jaas.config", jaas)]).is_ok());
}

#[test]
fn host_name_verification_is_on_unless_disabled() {
    let check = |value: &str| {
        read_with("SSL", &[("ssl.endpoint.identification.algorithm", value)])
            .map(|config| config.security.tls.unwrap().verify_host_name)
    };
    assert!(read_with("SSL", &[]).unwrap().security.tls.unwrap().verify_host_name);
    assert_eq!((check("https"), check("HTTPS")), (Ok(true), Ok(true)));
    assert_eq!((check(""), check(" "), check("none")), (Ok(false), Ok(false), Ok(false)));
    let message =
        "ssl.endpoint.identification.algorithm: must be https, or none (or empty) to accept any host name";
    assert_eq!(check("ldaps").unwrap_err(), message);
}

#[test]
fn references_are_compared_without_being_resolved() {
    let keys = [
        ("sasl.mechanism", "PLAIN"),
        ("sasl.username", "env:LOCKSTEP_NO_SUCH_VARIABLE"),
        ("sasl.password", "file:/no/such/file"),
        ("ssl.truststore.location", "/no/such/ca.pem"),
        ("ssl.keystore.location", "file:/no/such/client.pem"),
    ];
    let config = read_with("SASL_SSL", &keys).unwrap();
    assert_eq!(config, read_with("SASL_SSL", &keys).unwrap());
    let mut changed = keys;
    changed[2].1 = "file:/another";
    assert_ne!(config, read_with("SASL_SSL", &changed).unwrap());
    let shown = format!("{config:?}");
    assert!(shown.contains("LOCKSTEP_NO_SUCH_VARIABLE") && shown.contains("/no/such/file"), "{shown}");
}

#[test]
fn a_password_keeps_its_blanks_and_is_compared() {
    let with = |password: &str| {
        read_with(
            "SASL_SSL",
            &[("sasl.mechanism", "PLAIN"), ("sasl.username", "u"), ("sasl.password", password)],
        )
    };
    assert_eq!(with("p").unwrap(), with("p").unwrap());
    assert_ne!(with("p").unwrap(), with("p ").unwrap());
}

#[test]
fn contradictions_name_the_key_and_the_fix() {
    let unused = |protocol: &str, what: &str, instead: &str| {
        format!(
            "has no effect because security.protocol {protocol} does not use {what}; set security.protocol \
             to {instead}, or remove this key"
        )
    };
    let (user, password) = (("sasl.username", MARKER), ("sasl.password", MARKER));
    let plain = ("sasl.mechanism", "PLAIN");
    for (protocol, pairs, key, message) in [
        (
            "TLS",
            vec![],
            "security.protocol",
            "must be one of PLAINTEXT, SSL, SASL_PLAINTEXT, SASL_SSL".into(),
        ),
        ("env:P", vec![], "security.protocol", NO_REFERENCE.into()),
        (
            "PLAINTEXT",
            vec![password],
            "sasl.password",
            unused("PLAINTEXT", "SASL", "SASL_SSL or SASL_PLAINTEXT"),
        ),
        ("SSL", vec![plain], "sasl.mechanism", unused("SSL", "SASL", "SASL_SSL")),
        (
            "PLAINTEXT",
            vec![("ssl.keystore.key", MARKER)],
            "ssl.keystore.key",
            unused("PLAINTEXT", "TLS", "SSL or SASL_SSL"),
        ),
        (
            "SASL_PLAINTEXT",
            vec![("ssl.truststore.location", "/ca")],
            "ssl.truststore.location",
            unused("SASL_PLAINTEXT", "TLS", "SASL_SSL"),
        ),
        (
            "SASL_SSL",
            vec![user, password],
            "sasl.mechanism",
            "required: SCRAM-SHA-512, SCRAM-SHA-256, PLAIN, GSSAPI, OAUTHBEARER or AWS_MSK_IAM, whichever the listener supports".into(),
        ),
        (
            "SASL_SSL",
            vec![plain],
            "sasl.username",
            "required: set it together with sasl.password, or set sasl.jaas.config".into(),
        ),
        ("SASL_SSL", vec![plain, user], "sasl.password", "required: the password of sasl.username".into()),
        ("SASL_SSL", vec![plain, password], "sasl.username", "required: the user of sasl.password".into()),
        (
            "SASL_SSL",
            vec![plain, user, ("sasl.jaas.config", MARKER)],
            "sasl.jaas.config",
            "set either this key or sasl.username and sasl.password, not both".into(),
        ),
        (
            "SASL_SSL",
            vec![plain, ("sasl.jaas.config", "MaRkEr required;")],
            "sasl.jaas.config",
            "sasl.mechanism PLAIN needs PlainLoginModule".into(),
        ),
        (
            "SASL_SSL",
            vec![plain, user, ("sasl.password", "MaRkEr\0")],
            "sasl.username",
            "user name and password must not contain a NUL character".into(),
        ),
        (
            "SASL_SSL",
            vec![plain, user, ("sasl.password", "env:")],
            "sasl.password",
            "env: must be followed by the name of an environment variable".into(),
        ),
        (
            "SASL_SSL",
            vec![plain, user, ("sasl.password", "file:secrets/p")],
            "sasl.password",
            "must be the absolute path of a file".into(),
        ),
        (
            "SSL",
            vec![("ssl.truststore.location", "ca.pem")],
            "ssl.truststore.location",
            "must be the absolute path of a file".into(),
        ),
        (
            "SSL",
            vec![("ssl.truststore.certificates", MARKER)],
            "ssl.truststore.certificates",
            "contains no PEM certificate (-----BEGIN CERTIFICATE-----)".into(),
        ),
        (
            "SSL",
            vec![("ssl.truststore.certificates", "env:CA"), ("ssl.truststore.location", "/ca")],
            "ssl.truststore.location",
            "set either this key or ssl.truststore.certificates, not both".into(),
        ),
        (
            "SSL",
            vec![("ssl.keystore.key", MARKER)],
            "ssl.keystore.certificate.chain",
            "required with ssl.keystore.key: the certificate in PEM".into(),
        ),
        (
            "SSL",
            vec![("ssl.keystore.certificate.chain", MARKER)],
            "ssl.keystore.key",
            "required with ssl.keystore.certificate.chain: its private key in PEM".into(),
        ),
        (
            "SSL",
            vec![("ssl.keystore.key", "env:K"), ("ssl.keystore.location", "/k")],
            "ssl.keystore.location",
            "set either this key or ssl.keystore.key, not both".into(),
        ),
        (
            "SSL",
            vec![("ssl.keystore.certificate.chain", "env:K"), ("ssl.keystore.location", "/k")],
            "ssl.keystore.certificate.chain",
            "the file in ssl.keystore.location already contains the chain; remove one of the two keys".into(),
        ),
        ("SSL", vec![("ssl.keystore.type", MARKER)], "ssl.keystore.type", "must be PEM, PKCS12 or JKS".into()),
        (
            "SSL",
            vec![("ssl.enabled.protocols", "TLSv1,TLSv1.1")],
            "ssl.enabled.protocols",
            "must contain TLSv1.2 or TLSv1.3; older versions are not supported".into(),
        ),
    ] {
        let error = read_with(protocol, &pairs).expect_err(&message);
        assert_eq!(error, format!("{key}: {message}"));
        assert!(!error.contains(MARKER), "{error}");
    }
}

#[test]
fn unsupported_mechanisms_are_rejected_by_name() {
    for (mechanism, reason) in [
        ("GSS-SPNEGO", "unknown mechanism"),
        ("EXTERNAL", "unknown mechanism"),
        ("env:MECHANISM", "must be a literal value"),
    ] {
        let error = read_with("SASL_SSL", &[("sasl.mechanism", mechanism)]).unwrap_err();
        assert!(error.starts_with(&format!("sasl.mechanism: {reason}")), "{error}");
    }
}

#[test]
fn only_unreadable_store_types_are_refused() {
    for name in ["PEM", "pkcs12", "JKS"] {
        let keys = [("ssl.truststore.location", "/t.jks"), ("ssl.truststore.type", name)];
        assert!(read_with("SSL", &keys).is_ok(), "{name}");
    }
    assert_eq!(
        read_with("SSL", &[("ssl.keystore.type", "jceks")]).unwrap_err(),
        "ssl.keystore.type: JCEKS stores are not supported; convert the store with `keytool -importkeystore \
         -srckeystore STORE -srcstoretype JCEKS -destkeystore store.p12 -deststoretype PKCS12`"
    );
}

#[test]
fn tls_keys_that_name_no_certificate_are_accepted_without_tls() {
    let keys = [("ssl.truststore.type", "JKS"), ("ssl.key.password", MARKER), ("ssl.protocol", "TLSv1.3")];
    assert_eq!(read(&keys).unwrap().security, Security::default());
}

#[test]
fn tls_versions_have_the_meaning_of_the_java_client() {
    for (protocol, enabled, expected) in [
        ("", "", TlsVersions::Both),
        ("TLSv1.3", "", TlsVersions::Both),
        ("TLS", "TLSv1.3, tlsv1.2", TlsVersions::Both),
        ("TLSv1.2", "", TlsVersions::Only12),
        ("", "TLSv1.2,TLSv1.1,TLSv1", TlsVersions::Only12),
        ("", "TLSv1.3", TlsVersions::Only13),
        ("TLSv1.2", "TLSv1.3", TlsVersions::Only13),
    ] {
        let config = read_with("SSL", &[("ssl.protocol", protocol), ("ssl.enabled.protocols", enabled)]);
        assert_eq!(config.unwrap().security.tls.unwrap().versions, expected, "{protocol} {enabled}");
    }
}

#[test]
fn the_location_probe_selects_the_system_authorities() {
    let config = read_with("SSL", &[("ssl.truststore.location", "probe")]).unwrap();
    assert_eq!(config.security.tls.unwrap().trust, None);
}

#[test]
fn a_key_must_belong_to_its_certificate() {
    let CertifiedKey { cert, signing_key } = generate_simple_self_signed(vec!["a".to_owned()]).unwrap();
    let other = generate_simple_self_signed(vec!["a".to_owned()]).unwrap().signing_key;
    let with = |key: &str| {
        let chain = cert.pem();
        read_with("SSL", &[("ssl.keystore.key", key), ("ssl.keystore.certificate.chain", &chain)])
    };
    let good = signing_key.serialize_pem();
    assert!(with(&good).is_ok());
    assert!(with(&good.replace('\n', " ")).is_ok(), "line breaks may be replaced by spaces");
    assert!(with(&good.replace('\n', "\\n")).is_ok(), "line breaks may be escaped");
    for (key, message) in [
        (
            other.serialize_pem(),
            "does not match the first certificate in ssl.keystore.certificate.chain; the chain must start \
             with the client certificate, followed by its CAs",
        ),
        (format!("{good}{good}"), "contains several private keys; keep only one"),
        (good[..good.len() - 40].to_owned(), "contains PEM that is truncated or is not valid base64"),
        (cert.pem(), "contains no PEM private key (-----BEGIN PRIVATE KEY-----)"),
    ] {
        assert_eq!(with(&key).unwrap_err(), format!("ssl.keystore.key: {message}"));
    }
}

#[test]
fn no_secret_is_ever_shown() {
    let CertifiedKey { cert, signing_key } = generate_simple_self_signed(vec!["a".to_owned()]).unwrap();
    let (chain, key) = (cert.pem(), signing_key.serialize_pem());
    let jaas = format!("a.PlainLoginModule required username=\"{MARKER}\" password=\"{MARKER}\";");
    let tls = [("ssl.keystore.key", &*key), ("ssl.keystore.certificate.chain", &*chain)];
    let pair = [("sasl.mechanism", "SCRAM-SHA-256"), ("sasl.username", MARKER), ("sasl.password", MARKER)];
    for login in [&pair[..], &[("sasl.mechanism", "PLAIN"), ("sasl.jaas.config", &*jaas)]] {
        let config = read_with("SASL_SSL", &[&tls[..], login].concat()).unwrap();
        let shown = format!("{config:?} {config:#?}");
        assert!(!shown.contains(MARKER) && shown.contains("[hidden]"), "{shown}");
        let body = key.lines().nth(1).unwrap();
        assert!(!shown.contains(body) && !shown.contains(&format!("{:?}", MARKER.as_bytes())), "{shown}");
    }
}
