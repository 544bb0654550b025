use std::fs;
use std::os::unix::fs::symlink;

use proptest::prelude::*;
use tempfile::TempDir;

use super::*;

const OWN: &str = "the node's own data directory";

/// A node's data directory and token beside a folder with an operator's secret.
struct Machine(TempDir);

impl Machine {
    fn new() -> Self {
        let machine = Self(tempfile::tempdir().unwrap());
        for folder in ["data/pki", "secrets", "secrets-other"] {
            fs::create_dir_all(machine.at(folder)).unwrap();
        }
        for file in ["data/pki/key", "token"] {
            fs::write(machine.at(file), "own").unwrap();
        }
        for file in ["secrets/password", "secrets-other/password"] {
            fs::write(machine.at(file), "theirs").unwrap();
        }
        symlink("../data", machine.at("secrets/to-data")).unwrap();
        symlink(machine.at("token"), machine.at("secrets/to-token")).unwrap();
        symlink("password", machine.at("secrets/current")).unwrap();
        symlink("../secrets-other/password", machine.at("secrets/outside")).unwrap();
        symlink("circle", machine.at("secrets/circle")).unwrap();
        fs::hard_link(machine.at("data/pki/key"), machine.at("secrets/same-key")).unwrap();
        fs::hard_link(machine.at("token"), machine.at("secrets/same-token")).unwrap();
        fs::hard_link(machine.at("secrets/password"), machine.at("secrets/same-password")).unwrap();
        machine
    }

    fn at(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn access(&self, secrets_allow: Option<Vec<String>>) -> SecretAccess {
        let (own_paths, own_variables) =
            (vec![self.at("data"), self.at("token")], vec!["LOCKSTEP_JOIN_TOKEN".into()]);
        SecretAccess::restricted(Restrictions {
            own_paths,
            own_variables,
            secrets_allow,
            token_endpoints_allow: None,
        })
        .unwrap()
    }
}

#[test]
fn own_files_are_refused_alike_under_every_name() {
    let machine = Machine::new();
    let access = machine.access(None);
    let refusal = access.read_file(&machine.at("token")).unwrap_err();
    assert!(refusal.contains(OWN), "{refusal}");
    for name in [
        "data",
        "data/pki/key",
        "data/missing",
        "secrets/../data/pki/key",
        "missing/../token",
        "secrets/to-data/pki/key",
        "secrets/to-data/missing",
        "secrets/to-token",
        "secrets/same-key",
        "secrets/same-token",
        "data/pki/../../secrets/password",
    ] {
        assert_eq!(access.read_file(&machine.at(name)), Err(refusal.clone()), "{name}");
        assert_eq!(access.check_file(&machine.at(name)), Err(refusal.clone()), "{name}");
    }
}

#[test]
fn other_files_are_read_through_links() {
    let machine = Machine::new();
    let access = machine.access(None);
    for name in ["secrets/password", "secrets/current", "secrets/outside", "secrets/same-password"] {
        assert_eq!(access.read_file(&machine.at(name)), Ok(b"theirs".to_vec()), "{name}");
    }
    assert_eq!(access.check_file(&machine.at("secrets/missing")), Ok(()));
    assert!(access.read_file(&machine.at("secrets/circle")).unwrap_err().contains("too many symbolic links"));
    assert_eq!(access.read_file(&machine.at("secrets")), Err("it is not a regular file".to_owned()));
    fs::File::create(machine.at("secrets/long")).unwrap().set_len(FILE_BYTES_MAX + 1).unwrap();
    assert!(access.read_file(&machine.at("secrets/long")).unwrap_err().contains("longer than"));
}

#[test]
fn paths_of_the_kernel_are_refused() {
    let machine = Machine::new();
    symlink("/proc/missing", machine.at("secrets/to-proc")).unwrap();
    let through_root = format!("/proc/self/root{}", machine.at("token").display());
    let paths = ["/proc/missing", "/sys/missing", "/dev/missing", through_root.as_str()].map(PathBuf::from);
    for path in paths.into_iter().chain([machine.at("secrets/to-proc")]) {
        assert!(
            machine.access(None).read_file(&path).unwrap_err().contains("/proc, /sys or /dev"),
            "{path:?}"
        );
    }
}

#[test]
fn an_allow_list_narrows_files_and_variables() {
    let machine = Machine::new();
    let allowed = vec![machine.at("secrets").display().to_string(), "env:PA".into(), "env:LOCKSTEP_".into()];
    let access = machine.access(Some(allowed));
    assert!(access.read_file(&machine.at("secrets/current")).is_ok());
    for name in ["secrets-other/password", "secrets-other/missing", "secrets/outside", "secrets/../missing"] {
        assert!(access.read_file(&machine.at(name)).unwrap_err().contains("--secrets-allow"), "{name}");
    }
    assert!(access.read_file(&machine.at("secrets/same-key")).unwrap_err().contains(OWN));
    assert!(access.variable("PATH").unwrap().is_some());
    assert_eq!(access.variable("LOCKSTEP_NO_SUCH_VARIABLE"), Ok(None));
    assert!(access.variable("HOME").unwrap_err().contains("--secrets-allow"));
    assert!(access.variable("LOCKSTEP_JOIN_TOKEN").unwrap_err().contains("own settings"));

    let nothing = machine.access(Some(vec![NONE.into()]));
    assert!(nothing.read_file(&machine.at("secrets/password")).is_err() && nothing.variable("PATH").is_err());
}

fn endpoints(allowed: &[&str]) -> Result<SecretAccess, String> {
    let allowed = allowed.iter().map(|url| (*url).to_owned()).collect();
    SecretAccess::restricted(Restrictions { token_endpoints_allow: Some(allowed), ..Restrictions::default() })
}

#[test]
fn endpoints_are_compared_by_their_parts() {
    let access = endpoints(&["https://login.example/realms/a/", "http://127.0.0.1:8080"]).unwrap();
    for url in [
        "https://login.example/realms/a",
        "https://LOGIN.example:443/realms/a/token?x=1",
        "http://127.0.0.1:8080/token",
    ] {
        assert_eq!(access.check_endpoint(url), Ok(()), "{url}");
    }
    for url in [
        "https://login.example.other.example/realms/a/token",
        "https://login.example@other.example/realms/a/token",
        "https://login.example:8443/realms/a/token",
        "https://login.example:99999/realms/a/token",
        "http://login.example/realms/a/token",
        "https://login.example/realms/ab/token",
        "https://login.example/realms/a/../b/token",
        "https://login.example/realms/a/%2e%2E/b/token",
        "https://login.example/realms/a/..;/b/token",
        "https://login.example/realms/a/x%2f..%2f..%2fb",
        "http://127.0.0.1:80801/token",
        "token",
    ] {
        assert!(access.check_endpoint(url).is_err(), "{url}");
    }
    assert!(endpoints(&[NONE]).unwrap().check_endpoint("https://login.example/").is_err());
    assert!(endpoints(&["login.example"]).unwrap_err().starts_with("--token-endpoints-allow"));
}

proptest! {
    #[test]
    fn no_path_reads_an_own_file(
        names in prop::collection::vec(
            prop::sample::select(vec![
                "..", ".", "data", "pki", "key", "token", "secrets", "to-data", "to-token", "same-key", "password",
            ]),
            1..7,
        ),
    ) {
        let machine = Machine::new();
        // The path stays inside the test's directory.
        let mut depth = 0_usize;
        let names = names.into_iter().filter(|name| match *name {
            "." => true,
            ".." => std::mem::take(&mut depth) > 0,
            _ => {
                depth += 1;
                true
            }
        });
        let path = machine.at(&names.collect::<Vec<_>>().join("/"));
        if let Ok(content) = machine.access(None).read_file(&path) {
            prop_assert_eq!(content, b"theirs".to_vec());
        }
    }

    #[test]
    fn nothing_after_an_allowed_host_selects_another_host(rest in "[a-z0-9.:@\\\\%-]{1,12}") {
        let url = ["https://login.example", rest.as_str(), "/token"].concat();
        if endpoints(&["https://login.example"]).unwrap().check_endpoint(&url).is_ok() {
            prop_assert_eq!(rest.strip_prefix(':').and_then(|port| port.parse::<u16>().ok()), Some(443));
        }
    }
}
