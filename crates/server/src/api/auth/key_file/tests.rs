use proptest::collection::{btree_map, vec};
use proptest::prelude::*;

use super::*;

/// The SHA-256 hash of "abc", from FIPS 180-2.
const ABC: &str = "sha256:ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";

#[test]
fn a_key_is_found_by_its_secret_and_name() {
    let set = KeySet::parse(&format!("# Keys\r\n\r\n  ci\tOperator {ABC} west,north\r\n")).unwrap();
    let key = set.find(Some("ci"), "abc").unwrap();
    assert_eq!(key.line(), format!("ci operator {ABC} west,north"));
    assert_eq!(set.find(None, "abc"), Some(key));
    for (name, secret) in [(Some("other"), "abc"), (Some("ci"), "abd"), (None, ABC), (None, &ABC[7..])] {
        assert_eq!(set.find(name, secret), None, "{name:?} {secret}");
    }
}

#[test]
fn an_error_names_the_line_and_does_not_quote_it() {
    let other = format!("sha256:{}", "0".repeat(64));
    for (line, reason) in [
        ("b:hunter2".to_owned(), "must be NAME ROLE"),
        (format!("b admin {other} west hunter2"), "must be NAME ROLE"),
        (format!("b hunter2 {other}"), "the role must be"),
        ("b admin hunter2".to_owned(), "the hash must be"),
        (format!("b admin {other}0"), "the hash must be"),
        (format!("b:hunter2 admin {other}"), "key name: must be"),
        (format!("b admin {other} west,"), "cluster: must be"),
        (format!("b admin {other} -"), "cluster: '-' is reserved"),
        (format!("b admin {other} west sources="), "source: must be"),
        (format!("b admin {other} sources=east"), "a key that is limited to sources must"),
        ("sources=east".to_owned(), "must be NAME ROLE"),
        (format!("a admin {other}"), "an earlier key has the same name"),
        (format!("b admin {ABC}"), "an earlier key has the same secret"),
    ] {
        let error = KeySet::parse(&format!("a viewer {ABC}\n\n{line}\n")).unwrap_err();
        assert!(error.starts_with(&format!("line 3: {reason}")) && !error.contains("hunter2"), "{error}");
    }
}

#[test]
fn only_a_small_regular_file_is_read() {
    let directory = tempfile::tempdir().unwrap();
    assert_eq!(read(directory.path()).unwrap_err().to_string(), "it is not a regular file");
    let path = directory.path().join("keys");
    std::fs::write(&path, "#".repeat(FILE_BYTES_MAX + 1)).unwrap();
    assert_eq!(read(&path).unwrap_err().to_string(), "it is larger than 1048576 bytes");
}

/// Generates keys with distinct names, each with its secret.
fn keys() -> impl Strategy<Value = Vec<(ApiKey, String)>> {
    let name = "[a-zA-Z0-9][a-zA-Z0-9._-]{0,4}";
    btree_map(name, (0..3usize, vec(name, 0..3)), 1..8).prop_map(|keys| {
        let numbered = (0u8..).zip(keys);
        numbered
            .map(|(number, (name, (role, clusters)))| {
                ApiKey::generate(&name, Role::ALL[role], &clusters, [number; 32]).unwrap()
            })
            .collect::<Vec<_>>()
    })
}

fn file_text(keys: &[(ApiKey, String)], separator: &str) -> String {
    keys.iter().map(|(key, _)| key.line()).collect::<Vec<_>>().join(separator)
}

proptest! {
    #[test]
    fn written_keys_are_read_back(keys in keys(), separator in "\r?\n( *(#[ -~]{0,20})?\n){0,2}") {
        let text = file_text(&keys, &separator);
        let set = KeySet::parse(&text).unwrap();
        assert_eq!(set.keys.len(), keys.len());
        for (key, secret) in &keys {
            assert_eq!(set.find(Some(&*key.name), secret), Some(key));
            assert!(!text.contains(secret.as_str()));
        }
    }

    #[test]
    fn deleting_a_key_keeps_all_other_lines(keys in keys(), index in any::<prop::sample::Index>()) {
        let (deleted, secret) = index.get(&keys);
        let text = without_key(&file_text(&keys, "\n# A comment\n"), &deleted.name);
        let set = KeySet::parse(&text).unwrap();
        assert_eq!(set.find(None, secret), None);
        assert_eq!((set.keys.len(), text.matches("# A comment").count()), (keys.len() - 1, keys.len() - 1));
    }

    #[test]
    fn damaged_text_is_refused_or_yields_valid_keys(keys in keys(), at in 0..700usize, noise in "(?s).{0,6}") {
        let mut text = file_text(&keys, "\n");
        text.insert_str(at % text.len(), &noise);
        match KeySet::parse(&text) {
            Ok(set) => {
                let lines: Vec<String> = set.keys.iter().map(ApiKey::line).collect();
                assert_eq!(KeySet::parse(&lines.join("\n")), Ok(set));
            }
            Err(error) => assert!(error.starts_with("line "), "{error}"),
        }
    }
}
