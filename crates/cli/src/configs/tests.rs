use proptest::prelude::*;

use super::*;

const CLUSTER: Target = Target::New(Owner::Cluster);
const LINK: Target = Target::New(Owner::Link);

/// Reads `text` as the file `c.properties`.
fn from_file(text: &str, target: Target) -> Input {
    let mut input = Input::read(&[], target).expect("no arguments");
    input.add_file(Some(Path::new("c.properties")), text.as_bytes()).expect("one client's file");
    input.prepare();
    input
}

fn shown(input: &Input) -> Vec<String> {
    input.entries().expect("entries").iter().map(|e| format!("{} -> {}", e.name, e.value)).collect()
}

fn from_arguments(arguments: &[&str], target: Target) -> Result<Input, Failure> {
    Input::read(&arguments.iter().map(ToString::to_string).collect::<Vec<_>>(), target)
}

#[test]
fn inline_values_may_contain_commas_and_equals_signs() {
    for value in [
        "bootstrap.servers=a:1,b:2",
        "sasl.password=ab,cd=ef,g.h=i",
        r#"sasl.jaas.config=Module required username='a,acks=1' password="b\",client.id=c";"#,
        "acl.sync.own.principals=User:CN=mirror,OU=ops",
        "acl.sync.accepted.differences=User:CN=old,OU=ops;User:audit",
        r#"acl.filters={"aclFilters":[{"accessFilter":{"principal":"User:CN=a,acks=b"}}]}"#,
    ] {
        let input = from_arguments(&[&format!("{value}, client.id = x")], LINK).expect("pairs");
        assert_eq!(shown(&input), [value.replacen('=', " -> ", 1), "client.id -> x".to_owned()]);
    }
    let topic = from_arguments(&["cleanup.policy=compact,delete,preallocate=true"], Target::MirrorTopic);
    assert_eq!(shown(&topic.expect("pairs")), ["cleanup.policy -> compact,delete", "preallocate -> true"]);
}

#[test]
fn only_a_literal_secret_in_an_argument_gets_a_warning() {
    let warnings = |argument| from_arguments(&[argument], CLUSTER).expect("pairs").warnings;
    assert_eq!(warnings("sasl.password=hunter2"), [secret_warning("sasl.password")]);
    assert_eq!(warnings("sasl.password=env:PASSWORD,sasl.username=mirror"), [""; 0]);
    assert_eq!(from_file("sasl.password=hunter2", CLUSTER).warnings, [""; 0]);
}

#[test]
fn an_invalid_argument_is_shown_only_if_it_looks_like_a_path() {
    for (argument, message) in [
        ("no-such-file", "--config no-such-file: expected an existing file or key=value pairs"),
        ("sasl.password:hunter2", "--config: expected an existing file or key=value pairs"),
        ("hunter2,a=b", "--config: the argument must begin with key=value"),
    ] {
        assert_eq!(from_arguments(&[argument], CLUSTER).err(), Some(Failure::usage(message)));
    }
}

#[test]
fn a_later_value_replaces_an_earlier_one_under_any_name() {
    let mut input = from_file("client.id=a\nmetadata.broker.list=a:1\nclient.id=b", CLUSTER);
    input.set("bootstrap.servers", "b:2".into());
    assert_eq!(shown(&input), ["client.id -> b", "bootstrap.servers -> b:2"]);
    let expected = [
        "c.properties, line 3: client.id: is also set in c.properties, line 1; the last value is used",
        "bootstrap.servers: is also set in c.properties, line 2; the last value is used",
    ];
    assert_eq!(input.warnings, expected);
}

#[test]
fn values_of_foreign_keys_are_not_sent() {
    let input = from_file("confluent.license=u:hunter2\nshop.token=hunter2\nhunter2==\nhunter2.x", CLUSTER);
    assert_eq!(shown(&input), ["confluent.license -> "]);
    assert_eq!(input.warnings.len(), 3);
    assert!(!input.warnings.concat().contains("hunter2"), "{:?}", input.warnings);
}

#[test]
fn json_may_span_lines_or_be_the_whole_file() {
    let json = "{\n  \"groupFilters\": [ \\\n\n    {\"name\": \"}\"}\n  ]\n}";
    let expected: serde_json::Value = serde_json::json!({"groupFilters": [{"name": "}"}]});
    let spread = from_file(&format!("consumer.offset.group.filters={json}\ngap.fill=fail"), LINK);
    for input in [&spread, &from_file(&json.replace('\\', ""), LINK)] {
        let value = input.get("consumer.offset.group.filters").expect("the filters");
        assert_eq!(serde_json::from_str::<serde_json::Value>(value).expect("JSON"), expected);
    }
    assert_eq!(spread.explain(Failure::new("gap.fill: x")).message, "c.properties, line 7: gap.fill: x");
}

#[test]
fn syntax_errors_and_invalid_values_are_reported_together() {
    let input = from_file("source.cluster=east\nhunter2\ngap.fill=never\nacl.sync.enabled=true", LINK);
    let expected = "c.properties, line 2: expected key=value\n\
         c.properties, line 3: gap.fill: must be one of: auto, control, record, cleaner, first-copy, fail\n\
         c.properties, line 4: acl.sync.enabled: is not a configuration key of a link; did you mean \
         'acl.sync.enable'?";
    assert_eq!(input.entries().err(), Some(Failure::usage(expected)));
}

#[test]
fn a_failed_connection_is_located_at_the_key_that_caused_it() {
    let input = from_file("bootstrap.servers=a:1\nssl.ca.location=/ca.pem", CLUSTER);
    let message = "bootstrap.servers: cluster 'c' cannot be used: ssl.truststore.location: cannot read it";
    assert_eq!(input.explain(Failure::new(message)).message, format!("c.properties, line 2: {message}"));
}

#[test]
fn paths_become_absolute_and_references_in_plain_keys_are_resolved() {
    let directory = tempfile::tempdir().expect("a directory");
    let write = |name: &str, text: &str| {
        std::fs::write(directory.path().join(name), text).expect("a file");
        directory.path().join(name).display().to_string()
    };
    let (ca, site) = (write("ca.pem", ""), write("site.properties", "brokers=a:1\npassword=hunter2"));
    let client = write(
        "client.properties",
        "config.providers=f\n\
         config.providers.f.class=org.apache.kafka.common.config.provider.FileConfigProvider\n\
         bootstrap.servers=${f:site.properties:brokers}\n\
         sasl.password=${f:site.properties:password}\n\
         ssl.truststore.location=ca.pem",
    );
    let expected = [
        ("bootstrap.servers".to_owned(), "a:1".to_owned()),
        ("sasl.password".to_owned(), format!("${{file:{site}:password}}")),
        ("ssl.truststore.location".to_owned(), ca),
    ];
    assert_eq!(client_configs(&[client]), Ok(BTreeMap::from(expected)));
}

#[test]
fn changes_list_sets_before_deletes() {
    let request = |config: &[&str], delete_config: &[&str]| {
        let changes = Changes {
            config: config.iter().map(ToString::to_string).collect(),
            delete_config: delete_config.iter().map(ToString::to_string).collect(),
        };
        changes.to_request(&changes.read(Owner::Cluster)?)
    };
    let changes = request(&["client.id=x"], &["sasl.username"]).expect("changes");
    let expected = serde_json::json!([
        {"name": "client.id", "value": "x", "operation": "SET"},
        {"name": "sasl.username", "operation": "DELETE"},
    ]);
    assert_eq!(serde_json::to_value(changes).expect("JSON"), expected);
    let failure = request(&[], &[]).expect_err("nothing");
    assert_eq!(failure, Failure::usage("nothing to change: specify --config or --delete-config"));
}

proptest! {
    #[test]
    fn an_inline_password_stays_one_value(password in "[xyzXYZ0-9,=.\"'{}\\\\-]{1,30}") {
        let pairs = inline::parse(&format!("sasl.password={password},client.id=x"), Some(Owner::Cluster));
        let expected = vec![("sasl.password".to_owned(), password), ("client.id".to_owned(), "x".to_owned())];
        prop_assert_eq!(pairs, Ok(expected));
    }

    #[test]
    fn messages_about_a_file_never_quote_its_text(
        text in "(hunter2|acl\\.filters=|[\\\\u=: \n\r#0-9{}\"]){0,40}",
        owner in prop::sample::select(vec![None, Some(Owner::Cluster), Some(Owner::Link)]),
    ) {
        let parsed = file::parse(None, text.as_bytes(), owner);
        let messages = [parsed.problems, parsed.warnings].concat().concat();
        prop_assert!(!messages.contains("hunter2"), "{}", messages);
    }
}

#[test]
fn a_refusal_names_the_quotes_around_a_value() {
    for (open, close) in [("\"", "\""), ("'", "'"), ("“", "”"), ("\"", "\";")] {
        let text = format!("metadata.broker.list = {open}a:1{close}\r\nsecurity.protocol={open}SSL{close} ");
        let entries = from_file(&text, CLUSTER).entries().expect("entries");
        let message = validate::check_cluster(&entries).expect_err("quotes").message;
        assert_eq!(message.matches("; remove the quotes around the value").count(), 2, "{message}");
    }
    let entries = from_file("bootstrap.servers=a", CLUSTER).entries().expect("entries");
    assert!(!validate::check_cluster(&entries).expect_err("no port").message.contains("quotes"));
    let warnings = from_file("sasl.username=u'\nsasl.password=\"hunter2\"", CLUSTER).warnings;
    assert!(
        matches!(&warnings[..], [only] if only.contains("line 2: sasl.password: the quotes")),
        "{warnings:?}"
    );
}

#[test]
fn a_kubernetes_resource_is_refused_in_one_line_unless_it_holds_a_client_file() {
    let read = |text: &str| {
        let mut input = Input::read(&[], CLUSTER).expect("no arguments");
        let marked = [0xfeff].into_iter().chain(text.encode_utf16());
        input.add_file(Some(Path::new("c.yaml")), &Vec::from_iter(marked.flat_map(u16::to_le_bytes)))
    };
    let message = read("apiVersion: v1\r\nkind: ClusterLink\r\n").expect_err("a resource").message;
    assert!(
        message.starts_with("c.yaml: the file is Confluent's ClusterLink") && !message.contains('\n'),
        "{message}"
    );
    let map = "apiVersion: v1\nkind: ConfigMap\ndata:\n  client: |\n";
    assert!(read(map).is_err_and(|failure| failure.message.contains("the kind ConfigMap")));
    assert_eq!(read(&format!("{map}    bootstrap.servers=a:1")), Ok(()));
}

#[test]
fn a_value_that_cannot_be_decoded_is_refused_with_its_file_and_line() {
    for bytes in [
        &b"# \xfc\nclient.id=k\xe4se"[..],
        b"{\"groupFilters\":\n[{\"name\": \"k\xe4se\"}]}",
        b"consumer.offset.group.filters={\"groupFilters\":\n[{\"name\": \"k\xe4se\"}]}",
    ] {
        let problems = file::parse(Some(Path::new("c")), bytes, Some(Owner::Link)).problems;
        assert!(
            matches!(&problems[..], [only] if only.starts_with("c, line 2: a character is not valid UTF-8")),
            "{problems:?}"
        );
    }
}

#[test]
fn a_reference_to_a_value_that_cannot_be_decoded_is_refused() {
    let directory = tempfile::tempdir().expect("a directory");
    std::fs::write(directory.path().join("id"), b"\nid=k\xe4se").expect("written");
    let folder = directory.path().display();
    for (kind, path) in [("File", format!("{folder}/id")), ("Directory", folder.to_string())] {
        let class = format!("org.apache.kafka.common.config.provider.{kind}ConfigProvider");
        let text =
            format!("config.providers=p\nconfig.providers.p.class={class}\nclient.id=${{p:{path}:id}}");
        let problems = from_file(&text, CLUSTER).problems.concat();
        assert!(problems.contains(&format!("{folder}/id: line 2: a character is not valid")), "{problems}");
    }
}
