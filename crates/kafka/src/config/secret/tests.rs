use proptest::prelude::*;

use super::*;
use crate::config::access::Decrypt;
use crate::text::tests::saved_forms;

fn value(text: &str) -> SecretValue {
    SecretValue::new("sasl.password", text).unwrap()
}

fn resolved(text: &str) -> Result<String, String> {
    let secret =
        SecretValue::new("sasl.password", text).and_then(|v| v.resolve_text(&SecretAccess::default()));
    secret.map(|secret| String::from_utf8_lossy(secret.reveal()).into_owned()).map_err(|error| error.message)
}

#[test]
fn a_rotated_file_is_seen_by_the_next_use() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("password");
    let (reference, access) = (value(&format!("file:{}", path.display())), SecretAccess::default());
    for text in ["first\n", "second", "third\r\n"] {
        std::fs::write(&path, text).unwrap();
        assert_eq!(reference.resolve_text(&access).unwrap().reveal(), text.trim_end().as_bytes());
        assert_eq!(reference.resolve_bytes(&access).unwrap().reveal(), text.as_bytes());
    }
    assert_eq!(reference, value(&format!("file:{}", path.display())), "equal as configured");
}

#[test]
fn a_file_is_read_in_every_saved_form() {
    let directory = tempfile::tempdir().unwrap();
    let folder = directory.path().display();
    for bytes in saved_forms(" p\u{e4}ss \n") {
        std::fs::write(directory.path().join("secret"), &bytes).unwrap();
        for reference in [format!("file:{folder}/secret"), format!("${{directory:{folder}:secret}}")] {
            assert_eq!(resolved(&reference).unwrap(), " p\u{e4}ss ", "{bytes:?}");
        }
    }
}

#[test]
fn a_file_that_cannot_be_decoded_is_no_text_but_keeps_its_bytes() {
    let directory = tempfile::tempdir().unwrap();
    let folder = directory.path().display();
    let whole = [format!("file:{folder}/secret"), format!("${{directory:{folder}:secret}}")];
    for (bytes, cause) in [
        (&b"a=b\nkey=p\xe4ss\n"[..], "line 2: a character is not"),
        (b"k\0e\0y\0", "line 1: the text has a zero"),
    ] {
        std::fs::write(directory.path().join("secret"), bytes).unwrap();
        for reference in whole.iter().chain([&format!("${{file:{folder}/secret:key}}")]) {
            let refusal = resolved(reference).unwrap_err();
            assert!(refusal.starts_with(&format!("cannot read {folder}/secret: {cause}")), "{refusal}");
        }
        for reference in &whole {
            assert_eq!(value(reference).resolve_bytes(&SecretAccess::default()).unwrap().reveal(), bytes);
        }
    }
}

#[test]
fn a_variable_is_read_and_a_literal_is_kept_as_it_is() {
    assert_eq!(resolved("env:PATH"), Ok(std::env::var("PATH").unwrap()));
    for text in [" s p ", "${vault:a:b}", "${env:unclosed", "$ConnectionString"] {
        assert!(value(text).is_literal() && !is_reference(text), "{text}");
        assert_eq!(resolved(text).as_deref(), Ok(text));
    }
}

#[test]
fn placeholders_are_replaced_once() {
    let directory = tempfile::tempdir().unwrap();
    let folder = directory.path().display();
    std::fs::write(directory.path().join("login"), "user=u\npassword = ${env:PATH}\n").unwrap();
    std::fs::write(directory.path().join("name"), "n\n").unwrap();
    let line =
        format!("a=\"${{file:{folder}/login:password}}\" b=${{directory:{folder}:name}} c=${{env:PATH}};");
    let expected = format!("a=\"${{env:PATH}}\" b=n c={};", std::env::var("PATH").unwrap());
    assert_eq!(resolved(&line), Ok(expected));
    assert!(!is_reference(&line) && !value(&line).is_literal(), "the text around them may be a secret");
    assert!(is_reference("${env:PATH}"));
    assert!(!format!("{:?}", value("hunter2${env:PATH}")).contains("hunter2"));
}

#[test]
fn an_unresolvable_reference_names_the_location() {
    let directory = tempfile::tempdir().unwrap();
    let at = |name: &str| directory.path().join(name).display().to_string();
    std::fs::write(at("empty"), "\n").unwrap();
    let cannot_read = |name: &str, cause: &str| format!("cannot read {}: {cause}", at(name));
    for (text, message) in [
        (format!("file:{}", at("gone")), cannot_read("gone", "No such file or directory (os error 2)")),
        (format!("file:{}", at("empty")), cannot_read("empty", "it is empty")),
        (format!("file:{}", at("")), cannot_read("", "it is not a regular file")),
        (format!("${{file:{}:user}}", at("empty")), cannot_read("empty", "it has no property 'user'")),
    ] {
        assert_eq!(resolved(&text), Err(message));
    }
    for (text, message) in [
        (
            "env:LOCKSTEP_NO_SUCH_VARIABLE",
            "cannot read environment variable LOCKSTEP_NO_SUCH_VARIABLE: it is not set in this node's environment",
        ),
        ("file:password", "must be the absolute path of a file"),
        ("env:", "env: must be followed by the name of an environment variable"),
        ("${env:}", "${env:NAME} needs the name of an environment variable"),
        (
            "${file:login:user}",
            "${file:PATH:KEY} needs the absolute path of a properties file and a key in it",
        ),
        (
            "${directory:/run:../x}",
            "${directory:PATH:FILE} needs the absolute path of a folder and a file name",
        ),
        ("lockstep-encrypted:1:zz", "the stored secret is damaged; set the value again"),
    ] {
        assert_eq!(resolved(text), Err(message.to_owned()));
    }
    assert_eq!(
        resolved(&"${env:PATH}".repeat(33)),
        Err("must not contain more than 32 references".to_owned())
    );
}

/// Treats the data as the plain text.
#[derive(Debug)]
struct NoCipher;

impl Decrypt for NoCipher {
    fn decrypt(&self, _: &str, stored: &StoredSecret) -> Result<Secret, String> {
        Ok(stored.data.to_vec().into())
    }
}

#[test]
fn a_stored_secret_needs_keys_and_may_contain_placeholders() {
    let stored = |key, id| {
        value(&StoredSecret { key: KeyId(key), id, data: b"p=${env:PATH}".to_vec().into() }.to_text())
    };
    assert!(stored(1, 7).resolve_text(&SecretAccess::default()).is_err());
    let secret = stored(1, 7).resolve_text(&SecretAccess::default().with_keys(Arc::new(NoCipher))).unwrap();
    assert_eq!(secret.reveal(), format!("p={}", std::env::var("PATH").unwrap()).as_bytes());
    assert_eq!(stored(1, 7), stored(2, 7), "another fleet key does not change the config");
    assert_ne!(stored(1, 7), stored(1, 8));
}

proptest! {
    #[test]
    fn a_stored_secret_survives_its_text_form(key: u64, id: u64, data: Vec<u8>) {
        let text = StoredSecret { key: KeyId(key), id, data: data.clone().into() }.to_text();
        prop_assert!(is_stored(&text) && !is_reference(&text));
        let parsed = StoredSecret::parse(&text).unwrap();
        prop_assert_eq!((parsed.key, parsed.id, parsed.data.to_vec()), (KeyId(key), id, data));
    }

    #[test]
    fn the_text_around_a_placeholder_is_kept(before in "\\PC{0,20}", after in "\\PC{0,20}") {
        let (before, after) = (before.replace('{', "("), after.replace('{', "("));
        let text = ["x", before.as_str(), "${env:PATH}", after.as_str()].concat();
        let expected = ["x", before.as_str(), std::env::var("PATH").unwrap().as_str(), after.as_str()].concat();
        prop_assert_eq!(resolved(&text), Ok(expected));
    }

    #[test]
    fn no_text_panics_or_is_quoted_by_an_error(
        text in "(\\$\\{|\\}|:|/|é|file:|env:|directory:|lockstep-encrypted:1:|hunter2){0,12}",
    ) {
        if let Err(error) = SecretValue::new("sasl.password", &text) {
            prop_assert!(!error.message.contains("hunter2"));
        }
    }
}
