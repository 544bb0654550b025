//! Tests of merging and validating a node's settings.

mod saved_files;

use clap::Parser;

use super::*;

#[derive(Parser)]
struct Line {
    #[command(flatten)]
    args: ServerArgs,
}

pub fn settings(flags: &[&str], variables: &[(&str, &str)], file: Option<&str>) -> Result<Settings, String> {
    let dir = tempfile::tempdir().expect("directory");
    let path = dir.path().join("node.toml");
    let mut args = Line::parse_from([&["lockstep"], flags].concat()).args;
    if let Some(text) = file {
        std::fs::write(&path, text).expect("file");
        args.config = Some(path.clone());
    }
    let variable = |name: &str| variables.iter().find(|(n, _)| *n == name).map(|(_, v)| (*v).to_owned());
    let settings = args.settings(variable);
    settings.map_err(|e| e.to_string().replace(&path.display().to_string(), "node.toml"))
}

#[test]
fn flags_override_variables_which_override_the_file() {
    let file = "data_dir = '/file'\nlisten = '127.0.0.1:1'\nnode_name = 'file'\nbootstrap = true\n";
    let variables =
        [("LOCKSTEP_LISTEN", "127.0.0.1:2"), ("LOCKSTEP_NODE_NAME", "variable"), ("LOCKSTEP_LOG", "")];
    let found = settings(&["--node-name", "flag"], &variables, Some(file)).expect("settings");
    assert_eq!(found.node_name.as_deref(), Some("flag"));
    assert_eq!(found.listen.port(), 2);
    assert_eq!(found.data_dir, PathBuf::from("/file"));
    assert!(found.bootstrap);
    assert_eq!(found.log, "info");
    let found = settings(&["--bootstrap=false"], &[], Some(file)).expect("settings");
    assert!(!found.bootstrap);
}

#[test]
fn partition_metrics_are_on_unless_a_source_turns_them_off() {
    let of = |flags: &[&str], variables: &[(&str, &str)], file| {
        settings(&[&["--data-dir", "d"], flags].concat(), variables, file)
            .map(|found| found.partition_metrics)
    };
    let off = Some("partition_metrics = false");
    assert_eq!(of(&[], &[], None), Ok(true));
    assert_eq!(of(&["--partition-metrics=false"], &[], None), Ok(false));
    assert_eq!(of(&[], &[("LOCKSTEP_PARTITION_METRICS", "false")], None), Ok(false));
    assert_eq!((of(&[], &[], off), of(&["--partition-metrics"], &[], off)), (Ok(false), Ok(true)));
    let wrong = of(&[], &[], Some("partition_metrics = 0"));
    assert_eq!(wrong, Err("node.toml:1: partition_metrics: must be true or false".to_owned()));
}

#[test]
fn the_default_address_is_loopback() {
    let found = settings(&["--data-dir", "d"], &[], None).expect("settings");
    assert_eq!(found.listen.to_string(), "127.0.0.1:7780");
    assert_eq!(found.node_name, None);
    assert!(!host_name().is_empty());
    let unnamed = settings(&["--data-dir", "d", "--node-name", ""], &[], None).expect_err("no name");
    assert!(unnamed.starts_with("node_name: must be 1 to"), "{unnamed}");
}

#[test]
fn listening_beyond_loopback_needs_insecure() {
    let flags = ["--data-dir", "d", "--listen", "0.0.0.0:7780"];
    let refused = settings(&flags, &[], None).expect_err("exposed");
    assert!(refused.starts_with("--listen 0.0.0.0:7780: anyone who can reach"), "{refused}");
    assert!(settings(&flags, &[("LOCKSTEP_INSECURE", "true")], None).is_ok());
    let metrics = ["--data-dir", "d", "--metrics-listen", "[::]:9000"];
    assert!(settings(&metrics, &[], None).expect_err("exposed").starts_with("--metrics-listen [::]:9000"));
}

#[test]
fn errors_name_the_source_of_the_invalid_value() {
    let wrong =
        |variables: &[(&str, &str)], file: &str| settings(&[], variables, Some(file)).expect_err("wrong");
    assert_eq!(
        wrong(&[("LOCKSTEP_LISTEN", "7780")], ""),
        "LOCKSTEP_LISTEN: '7780' must be IP:PORT, such as 127.0.0.1:7780"
    );
    assert_eq!(
        wrong(&[("LOCKSTEP_BOOTSTRAP", "yes")], ""),
        "LOCKSTEP_BOOTSTRAP: 'yes' must be true or false"
    );
    assert!(wrong(&[], "").starts_with("no data directory"));
}

#[test]
fn tls_and_keys_together_allow_any_address() {
    let of = |more: &[&str]| {
        let flags = ["--data-dir", "d", "--listen", "0.0.0.0:7780", "--metrics-listen", "0.0.0.0:7782"];
        settings(&[&flags, more].concat(), &[], None)
    };
    let without_keys = of(&["--tls-cert", "c", "--tls-key", "k", "--tls-client-ca", "a"]).expect_err("open");
    assert!(without_keys.contains("; set --api-keys-file, listen"), "{without_keys}");
    let without_tls = of(&["--api-keys-file", "f"]).expect_err("plain");
    assert!(without_tls.contains("; set --tls-cert and --tls-key, listen"), "{without_tls}");
    assert!(of(&["--tls-cert", "c", "--tls-key", "k", "--api-keys-file", "f"]).is_ok());
    for half in ["--tls-cert", "--tls-key", "--tls-client-ca"] {
        assert!(of(&[half, "f", "--insecure"]).expect_err(half).contains("must be set together"));
    }
}

#[test]
fn own_paths_are_the_private_files_of_the_node() {
    let file = "data_dir = '/data'\ntls_cert = '/cert'\ntls_key = '/key'\napi_keys_file = '/keys'\n\
        secret_key_file = '/wrap'\njoin_token = 'file:/token'\njoin_token_file = '/shared'\n\
        peer_certificate = '/peer'\npeer_key = '/peer-key'\npeer_authority = '/ca'\n";
    let found = settings(&[], &[], Some(file)).expect("settings");
    let mut expected =
        ["/data", "/key", "/keys", "/wrap", "/token", "/shared", "/peer-key"].map(PathBuf::from).to_vec();
    expected.push(found.config_file.clone().expect("a file"));
    let mut paths = found.own_paths();
    paths.sort();
    expected.sort();
    assert_eq!(paths, expected);
}

#[test]
fn the_key_of_the_package_applies_only_beside_the_configuration_file() {
    let folder = tempfile::tempdir().expect("directory");
    let (folder, key) = (folder.path(), folder.path().join("secret-key"));
    let found = |config: Option<&str>| {
        security::packaged_secret_key(config.map(|name| folder.join(name)).as_deref(), folder)
    };
    assert_eq!(found(Some("lockstep.toml")), None);
    std::fs::write(&key, "").expect("file");
    assert_eq!(found(Some("lockstep.toml")), Some(key));
    assert_eq!((found(Some("other/lockstep.toml")), found(None)), (None, None));
}

#[test]
fn allow_lists_are_unset_empty_or_valid() {
    let of = |line: &str| settings(&["--data-dir", "d"], &[], Some(line)).map(|found| found.secrets_allow);
    assert_eq!(of("secrets_allow = ''"), Ok(None));
    assert_eq!(of("secrets_allow = 'None'"), Ok(Some(vec![])));
    assert_eq!(of("secrets_allow = []"), Ok(Some(vec![])));
    assert_eq!(of("secrets_allow = '/run, env:K_'"), Ok(Some(vec!["/run".to_owned(), "env:K_".to_owned()])));
    for wrong in ["secrets_allow = ['run']", "secrets_allow = ['none', '/run']"] {
        assert!(of(wrong).expect_err(wrong).starts_with("node.toml:1: secrets_allow: must be a list"));
    }
    let flags = ["--data-dir", "d", "--token-endpoints-allow", "login.example"];
    assert!(settings(&flags, &[], None).expect_err("no URL").starts_with("--token-endpoints-allow: must be"));
}

#[test]
fn keywords_ignore_letter_case_and_empty_values_are_unset() {
    let file = "data_dir = 'd'\nlog_format = 'JSON'\nlisten = ''\nnode_name = ''\ntls_cert = ''\n";
    let found =
        settings(&["--insecure=TRUE"], &[("LOCKSTEP_BOOTSTRAP", "True")], Some(file)).expect("settings");
    assert!(found.insecure && found.bootstrap);
    assert_eq!((found.log_format, found.listen), (LogFormat::Json, LISTEN));
    assert_eq!((found.node_name, found.tls), (None, None));
    let flags = ["--data-dir", "d", "--log-format", "Json", "--secrets-allow", ""];
    let found = settings(&flags, &[("LOCKSTEP_CONFIG", "")], None).expect("settings");
    assert_eq!((found.log_format, found.secrets_allow), (LogFormat::Json, None));
}

#[test]
fn every_problem_of_a_file_is_reported_without_its_value() {
    let file = "data_dri = 'x'\nlisten = 'dummy-secret'\njoin_token = dummy-secret\ncolour = 'dummy-secret'\n\
        advertise = 'dummy-secret'\nbootstrap = 1\ntls-cert = 'c'\n";
    let error = settings(&[], &[], Some(file)).expect_err("problems");
    let expected = [
        "node.toml:1: data_dri: unknown key; did you mean 'data_dir'?",
        "node.toml:2: listen: must be IP:PORT",
        "node.toml:3: invalid TOML",
        "node.toml:4: colour: unknown key; 'lockstep server --help' lists",
        "node.toml:5: advertise: must be HOST:PORT",
        "node.toml:6: bootstrap: must be true or false",
        "node.toml:7: tls-cert: unknown key; did you mean 'tls_cert'?",
    ];
    assert_eq!(error.lines().count(), expected.len(), "{error}");
    assert!(error.lines().zip(expected).all(|(line, start)| line.starts_with(start)), "{error}");
    assert!(!error.contains("dummy"), "{error}");
    for line in ["dummy.secret", "join_token = 'dummy", "join_token = 'a'\njoin_token = 'dummy'"] {
        let error = settings(&[], &[], Some(line)).expect_err(line);
        assert!(error.contains("invalid TOML") && !error.contains("dummy"), "{error}");
    }
}

#[test]
fn a_flag_replaces_an_invalid_address_in_the_file() {
    assert!(settings(&["--data-dir", "d", "--advertise", "a:1"], &[], Some("advertise = 'HOST'")).is_ok());
}
