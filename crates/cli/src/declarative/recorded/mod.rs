//! Checks that a file with every field and mirror state of the released commit e6761b88 keeps its meaning. The
//! expected configs are those in the dry run of that build. Never adapt the file to a newer build.

use super::file::{Document, MirrorState, parse_yaml};
use super::model::Configs;
use super::wanted::Reader;

fn pairs(configs: &Configs) -> Vec<String> {
    configs.iter().map(|(name, value)| format!("{name}={value}")).collect()
}

#[test]
fn a_released_file_keeps_its_meaning() {
    let variable = |name: &str| (name == "WEST_SASL_PASSWORD").then(|| "x".to_owned());
    let mut reader = Reader::new(&variable);
    for document in parse_yaml::<Document>(include_str!("apply.yaml")).unwrap() {
        reader.add("apply.yaml", document);
    }
    assert_eq!(reader.problems, [""; 0]);
    let state = reader.state;
    assert_eq!(pairs(&state.clusters["east"]), ["bootstrap.servers=127.0.0.1:18306,127.0.0.1:18307"]);
    let west = [
        "bootstrap.servers=127.0.0.1:18309",
        "sasl.mechanism=PLAIN",
        "sasl.password=x",
        "sasl.username=007",
        "security.protocol=SASL_PLAINTEXT",
    ];
    assert_eq!(pairs(&state.clusters["west"]), west);

    let ends = state.links.iter().map(|(key, link)| (&*key.name, link.source.as_deref(), &*key.destination));
    assert_eq!(ends.collect::<Vec<_>>(), [("east-west", Some("east"), "west"), ("own-source", None, "west")]);
    let links: Vec<_> = state.links.values().collect();
    let configs = [
        "batch.coalesce=off",
        "cluster.link.prefix=east.",
        r#"consumer.offset.group.filters={"groupFilters":[{"filterType":"INCLUDE","name":"app-","patternType":"PREFIXED"}]}"#,
        "consumer.offset.sync.enable=true",
        "consumer.offset.sync.ms=5000",
    ];
    assert_eq!(pairs(&links[0].configs), configs);
    assert_eq!(pairs(&links[1].configs), ["bootstrap.servers=127.0.0.1:18308"]);

    let mirrors = &links[0].mirrors;
    let found = mirrors.iter().map(|(name, mirror)| (name.as_str(), &*mirror.source_topic, mirror.state));
    let expected = [
        ("east.a", "a", None),
        ("east.b2", "b", Some(MirrorState::Active)),
        ("east.c", "c", Some(MirrorState::Paused)),
        ("east.d", "d", Some(MirrorState::Promoted)),
        ("east.e", "e", Some(MirrorState::FailedOver)),
        ("east.f", "f", Some(MirrorState::Stopped)),
    ];
    assert_eq!(found.collect::<Vec<_>>(), expected);
    assert_eq!(mirrors["east.b2"].replication_factor, Some(3));
    assert_eq!(pairs(&mirrors["east.b2"].configs), ["retention.ms=-1"]);
}
