//! Tests of the periodic sync rounds.

use super::*;
use crate::sync::acls::subject;

#[tokio::test(start_paused = true)]
async fn source_acls_are_written_and_recorded() {
    let mut world = world(1, &[]);
    world.source.set(&[READ, GROUP, DENY, WRITE]);
    let found = world.round().await;
    assert!(found.errors.is_empty(), "{:?}", found.errors);
    assert_eq!(world.destination.acls(), acls(&[READ, GROUP, DENY]));
    let mut expected: Vec<_> = [GROUP, READ, DENY].iter().map(|text| (acl(text), Written)).collect();
    expected.push((acl(WRITE), Withheld));
    expected.sort_by(|(a, _), (b, _)| a.cmp(b));
    assert_eq!(world.recorded(), expected);
    assert_eq!(world.applied.borrow().catalog.acls[&world.sync.context.link].as_of_ms, NOW_MS);
}

#[tokio::test(start_paused = true)]
async fn a_rejected_acl_is_kept_when_another_client_creates_it() {
    let on_other_topic = "ALLOW User:a READ TOPIC LITERAL refunds *";
    let mut world = world(1, &[]);
    world.source.set(&[on_other_topic]);
    world.destination.inject(1, ApiKey::CreateAcls, Fault::Reject(INVALID_REQUEST), 1);
    let found = world.round().await;
    assert!(found.errors.values().any(|error| error.detail.contains("42")), "{:?}", found.errors);
    assert_eq!(world.recorded(), []);
    world.destination.set(&[on_other_topic]);
    for at_source in [&[on_other_topic][..], &[], &[], &[]] {
        world.source.set(at_source);
        world.round().await;
    }
    assert_eq!(world.destination.acls(), acls(&[on_other_topic]));
}

#[tokio::test(start_paused = true)]
async fn a_rejected_acl_is_not_retried_in_every_round() {
    let mut world = world(1, &[]);
    world.source.set(&[READ]);
    world.destination.inject(1, ApiKey::CreateAcls, Fault::Reject(INVALID_REQUEST), 9);
    for _ in 0..5 {
        assert_eq!(world.round().await.errors.len(), 1);
    }
    assert_eq!(world.destination.request_count(1, ApiKey::CreateAcls), 1);
    tokio::time::sleep(Duration::from_secs(61)).await;
    world.round().await;
    assert_eq!(world.destination.request_count(1, ApiKey::CreateAcls), 2);
}

#[tokio::test(start_paused = true)]
async fn an_allow_waits_when_its_deny_was_rejected() {
    let mut world = world(1, &[]);
    world.source.set(&[READ, GROUP, DENY]);
    world.destination.inject(1, ApiKey::CreateAcls, Fault::Reject(INVALID_REQUEST), 1);
    let found = world.round().await;
    assert_eq!(world.destination.acls(), acls(&[GROUP]));
    assert!(found.remarks[&subject(&acl(READ))].detail.contains("DENY User:* READ"), "{:?}", found.remarks);
    assert_eq!(world.recorded(), [(acl(DENY), Withheld), (acl(GROUP), Written)], "a failover needs the DENY");
}

#[tokio::test(start_paused = true)]
async fn only_the_manager_syncs_acls() {
    use catalog::manager::{LinkManager, ManagerHandOver};

    let of = |node| Some(catalog::Assignment { node, epoch: 1, unclean: false });
    let hand_over = Some(ManagerHandOver { to: NodeId(2), awaited: [HERE].into(), in_doubt: false });
    for manager in [
        LinkManager::default(),
        LinkManager { assignment: of(NodeId(2)), hand_over: None },
        LinkManager { assignment: of(HERE), hand_over },
    ] {
        let mut world = world(1, &[]);
        let gate = world.sync.context.permit(|_, _| true);
        assert!(gate());
        world.change_link(|link| link.manager = manager);
        assert!(!gate(), "a write that was planned before is not sent");
        world.source.set(&[READ, GROUP]);
        world.round().await;
        assert_eq!(world.destination.acls(), acls(&[]));
        assert_eq!(world.recorded(), []);
    }
}

#[tokio::test(start_paused = true)]
async fn a_deny_is_kept_until_its_replacement_is_written() {
    const WIDER: &str = "DENY User:* READ TOPIC LITERAL orders *";
    let mut world = world(1, &[]);
    world.source.set(&[DENY, GROUP]);
    world.round().await;
    world.source.set(&[WIDER]);
    world.destination.inject(1, ApiKey::CreateAcls, Fault::Reject(INVALID_REQUEST), 1);
    for _ in 0..3 {
        world.round().await;
    }
    assert_eq!(world.destination.acls(), acls(&[DENY]), "only the ALLOW was deleted");
    tokio::time::sleep(Duration::from_secs(61)).await;
    world.round().await;
    assert_eq!(world.destination.acls(), acls(&[WIDER]));
}

#[tokio::test(start_paused = true)]
async fn the_next_round_confirms_a_write_without_a_response() {
    let mut world = world(1, &[]);
    world.source.set(&[READ]);
    world.destination.inject(1, ApiKey::CreateAcls, Fault::ApplyAndClose, 1);
    assert!(!world.round().await.errors.is_empty());
    assert_eq!(world.recorded(), [(acl(READ), Intended)]);
    assert!(world.round().await.errors.is_empty());
    assert_eq!(world.recorded(), [(acl(READ), Written)]);
}

#[tokio::test(start_paused = true)]
async fn a_second_broker_must_confirm_a_deletion() {
    let mut world = world(2, &[]);
    world.source.set(&[READ, GROUP]);
    world.round().await;
    world.source.hide(1, &[READ]);
    for _ in 0..4 {
        world.round().await;
        assert_eq!(world.destination.acls(), acls(&[READ, GROUP]), "the second broker has it");
    }
    world.source.inject(2, ApiKey::DescribeAcls, Fault::Close, 1);
    world.source.set(&[GROUP]);
    let found = world.round().await;
    assert!(
        found.remarks[&Subject::Link].detail.contains("no second broker confirms it"),
        "{:?}",
        found.remarks
    );
    assert_eq!(world.destination.acls(), acls(&[READ, GROUP]));
    world.round().await;
    assert_eq!(world.destination.acls(), acls(&[GROUP]));
}

#[tokio::test(start_paused = true)]
async fn with_one_broker_a_second_round_confirms_a_deletion() {
    let mut world = world(1, &[]);
    world.source.set(&[READ, GROUP]);
    world.round().await;
    world.source.set(&[GROUP]);
    world.round().await;
    assert_eq!(world.destination.acls(), acls(&[READ, GROUP]));
    world.round().await;
    assert_eq!(world.destination.acls(), acls(&[GROUP]));
}

#[tokio::test(start_paused = true)]
async fn a_suddenly_empty_source_list_deletes_nothing_and_is_an_error() {
    let mut world = world(1, &[]);
    let many: Vec<String> = (0..12).map(|i| format!("ALLOW User:a READ GROUP LITERAL g{i} *")).collect();
    let many: Vec<&str> = many.iter().map(String::as_str).collect();
    world.source.set(&many);
    world.round().await;
    world.source.set(&[]);
    for _ in 0..3 {
        let errors = world.round().await.errors;
        assert_eq!(world.destination.acls().len(), 12);
        assert!(world.recorded().len() == 12);
        let message = errors.get(&Subject::Link).map(|error| error.detail.as_str()).unwrap_or_default();
        assert!(
            message.is_empty() || message.contains("no longer has 12 of the link's 12 ACLs"),
            "{message}"
        );
    }
    assert!(world.round().await.errors.contains_key(&Subject::Link));
}

#[tokio::test(start_paused = true)]
async fn nothing_is_written_while_names_of_stopped_mirrors_are_lost() {
    let mut world = world(1, &[]);
    world.source.set(&[READ]);
    let record = AclRecord { stopped_unnamed: 2, ..AclRecord::default() };
    world.change(|catalog| drop(catalog.acls.insert(world.sync.context.link.clone(), Arc::new(record))));
    let found = world.round().await;
    assert!(found.errors[&Subject::Link].detail.starts_with("2 deleted mirrors that had stopped"));
    assert!(world.destination.acls().is_empty());
}

#[tokio::test(start_paused = true)]
async fn removals_make_room_in_a_full_record() {
    let world = world(1, &[]);
    let name = |i: usize| acl(&format!("ALLOW User:a READ GROUP LITERAL g{i:05} *"));
    let full = (0..ACLS_MAX).map(|i| (record::binding(&name(i)), Written)).collect();
    let full = AclRecord { acls: full, ..AclRecord::default() };
    world.change(|catalog| drop(catalog.acls.insert(world.sync.context.link.clone(), Arc::new(full))));
    let change = |i, expected, state| AclChange { acl: record::binding(&name(i)), expected, state };
    let added = (0..ACL_CHANGES_MAX).map(|i| change(ACLS_MAX + i, None, Some(Intended)));
    let forgotten = (0..ACL_CHANGES_MAX).map(|i| change(i, Some(Written), None));
    let changes = added.chain(forgotten).collect();
    writer::record_changes(&*world.catalog, &world.sync.context.link, changes).await.expect("there is room");
}

#[tokio::test(start_paused = true)]
async fn mode_mirror_spares_principals_of_the_destinations_other_links() {
    let mut world = world(1, &[(link_keys::ACL_SYNC_MODE.name, "mirror")]);
    let of_other = "ALLOW User:other READ TOPIC LITERAL x *";
    let of_reader = "ALLOW User:reader READ TOPIC LITERAL x *";
    let of_stranger = "ALLOW User:nobody READ TOPIC LITERAL x *";
    world.destination.set(&[of_other, of_reader, of_stranger]);
    world.change(|catalog| {
        let cluster = |name: &str| catalog::Cluster {
            name: name.into(),
            cluster_id: name.into(),
            configs: [("bootstrap.servers".to_owned(), "a:1".to_owned())].into(),
        };
        for name in ["west", "north"] {
            catalog.clusters.insert(name.into(), Arc::new(cluster(name)));
        }
        let configs = |principal: &str| {
            let servers = ("bootstrap.servers".to_owned(), "a:1".to_owned());
            [servers, (link_keys::ACL_OWN_PRINCIPALS.name.to_owned(), principal.to_owned())].into()
        };
        let id = |id: &str| catalog::LinkId(id.into());
        let other = Link {
            id: id("other"),
            destination_cluster_id: "west".into(),
            configs: configs("User:other"),
            ..fixture::link(&[])
        };
        let reader = Link {
            id: id("reader"),
            destination: "north".into(),
            source_cluster_id: "west".into(),
            destination_cluster_id: "north".into(),
            configs: configs("User:reader"),
            ..fixture::link(&[])
        };
        for link in [other, reader] {
            catalog.links.insert(link.id.clone(), Arc::new(link));
        }
    });
    for _ in 0..2 {
        let errors = world.round().await.errors;
        assert!(errors.is_empty(), "{errors:?}");
    }
    assert_eq!(world.destination.acls(), acls(&[of_other, of_reader]));
    let applied = world.applied.borrow().clone();
    let link = &applied.catalog.links[&world.sync.context.link];
    let owned =
        principals_of_others(&world.sync.context.dial, &applied.catalog, link, AclSyncMode::Owned).await;
    assert_eq!(owned, Ok(BTreeSet::new()), "owned mode never deletes their ACLs");
}

#[tokio::test(start_paused = true)]
async fn the_timestamp_advances_only_when_the_record_matches_the_source() {
    let mut world = world(1, &[]);
    world.record(&[(READ, Written), (GROUP, Written)]);
    let long_ago = NOW_MS - 120_000;
    world.change(|catalog| {
        catalog.acls.values_mut().for_each(|record| Arc::make_mut(record).as_of_ms = long_ago);
    });
    world.destination.set(&[READ, GROUP]);
    world.source.set(&[GROUP]);
    let as_of_ms = |world: &World| world.applied.borrow().catalog.acls[&world.sync.context.link].as_of_ms;
    world.round().await;
    assert_eq!(as_of_ms(&world), long_ago, "the record has an ACL that may be revoked");
    world.round().await;
    assert_eq!((as_of_ms(&world), world.destination.acls()), (NOW_MS, acls(&[GROUP])));
}

#[tokio::test(start_paused = true)]
async fn a_revoked_acl_is_kept_while_another_link_has_it() {
    let mut world = world(1, &[]);
    world.record(&[(READ, Written)]);
    world.destination.set(&[READ]);
    let (id, west) = (catalog::LinkId("other".into()), "west".into());
    let other = Link { id: id.clone(), destination_cluster_id: west, ..fixture::link(&[]) };
    let acls_of_other = [(record::binding(&acl(READ)), Written)].into();
    world.change(|catalog| {
        let record = AclRecord { acls: acls_of_other, ..AclRecord::default() };
        catalog.acls.insert(id.clone(), Arc::new(record));
        catalog.links.insert(id, Arc::new(other));
    });
    for _ in 0..2 {
        world.round().await;
    }
    assert_eq!((world.recorded(), world.destination.acls()), (vec![], acls(&[READ])));
}

#[tokio::test(start_paused = true)]
async fn a_round_that_has_created_many_acls_waits_until_the_broker_lists_them() {
    let grants =
        Vec::from_iter((0..1_500).map(|user| format!("ALLOW User:{user} READ TOPIC LITERAL orders *")));
    let mut world = world(1, &[]);
    world.source.set(&texts(&grants));
    world.destination.hide(1, &texts(&grants));
    let destination = world.destination.clone();
    let catch_up = async {
        tokio::time::sleep(Duration::from_secs(20)).await;
        destination.hide(1, &[]);
    };
    tokio::join!(world.settle(), catch_up);
    assert_eq!(destination.request_count(1, ApiKey::CreateAcls), 2);
}
