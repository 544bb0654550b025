//! Tests the verdict, and keeps the tables of the reference equal to the rules.

use catalog::{Capabilities, Link};
use kafka::api::acls::ResourceType;

use super::probe::Evidence;
use super::verdict::{Answers, Verdict, list};
use super::*;

fn verdict(step: Step, groups: &[&str], evidence: &Evidence) -> Verdict {
    let configs = [
        ("consumer.offset.sync.enable", "true"),
        ("consumer.offset.group.filters", settings::filters::EVERY_GROUP),
    ];
    let link =
        Link { configs: configs.map(|(key, value)| (key.into(), value.into())).into(), ..Link::default() };
    let capabilities = &Capabilities::default();
    let topic = |name: &str| Topic { source: format!("east.{name}").into(), destination: name.into() };
    let subject = Subject {
        topics: vec![topic("a"), topic("b")],
        groups: groups.iter().map(ToString::to_string).collect(),
        ..Subject::new(&link, capabilities, capabilities)
    };
    let answers = Answers { name: "east", side: Side::Destination, capabilities, evidence };
    let mut verdict = Verdict::new("Grant it".into());
    verdict.add(&Needs::of(&[step], &subject), &subject.topics, Side::Source, answers);
    verdict
}

fn denying(kind: ResourceType, name: &str, operation: Operation) -> Evidence {
    Evidence {
        allowed: [(Resource::literal(kind, name), [(operation, false)].into())].into(),
        ..Evidence::default()
    }
}

#[test]
fn a_topics_lack_refuses_only_that_topic_under_its_name_in_the_plan() {
    let found = verdict(Step::Reversal, &[], &denying(ResourceType::Topic, "b", Operation::Write));
    let why = "Lockstep lacks WRITE on the topic in 'east' (to mirror records). Grant it";
    assert_eq!(Vec::from_iter(found.refusals()), [("east.b", why.to_owned())]);
}

#[test]
fn a_refused_filter_warns_and_a_refused_reader_refuses() {
    let found = verdict(Step::Promotion, &[], &denying(ResourceType::Group, "*", Operation::Read));
    assert_eq!((found.refusals().count(), found.warnings().len()), (0, 1));
    let found = verdict(Step::Promotion, &["g"], &denying(ResourceType::Group, "g", Operation::Read));
    assert_eq!(found.refusals().count(), 2);
}

#[test]
fn what_a_cluster_has_not_answered_is_a_warning() {
    let found =
        verdict(Step::Restore, &[], &Evidence { failure: Some("silence".into()), ..Evidence::default() });
    assert_eq!((found.refusals().count(), found.warnings().len()), (0, 2));
    let found = verdict(Step::Restore, &[], &Evidence { deletes_topics: Some(false), ..Evidence::default() });
    assert!(found.refusal("east.a").unwrap().starts_with("'east' has delete.topic.enable=false"));
}

#[test]
fn a_failover_requires_nothing_and_neither_it_nor_a_recovery_asks_the_source() {
    for rule in RULES {
        assert_ne!(rule.necessity(&[Step::Failover]), Necessity::Required);
        let is_unused = rule.necessity(&[Step::Failover, Step::Recovery]) == Necessity::Unused;
        assert!(is_unused || rule.side == Side::Destination, "{}", rule.purpose);
    }
}

fn resources(target: Target) -> String {
    match target {
        Target::Topics => "The link's topics".into(),
        Target::Groups => "The synced groups".into(),
        Target::RestoredGroups => "The groups of the topic".into(),
        Target::AllGroups => "All groups".into(),
        Target::Cluster => "Cluster".into(),
        Target::NamedTopics(names) => format!("Topics `{}`", names.join("` and `")),
        Target::TopicPrefix(prefix) => format!("Topics with the prefix `{prefix}`"),
        Target::TransactionalIdPrefix(prefix) => format!("Transactional ids with the prefix `{prefix}`"),
        Target::RecoveryTopic => "The link's recovery topic".into(),
        Target::Described(text) => text.into(),
    }
}

fn tables() -> String {
    let grants = "| Lockstep needs this to | Resource | Operations | Required for |\n|---|---|---|---|\n";
    let mut source = format!("## Source\n\n{grants}");
    let mut destination = format!("## Destination\n\n{grants}");
    let mut others = "## Settings, policies and capabilities\n\n\
        | Lockstep needs this to | Cluster | Need | Required for |\n|---|---|---|---|\n"
        .to_owned();
    for Rule { purpose, side, requirement, required_by, .. } in RULES {
        let (table, cells) = match requirement {
            Requirement::Grant(target, operations) => (
                if *side == Side::Source { &mut source } else { &mut destination },
                format!("{} | {}", resources(*target), list(operations)),
            ),
            Requirement::Capabilities(needed) => {
                let names: Vec<_> = needed.iter().map(|capability| capability.name()).collect();
                (&mut others, format!("{side:?} | `{}`", names.join("`, `")))
            }
            Requirement::TopicDeletion => (&mut others, format!("{side:?} | `{TOPIC_DELETION_KEY}=true`")),
            Requirement::TopicPolicy => (
                &mut others,
                format!(
                    "{side:?} | Topic policies that accept the [mirror's configs](../topics.md#topic-configs)"
                ),
            ),
        };
        let steps = required_by.iter().map(|step| format!("{step:?}").replace("WriteBlock", "write block"));
        let steps = Vec::from_iter(steps).join(", ").to_lowercase();
        table.push_str(&format!("| {purpose} | {cells} | {steps} |\n"));
    }
    [source, destination, others].join("\n")
}

#[test]
fn the_reference_has_the_current_tables() {
    const START: &str =
        "<!-- Generated. To update, run: LOCKSTEP_UPDATE_DOCS=1 cargo test -p operations needs -->\n\n";
    const END: &str = "\n<!-- End of the generated tables -->";
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../", "docs/reference/permissions.md");
    let page = std::fs::read_to_string(path).unwrap();
    let (before, rest) = page.split_once(START).unwrap();
    let (stored, after) = rest.split_once(END).unwrap();
    if std::env::var("LOCKSTEP_UPDATE_DOCS").is_ok_and(|value| value == "1") {
        return std::fs::write(path, [before, START, &tables(), END, after].concat()).unwrap();
    }
    assert_eq!(stored, tables(), "{START}");
}
