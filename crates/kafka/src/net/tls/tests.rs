//! Tests the store formats on the files in `keystore/fixtures`, which `generate.sh` made with keytool and
//! OpenSSL.

use std::collections::BTreeMap;

use proptest::prelude::*;
use rustls::SignatureScheme;
use rustls::client::ResolvesClientCert;

use super::*;
use crate::config::material::{Decoded, Identity, decrypt_private_key};
use crate::config::secret::Secret;
use crate::keystore::{self, EncodedKey, Passwords, StoreError};

const STORE: &str = "store-secret";
const KEY: &str = "key-secret";
const UNICODE: &str = "geh\u{e9}im-\u{20ac}";
const WRONG: &str = "wrong-secret";

fn path(name: &str) -> String {
    format!("{}/src/keystore/fixtures/{name}", env!("CARGO_MANIFEST_DIR"))
}

fn bytes(name: &str) -> Vec<u8> {
    std::fs::read(path(name)).unwrap()
}

fn certificate(name: &str) -> CertificateDer<'static> {
    keystore::certificates(&bytes(name), None).unwrap().remove(0)
}

fn settings(pairs: &[(&str, &str)]) -> Result<TlsSettings, String> {
    let base = [("bootstrap.servers", "a:1"), ("security.protocol", "SSL")];
    let configs: BTreeMap<String, String> =
        base.iter().chain(pairs).map(|(key, value)| (key.to_string(), value.to_string())).collect();
    let config = crate::ClientConfig::from_configs(&configs).map_err(|e| e.to_string())?;
    Ok(config.security.tls.unwrap())
}

fn decode(pairs: &[(&str, &str)]) -> Result<Decoded, String> {
    let material = Material::read(&settings(pairs)?, &SecretAccess::default());
    material.and_then(|material| material.decode()).map_err(|e| e.to_string())
}

fn trust(location: &str, password: &str) -> Result<Vec<CertificateDer<'static>>, String> {
    let decoded = decode(&[("ssl.truststore.location", location), ("ssl.truststore.password", password)])?;
    Ok(decoded.trust.unwrap())
}

/// Returns the chain of each key in a store.
fn chains(name: &str, store: &str, key: &str) -> Result<Vec<Vec<CertificateDer<'static>>>, String> {
    let location = path(name);
    let decoded = decode(&[
        ("ssl.keystore.location", location.as_str()),
        ("ssl.keystore.password", store),
        ("ssl.key.password", key),
    ])?;
    Ok(decoded.identities.iter().map(|identity| identity.certified.cert.clone()).collect())
}

#[test]
fn trust_stores_of_every_format_are_read() {
    for (name, password, expected) in [
        ("ca.pem", STORE, &["ca.pem"][..]),
        ("ca.der", "", &["ca.pem"][..]),
        ("trusted.pem", "", &["ca.pem", "client.pem"][..]),
        ("trust.p12", STORE, &["ca.pem", "other-ca.pem"][..]),
        ("trust-openssl.p12", STORE, &["ca.pem", "other-ca.pem"][..]),
        ("trust-legacy.p12", STORE, &["ca.pem"][..]),
        ("trust-no-password.p12", "", &["ca.pem"][..]),
        ("trust.jks", STORE, &["ca.pem", "other-ca.pem"][..]),
        ("trust.jks", "", &["ca.pem", "other-ca.pem"][..]),
        ("client.p12", STORE, &["ca.pem", "other-ca.pem", "client.pem"][..]),
        ("client.jks", STORE, &["ca.pem", "other-ca.pem", "client.pem"][..]),
        ("client-key-password.p12", STORE, &["ca.pem", "client.pem"][..]),
    ] {
        let found = trust(&path(name), password).expect(name);
        assert_eq!(found.len(), expected.len(), "{name}");
        assert!(expected.iter().all(|file| found.contains(&certificate(file))), "{name}");
    }
}

#[test]
fn key_stores_of_every_format_are_read() {
    let chain = vec![certificate("client.pem"), certificate("ca.pem")];
    for (name, store, key) in [
        ("client.p12", STORE, ""),
        ("client.p12", STORE, STORE),
        ("client-openssl.p12", STORE, ""),
        ("client-legacy.p12", STORE, ""),
        ("client-no-password.p12", "", ""),
        ("client-unencrypted.p12", "", ""),
        ("client-unicode.p12", UNICODE, ""),
        ("client-key-password.p12", STORE, KEY),
        ("client.jks", STORE, ""),
        ("client-unicode.jks", UNICODE, ""),
        ("client-key-password.jks", STORE, KEY),
    ] {
        assert_eq!(chains(name, store, key), Ok(vec![chain.clone()]), "{name}");
    }
}

#[test]
fn a_store_with_pbmac1_names_a_conversion_whose_result_is_read() {
    let error = chains("client-pbmac1.p12", STORE, "").unwrap_err();
    assert!(error.contains("PBMAC1") && error.contains("`openssl pkcs12 -in"), "{error}");
    assert_eq!(chains("client-converted.pem", STORE, KEY).unwrap(), chains("client.p12", STORE, "").unwrap());
}

#[test]
fn keys_that_keytool_generated_are_usable() {
    for name in ["generated-ec.p12", "generated-rsa.p12", "generated-ed25519.p12"] {
        assert_eq!(chains(name, STORE, "").map(|found| found.len()), Ok(1), "{name}");
    }
}

#[test]
fn the_content_decides_the_format() {
    let directory = tempfile::tempdir().unwrap();
    for (name, disguise, declared) in [("trust.p12", "t.jks", "JKS"), ("trust.jks", "t.pem", "PEM")] {
        let location = directory.path().join(disguise).display().to_string();
        std::fs::write(&location, bytes(name)).unwrap();
        let decoded = decode(&[
            ("ssl.truststore.location", location.as_str()),
            ("ssl.truststore.type", declared),
            ("ssl.truststore.password", STORE),
        ]);
        assert_eq!(decoded.unwrap().trust.unwrap().len(), 2, "{name}");
    }
}

#[test]
fn encrypted_keys_are_decrypted() {
    let plain = decrypt_private_key(&bytes("key.pem"), None).unwrap();
    for name in
        ["key-pbes2.pem", "key-pbes2.der", "key-pbes2-3des.pem", "key-scrypt.pem", "key-sha1-3des.pem"]
    {
        let with =
            |password: Option<&str>| decrypt_private_key(&bytes(name), password.map(Secret::from).as_ref());
        assert_eq!(with(Some(KEY)).expect(name).secret_der(), plain.secret_der(), "{name}");
        assert!(with(Some(WRONG)).unwrap_err().ends_with("the password is wrong"), "{name}");
        assert!(with(None).unwrap_err().ends_with("no password is configured"), "{name}");
    }
    for name in ["key-md5-des.pem", "key-traditional.pem"] {
        let error = decrypt_private_key(&bytes(name), Some(&Secret::from(KEY))).unwrap_err();
        assert!(error.contains("not supported; convert the key with `openssl pkcs8 -topk8"), "{error}");
    }
}

#[test]
fn an_inline_encrypted_key_is_decrypted_only_on_a_blocking_thread() {
    let text = |name: &str| String::from_utf8(bytes(name)).unwrap();
    let (ca, key, chain) = (text("ca.pem"), text("key-sha1-3des.pem"), text("client-version-1.pem"));
    let with = |password: &str| {
        settings(&[
            ("ssl.truststore.certificates", ca.as_str()),
            ("ssl.keystore.key", key.as_str()),
            ("ssl.keystore.certificate.chain", chain.as_str()),
            ("ssl.key.password", password),
        ])
    };
    assert!(with("").unwrap_err().starts_with("ssl.key.password: required"));
    let access = SecretAccess::default();
    let tls = Tls::new(with(KEY).unwrap());
    assert!(tls.reads_files() && tls.prepare(&access).is_ok());
    assert_eq!(Tls::new(with(WRONG).unwrap()).prepare(&access).unwrap_err().key, "ssl.key.password");
}

#[test]
fn errors_name_the_key_and_the_cause() {
    for (suffix, format) in [("p12", "PKCS12"), ("jks", "JKS")] {
        let file = |name: &str| format!("{name}.{suffix}");
        for (error, start) in [
            (
                trust(&path(&file("trust")), WRONG).unwrap_err(),
                format!(
                    "ssl.truststore.password: does not open the {format} store in ssl.truststore.location"
                ),
            ),
            (
                trust(&path(&file("empty")), STORE).unwrap_err(),
                format!("ssl.truststore.location: the {format} store contains no certificate"),
            ),
            (
                chains(&file("client"), WRONG, "").unwrap_err(),
                format!("ssl.keystore.password: does not open the {format} store in ssl.keystore.location"),
            ),
            (
                chains(&file("client"), "", "").unwrap_err(),
                format!("ssl.keystore.password: required: the password of the {format} store"),
            ),
            (
                chains(&file("client-key-password"), STORE, WRONG).unwrap_err(),
                "ssl.key.password: does not decrypt the private key in ssl.keystore.location".to_owned(),
            ),
            (
                chains(&file("client-key-password"), STORE, "").unwrap_err(),
                "ssl.key.password: required".to_owned(),
            ),
            (
                chains(&file("trust"), STORE, "").unwrap_err(),
                format!("ssl.keystore.location: the {format} store contains no private key"),
            ),
        ] {
            assert!(error.starts_with(&start) && !error.contains("-secret"), "{error}");
        }
    }
    let error = trust(&path("trust.jceks"), STORE).unwrap_err();
    assert!(error.starts_with("ssl.truststore.location: JCEKS stores are not supported; convert"), "{error}");
}

#[test]
fn a_store_is_reported_as_truncated_at_every_length() {
    let passwords = Passwords { store: Some(STORE), key: None };
    for name in ["client.p12", "client.jks"] {
        let whole = bytes(name);
        for length in 4..whole.len() {
            let error = keystore::key_entries(&whole[..length], passwords).err();
            let is_truncated =
                matches!(&error, Some(StoreError::Content(text)) if text.contains("truncated"));
            assert!(is_truncated, "{name} at {length}: {error:?}");
        }
    }
}

#[test]
fn lengths_and_costs_in_a_file_are_bounded() {
    // The entry is a key without bytes whose chain claims four billion certificates.
    let parts: [&[u8]; 4] = [b"\xfe\xed\xfe\xed\0\0\0\x02\0\0\0\x01", b"\0\0\0\x01", &[0; 14], &[0xff; 4]];
    assert!(matches!(keystore::certificates(&parts.concat(), None), Err(StoreError::Content(_))));

    let Ok(EncodedKey::Encrypted(key)) = EncodedKey::parse(&bytes("key-scrypt.pem")) else {
        panic!("the key is encrypted")
    };
    // OpenSSL's cost is 16,384, and its block size is 8.
    let at = key.windows(7).position(|window| window == b"\x02\x02\x40\x00\x02\x01\x08").unwrap();
    let mut costly = key.clone();
    costly[at + 6] = 0x7f;
    let error = decrypt_private_key(&costly, Some(&Secret::from(KEY))).unwrap_err();
    assert!(error.contains("needs too much time or memory"), "{error}");
}

#[test]
fn the_broker_chooses_among_several_keys() {
    for name in ["two-keys.p12", "two-keys.jks"] {
        let location = path(name);
        let decoded =
            decode(&[("ssl.keystore.location", location.as_str()), ("ssl.keystore.password", STORE)]);
        let chooser = CertificateChooser::new(&decoded.unwrap().identities);
        for leaf in [certificate("client.pem"), certificate("other.pem")] {
            let (_, parsed) = x509_parser::parse_x509_certificate(&leaf).unwrap();
            let authority = parsed.issuer().as_raw();
            let chosen = chooser.resolve(&[authority], &[SignatureScheme::ECDSA_NISTP256_SHA256]).unwrap();
            assert_eq!(chosen.cert[0], leaf, "{name}");
        }
    }
}

#[test]
fn a_directory_of_authorities_is_read() {
    let directory = tempfile::tempdir().unwrap();
    let location = directory.path().display().to_string();
    let add =
        |name: &str, fixture: &str| std::fs::write(directory.path().join(name), bytes(fixture)).unwrap();
    add("notes.txt", "client.pem");
    assert!(trust(&location, "").unwrap_err().contains("the directory has no certificate file"));
    add("a.pem", "ca.pem");
    add("b.crt", "other-ca.pem");
    assert_eq!(trust(&location, ""), Ok(vec![certificate("ca.pem"), certificate("other-ca.pem")]));
    add("0123abcd.0", "other-ca.pem");
    assert_eq!(trust(&location, ""), Ok(vec![certificate("other-ca.pem")]), "only hashed names count");
}

#[test]
fn a_store_is_decoded_again_only_when_it_or_its_password_changes() {
    let directory = tempfile::tempdir().unwrap();
    let at = |name: &str| directory.path().join(name).display().to_string();
    let (location, reference) = (at("store"), format!("file:{}", at("password")));
    let keys =
        [("ssl.truststore.location", location.as_str()), ("ssl.truststore.password", reference.as_str())];
    let (tls, access) = (Tls::new(settings(&keys).unwrap()), SecretAccess::default());
    std::fs::write(&location, bytes("trust.p12")).unwrap();
    std::fs::write(at("password"), WRONG).unwrap();
    assert_eq!(tls.prepare(&access).unwrap_err().key, "ssl.truststore.password");
    std::fs::write(at("password"), STORE).unwrap();
    let first = tls.prepare(&access).unwrap();
    assert!(Arc::ptr_eq(&first, &tls.prepare(&access).unwrap()));
    std::fs::write(&location, bytes("trust.jks")).unwrap();
    assert!(!Arc::ptr_eq(&first, &tls.prepare(&access).unwrap()));
}

const MUTATED: [&str; 10] = [
    "ca.der",
    "client.jks",
    "client-key-password.jks",
    "client-legacy.p12",
    "client-key-password.p12",
    "client-unencrypted.p12",
    "trust-no-password.p12",
    "key-pbes2.der",
    "key-scrypt.pem",
    "key-sha1-3des.pem",
];

proptest! {
    /// Without a store password, a JKS store and a PKCS12 store that has no MAC are parsed despite the damage.
    #[test]
    fn mutated_and_truncated_stores_never_panic(
        name in prop::sample::select(MUTATED.to_vec()),
        changes in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..4),
        cut in prop::option::weighted(0.2, any::<prop::sample::Index>()),
        has_store_password in any::<bool>(),
    ) {
        let mut content = bytes(name);
        if let Ok(EncodedKey::Encrypted(der)) = EncodedKey::parse(&content) {
            content = der;
        }
        for (index, byte) in changes {
            let at = index.index(content.len());
            content[at] = byte;
        }
        if let Some(index) = cut {
            content.truncate(index.index(content.len()));
        }
        let passwords = Passwords { store: has_store_password.then_some(STORE), key: Some(KEY) };
        let _ = keystore::certificates(&content, passwords.store);
        let _ = decrypt_private_key(&content, Some(&Secret::from(KEY)));
        for entry in keystore::key_entries(&content, passwords).unwrap_or_default() {
            let _ = Identity::new(entry, "key", "chain");
        }
    }
}

#[test]
fn pem_is_read_in_every_saved_form_from_a_file_and_a_directory() {
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("both.pem");
    // The directory's first file has another encoding than the one that is tested.
    std::fs::write(directory.path().join("about.pem"), "# Trusted authorities\n").unwrap();
    for bytes in crate::text::tests::saved_forms(&(made.cert.pem() + &made.signing_key.serialize_pem())) {
        std::fs::write(&file, &bytes).unwrap();
        let (file, folder) = (file.to_str().unwrap(), directory.path().to_str().unwrap());
        for trusted in [file, folder] {
            let decoded = decode(&[("ssl.truststore.location", trusted), ("ssl.keystore.location", file)]);
            assert_eq!(decoded.err(), None, "{:?}", &bytes[..4]);
        }
    }
}
