//! Tests that a node reads its files in every encoding and with every kind of line end.

use std::path::Path;

use peers::Token;

use super::settings;
use crate::api::auth::key_file::{self, KeySet};
use crate::config::{OwnCertificates, join_token};
use crate::peering::membership;

fn in_every_form(text: &str, check: impl Fn(&str)) {
    let file = tempfile::NamedTempFile::new().unwrap();
    for end in ["\n", "\r\n", "\r"] {
        let marked = format!("\u{feff}{}", text.replace('\n', end));
        let utf16 = |unit: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(unit).collect();
        let plain = text.replace('\n', end).into_bytes();
        for bytes in [plain, marked.clone().into_bytes(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
            std::fs::write(file.path(), bytes).unwrap();
            check(file.path().to_str().unwrap());
        }
    }
}

#[test]
fn the_config_file_is_read() {
    in_every_form("# A node\ndata_dir = '/saved'\n", |path| {
        assert_eq!(settings(&["--config", path], &[], None).unwrap().data_dir, Path::new("/saved"));
    });
}

#[test]
fn the_api_keys_are_read() {
    in_every_form(&format!("# The keys\nops admin sha256:{}\n", "a".repeat(64)), |path| {
        assert_eq!(KeySet::parse(&key_file::read(Path::new(path)).unwrap()).unwrap().keys.len(), 1);
    });
}

#[test]
fn a_join_token_is_read() {
    let token = Token::from_random_bytes([1; _], [2; _]);
    in_every_form(&format!("{}\n", token.reveal()), |path| {
        assert_eq!(join_token(&format!("file:{path}")).unwrap(), token);
    });
}

/// A node of 0.5.0 offers and accepts the bytes of its file too, so it shares a file in any form with this version.
#[test]
fn the_shared_join_secret_is_the_bytes_of_its_file() {
    let check = |path: &str| {
        let settings = settings(&["--data-dir", "/data", "--join-token-file", path], &[], None).unwrap();
        let shared = settings.peering(([127, 0, 0, 1], 1).into()).unwrap().shared.unwrap();
        assert_eq!(&*shared.secret, std::fs::read(path).unwrap().trim_ascii());
    };
    in_every_form("a long secret that has\ntwo lines\n", check);
    let binary = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(binary.path(), b"\xff\xfe\0\xd8\r\n".repeat(6)).unwrap();
    check(binary.path().to_str().unwrap());
}

#[test]
fn a_token_or_a_key_that_cannot_be_decoded_is_refused_with_its_line() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let path = file.path().to_str().unwrap();
    let refusal = |error: anyhow::Error| format!("{error:#}");
    std::fs::write(path, b"# Z\xfcrich\n-----BEGIN \xfc").unwrap();
    let own = OwnCertificates { certificate: path.into(), key: path.into(), authority: path.into() };
    for (refusal, line) in [
        (refusal(join_token(&format!("file:{path}")).unwrap_err().into()), 1),
        (KeySet::parse(&key_file::read(file.path()).unwrap()).unwrap_err(), 2),
        (refusal(membership::material(&own).err().unwrap()), 2),
        (refusal(settings::pem::PemFile::read("--tls-cert", file.path()).err().unwrap()), 2),
    ] {
        assert!(refusal.contains(&format!("line {line}: a character is not valid UTF-8")), "{refusal}");
    }
}

#[test]
fn peer_certificates_are_read() {
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    in_every_form(&(made.cert.pem() + &made.signing_key.serialize_pem()), |path| {
        let own = OwnCertificates { certificate: path.into(), key: path.into(), authority: path.into() };
        assert_eq!(membership::material(&own).unwrap().chain, [made.cert.der().clone()]);
    });
}
