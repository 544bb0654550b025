use data_path::support::fixture;
use kafka::authorizer::Rules;

use super::*;
use crate::fixture::acls;

const OWN: &str = "ALLOW User:lockstep ALL TOPIC LITERAL * *";
const APP: &str = "ALLOW User:app READ TOPIC LITERAL orders *";
const WIDE: &str = "ALLOW User:b READ TOPIC PREFIXED ord *";
const DENIES: [&str; 2] =
    ["DENY User:b READ TOPIC LITERAL orders *", "DENY User:b DESCRIBE TOPIC LITERAL orders *"];

fn new_link() -> Link {
    fixture::link(&[("orders", vec![])]).with_defaults()
}

fn plan_of(link: &Link, at_source: &[&str], at_destination: &[&str], is_open: bool) -> ReaderPlan {
    let rules =
        |is_open| Rules { configured_open: Some(is_open), is_super_user: Some(false), ..Rules::default() };
    let (at_source, listed, rules) = (acls(at_source), acls(at_destination), [rules(false), rules(is_open)]);
    let input = ReaderInput {
        catalog: &Catalog::default(),
        link,
        settings: &AclSettings::configured(&link.configs),
        own_principals: &["User:lockstep".to_owned()].into(),
        source: &Authorizer::new(&rules[0], &at_source),
        destination: &Authorizer::new(&rules[1], &listed),
        listed: &listed,
    };
    input.plan(&[("orders", &*link.mirrors["orders"])].into())
}

fn denies(at_source: &[&str], at_destination: &[&str]) -> BTreeSet<Acl> {
    plan_of(&new_link(), at_source, at_destination, false).missing.iter().map(deny).collect()
}

#[test]
fn a_wide_grant_admits_nobody_whom_the_source_refuses() {
    assert_eq!(denies(&[APP], &[OWN, WIDE]), acls(&DENIES));
    assert_eq!(denies(&[WIDE, "DENY User:b ALL TOPIC LITERAL orders *"], &[OWN, WIDE]), acls(&DENIES));
    assert_eq!(denies(&["ALLOW User:b WRITE TOPIC LITERAL orders *"], &[OWN, WIDE]), acls(&DENIES[..1]));
    let public = "ALLOW User:* READ TOPIC LITERAL * *";
    assert_eq!(denies(&[public, "DENY User:b ALL TOPIC PREFIXED o *"], &[OWN, public]), acls(&DENIES));
}

#[test]
fn a_reader_of_the_source_or_one_that_is_named_gets_no_deny() {
    assert_eq!(denies(&["ALLOW User:b ALL TOPIC LITERAL orders 10.0.0.1"], &[OWN, WIDE]), acls(&[]));
    assert_eq!(denies(&[APP], &[OWN, WIDE, "ALLOW User:b READ TOPIC LITERAL orders *"]), acls(&[]));
    assert_eq!(denies(&[APP], &[OWN, WIDE, "ALLOW User:b ALTER CLUSTER LITERAL kafka-cluster *"]), acls(&[]));
    assert_eq!(denies(&[APP], &["ALLOW User:mapped ALL TOPIC LITERAL * *"]), acls(&[]), "it may be Lockstep");
    let mut link = new_link();
    link.configs.insert(ACL_ACCEPTED_READERS.name.into(), "User:b".into());
    assert_eq!(plan_of(&link, &[APP], &[OWN, WIDE], false), ReaderPlan::default());
}

#[test]
fn a_mirror_that_no_deny_can_close_is_named() {
    for (at_destination, is_open) in [(&[OWN, "ALLOW User:* READ TOPIC LITERAL * *"][..], false), (&[], true)]
    {
        let plan = plan_of(&new_link(), &[APP], at_destination, is_open);
        assert_eq!((plan.denied.len(), plan.open.len()), (0, 1));
        assert!(plan.exposures()[0].contains("acl.sync.accepted.readers=User:*"));
    }
}

#[test]
fn an_upgrade_reports_todays_readers_and_denies_later_ones() {
    let link = Link { kept_users: Some(["User:b".into()].into()), ..new_link() };
    let plan = plan_of(&link, &[APP], &[OWN, WIDE, "ALLOW User:c READ TOPIC LITERAL * *"], false);
    assert!(plan.denied.iter().all(|denied| &*denied.principal == "User:c") && !plan.denied.is_empty());
    assert!(plan.exposures()[0].starts_with("User:b can read topic 'orders'"), "{plan:?}");
}

#[test]
fn only_the_deny_for_a_revoked_grant_outlasts_the_mirror() {
    let kinds = |place| {
        let mut link = new_link();
        let own = link.homes.own.get_or_insert_default();
        own.acls.insert(binding(&crate::fixture::acl(WIDE)), place);
        Vec::from_iter(plan_of(&link, &[APP], &[OWN, WIDE], false).denied.iter().map(|denied| denied.denial))
    };
    assert_eq!(kinds(OwnAcl::InBoth), [Denial::RevokedReads, Denial::Describes]);
    assert_eq!(kinds(OwnAcl::OnlyHere), [Denial::Reads, Denial::Describes]);
}
