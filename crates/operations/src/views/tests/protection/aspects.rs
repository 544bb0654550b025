//! Tests that nothing is PROTECTED without a reading.

use api_model::AspectState;

use super::*;

fn with_all_syncs() -> Case {
    let syncs = [
        ("consumer.offset.sync.enable", "true"),
        ("consumer.offset.group.filters", settings::filters::EVERY_GROUP),
        ("acl.sync.enable", "true"),
        ("acl.filters", settings::acl_filters::EXAMPLE),
    ];
    Case::new(&["a", "b"], &[&AUTO_CREATE[..], &syncs].concat())
}

fn in_state(protection: &Protection, state: AspectState) -> Vec<&'static str> {
    let all = protection.aspects.as_ref().unwrap().named();
    all.into_iter().filter(|(_, aspect)| aspect.state == state).map(|(name, _)| name).collect()
}

#[test]
fn an_aspect_has_the_age_of_its_oldest_reading() {
    let aspects = with_all_syncs().check(Protected, "OK", Some(0)).aspects.unwrap();
    assert_eq!(
        aspects.named().map(|(_, aspect)| aspect.age_ms),
        [Some(2), Some(3), Some(5), Some(6), Some(7), None]
    );
    let plain = Case::new(&["a"], &[]).check(Protected, "OK", Some(0));
    assert_eq!(in_state(&plain, AspectState::Off), ["topics", "offsets", "access", "schemas"]);
}

#[test]
fn each_missing_reading_makes_its_aspect_unknown_although_no_task_reports_an_error() {
    for (check, aspect) in [
        ("topic_list", "topics"),
        ("topic_probe", "topics"),
        ("records", "records"),
        ("offsets", "offsets"),
        ("group_probe", "offsets"),
        ("acls", "access"),
        ("configs", "configs"),
    ] {
        let mut case = with_all_syncs();
        case.readings.as_object_mut().unwrap().remove(check).unwrap();
        let found = case.check(Unknown, "OK", (aspect != "topics").then_some(0));
        assert_eq!(in_state(&found, AspectState::Unknown), [aspect]);
        assert_eq!(Vec::from_iter(found.risks.iter().map(|risk| &*risk.kind)), ["NOT_CHECKED"]);
    }
}

#[test]
fn the_readings_of_a_former_manager_do_not_count() {
    let mut case = with_all_syncs();
    let manager = Some(Assignment { node: NodeId(2), epoch: 2, unclean: false });
    case.link.manager.assignment = manager.clone();
    case.first().manager.assignment = manager;
    assert_eq!(in_state(&case.check(Unknown, "OK", None), AspectState::Checked), ["records"]);
}

#[test]
fn an_aspect_needs_the_reading_of_each_upstream_link() {
    let mut upstream = with_all_syncs();
    upstream.link.id = catalog::LinkId("up".into());
    upstream.link.source_cluster_id = "north".into();
    upstream.readings["configs"] = json!(900);
    upstream.readings.as_object_mut().unwrap().remove("acls");
    let mut case = with_all_syncs();
    case.link.destination_cluster_id = "west".into();
    case.catalog.links.insert(upstream.link.id.clone(), Arc::new(upstream.link.clone()));
    let mut snapshot = case.snapshot();
    let FleetSnapshot { links, link_views, mirrors, .. } = upstream.snapshot();
    snapshot.links.extend(links);
    snapshot.link_views.extend(link_views);
    snapshot.mirrors.extend(mirrors);
    let found =
        Facts { catalog: &case.catalog, link: &case.link, snapshot: &snapshot }.of_link().to_row(&case.link);
    assert_eq!(found.level, Partial);
    assert_eq!(in_state(&found, AspectState::Unknown), ["access"]);
    assert_eq!(found.aspects.unwrap().configs.age_ms, Some(900));
}
