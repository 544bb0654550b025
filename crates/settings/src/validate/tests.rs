use proptest::prelude::*;

use super::providers::Providers;
use super::values::check_value;
use super::*;
use crate::{cluster_keys, other_keys};

fn entries(pairs: &[(&str, &str)]) -> Vec<ConfigEntry> {
    pairs.iter().map(|(n, v)| ConfigEntry { name: (*n).into(), value: (*v).into() }).collect()
}

fn link(pairs: &[(&str, &str)]) -> Result<(ValidatedConfigs, Option<String>), String> {
    check_link(&entries(pairs)).map_err(|e| e.message)
}

#[test]
fn a_pasted_properties_file_works_with_warnings() {
    let pasted = [("bootstrap.servers", " a:9092 "), ("acks", "all"), ("security.protocol", "PLAINTEXT")];
    let checked = check_cluster(&entries(&pasted)).expect("valid configs");
    let kept: Vec<_> = checked.configs.iter().map(|(k, v)| format!("{k}={v}")).collect();
    assert_eq!(kept, ["bootstrap.servers=a:9092", "security.protocol=PLAINTEXT"]);
    assert_eq!(checked.warnings, ["acks: has no effect in Lockstep and was ignored"]);
}

#[test]
fn the_source_is_a_registered_cluster_or_client_keys() {
    let (checked, source) = link(&[("source.cluster", "east"), ("link.mode", "destination")]).expect("ok");
    assert_eq!((checked.configs.len(), source.as_deref()), (1, Some("east")));
    let (checked, source) = link(&[("bootstrap.servers", "a:1")]).expect("ok");
    assert_eq!((checked.configs.len(), source), (1, None));
}

#[test]
fn an_invalid_config_is_rejected_with_its_key_and_a_next_step() {
    let source = ("source.cluster", "east");
    for (pairs, message) in [
        (vec![], "source.cluster: is required; set it to a registered cluster, or set bootstrap.servers"),
        (
            vec![source, ("replica.fetch.maxbytes", "1")],
            "replica.fetch.maxbytes: is not a configuration key of a link; \
             did you mean 'replica.fetch.max.bytes'?",
        ),
        (
            vec![source, ("client.id", "x")],
            "client.id: belongs to the registered cluster 'east'; set it on that cluster, or omit \
             source.cluster",
        ),
        (
            vec![source, ("replica.fetch.min.bytes", "lots")],
            "replica.fetch.min.bytes: must be an integer from 1 to 2147483647",
        ),
        (
            vec![source, ("consumer.group.prefix.enable", "true")],
            "consumer.group.prefix.enable: requires a prefix for the group names; set \
             cluster.link.prefix",
        ),
        (vec![source, ("connection.mode", "BOTH")], "connection.mode: must be one of: OUTBOUND, INBOUND"),
        (
            vec![source, ("cluster.link.prefix", "east/")],
            "cluster.link.prefix: must be 1 to 200 of the characters a-z A-Z 0-9 . _ -",
        ),
        (
            vec![source, ("auto.create.mirror.topics.filters", r#"{"groupFilters":[]}"#)],
            "auto.create.mirror.topics.filters: unknown field `groupFilters`, expected `topicFilters` at line 1 \
             column 15; give it as \
             {\"topicFilters\":[{\"name\":\"*\",\"patternType\":\"LITERAL\",\"filterType\":\"INCLUDE\"}]}",
        ),
        (
            vec![source, ("consumer.offset.sync.policy", "newest")],
            "consumer.offset.sync.policy: must be one of: no-rewind, source, keep-destination",
        ),
        (
            vec![source, ("consumer.offset.group.filters", r#"{"groupFilters":[{"name":"a"}]}"#)],
            "consumer.offset.group.filters: missing field `patternType` at line 1 column 29; give it as \
             {\"groupFilters\":[{\"name\":\"*\",\"patternType\":\"LITERAL\",\"filterType\":\"INCLUDE\"}]}",
        ),
        (
            vec![source, ("acl.sync.own.principals", "mirror")],
            "acl.sync.own.principals: 'mirror' is not a principal; use User:NAME, and separate several \
             with ';'",
        ),
        (
            vec![source, ("acl.sync.delete.max.percent", "0")],
            "acl.sync.delete.max.percent: must be an integer from 1 to 100",
        ),
        (vec![source, ("acl.sync.ms", "500")], "acl.sync.ms: must be an integer from 1000 to 86400000"),
        (vec![source, ("batch.coalesce", "always")], "batch.coalesce: must be one of: auto, off"),
        (
            vec![source, ("gap.fill", "markers")],
            "gap.fill: must be one of: auto, control, record, cleaner, first-copy, fail",
        ),
        (
            vec![("bootstrap.servers", "a:1"), ("link.mode", "BIDIRECTIONAL")],
            "link.mode: a BIDIRECTIONAL link writes to both clusters; register the source and set \
             source.cluster to its name",
        ),
        (
            vec![
                ("bootstrap.servers", "a:1"),
                ("link.mode", "bidirectional"),
                ("cluster.link.prefix", "east."),
            ],
            "cluster.link.prefix: is not allowed on a BIDIRECTIONAL link, because its topics swap \
             roles and need the same name on both clusters; to write in both clusters, remove link.mode, \
             and create one link with its own prefix for each direction",
        ),
        (
            vec![source, ("link.mode", "BIDIRECTIONAL"), ("acl.sync.mode", "mirror")],
            "acl.sync.mode: on a BIDIRECTIONAL link, each direction would delete the ACLs that the \
             other has not copied yet; use owned or additive",
        ),
    ] {
        assert_eq!(link(&pairs).expect_err("wrong"), message);
    }
}

#[test]
fn documented_acl_filters_are_accepted_and_errors_show_the_format() {
    let form = crate::acl_filters::EXAMPLE;
    for filters in [
        form,
        r#"{"aclFilters":[{"resourceFilter":{"resourceType":"any","patternType":"any"},"accessFilter":{"operation":"any","permissionType":"any"}}]}"#,
    ] {
        link(&[("source.cluster", "east"), ("acl.filters", filters), ("acl.sync.enable", "true")])
            .expect("valid filters");
    }
    let wrong = link(&[("source.cluster", "east"), ("acl.filters", "{}")]).expect_err("no filters");
    assert!(wrong.starts_with("acl.filters: missing field `aclFilters`") && wrong.contains(form), "{wrong}");
}

#[test]
fn credentials_are_accepted_as_references() {
    let login = [
        ("bootstrap.servers", "a:9092"),
        ("security.protocol", "SASL_SSL"),
        ("sasl.mechanism", "SCRAM-SHA-512"),
        ("sasl.username", "mirror"),
        ("sasl.password", "env:WEST_PASSWORD"),
        ("ssl.truststore.location", "/etc/kafka/ca.pem"),
    ];
    assert_eq!(check_cluster(&entries(&login)).expect("valid configs").configs.len(), login.len());
}

#[test]
fn each_key_is_listed_once_and_has_a_valid_default() {
    let mut names: Vec<&str> = link_keys::all().chain(cluster_keys::all()).map(|k| k.name).collect();
    names.extend(other_keys::ALIASES.iter().map(|(alias, _)| *alias));
    let count = names.len();
    names.sort_unstable();
    names.dedup();
    assert_eq!(names.len(), count);
    for key in link_keys::all().chain(cluster_keys::all()) {
        if let Some(default) = key.default_text() {
            assert!(check_value(key, &default).is_ok(), "{}", key.name);
        }
    }
}

const SERVERS: (&str, &str) = ("bootstrap.servers", "a:1");
const PROVIDERS: [(&str, &str); 5] = [
    ("config.providers", "f, d,e,vault"),
    ("config.providers.f.class", "org.apache.kafka.common.config.provider.FileConfigProvider"),
    ("config.providers.d.class", "org.apache.kafka.common.config.provider.DirectoryConfigProvider"),
    ("config.providers.e.class", "org.apache.kafka.common.config.provider.EnvVarConfigProvider"),
    ("config.providers.vault.class", "com.example.VaultProvider"),
];

/// Returns the stored configs as `name=value`, and the keys that the warnings name.
fn cluster(pairs: &[(&str, &str)]) -> Result<(Vec<String>, Vec<String>), String> {
    let checked = check_cluster(&entries(pairs)).map_err(|error| error.message)?;
    let stored = checked.configs.iter().map(|(name, value)| format!("{name}={value}")).collect();
    Ok((stored, names_in(&checked.warnings.join("\n"))))
}

fn names_in(lines: &str) -> Vec<String> {
    lines.lines().filter_map(|line| Some(line.split_once(": ")?.0.to_owned())).collect()
}

#[test]
fn every_new_bootstrap_address_must_be_valid() {
    for list in ["a:1,b", "a:1,user@b:1"] {
        let refusal = cluster(&[("bootstrap.servers", list)]).expect_err(list);
        assert_eq!(refusal, "bootstrap.servers: address 2 is not host:port");
    }
}

#[test]
fn librdkafka_names_are_stored_under_java_names() {
    let (stored, warned) = cluster(&[
        (" metadata.broker.list", "SSL://a:1, ssl://[::1]:2 c:3,"),
        ("security.protocol", "ssl"),
        ("ssl.ca.location", "/ca.pem"),
        ("ssl.certificate.location", "/client.pem"),
        ("ssl.key.location", "/client.key"),
        ("api.version.request", "true"),
    ])
    .expect("valid");
    let expected = [
        "bootstrap.servers=a:1,[::1]:2,c:3",
        "security.protocol=ssl",
        "ssl.keystore.certificate.chain=file:/client.pem",
        "ssl.keystore.key=file:/client.key",
        "ssl.truststore.location=/ca.pem",
    ];
    assert_eq!(stored, expected);
    assert_eq!(warned, ["api.version.request"]);
}

#[test]
fn every_alias_names_a_client_key() {
    for (alias, _) in other_keys::ALIASES {
        assert!(is_client_key(alias), "{alias}");
    }
}

#[test]
fn the_last_value_wins_and_an_empty_value_is_unset_unless_it_has_a_meaning() {
    let empty = [("sasl.jaas.config", ""), ("ssl.endpoint.identification.algorithm", "")];
    let (stored, warned) =
        cluster(&[("bootstrap.servers", "b"), SERVERS, empty[0], empty[1]]).expect("valid");
    assert_eq!(stored, ["bootstrap.servers=a:1", "ssl.endpoint.identification.algorithm="]);
    assert_eq!(warned, ["bootstrap.servers"]);
    let (checked, _) =
        link(&[SERVERS, ("acl.filters", ""), ("topic.config.sync.include", "")]).expect("valid");
    assert_eq!(
        checked.configs.keys().collect::<Vec<_>>(),
        ["bootstrap.servers", "topic.config.sync.include"]
    );
}

#[test]
fn foreign_keys_are_left_out_and_only_near_names_are_suggested() {
    let foreign = [SERVERS, ("basic.auth.user.info", "u:hunter2"), ("orders.topic", "hunter2")];
    let (stored, warned) = cluster(&foreign).expect("valid");
    assert_eq!(stored, ["bootstrap.servers=a:1"]);
    assert_eq!(warned, ["orders.topic", "basic.auth.user.info"]);
    assert_eq!(link(&foreign).expect_err("unknown"), "orders.topic: is not a configuration key of a link");
    assert_eq!(link(&[SERVERS, ("num.cluster.link.fetchers", "4")]).expect("valid").0.warnings.len(), 1);
    for name in ["bootstrap.server", "BOOTSTRAP_SERVERS", "bootsrtap.servers"] {
        let expected =
            format!("{name}: is not a configuration key of a cluster; did you mean 'bootstrap.servers'?");
        assert_eq!(cluster(&[(name, "a:1")]), Err(expected));
    }
}

#[test]
fn unused_credentials_are_left_out_only_if_the_protocol_was_chosen() {
    let password = ("sasl.password", "env:PASSWORD");
    let (stored, warned) = cluster(&[SERVERS, ("security.protocol", "SSL"), password]).expect("valid");
    assert_eq!(stored, ["bootstrap.servers=a:1", "security.protocol=SSL"]);
    assert_eq!(warned, ["sasl.password"]);
    assert_eq!(names_in(&cluster(&[SERVERS, password]).expect_err("no protocol")), ["sasl.password"]);
}

#[test]
fn a_password_mechanism_without_a_protocol_or_credentials_is_left_out() {
    let plain = ("sasl.mechanism", "PLAIN");
    let (stored, warned) = cluster(&[SERVERS, plain]).expect("valid");
    assert_eq!(stored, ["bootstrap.servers=a:1"]);
    assert_eq!(warned, ["sasl.mechanism"]);
    assert!(cluster(&[SERVERS, plain, ("sasl.username", "u")]).is_err());
    assert!(cluster(&[SERVERS, ("sasl.mechanism", "AWS_MSK_IAM")]).is_err(), "it needs no other key");
}

#[test]
fn kerberos_keys_are_stored_only_for_a_kerberos_login() {
    let (sasl, service) = (("security.protocol", "SASL_SSL"), ("sasl.kerberos.service.name", "kafka"));
    let (stored, warned) =
        cluster(&[SERVERS, sasl, service, ("sasl.kerberos.kinit.cmd", "kinit")]).expect("valid");
    assert_eq!(stored[1..3], ["sasl.kerberos.service.name=kafka", "sasl.mechanism=GSSAPI"]);
    assert_eq!(warned, ["sasl.kerberos.kinit.cmd"]);
    let mut template =
        [&PROVIDERS[..], &[SERVERS, service, ("sasl.kerberos.keytab", "${vault:a:b}")]].concat();
    assert_eq!(cluster(&template).expect("no login").0, ["bootstrap.servers=a:1"]);
    template.push(sasl);
    assert_eq!(names_in(&cluster(&template).expect_err("no keytab")), ["sasl.kerberos.keytab"]);
    assert!(link(&[("source.cluster", "east"), service]).expect("valid").0.configs.is_empty());
}

#[test]
fn all_problems_are_reported_in_one_error() {
    let error = link(&[
        ("bootstrap.servers", "hunter2"),
        ("request.timeout.ms", "soon"),
        ("security.protocol", "SASL_SSL"),
        ("ssl.truststore.location", "ca.pem"),
        ("sasl.mechanism", "ROT13"),
        ("acl.sync.enabled", "true"),
        ("gap.fill", "never"),
    ])
    .expect_err("invalid");
    let mut names = names_in(&error);
    names.sort();
    let expected = [
        "acl.sync.enabled",
        "bootstrap.servers",
        "gap.fill",
        "request.timeout.ms",
        "sasl.mechanism",
        "ssl.truststore.location",
    ];
    assert_eq!(names, expected, "{error}");
    assert!(!error.contains("hunter2"), "{error}");
}

#[test]
fn provider_aliases_become_references() {
    let providers = Providers::new(PROVIDERS.into_iter());
    for (given, stored) in [
        ("${f:/c.properties:password}", "${file:/c.properties:password}"),
        ("${d:/run/secrets/:password}", "file:/run/secrets/password"),
        ("u=${e:USER} p=${d:/s:p};", "u=${env:USER} p=${directory:/s:p};"),
        ("${other:x} ${", "${other:x} ${"),
    ] {
        assert_eq!(providers.normalize(given).as_deref(), Ok(stored));
    }
    let with = |pair| cluster(&[&PROVIDERS[..], &[SERVERS, pair]].concat());
    assert_eq!(with(("client.id", "x")).expect("the unknown class is unused").1, [""; 0]);
    let unknown = with(("sasl.password", "${vault:kafka:password}")).expect_err("unknown class");
    assert!(unknown.contains("com.example.VaultProvider"), "{unknown}");
    let shown = with(("client.id", "${e:PASSWORD}")).expect_err("the value would be shown");
    assert!(shown.starts_with("client.id: a node resolves config providers only"), "{shown}");
}

#[test]
fn a_mirror_maker_file_is_recognized() {
    let error = cluster(&[("clusters", "a, b"), ("a.bootstrap.servers", "a:1")]).expect_err("two clusters");
    assert!(error.contains("MirrorMaker 2") && error.contains("lockstep import mm2"), "{error}");
}

proptest! {
    #[test]
    fn text_without_declared_providers_is_unchanged(text in "[${}:xy/ü]{0,30}") {
        prop_assert_eq!(Providers::new(PROVIDERS.into_iter()).normalize(&text), Ok(text));
    }

    #[test]
    fn stored_configs_are_stored_unchanged_again(
        servers in "( ?(SSL://)?[a-c]:[1-9][, ]{1,2}){1,4}",
        timeout in 1u64..1_000_000,
    ) {
        let timeout = timeout.to_string();
        let given = [("metadata.broker.list", servers.as_str()), ("request.timeout.ms", timeout.as_str())];
        let stored = check_cluster(&entries(&given)).expect("valid").configs;
        let again: Vec<_> = stored.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
        let again = check_cluster(&entries(&again)).expect("valid");
        prop_assert_eq!(again, ValidatedConfigs { configs: stored, warnings: Vec::new() });
    }
}
