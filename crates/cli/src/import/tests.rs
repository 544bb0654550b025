//! Tests of the importer, from MirrorMaker 2's text to the names that the link selects.

use serde_json::{Value, json};
use settings::filters::Filters;

use super::import;

const PROPERTIES: &str = r#"
clusters = A, B
A.bootstrap.servers = a:9092
B.bootstrap.servers = b:9092
B.security.protocol = SASL_SSL
B.sasl.mechanism = PLAIN
B.sasl.jaas.config = org.apache.kafka.common.security.plain.PlainLoginModule required \
    username="u" password="hunter2";
topics = other
A->B.enabled = TRUE
A->B.topics = orders-[0-9]+, pay\\..*, B.*
tasks.max = 4
"#;

#[test]
fn an_enabled_flow_selects_the_same_topics_and_no_secret_is_shown() {
    let (document, report) = import(PROPERTIES).expect("valid");
    let [link] = &document.links[..] else { panic!("one link") };
    assert_eq!(link.configs["cluster.link.prefix"], "A.");
    let filters =
        Filters::parse_topics(&link.configs["auto.create.mirror.topics.filters"].to_string()).expect("valid");
    let names = ["orders-1", "pay.eu", "Bx", "orders-x", "payx", "other", "pay.replica", "B.orders"];
    assert_eq!(names.into_iter().filter(|name| filters.includes(name)).collect::<Vec<_>>(), names[..3]);
    let text = document.to_yaml().expect("YAML") + &report.join("\n");
    assert!(text.contains("from_env: B_SASL_JAAS_CONFIG") && !text.contains("hunter2"), "{text}");
    assert!(text.contains("line 12: tasks.max: not needed"), "{text}");
}

#[test]
fn what_a_link_cannot_do_is_refused_with_its_line() {
    for line in [
        "A->B.transforms=mask",
        "replication.policy.class=my.Policy",
        "A->B.topics=.*(?!x)y",
        "A->B.enabled=yes",
        "replication.factor=three",
    ] {
        let problems = import(&format!("{PROPERTIES}{line}")).err().expect(line);
        assert!(problems.starts_with("line 13: "), "{problems}");
    }
}

#[test]
fn both_versions_of_strimzis_resource_give_the_same_file() {
    let east = "{alias: east, bootstrapServers: e:1, tls: {}, authentication: {type: scram-sha-512, username: u, \
         passwordSecret: {secretName: s, password: p}}}";
    let (west, rest) =
        ("{alias: west, bootstrapServers: w:1}", "topicsPattern: a|b, sourceConnector: {state: paused}");
    let [new, old] = [
        format!("target: {west}, mirrors: [{{source: {east}, {rest}}}]"),
        format!(
            "clusters: [{east}, {west}], mirrors: [{{sourceCluster: east, targetCluster: west, {rest}}}]"
        ),
    ]
    .map(|spec| {
        import(&format!("kind: KafkaMirrorMaker2\nspec: {{{spec}}}"))
            .expect("valid")
            .0
            .to_yaml()
            .expect("YAML")
    });
    assert_eq!(new, old);
    for part in ["SASL_SSL", "file:/etc/lockstep/secrets/s/p", "cluster.link.paused: true", "name: b"] {
        assert!(new.contains(part), "{part}: {new}");
    }
}

/// Returns the imported document as JSON, and the report.
fn imported(text: &str) -> (Value, String) {
    let (document, report) = import(text).unwrap_or_else(|problems| panic!("{problems}"));
    (json!(document), report.join("\n"))
}

#[test]
fn named_topics_get_the_replication_factor_and_only_their_own_acls() {
    let named = format!("{PROPERTIES}A->B.topics=orders|pay\\\\.eu, orders, __x\nreplication.factor=3\n");
    let link = &imported(&named).0["links"][0];
    let mirror = |topic| json!({ "topic": topic, "replication_factor": 3 });
    assert_eq!(link["mirrors"], json!([mirror("orders"), mirror("pay.eu")]));
    let acls = link["configs"]["acl.filters"]["aclFilters"].as_array().expect("filters");
    assert_eq!(
        acls.iter().map(|acl| &acl["resourceFilter"]["name"]).collect::<Vec<_>>(),
        ["orders", "pay.eu"]
    );
    assert_eq!(link["configs"]["auto.create.mirror.topics.enable"], true);

    let fixed =
        &imported(&format!("{named}replication.factor=-1\nrefresh.topics.enabled=false")).0["links"][0];
    assert_eq!(fixed["mirrors"], json!(["orders", "pay.eu"]));
    assert!(fixed["configs"]["auto.create.mirror.topics.enable"].is_null());
}

#[test]
fn an_alternative_inside_a_group_stays_a_regular_expression() {
    let (document, _) = imported(&format!("{PROPERTIES}A->B.topics=(a|b|c)-1"));
    let first = &document["links"][0]["configs"]["auto.create.mirror.topics.filters"]["topicFilters"][0];
    assert_eq!(*first, json!({ "name": "(a|b|c)-1", "patternType": "REGEX", "filterType": "INCLUDE" }));
}

#[test]
fn each_difference_from_the_flow_gets_a_warning() {
    let identity = "B->A.enabled=true\nB->A.topics=orders-1\nreplication.policy.class=org.apache.kafka.connect.mirror.IdentityReplicationPolicy";
    for (line, warning) in [
        ("refresh.topics.enabled=false", "always mirrors new topics"),
        ("sync.topic.configs.enabled=false", "always syncs the configs"),
        ("A.consumer.isolation.level=read_uncommitted", "aborted"),
        ("consumer.auto.offset.reset=latest", "had no effect"),
        ("refresh.topics.interval.seconds=604800", "nearest value"),
        ("A->B.topics=A.heartbeats", "'A.heartbeats' is excluded"),
        (identity, "flows A->B and B->A"),
    ] {
        let base = format!("{PROPERTIES}A.consumer.isolation.level=read_committed\n");
        assert!(!imported(&base).1.contains(warning), "{warning}");
        assert!(imported(&format!("{base}{line}")).1.contains(warning), "{line}");
    }
}

#[test]
fn a_flow_that_leaves_the_retention_to_the_destination_is_not_imported_silently() {
    const WARNING: &str = "out of topic.config.sync.include";
    for (line, warns) in [
        ("", true),
        ("use.defaults.from=target", true),
        ("use.defaults.from=source", false),
        ("config.properties.exclude=retention.*", false),
        ("sync.topic.configs.enabled=false", false),
    ] {
        let report = imported(&format!("{PROPERTIES}{line}")).1;
        assert_eq!(report.contains(WARNING), warns, "{report}");
        assert!(!report.contains("unknown"), "{report}");
    }
    for (excluded, has_others) in [("retention.*", true), ("flush.ms", false)] {
        let document = imported(&format!("{PROPERTIES}config.properties.exclude={excluded}")).0;
        let list = document["links"][0]["configs"]["topic.config.sync.include"].to_string();
        assert_eq!(list.contains("others"), has_others, "{list}");
    }
    let document = imported(&format!("{PROPERTIES}sync.topic.configs.enabled=false")).0;
    assert_eq!(
        document["links"][0]["configs"]["topic.config.sync.include"],
        "cleanup.policy,max.message.bytes"
    );
}

#[test]
fn connector_configs_give_the_same_file_as_properties() {
    let connector = |class: &str, more: Value| {
        let mut config = json!({
            "connector.class": format!("org.apache.kafka.connect.mirror.Mirror{class}Connector"),
            "source.cluster.alias": "A", "source.cluster.bootstrap.servers": "a:9092",
            "target.cluster.alias": "B", "target.cluster.bootstrap.servers": "b:9092",
        });
        config.as_object_mut().expect("keys").extend(more.as_object().cloned().expect("keys"));
        json!({ "name": class, "config": config })
    };
    let source = connector("Source", json!({ "topics": "orders.*", "groups": "unused", "tasks.max": 4 }));
    let checkpoint = connector(
        "Checkpoint",
        json!({ "topics": "unused", "groups": "app", "sync.group.offsets.enabled": true }),
    );
    let other = json!({ "config": { "connector.class": "FileStreamSink", "password": "hunter2" } });
    let flow = "clusters=A,B\nA.bootstrap.servers=a:9092\nB.bootstrap.servers=b:9092\nA->B.enabled=true\ntopics=orders.*\n";
    let (document, report) = imported(&json!([source, checkpoint, other]).to_string());
    assert_eq!(document, imported(&format!("{flow}groups=app\nsync.group.offsets.enabled=true")).0);
    assert!(
        report.contains("connector 3: connector.class: is not") && !report.contains("unknown"),
        "{report}"
    );

    let line = |(key, value): (&String, &Value)| format!("{key}={}\n", value.as_str().unwrap_or("4"));
    let standalone: String = source["config"].as_object().expect("keys").iter().map(line).collect();
    assert_eq!(imported(&standalone).0, imported(flow).0);
    assert!(import(&checkpoint.to_string()).is_err_and(|problem| problem.contains("MirrorSourceConnector")));
    let second = connector("Source", json!({ "topics": "pay", "note": "\" // is no comment" }));
    let commented = format!("// The \"first\n{source} /* and\nthe */ # others\n{second}{checkpoint}");
    let merged = format!("{flow}topics=orders.*,pay\ngroups=app\nsync.group.offsets.enabled=true");
    assert_eq!(imported(&commented).0, imported(&merged).0);

    let elsewhere = connector("Source", json!({ "source.cluster.bootstrap.servers": "c:9092" }));
    let links = &imported(&json!([source, elsewhere, checkpoint]).to_string()).0["links"];
    assert_eq!([&links[1]["source"], &links[1]["configs"]["cluster.link.prefix"]], ["A-2", "A."]);
    assert_eq!([0, 1].map(|n| &links[n]["configs"]["consumer.offset.sync.enable"] == true), [true, true]);

    let unnamed =
        json!({ "source.cluster.alias": "", "target.cluster.alias": "", "replication.policy.separator": "" });
    let link = &imported(&connector("Source", unnamed).to_string()).0["links"][0];
    assert!(link["name"] == "source-target" && link["configs"]["cluster.link.prefix"].is_null(), "{link}");
}

#[test]
fn strimzis_oauth_login_is_imported_unless_a_field_would_be_lost() {
    let resource = |more: &str| {
        format!(
            "kind: KafkaMirrorMaker2\nspec: {{target: {{alias: west, bootstrapServers: w:1}}, mirrors: [{{sourceConnector: {{}}, \
             source: {{alias: east, bootstrapServers: e:1, tls: {{}}, authentication: {{type: oauth, clientId: mm2, \
             tokenEndpointUri: 'https://login.example.com/token', clientSecret: {{secretName: s, key: k}}, {more}}}}}}}]}}"
        )
    };
    let (document, _) = imported(&resource("tlsTrustedCertificates: [{secretName: ca, certificate: c}]"));
    let expected = json!({
        "bootstrap.servers": "e:1", "security.protocol": "SASL_SSL", "sasl.mechanism": "OAUTHBEARER",
        "sasl.oauthbearer.token.endpoint.url": "https://login.example.com/token",
        "sasl.oauthbearer.client.id": "mm2", "sasl.oauthbearer.client.secret": "file:/etc/lockstep/secrets/s/k",
        "https.ca.location": "/etc/lockstep/secrets/ca/c",
    });
    assert_eq!(document["clusters"][0]["configs"], expected);
    assert!(
        import(&resource("audience: kafka"))
            .is_err_and(|problem| problem.contains("authentication.audience"))
    );
}

#[test]
fn keys_have_the_effect_that_they_have_in_mirrormaker() {
    let (prefix, start) = ("cluster.link.prefix", "mirror.start.offset.spec");
    for (lines, key, value) in [
        ("source.cluster.alias=\nreplication.policy.separator=", prefix, Value::Null),
        ("source.cluster.alias=x\nA->B.source.cluster.alias=dc1", prefix, json!("dc1.")),
        ("consumer.auto.offset.reset=latest", start, Value::Null),
        ("source.consumer.auto.offset.reset=latest", start, Value::Null),
        ("A->B.consumer.auto.offset.reset=latest", start, json!("latest")),
        (
            "A.consumer.auto.offset.reset=latest\nA->B.consumer.auto.offset.reset=earliest",
            start,
            json!("latest"),
        ),
        ("replication.factor=3", "mirror.replication.factor", json!(3)),
        ("sync.topic.acls.interval.seconds=-5", "acl.sync.enable", Value::Null),
        ("refresh.topics.interval.seconds=604800", "metadata.max.age.ms", json!(3_600_000)),
    ] {
        assert_eq!(imported(&format!("{PROPERTIES}{lines}")).0["links"][0]["configs"][key], value, "{lines}");
    }
}

#[test]
fn a_refusal_says_how_to_go_on() {
    for (line, advice) in [
        ("replication.policy.class=my.Policy", "IdentityReplicationPolicy"),
        ("replication.policy.separator=/", "cluster.link.prefix: must be"),
        ("A->B.topics=*", "write '.*'"),
        ("A->B.topics=(?!x).*,xy", ".exclude key"),
        ("A->B.topics=.*+x", "possessive"),
        (&format!("A->B.topics={}", "[xy]*".repeat(10_000)), "a pattern is longer"),
        (&format!("A->B.topics={}", "[xy]*".repeat(250_000)), "is too long"),
    ] {
        let problems = import(&format!("{PROPERTIES}{line}")).err().expect(advice);
        assert!(problems.contains(advice), "{problems}");
    }
}

#[test]
fn several_resources_share_the_clusters_that_have_the_same_address() {
    let resource = |from: &str, to: &str| {
        format!(
            "---\nkind: KafkaMirrorMaker2\nspec: {{target: {{alias: here, bootstrapServers: {to}}}, mirrors: \
             [{{sourceConnector: {{}}, source: {{alias: there, bootstrapServers: {from}}}}}]}}\n"
        )
    };
    let (document, _) = import(&(resource("a:1", "b:1") + &resource("b:1", "a:1"))).expect("valid");
    assert_eq!(document.clusters.len(), 2);
    assert_eq!(
        document.links.iter().map(|link| &link.name).collect::<Vec<_>>(),
        ["there-here", "here-there"]
    );
}

#[test]
fn a_value_that_is_not_filled_in_is_refused_as_such() {
    for line in [
        "A->B.topics=${env:WANTED}",
        "A->B.topics=${WANTED}",
        "groups.exclude=a,${file:/etc/lists:groups}",
        "replication.policy.separator=${SEPARATOR}",
        "A.consumer.auto.offset.reset=${START}",
        "clusters=${CLUSTERS}",
    ] {
        let problems = import(&format!("{PROPERTIES}{line}")).err().expect(line);
        let first = problems.lines().next().expect("a problem");
        assert!(first.starts_with("line 13: ") && first.contains("reference or a placeholder"), "{problems}");
    }
}

#[test]
fn the_version_of_kafka_decides_about_topics_that_end_in_internal() {
    const WARNING: &str = "end in '-internal'";
    let kafka_3 = "version: 3.7.0,";
    for (version, patterns, is_mirrored, warns) in [
        (kafka_3, "topicsPattern: '.*'", false, false),
        (kafka_3, "topicsPattern: '.*', topicsExcludePattern: other", false, false),
        ("version: 4.0.0,", "topicsPattern: '.*'", true, false),
        ("", "topicsPattern: '.*'", true, true),
        ("", "topicsPattern: salaries-internal", true, true),
        ("", "topicsPattern: orders", false, false),
        ("", "topicsPattern: '.*', topicsExcludePattern: '.*internal'", false, false),
    ] {
        let (document, report) = imported(&format!(
            "kind: KafkaMirrorMaker2\nspec: {{{version} target: {{alias: west, bootstrapServers: w:1}}, mirrors: \
             [{{sourceConnector: {{}}, source: {{alias: east, bootstrapServers: e:1}}, {patterns}}}]}}"
        ));
        let filters = document["links"][0]["configs"]["auto.create.mirror.topics.filters"].to_string();
        let filters = Filters::parse_topics(&filters).expect("valid");
        assert_eq!(filters.includes("salaries-internal"), is_mirrored, "{version} {patterns}");
        assert_eq!(report.contains(WARNING), warns, "{version} {patterns}");
    }
}

#[test]
fn the_file_of_another_tool_is_named() {
    let replicator = "io.confluent.connect.replicator.ReplicatorSourceConnector";
    let create = "'lockstep link create'";
    for (text, expected) in [
        (json!({"name": "a", "config": {"connector.class": replicator}}).to_string(), [replicator, create]),
        (format!("name=a\r\nconnector.class = {replicator}\r\n"), [replicator, create]),
        ("apiVersion: v1\nkind: ClusterLink\nspec: {}".to_owned(), ["Confluent's ClusterLink", create]),
        (json!({"apiVersion": "v1", "kind": "ClusterLink"}).to_string(), ["Confluent's ClusterLink", create]),
        ("apiVersion: v1\nkind: KafkaTopic".to_owned(), ["the kind KafkaTopic", "mm2.properties"]),
    ] {
        let problem = import(&text).err().expect("a refusal");
        assert!(expected.iter().all(|part| problem.contains(part)), "{problem}");
        assert!(!problem.contains("no topic is copied") && !problem.contains('\n'), "{problem}");
    }
}

const GROUPS: &[u8] = b"clusters=a,b\na.bootstrap.servers=a:1\nb.bootstrap.servers=b:1\na->b.enabled=true\n\
    sync.group.offsets.enabled=true\na->b.groups=";

#[test]
fn a_stray_byte_in_a_comment_changes_no_filter() {
    let text = kafka::text::decode(&[b"# \xfc\n", GROUPS, "käse".as_bytes()].concat());
    let yaml = import(&text).expect("valid").0.to_yaml().expect("YAML");
    assert!(yaml.contains("käse"), "{yaml}");
}

#[test]
fn a_value_that_cannot_be_decoded_is_refused_in_every_form() {
    for (bytes, line) in [
        (&[GROUPS, b"k\xe4se"].concat()[..], 6),
        (b"connector.class=MirrorSourceConnector\nsource.cluster.alias=k\xe4se", 2),
        (b"// \xfc\n{\"connector.class\": \"MirrorSourceConnector\",\n\"groups\": \"k\xe4se\"}", 3),
        (b"# \xfc\nkind: KafkaMirrorMaker2 # \xfc\nspec:\n  groupsPattern: k\xe4se", 4),
    ] {
        let refusal = import(&kafka::text::decode(bytes)).err().expect("refused");
        assert!(refusal.starts_with(&format!("line {line}: a character is not valid UTF-8")), "{refusal}");
    }
}
