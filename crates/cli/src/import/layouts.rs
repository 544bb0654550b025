//! Finds the flows that links cannot replace together, because a mirror has only one writer.

use api_model::limits::MESSAGE_NAMES_MAX;
use api_model::text::list;
use settings::link_keys::{PAUSED, TOPIC_PREFIX};

use super::link::Draft;
use super::patterns::{literal, remove_matches};

/// Leaves out the stopped flows of a failback, and returns the warnings.
pub fn review(drafts: &mut Vec<Draft>) -> Vec<String> {
    let is_way_back = |back: &Draft| {
        is_paused(back) && drafts.iter().any(|flow| !is_paused(flow) && are_opposite(flow, back))
    };
    let mut left_out = Vec::from_iter(drafts.iter().map(is_way_back)).into_iter();
    let mut warnings = Vec::from_iter(drafts.extract_if(.., |_| left_out.next() == Some(true)).map(|back| {
        format!(
            "the stopped flow {} is left out, because 'lockstep link failback' creates the way back",
            name(&back)
        )
    }));
    for (index, flow) in drafts.iter().enumerate() {
        let (earlier, later) = drafts.split_at(index);
        if let Some(back) = later.iter().find(|back| are_opposite(flow, back)) {
            warnings.push(format!(
                "flows {} and {}: a topic that clients write on both clusters cannot be mirrored under its own name; \
                 give each link a {TOPIC_PREFIX}",
                name(flow),
                name(back)
            ));
        }
        // The last flow of a hub names the others.
        let merged = Vec::from_iter(earlier.iter().filter(|other| merge(flow, other)).map(name));
        if !merged.is_empty() && !later.iter().any(|other| merge(flow, other)) {
            warnings.push(format!(
                "flows {} and {}: links cannot merge the topics of several clusters, so only one of them would mirror \
                 a name that their sources share; give each link its own {TOPIC_PREFIX}",
                list(merged.into_iter(), MESSAGE_NAMES_MAX),
                name(flow)
            ));
        }
    }
    warnings
}

fn name(flow: &Draft) -> String {
    format!("{}->{}", flow.source, flow.destination)
}

fn is_paused(flow: &Draft) -> bool {
    flow.configs.contains_key(PAUSED.name)
}

fn are_opposite(one: &Draft, other: &Draft) -> bool {
    (&one.source, &one.destination) == (&other.destination, &other.source)
        && [one, other].iter().all(|flow| !flow.configs.contains_key(TOPIC_PREFIX.name))
        && may_share_topics(one, other)
}

fn merge(one: &Draft, other: &Draft) -> bool {
    one.source != other.source
        && one.destination == other.destination
        && one.configs.get(TOPIC_PREFIX.name) == other.configs.get(TOPIC_PREFIX.name)
        && may_share_topics(one, other)
}

/// Two patterns are taken to overlap. Plain names are compared.
fn may_share_topics(one: &Draft, other: &Draft) -> bool {
    let selects_none_of = |flow: &Draft, named: &Draft| {
        let names: Option<Vec<String>> =
            named.topics.included.iter().map(|pattern| literal(pattern)).collect();
        names.is_some_and(|mut names| {
            let count = names.len();
            remove_matches(&mut names, &flow.topics.included).is_ok() && names.len() == count
        })
    };
    !selects_none_of(one, other) && !selects_none_of(other, one)
}

#[cfg(test)]
mod tests {
    use super::super::{convert, import, read_several};

    const CLUSTERS: &str = "clusters=A,B,C\nA.bootstrap.servers=a:1\nB.bootstrap.servers=b:1\nC.bootstrap.servers=c:1\n\
        replication.policy.class=org.apache.kafka.connect.mirror.IdentityReplicationPolicy\n";

    fn review(flows: &str) -> (Vec<String>, String) {
        let (document, report) = import(&format!("{CLUSTERS}{}", flows.replace(' ', "\n"))).expect("valid");
        (document.links.into_iter().map(|link| link.name).collect(), report.join("\n"))
    }

    #[test]
    fn a_hub_is_named_if_its_sites_may_share_a_topic() {
        for (topics, is_named) in [("orders", true), ("ord.*", true), ("payments", false), ("pay.*", false)] {
            let (_, report) = review(&format!(
                "A->C.enabled=true B->C.enabled=true A->C.topics=orders B->C.topics={topics}"
            ));
            assert_eq!(
                report.contains("flows A->C and B->C: links cannot merge"),
                is_named,
                "{topics}: {report}"
            );
        }
    }

    #[test]
    fn a_stopped_opposite_flow_is_left_to_the_failback() {
        let both = "A->B.enabled=true B->A.enabled=true topics=orders";
        let (links, report) = review(both);
        assert!(links.len() == 2 && report.contains("give each link a cluster.link.prefix"), "{report}");
        let (links, report) = review(&format!("{both} B->A.cluster.link.paused=true"));
        assert_eq!(links, ["A-B"]);
        assert!(report.contains("lockstep link failback") && !report.contains("give each link"), "{report}");
    }

    #[test]
    fn the_connectors_of_one_flow_may_be_in_several_files() {
        let source = "connector.class=MirrorSourceConnector\nsource.cluster.alias=A\ntopics=orders\n\
            source.cluster.bootstrap.servers=a:1\ntarget.cluster.bootstrap.servers=b:1";
        let checkpoint = r#"{"connector.class": "MirrorCheckpointConnector", "source.cluster.alias": "A", "groups": "billing"}"#;
        let files =
            |second: &str| [("one", source), ("two", second)].map(|(name, text)| (name.into(), text.into()));
        let (document, report) = read_several(&files(checkpoint)).and_then(convert).expect("valid");
        let [link] = &document.links[..] else { panic!("one link") };
        assert!(link.configs["consumer.offset.group.filters"].to_string().contains("billing"));
        assert!(report.join("\n").contains("two: connector 1: groups"), "{report:?}");
        let refusal = read_several(&files(CLUSTERS)).err().expect("a refusal");
        assert!(refusal.starts_with("two: ") && refusal.contains("alone"), "{refusal}");
    }
}
