use std::sync::Arc;

use catalog::acls::{AclRecord, AclState};
use catalog::homes::{OwnAcl, OwnResources, OwnTopic};
use data_path::support::fixture::{self, HERE};
use kafka::api::acls::{DescribedAcls, Operation};
use kafka::authorizer::{Requester, Rules};
use proptest::prelude::*;
use proptest::sample::select;

use super::*;
use crate::findings::AccessFindings;
use crate::fixture::{acl, acls};
use crate::link::{AclLists, plan_link};
use crate::record;
use crate::settings::AclSettings;

const READ: &str = "ALLOW User:a READ TOPIC LITERAL orders *";
const READ_ALL: &str = "ALLOW User:a READ TOPIC LITERAL * *";
const ON_CLUSTER: &str = "ALLOW User:a IDEMPOTENT_WRITE CLUSTER LITERAL kafka-cluster *";
const OWN: &str = "ALLOW User:lockstep ALL TOPIC LITERAL orders *";
const PLACEHOLDER: &str = "DENY User:lockstep-nobody ALL TOPIC LITERAL orders *";
const RANGE: &str = "DENY User:a READ TOPIC LITERAL orders 10.0.0.0/8";

fn ordinary(is_open: bool) -> Rules {
    Rules { configured_open: Some(is_open), is_super_user: Some(false), ..Rules::default() }
}

/// A super user cannot see the default.
fn super_user() -> Rules {
    Rules { is_super_user: Some(true), ..Rules::default() }
}

/// A link that mirrors `orders` from a closed source, to a destination that has the topic `local`.
struct Case {
    link: Link,
    lists: AclLists,
    record: AclRecord,
    /// The fleet's other links.
    others: Vec<Link>,
}

fn case(rules: Rules, at_source: &[&str], at_destination: &[&str]) -> Case {
    let described = |texts| DescribedAcls { acls: acls(texts), unknown: 0 };
    let facts = AccessFacts {
        source: ordinary(false),
        destination: rules,
        local: [topic("local")].into(),
        has_all_acls: true,
        ..AccessFacts::default()
    };
    let own_principals = ["User:lockstep".to_owned()].into();
    let lists = AclLists {
        source: described(at_source),
        destination: described(at_destination),
        own_principals,
        facts,
    };
    let link = fixture::link(&[("orders", vec![fixture::owned_by(HERE, false)])]);
    let case = Case { link, lists, record: AclRecord::default(), others: Vec::new() };
    case.with("acl.sync.enable", "true").with("acl.filters", settings::acl_filters::EXAMPLE)
}

impl Case {
    fn with(mut self, key: &str, value: &str) -> Self {
        self.link.configs.insert(key.into(), value.into());
        self
    }

    /// Carries out plans until one changes nothing, and returns its findings.
    fn settle(&mut self) -> AccessFindings {
        for _ in 0..5 {
            let mut catalog = Catalog::default();
            for link in self.others.iter().chain([&self.link]) {
                catalog.links.insert(link.id.clone(), Arc::new(link.clone()));
            }
            catalog.acls.insert(self.link.id.clone(), Arc::new(self.record.clone()));
            let settings = AclSettings::of(&self.link.configs).expect("the sync is on");
            let plan = plan_link(&catalog, &self.link, &settings, &self.lists);
            let blocked = plan.blocked(&plan.creations(Permission::Deny)).into_keys().collect();
            let created = &plan.create - &blocked;
            if created.is_empty() && plan.delete.is_empty() && plan.record.is_empty() {
                return plan.findings;
            }
            self.lists.destination.acls = &(&self.lists.destination.acls | &created) - &plan.delete;
            for (acl, state) in
                plan.record.into_iter().chain(created.into_iter().map(|acl| (acl, Some(AclState::Written))))
            {
                match state {
                    Some(state) => self.record.acls.insert(record::binding(&acl), state),
                    None => self.record.acls.remove(&record::binding(&acl)),
                };
            }
        }
        panic!("the plans do not settle");
    }

    #[track_caller]
    fn settles_at(&mut self, expected: &[&str]) -> AccessFindings {
        let findings = self.settle();
        assert_eq!(self.lists.destination.acls, acls(expected));
        findings
    }
}

#[test]
fn first_acls_wait_for_the_grants_of_lockstep() {
    let mut case = case(ordinary(true), &[READ, ON_CLUSTER], &[]);
    let found = case.settles_at(&[]);
    assert_eq!(found.needed_grants, [topic("orders"), Resource::cluster()].into());
    assert_eq!(found.exposures.len(), 1);
    let administers = "ALLOW User:lockstep ALL CLUSTER LITERAL kafka-cluster *";
    case.lists.destination.acls = acls(&[OWN, administers]);
    assert!(case.settles_at(&[OWN, administers, READ, ON_CLUSTER]).warnings().is_empty());
}

#[test]
fn not_knowing_the_rules_holds_first_acls_back_without_an_error() {
    let found = case(Rules::default(), &[READ], &[]).settles_at(&[]);
    assert!(found.exposures.is_empty() && !found.is_open && found.unchecked.len() == 1, "{found:?}");
}

#[test]
fn local_users_keep_their_topic_and_their_cluster() {
    let mut case = case(super_user(), &[READ_ALL, ON_CLUSTER], &[]);
    assert!(case.settles_at(&[READ]).not_copied[0].contains("holds back 2"));
    case.lists.source.acls.clear();
    assert!(case.settles_at(&[PLACEHOLDER]).warnings().is_empty());
}

#[test]
fn a_deny_overrides_neither_lockstep_nor_a_local_grant() {
    let local = "ALLOW User:b READ TOPIC LITERAL local *";
    let harmless = "DENY User:* DELETE TOPIC LITERAL * *";
    let at_source =
        ["DENY User:* WRITE TOPIC PREFIXED ord *", "DENY User:b READ TOPIC LITERAL * *", harmless];
    let copy = "DENY User:b READ TOPIC LITERAL orders *";
    let limited = "ALLOW User:* READ TOPIC LITERAL orders *";
    let mut case = case(ordinary(false), &[&at_source[..], &[limited]].concat(), &[OWN, local]);
    assert!(case.settles_at(&[OWN, local, harmless, copy, limited]).exposures.is_empty());
}

#[test]
fn a_deny_overrides_no_local_grant_on_transactional_ids() {
    let local = "ALLOW User:b WRITE TRANSACTIONAL_ID PREFIXED pay- *";
    for ids in ["LITERAL *", "PREFIXED pa", "LITERAL pay-1"] {
        let deny = format!("DENY User:b ALL TRANSACTIONAL_ID {ids} *");
        let found = case(ordinary(false), &[&deny], &[local]).settles_at(&[local]);
        assert!(found.not_copied[0].contains("would override the destination's own"), "{found:?}");
    }
    let harmless = "DENY User:b ALL TRANSACTIONAL_ID PREFIXED shop- *";
    case(ordinary(false), &[harmless], &[local]).settles_at(&[local, harmless]);
}

#[test]
fn a_grant_on_a_topic_that_lockstep_cannot_see_is_named() {
    let at_source = [READ, READ_ALL, "ALLOW User:a WRITE TOPIC LITERAL jobs *"];
    let found = case(ordinary(false), &at_source, &[OWN]).settle().warnings().join(" ");
    assert!(found.contains("'jobs'") && found.contains("'*'") && !found.contains("'orders'"), "{found}");
    let sees_all = "ALLOW User:lockstep DESCRIBE TOPIC LITERAL * *";
    assert!(case(ordinary(false), &at_source, &[OWN, sees_all]).settle().warnings().is_empty());
}

#[test]
fn a_topic_of_the_destination_gets_a_deny_only_to_limit_a_copied_pattern() {
    let deny = "DENY User:a READ TOPIC LITERAL local *";
    let local = "ALLOW User:a READ TOPIC LITERAL local *";
    let mut case = case(ordinary(false), &[deny, local], &[]);
    let own = OwnResources { topics: [("local".into(), OwnTopic::Used)].into(), ..OwnResources::default() };
    case.link.homes.own = Some(own);
    case.link.homes.knows_all_mirrors = true;
    case.settles_at(&[]);
    case.lists.source.acls.insert(acl(READ_ALL));
    case.settles_at(&[READ, deny]);
    case.lists.destination.acls.insert(acl(local));
    assert!(case.settles_at(&[READ_ALL, local]).not_copied.is_empty());
}

#[test]
fn a_pattern_of_a_host_refuses_no_user_who_returns_home() {
    let deny = "DENY User:a READ TOPIC PREFIXED ord *";
    for was_there_before in [true, false] {
        let mut case = case(ordinary(false), &[deny], &[READ]);
        let mut out = fixture::link(&[("orders", vec![])]);
        out.id = catalog::LinkId("out".into());
        out.source_cluster_id = case.link.destination_cluster_id.clone();
        out.destination_cluster_id = "host".into();
        let listed = was_there_before.then(|| (record::binding(&acl(deny)), OwnAcl::OnlyHere));
        out.homes.own = Some(OwnResources { acls: listed.into_iter().collect(), ..OwnResources::default() });
        let former = catalog::failback::FormerSource {
            mode: catalog::failback::FailbackMode::Reverse,
            stopped_mirror: out.key(&"orders".into()),
            topic: catalog::adoption::ExistingTopicState {
                topic_id: catalog::TopicId::NONE,
                ends: vec![],
                round: 0,
            },
            remarks: Vec::new(),
        };
        case.link.source_cluster_id = "host".into();
        Arc::make_mut(case.link.mirrors.get_mut("orders").expect("a mirror")).former_source =
            Some(Arc::new(former));
        case.others.push(out);
        case.settle();
        assert_eq!(case.lists.destination.acls.contains(&acl(deny)), !was_there_before);
    }
}

#[test]
fn a_reading_part_that_waited_for_a_grant_opens_no_local_topic() {
    let mut case = case(ordinary(true), &["ALLOW User:a ALL TOPIC LITERAL * *"], &[]);
    let local = std::mem::take(&mut case.lists.facts.local);
    case.settles_at(&[]);
    let own = "ALLOW User:lockstep ALL TOPIC LITERAL * *";
    case.lists.destination.acls = acls(&[own]);
    case.lists.facts.local = local;
    case.settles_at(&[own, READ, &READ.replace("READ", "DESCRIBE_CONFIGS")]);
}

#[test]
fn the_grant_that_lockstep_shares_with_everybody_is_not_deleted() {
    let shared = "ALLOW User:* ALL CLUSTER LITERAL kafka-cluster *";
    case(ordinary(false), &[], &[shared]).with("acl.sync.mode", "mirror").settles_at(&[shared]);
}

#[test]
fn a_mirror_whose_grants_are_withheld_is_closed_all_the_same() {
    let parts = |resource: &str| {
        ["READ", "DESCRIBE_CONFIGS"].map(|part| format!("ALLOW User:a {part} TOPIC {resource} *"))
    };
    for (resource, at_open_destination) in [
        ("LITERAL orders", "LITERAL orders"),
        ("PREFIXED ord", "PREFIXED ord"),
        ("LITERAL *", "LITERAL orders"),
    ] {
        let withheld = format!("ALLOW User:a ALL TOPIC {resource} *");
        for (rules, [read, configs]) in
            [(super_user(), parts(at_open_destination)), (ordinary(false), parts(resource))]
        {
            assert!(case(rules, &[&withheld], &[]).settles_at(&[&read, &configs]).warnings().is_empty());
        }
    }
    let (writes, describes) = (READ.replace("READ", "WRITE"), READ.replace("READ", "DESCRIBE"));
    assert!(case(super_user(), &[&writes], &[]).settles_at(&[PLACEHOLDER, &describes]).warnings().is_empty());
    case(ordinary(false), &[&writes], &[]).settles_at(&[&describes]);
}

#[test]
fn staging_topics_are_closed_or_reported() {
    let transactional = |rules| case(rules, &[READ], &[OWN]).with("failover.consistency", "transactional");
    let closed = "DENY User:lockstep-nobody ALL TOPIC PREFIXED __lockstep-staging- *";
    transactional(super_user()).settles_at(&[OWN, READ, closed]);
    assert!(
        transactional(ordinary(true)).settles_at(&[OWN, READ]).exposures[0].contains("__lockstep-staging-")
    );
}

#[test]
fn a_range_is_copied_only_between_clusters_that_read_it_alike() {
    let mut case = case(ordinary(false), &[READ, RANGE], &[]);
    case.settles_at(&[READ, RANGE]);
    case.lists.facts.source.knows_ranges = true;
    assert_eq!(case.settles_at(&[]).not_copied.len(), 1);
    case.lists.facts.destination.knows_ranges = true;
    case.settles_at(&[READ, RANGE]);
    case.lists.facts.source.knows_ranges = false;
    case.settles_at(&[READ]);
}

#[test]
fn a_local_pattern_is_an_exposure_unless_the_operator_has_chosen_its_reader() {
    let exposures = |local: &[&str]| case(ordinary(false), &[], local).settle().exposures;
    assert!(exposures(&[READ_ALL])[0].starts_with("User:a can read topic 'orders'"));
    assert!(exposures(&[READ]).is_empty());
    assert!(exposures(&[READ_ALL, "DENY User:a READ TOPIC PREFIXED ord *"]).is_empty());
    assert!(exposures(&[READ_ALL, "ALLOW User:a ALTER CLUSTER LITERAL kafka-cluster *"]).is_empty());
    let mut accepted = case(ordinary(false), &[], &[READ_ALL]).with("acl.sync.accepted.readers", "User:a");
    assert!(accepted.settle().exposures.is_empty());
}

#[test]
fn a_topic_that_only_the_source_opens_by_default_is_reported() {
    let mut case = case(ordinary(false), &[], &[OWN]);
    case.lists.facts.source = ordinary(true);
    assert!(case.settles_at(&[OWN]).not_copied[0].contains("refuses every application on topic 'orders'"));
}

#[test]
fn a_custom_authorizer_is_an_exposure_until_its_readers_are_accepted() {
    let rules = Rules { custom_class: Some("example.Roles".into()), ..ordinary(false) };
    let found = case(rules.clone(), &[], &[READ_ALL]).settle();
    assert!(found.exposures[0].contains("example.Roles. Compare them yourself"), "{found:?}");
    let found = case(rules, &[], &[READ_ALL]).with("acl.sync.accepted.readers", "User:*").settle();
    assert!(found.exposures.is_empty() && found.unchecked[0].contains("example.Roles"), "{found:?}");
}

#[test]
fn an_open_mirror_is_an_exposure_even_if_the_source_refuses_only_one_user() {
    let at_source = ["ALLOW User:* READ TOPIC LITERAL orders *", "DENY User:a READ TOPIC LITERAL orders *"];
    assert_eq!(case(ordinary(true), &at_source, &[]).settles_at(&[]).exposures.len(), 1);
}

#[test]
fn the_advice_names_the_local_topics_that_its_grant_would_close() {
    let mut case = case(ordinary(true), &[READ_ALL], &[])
        .with("auto.create.mirror.topics.enable", "true")
        .with("auto.create.mirror.topics.filters", settings::filters::EVERY_TOPIC);
    let advice = case.settles_at(&[]).grants_message().expect("a grant is needed");
    assert!(advice.contains("all topics") && advice.contains("own topic 'local'"), "{advice}");
}

fn any_acls() -> impl Strategy<Value = BTreeSet<Acl>> {
    let words = [
        select(vec!["ALLOW", "ALLOW", "DENY"]),
        select(vec!["User:a", "User:b", "User:*"]),
        select(vec!["READ", "WRITE", "ALL"]),
        select(vec!["TOPIC LITERAL orders", "TOPIC PREFIXED ord", "TOPIC LITERAL *", "TOPIC PREFIXED lo"]),
        select(vec!["*", "*", "10.0.0.1", "10.0.0.0/8"]),
    ];
    proptest::collection::btree_set(words.prop_map(|words| acl(&words.join(" "))), 0..5)
}

proptest! {
    #[test]
    fn the_sync_locks_nobody_out_and_reports_every_reader_too_many(
        states in [any_acls(), any_acls()],
        [is_open, is_super_user, has_grant, knows_ranges] in any::<[bool; 4]>(),
    ) {
        let truth = Rules { knows_ranges, ..ordinary(is_open) };
        let seen = if is_super_user { Rules { knows_ranges, ..super_user() } } else { truth.clone() };
        let mut case = case(seen, &[], if has_grant || !is_open { &[OWN] } else { &[] });
        case.lists.facts.source.knows_ranges = true;
        for at_source in states {
            case.lists.source.acls = at_source;
            let found = case.settle();
            let source = Authorizer::new(&case.lists.facts.source, &case.lists.source.acls);
            let destination = Authorizer::new(&truth, &case.lists.destination.acls);
            let may_write = |principal, name| {
                destination.allows(Requester { principal, host: "192.0.2.1" }, Operation::Write, &topic(name)) == Some(true)
            };
            prop_assert!(is_super_user || may_write("User:lockstep", "orders"));
            prop_assert!(!is_open || may_write("User:local", "local"));
            for principal in ["User:a", "User:b", "User:c"] {
                for host in ["10.0.0.1", "10.0.0.2", "192.0.2.1"] {
                    let reads = |cluster: &Authorizer<'_>| {
                        cluster.allows(Requester { principal, host }, Operation::Read, &topic("orders")) == Some(true)
                    };
                    prop_assert!(reads(&source) || !reads(&destination) || !found.exposures.is_empty(), "{} {}", principal, host);
                }
            }
        }
    }
}

#[test]
fn no_acl_waits_for_a_grant_on_the_recovery_record() {
    let mut case = case(ordinary(true), &[READ_ALL], &[OWN]).with(Link::RECOVERY_RECORD_KEY, "true");
    case.lists.facts.local.clear();
    assert!(case.settles_at(&[OWN, READ_ALL]).needed_grants.is_empty());
}

#[test]
fn a_grant_that_only_a_former_source_has_is_reported_with_its_cure() {
    let mut case = case(ordinary(false), &[], &[READ_ALL]);
    assert!(!case.settle().exposures[0].contains("doctor"));
    let former = catalog::failback::FormerSource {
        mode: catalog::failback::FailbackMode::Reverse,
        stopped_mirror: case.link.key(&"reversed".into()),
        topic: catalog::adoption::ExistingTopicState {
            topic_id: catalog::TopicId::NONE,
            ends: vec![],
            round: 0,
        },
        remarks: Vec::new(),
    };
    let reversed = MirrorTopic {
        name: "reversed".into(),
        former_source: Some(Arc::new(former)),
        ..MirrorTopic::clone(&case.link.mirrors["orders"])
    };
    case.link.mirrors.insert(reversed.name.clone(), Arc::new(reversed));
    assert!(case.settles_at(&[READ_ALL]).exposures[0].contains("command that 'lockstep doctor --link"));
}
