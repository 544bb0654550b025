//! Tests of the CLI's keys and URLs.

use proptest::prelude::*;

use super::*;

/// The header for the key `ci:dummy`.
const HEADER: &str = "Basic Y2k6ZHVtbXk=";

fn load(argument: Option<&str>, variables: &[(&str, &str)], url: &str) -> Result<Credentials, Failure> {
    let api_key = argument.map(|key| KeyArgument(key.to_owned()));
    let args = CredentialArgs { api_key, ..CredentialArgs::default() };
    assert!(!format!("{args:?}").contains("dummy"));
    let variable = |name: &str| variables.iter().find(|(n, _)| *n == name).map(|(_, v)| (*v).to_owned());
    args.load(&[url.to_owned()], &variable)
}

#[test]
fn only_a_key_in_an_argument_gets_a_warning() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("key");
    std::fs::write(&file, "\u{feff}ci:dummy\r\n").unwrap();
    let reference = format!("file:{}", file.display());
    for (argument, in_variable, warnings) in [
        (Some(reference.as_str()), "other:key", 0),
        (Some("env:KEY"), "", 0),
        (None, "ci:dummy", 0),
        (Some(""), reference.as_str(), 0),
        (Some("ci:dummy"), "", 1),
    ] {
        let variables = [("KEY", "ci:dummy"), (KEY_VARIABLE, in_variable)];
        let found = load(argument, &variables, "http://127.0.0.1:7780").unwrap();
        assert_eq!(found.authorization.unwrap(), HEADER);
        assert_eq!(found.warnings.len(), warnings, "{argument:?}");
        assert!(!found.warnings.concat().contains("dummy"));
    }
    assert!(load(None, &[(KEY_VARIABLE, "")], "http://127.0.0.1:7780").unwrap().authorization.is_none());
}

#[test]
fn an_invalid_key_is_not_repeated() {
    for argument in ["ci:dummy\nsecond:dummy", "env:dummy", "env:EMPTY"] {
        let failure = load(Some(argument), &[("EMPTY", "")], "http://localhost").err().unwrap();
        assert!(failure.is_usage() && !format!("{failure:?}").contains("dummy"), "{failure:?}");
    }
}

#[test]
fn a_key_in_plain_http_to_another_machine_gets_a_warning() {
    let warnings = |key: &str, url: &str| load(None, &[(KEY_VARIABLE, key)], url).unwrap().warnings;
    let expected = ["http://node.example: the API key is sent over the network unencrypted; use https://"];
    assert_eq!(warnings("ci:dummy", "http://node.example"), expected);
    assert_eq!(warnings("", "http://ci:dummy@node.example"), expected);
    assert!(warnings("", "http://node.example").is_empty());
    for url in ["http://localhost:1", "http://[::1]:1", "https://node.example"] {
        assert!(warnings("ci:dummy", url).is_empty(), "{url}");
    }
}

#[test]
fn urls_get_a_scheme_and_keep_their_host() {
    let urls = address::normalized(&["a:1/", " ", "HTTPS://[::1]:2/api"].map(str::to_owned));
    assert_eq!(urls, ["http://a:1", "https://[::1]:2/api"]);
    assert!(urls.iter().all(|url| address::shown(url) == *url));
}

proptest! {
    #[test]
    fn a_shown_url_has_no_secret(scheme in "(http://|https://)?", middle in "[,/:#?%a-z0-9]{0,4}") {
        let list = format!("{scheme}ci:dummy{middle}dummy@node.example:7780");
        let parts: Vec<String> = list.split(',').map(str::to_owned).collect();
        for url in address::normalized(&parts) {
            prop_assert!(!address::shown(&url).contains("dummy"), "{}", url);
        }
    }
}
