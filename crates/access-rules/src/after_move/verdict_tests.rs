//! Tests which differences lower a link's protection, and how they are described.

use catalog::access::USERS_MAX;
use catalog::risks::RiskKind;
use catalog::stop::{Stop, StopKind};
use catalog::{Action, MirrorStatus};
use data_path::support::fixture::{self, HERE};
use kafka::api::acls::DescribedAcls;
use kafka::api::users::ScramUsers;

use super::*;
use crate::differences::{self, Described};
use crate::fixture::{acl, acls};
use crate::meaning::AccessFacts;

const READ: &str = "ALLOW User:a READ TOPIC LITERAL orders *";
const WRITE: &str = "ALLOW User:a WRITE TOPIC LITERAL orders *";
const GROUPS: &str = "ALLOW User:a READ GROUP LITERAL * *";
const IDS: &str = "ALLOW User:a WRITE TRANSACTIONAL_ID PREFIXED pay *";
const DENY: &str = "DENY User:a READ TOPIC LITERAL orders *";
const SHA_256: &str = "SCRAM-SHA-256";
const SHA_512: &str = "SCRAM-SHA-512";
const NONE: [&str; 0] = [];

fn closed() -> Rules {
    Rules { configured_open: Some(false), is_super_user: Some(false), ..Rules::default() }
}

/// A link that mirrors `orders` and `other` between closed clusters, before its first round.
struct Case {
    link: Link,
    lists: AclLists,
    logins: Logins,
}

fn case(source: &[&str], destination: &[&str]) -> Case {
    let described = |texts| DescribedAcls { acls: acls(texts), unknown: 0 };
    let lists = AclLists {
        source: described(source),
        destination: described(destination),
        own_principals: ["User:lockstep".to_owned()].into(),
        facts: AccessFacts {
            source: closed(),
            destination: closed(),
            has_all_acls: true,
            ..Default::default()
        },
    };
    let link = fixture::link(&["orders", "other"].map(|name| (name, vec![fixture::owned_by(HERE, false)])));
    let case = Case { link, lists, logins: Logins::default() };
    case.with("acl.sync.enable", "true").with("acl.filters", settings::acl_filters::EXAMPLE)
}

fn scram(users: &[(&str, &'static str)]) -> ScramUsers {
    let mut all = ScramUsers::new();
    for (name, mechanism) in users {
        all.entry((*name).to_owned()).or_default().insert(mechanism, 4_096);
    }
    all
}

fn lines(list: &catalog::access::DifferenceList) -> Vec<String> {
    list.listed.iter().map(|found| format!("{}: {}", found.principal, found.detail)).collect()
}

impl Case {
    fn with(mut self, key: &str, value: &str) -> Self {
        self.link.configs.insert(key.into(), value.into());
        self
    }

    fn catalog(&self) -> Catalog {
        let mut catalog = Catalog::default();
        catalog.links.insert(self.link.id.clone(), Arc::new(self.link.clone()));
        catalog
    }

    fn verdict(&self) -> Verdict {
        judge(&self.catalog(), &self.link, &self.lists, &self.logins)
    }

    fn refused(&self) -> Vec<String> {
        lines(&self.verdict().differences.refused)
    }

    fn writers(&self) -> Vec<String> {
        lines(&self.verdict().differences.writers)
    }

    /// Returns true if the verdict needed a command.
    fn record(&mut self) -> bool {
        let command = self.verdict().command(&self.link);
        let Some(Action::RecordAccess { differences, .. }) = command else { return false };
        self.link.record_access(differences, 1);
        true
    }

    fn described(&self, topic: &str) -> Vec<Described> {
        differences::describe(&self.link, &[&*self.link.mirrors[topic]])
    }
}

#[test]
fn grants_that_the_next_round_or_the_stop_copies_are_no_difference() {
    let mut fresh = case(&[READ, WRITE, GROUPS, IDS, "ALLOW User:b ALL TOPIC PREFIXED o *"], &[]);
    assert_eq!(fresh.verdict().differences, Default::default());
    assert!(!fresh.record());
}

#[test]
fn a_deny_of_the_destination_refuses_a_user_of_the_mirrors() {
    for (deny, expected) in [
        (DENY, "READ on topic 'orders'"),
        ("DENY User:* READ TOPIC PREFIXED or *", "READ for User:* on the topic prefix 'or'"),
        ("DENY User:a ALL TOPIC LITERAL * *", "ALL on all topics"),
        ("DENY User:a DESCRIBE TOPIC LITERAL orders *", "DESCRIBE on topic 'orders'"),
        ("DENY User:a WRITE TOPIC LITERAL orders 10.0.0.1", "WRITE on topic 'orders' from 10.0.0.1"),
        ("DENY User:a READ GROUP LITERAL billing *", "READ on group 'billing'"),
        ("DENY User:* READ GROUP PREFIXED bill *", "READ for User:* on the group prefix 'bill'"),
        ("DENY User:a WRITE TRANSACTIONAL_ID LITERAL pay-1 *", "WRITE on transactional id 'pay-1'"),
    ] {
        let mut case = case(&[READ, WRITE, GROUPS, IDS], &[deny]);
        assert_eq!(case.refused(), [format!("User:a: a DENY of {expected}")], "{deny}");
        assert!(case.record() && !case.record());
        assert_eq!((case.described("orders").len(), case.described("other").len()), (1, 0), "{deny}");
    }
}

#[test]
fn a_deny_that_refuses_no_client_for_certain_lowers_nothing() {
    let others = ["ALLOW User:b READ GROUP LITERAL * *", "ALLOW User:lockstep READ TOPIC LITERAL * *"];
    for deny in [
        "DENY User:a READ TOPIC LITERAL local *",
        "DENY User:a DELETE TOPIC LITERAL orders *",
        "DENY User:b READ GROUP LITERAL billing *",
        "DENY User:* READ TOPIC LITERAL orders 10.0.0.1",
        "DENY User:* WRITE TOPIC LITERAL orders *",
        "DENY User:a WRITE TRANSACTIONAL_ID PREFIXED lockstep. *",
        "DENY User:lockstep READ TOPIC LITERAL other *",
    ] {
        let own =
            ["ALLOW User:a ALL TOPIC LITERAL orders *", "ALLOW User:a WRITE TRANSACTIONAL_ID LITERAL * *"];
        assert_eq!(case(&[own, others].concat(), &[deny]).refused(), NONE, "{deny}");
    }
    assert_eq!(case(&[READ, DENY], &[DENY]).refused(), NONE);
}

#[test]
fn a_grant_outside_the_filters_is_missing_only_if_the_lists_are_whole() {
    let filters = r#"{"aclFilters":[{"resourceFilter":{"resourceType":"topic"},"accessFilter":{}}]}"#;
    let mut case = case(&[READ, GROUPS], &[]).with("acl.filters", filters);
    assert_eq!(case.refused(), ["User:a: no grant of READ on all groups"]);
    case.lists.facts.has_all_acls = false;
    assert_eq!(case.refused(), NONE);
    case.lists.destination.acls.insert(acl(DENY));
    assert_eq!(case.refused(), ["User:a: a DENY of READ on topic 'orders'"]);
    case.lists.facts.destination.custom_class = Some("example.Roles".into());
    assert_eq!(case.verdict(), Verdict::default());
}

#[test]
fn a_login_is_missing_only_if_the_destination_offers_its_mechanism() {
    let judged =
        |source: &[(&str, &'static str)], destination: &[(&str, &'static str)], enabled: &[&'static str]| {
            let mut case = case(&[READ, "ALLOW User:lockstep READ TOPIC LITERAL * *"], &[]);
            case.logins = Logins::new(scram(source), scram(destination));
            case.logins.offered.extend(enabled);
            (
                case.refused(),
                case.verdict().unjudged.is_some_and(|text| text.contains("whether User:a can log in")),
            )
        };
    let missing = (vec!["User:a: no SCRAM-SHA-256 login".to_owned()], false);
    let users = [("a", SHA_256), ("unused", SHA_256), ("lockstep", SHA_256)];
    assert_eq!(judged(&users, &[("admin", SHA_256)], &[]), missing);
    assert_eq!(judged(&users, &[], &[SHA_256]), missing);
    assert_eq!(judged(&users, &[("a", SHA_512), ("admin", SHA_256)], &[]), missing);
    assert_eq!(judged(&users, &[("a", SHA_256)], &[]), (vec![], false));
    let both = [("a", SHA_256), ("a", SHA_512)];
    assert_eq!(judged(&both, &[("a", SHA_512)], &[SHA_256]), missing);
    assert_eq!(judged(&both, &[("a", SHA_512)], &[]), (vec![], true));
    assert_eq!(judged(&users, &[("a", SHA_512)], &[]), (vec![], true));
    assert_eq!(judged(&users, &[], &[]), (vec![], true));
    assert_eq!(judged(&[], &[], &[]), (vec![], true));
}

#[test]
fn only_the_destinations_own_working_write_grants_open_a_mirror() {
    let wide = "ALLOW User:b ALL TOPIC PREFIXED o *";
    assert_eq!(case(&[WRITE], &[WRITE]).writers(), ["User:a: WRITE on topic 'orders'"]);
    assert_eq!(case(&[], &[wide]).writers(), ["User:b: ALL on the topic prefix 'o'"]);
    for destination in [
        &["ALLOW User:a WRITE TOPIC LITERAL local *"][..],
        &["ALLOW User:lockstep ALL TOPIC LITERAL * *"],
        &[WRITE, "DENY User:a WRITE TOPIC LITERAL orders *"],
        &[wide, "ALLOW User:b ALTER CLUSTER LITERAL kafka-cluster *"],
    ] {
        assert_eq!(case(&[], destination).writers(), NONE, "{destination:?}");
    }
    assert_eq!(case(&[WRITE], &[WRITE]).with("acl.sync.write.on.mirrors", "copy").writers(), NONE);
}

#[test]
fn a_source_without_an_authorizer_differs_from_a_destination_that_needs_grants() {
    let case = case(&[], &[]);
    let refused = |texts: &[&str], rules: Rules| {
        let verdict = Verdict::of_open_source(&Catalog::default(), &case.link, &acls(texts), &rules);
        verdict.differences.refused.listed.first().and_then(|found| found.topics.as_ref().map(BTreeSet::len))
    };
    assert_eq!(refused(&[], closed()), Some(2));
    assert_eq!(refused(&[READ], Rules::default()), Some(1));
    assert_eq!(refused(&[], Rules::default()), None);
    assert_eq!(refused(&["ALLOW User:* ALL TOPIC LITERAL * *"], closed()), None);
}

#[test]
fn the_printed_command_keeps_the_accepted_users_and_needs_no_new_comparison() {
    let everybody = "ALLOW User:* READ TOPIC LITERAL orders *";
    let denies = ["CN=a,O=b", "b", "c,acl.sync.mode=mirror", "d;e"]
        .map(|name| format!("DENY User:{name} READ TOPIC LITERAL orders *"));
    let mut case = case(&[everybody], &denies.each_ref().map(String::as_str));
    case.record();
    case = case.with(Link::ACCEPTED_DIFFERENCES_KEY, "User:b");
    let [open, accepted] = &case.described("orders")[..] else { panic!("two messages") };
    assert!(
        open.detail.contains("refuses 3 users: User:CN=a,O=b (a DENY of READ on topic 'orders'); "),
        "{open:?}"
    );
    let advice = open.advice.as_deref().expect("a command");
    assert!(advice.starts_with("To accept 1 of these users instead, run: lockstep link update "), "{advice}");
    assert!(advice.ends_with(" --config 'acl.sync.accepted.differences=User:b;User:CN=a,O=b'"), "{advice}");
    assert!(accepted.is_accepted && accepted.detail.contains("User:b"), "{accepted:?}");
    assert!(differences::risk_at_stop(&case.link, &case.link.mirrors["orders"]).is_some());

    case = case.with(Link::ACCEPTED_DIFFERENCES_KEY, "User:*");
    assert!(
        case.described("orders").iter().all(|found| found.is_accepted && found.kind == RiskKind::AccessLost)
    );
    assert_eq!(differences::risk_at_stop(&case.link, &case.link.mirrors["orders"]), None);
}

#[test]
fn the_record_is_bounded_and_accepted_users_hide_no_other() {
    let mut case = case(&["ALLOW User:* READ TOPIC LITERAL orders *"], &[]);
    let name = |number: usize| format!("User:{number:03}");
    let deny = |number| acl(&format!("DENY {} READ TOPIC LITERAL orders *", name(number)));
    case.lists.destination.acls.extend((0..=USERS_MAX).map(deny));
    case.record();
    let refused = &case.link.access.differences.refused;
    assert_eq!((refused.listed.len(), refused.unlisted), (USERS_MAX, 1));
    assert!(case.described("orders")[0].detail.ends_with("User:019; and 81 more"));

    case = case.with(Link::ACCEPTED_DIFFERENCES_KEY, &Vec::from_iter((0..USERS_MAX).map(name)).join(";"));
    assert!(!case.described("orders")[0].is_accepted);
    case.record();
    assert!(case.described("orders")[0].detail.contains("refuses User:100 ("));
}

#[test]
fn a_difference_outlasts_the_fence_until_the_stop_has_ended() {
    let mut case = case(&[READ], &[DENY]);
    case.record();
    let mut set_status = |status| {
        let mirror = Arc::make_mut(case.link.mirrors.get_mut("orders").expect("a mirror"));
        mirror.status = status;
        mirror.stop = Some(Stop {
            kind: StopKind::FailOver,
            requested_at_ms: 1,
            before: MirrorStatus::Active,
            fenced_at_ms: Some(1),
            ends: Vec::new(),
            remarks: Vec::new(),
            reversal: None,
            is_wave: false,
        });
        case.record()
    };
    assert!(!set_status(MirrorStatus::PendingStopped));
    assert!(set_status(MirrorStatus::Stopped));
}

#[test]
fn the_fingerprint_changes_with_each_input() {
    let fingerprint = |case: &Case| {
        let catalog = case.catalog();
        let settings = AclSettings::configured(&case.link.configs);
        let plan = plan_link(&catalog, &case.link, &settings, &case.lists);
        let comparison = Comparison::of_link(&catalog, &case.link, &settings, (&case.lists, &plan));
        comparison.expect("a known authorizer").fingerprint(&case.logins)
    };
    let changes: [fn(&mut Case); 6] = [
        |_| {},
        |case| case.lists.source.acls.extend([acl(GROUPS)]),
        |case| case.lists.destination.acls.extend([acl(DENY)]),
        |case| case.lists.facts.source.configured_open = Some(true),
        |case| drop(case.link.mirrors.remove("other")),
        |case| case.logins.source = scram(&[("a", SHA_256)]),
    ];
    let all = changes.map(|change| {
        let mut case = case(&[READ], &[]);
        change(&mut case);
        fingerprint(&case)
    });
    assert_eq!(BTreeSet::from(all).len(), all.len());
    // The sync's own copy changes nothing.
    assert_eq!(fingerprint(&case(&[READ], &[READ])), all[0]);
}

/// Returns a way back from a standby that had these ACLs before the clients came, and the catalog with both links.
fn way_back(source: &[&str], destination: &[&str], own: &[&str]) -> (Case, Catalog) {
    use catalog::homes::{OwnAcl, OwnResources, WayBack};
    let mut back = case(&[source, own].concat(), destination);
    (back.link.source_cluster_id, back.link.destination_cluster_id) = ("west".into(), "east".into());
    let mut out = Link {
        id: catalog::LinkId("out".into()),
        source_cluster_id: "east".into(),
        destination_cluster_id: "west".into(),
        configs: back.link.configs.clone(),
        ..Link::default()
    };
    let acls = own.iter().map(|text| (record::binding(&acl(text)), OwnAcl::OnlyHere)).collect();
    out.homes.own = Some(OwnResources { acls, ..OwnResources::default() });
    back.link.homes.way_back = Some(WayBack::Of(out.id.clone()));
    let mut catalog = back.catalog();
    catalog.links.insert(out.id.clone(), Arc::new(out));
    (back, catalog)
}

#[test]
fn the_standbys_own_acls_are_neither_missing_at_home_nor_revoked_afterwards() {
    let own = ["ALLOW User:w READ TOPIC LITERAL * *", "ALLOW User:w ALTER CLUSTER LITERAL kafka-cluster *"];
    let (back, catalog) = way_back(&[READ], &[READ], &own);
    assert_eq!(judge(&catalog, &back.link, &back.lists, &back.logins).differences, Default::default());
    let settings = AclSettings::configured(&back.link.configs);
    let plan = plan_link(&catalog, &back.link, &settings, &back.lists);
    let mirrors = [&*back.link.mirrors["orders"]];
    let changes =
        predict(&catalog, &back.link, &settings, &back.lists, plan, &mirrors).expect("compared").changes;
    let is_routine = |change: &AccessChange| {
        change.kind == api_model::ClientDifferenceKind::AccessNotSynced && change.to_add.is_empty()
    };
    assert!(changes.len() == 2 && changes.iter().all(is_routine), "{changes:#?}");

    let out = &catalog.links[&catalog::LinkId("out".into())];
    assert_eq!(exported(&catalog, out, &back.lists.source.acls), acls(&[READ]));
}

#[test]
fn a_way_back_counts_only_the_users_that_a_carried_grant_names() {
    let public = "ALLOW User:* READ TOPIC LITERAL other *";
    let own = ["ALLOW User:a READ GROUP PREFIXED west- *", "ALLOW User:w READ GROUP PREFIXED west- *"];
    let judged = |source: &[&str]| {
        let (mut back, catalog) = way_back(source, &[public], &own);
        back.logins = Logins::new(scram(&[("a", SHA_256), ("w", SHA_256)]), scram(&[("admin", SHA_256)]));
        let verdict = judge(&catalog, &back.link, &back.lists, &back.logins);
        assert!(verdict.unjudged.is_some_and(|text| text.contains("no login for User:w,")));
        lines(&verdict.differences.refused)
    };
    assert_eq!(judged(&[public, READ, GROUPS]), ["User:a: no SCRAM-SHA-256 login"]);
    assert_eq!(
        judged(&[public, READ]),
        ["User:a: no SCRAM-SHA-256 login, no grant of READ on the group prefix 'west-'"]
    );
}
