//! Tests of the importer, from MirrorMaker 2's text to the names that the link selects.

use actors::sync::filters::Filters;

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
        "A->B.topics=(?!x).*",
        "A->B.enabled=yes",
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
    for part in ["SASL_SSL", "file:/etc/lockstep/secrets/s/p", "cluster.link.paused: true", "a|b"] {
        assert!(new.contains(part), "{part}: {new}");
    }
}
