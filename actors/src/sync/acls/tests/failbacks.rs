//! Tests of the ACLs of a topic that becomes a mirror again.

use catalog::Action;
use catalog::adoption::ExistingTopicState;
use catalog::failback::{FailbackMode, FormerSource};
use catalog::write_blocks::{BlockState, WriteBlock};

use super::*;

fn failback(world: &World, is_set_up: bool) {
    world.change_link(|link| {
        let mirror = Arc::make_mut(link.mirrors.get_mut("orders").expect("a mirror"));
        let topic = ExistingTopicState { topic_id: mirror.destination_topic_id, ends: vec![], round: 0 };
        let (mode, stopped_mirror) = (FailbackMode::Reverse, world.key.clone());
        mirror.former_source = Some(Arc::new(FormerSource { mode, stopped_mirror, topic, remarks: vec![] }));
        mirror.producer.take_if(|_| !is_set_up);
    });
}

fn remember_stopped(world: &World, topic: &str, kind: StopKind) {
    world.change(|catalog| {
        let record = catalog.acls.get_mut(&world.key.link).expect("a record");
        Arc::make_mut(record).stopped.insert(topic.into(), kind);
    });
}

#[tokio::test(start_paused = true)]
async fn derived_acls_are_deleted_despite_the_deletion_limit_the_filters_and_another_failover() {
    let prefixed = r#"{"aclFilters":[{"resourceFilter":{"patternType":"PREFIXED"},"accessFilter":{}}]}"#;
    let derived: Vec<_> = (0..12).map(|i| format!("ALLOW User:u{i} WRITE TOPIC LITERAL orders *")).collect();
    let derived: Vec<&str> = derived.iter().map(String::as_str).collect();
    for (filters, other) in [
        (::settings::acl_filters::EXAMPLE, StopKind::Promote),
        (::settings::acl_filters::EXAMPLE, StopKind::FailOver),
        (prefixed, StopKind::Promote),
    ] {
        let mut world = world(1, &[(link_keys::ACL_FILTERS.name, filters)]);
        world.record(&derived.iter().map(|text| (*text, Written)).collect::<Vec<_>>());
        remember_stopped(&world, "other", other);
        world.destination.set(&[&derived[..], &[WRITE]].concat());
        world.settle().await;
        assert_eq!((world.destination.acls(), world.recorded()), (acls(&[WRITE]), vec![]), "{other:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_topic_keeps_its_acls_if_the_failback_never_takes_it_over() {
    let mut world = world(1, &[]);
    world.record(&[(EVERY_NARROWED, Written), (READ, Written)]);
    world.destination.set(&[EVERY_NARROWED, READ]);
    failback(&world, false);
    world.settle().await;
    world.catalog.submit(Action::DeleteMirror { mirror: world.key.clone() }).await.expect("deleted");
    world.settle().await;
    assert_eq!(world.destination.acls(), acls(&[EVERY_NARROWED, READ]));
}

#[tokio::test(start_paused = true)]
async fn an_acl_that_an_operator_deletes_from_a_stopped_topic_is_forgotten() {
    let mut world = world(1, &[]);
    world.record(&[(READ, Written)]);
    world.source.set(&[READ]);
    world.change_link(|link| link.mirrors.clear());
    remember_stopped(&world, "orders", StopKind::Promote);
    world.settle().await;
    assert_eq!((world.destination.acls(), world.recorded()), (acls(&[]), vec![]));
}

#[tokio::test(start_paused = true)]
async fn a_grant_that_is_revoked_after_the_clients_have_moved_is_not_created_again() {
    const GROUP: &str = "ALLOW User:a READ GROUP LITERAL billing *";
    let mut world = world(1, &[]);
    world.record(&[(GROUP, Written)]);
    world.source.set(&[GROUP]);
    world.settle().await;
    assert_eq!(world.destination.acls(), acls(&[GROUP]), "a running link repairs its copy");
    world.change_link(|link| link.mirrors.clear());
    remember_stopped(&world, "orders", StopKind::Promote);
    world.destination.set(&[]);
    world.settle().await;
    assert_eq!(world.destination.acls(), acls(&[]));
}

#[tokio::test(start_paused = true)]
async fn a_derived_acl_is_not_copied_back_even_if_no_link_records_it() {
    let world = world(1, &[]);
    failback(&world, true);
    world.destination.set(&[EVERY]);
    world.begin_stop(StopKind::Promote);
    assert_eq!(world.stop(Some(&[EVERY_NARROWED, WRITE]), &open()).await, Ok(vec![]));
    assert_eq!(world.destination.acls(), acls(&[EVERY, WRITE]));
}

#[tokio::test(start_paused = true)]
async fn a_promotion_names_the_copies_whose_original_is_revoked() {
    let world = world(1, &[]);
    world.record(&[(EVERY_NARROWED, Written), (READ, Written), (WRITE, Written)]);
    world.change(|catalog| {
        let (id, source_cluster_id, destination_cluster_id) =
            (LinkId("back".into()), "west".into(), "east".into());
        let record = catalog.acls.remove(&world.key.link).expect("a record");
        catalog.acls.insert(id.clone(), record);
        let back = Link { id: id.clone(), source_cluster_id, destination_cluster_id, ..fixture::link(&[]) };
        catalog.links.insert(id, back.into());
    });
    world.destination.set(&[EVERY, READ]);
    world.begin_stop(StopKind::Promote);
    let remarks = world.stop(Some(&[EVERY_NARROWED, READ, WRITE]), &open()).await.expect("sent");
    assert!(
        remarks.len() == 1 && remarks[0].starts_with(&format!("{} was not copied back", acl(WRITE))),
        "{remarks:?}"
    );
    assert_eq!(world.destination.acls(), acls(&[EVERY, READ]));
}

#[tokio::test(start_paused = true)]
async fn a_block_stays_until_the_copied_write_grants_are_deleted() {
    const BLOCK: &str = "DENY User:* WRITE TOPIC LITERAL orders *";
    let mut world = world(1, &[]);
    world.record(&[(EVERY_NARROWED, Written), (READ, Written)]);
    world.destination.set(&[EVERY_NARROWED, READ, WRITE, BLOCK]);
    failback(&world, false);
    let west: Arc<str> = "west".into();
    let block =
        WriteBlock { state: BlockState::Lifting, link: world.key.link.clone(), mirrors: BTreeSet::new() };
    world.change(|catalog| {
        catalog.write_blocks = [(west.clone(), Arc::new([("orders".into(), block)].into()))].into()
    });
    let lift = async || {
        let cluster = (&west, world.sync.context.clusters.destination());
        write_block::BlockWriter::default().round(&*world.catalog, &world.key.link, cluster, &open()).await
    };
    world.destination.inject(1, ApiKey::DeleteAcls, Fault::Reject(REQUEST_TIMED_OUT), 1);
    lift().await.expect_err("the first deletion fails");
    assert_eq!(world.destination.acls(), acls(&[EVERY_NARROWED, READ, WRITE, BLOCK]));
    lift().await.expect("both deletions succeed");
    assert_eq!(world.destination.acls(), acls(&[READ, WRITE]));
    world.settle().await;
    assert!(world.recorded().contains(&(acl(EVERY_NARROWED), Written)), "a failover needs the record");
}

#[tokio::test(start_paused = true)]
async fn a_withdrawn_pattern_leaves_a_topic_writable_until_the_failback_takes_it_over() {
    for is_abandoned in [true, false] {
        let mut world = world(1, &[]);
        world.record(&[(EVERY, Written)]);
        world.source.set(&[EVERY]);
        world.destination.set(&[EVERY]);
        failback(&world, false);
        let topics = BTreeSet::from([world.key.topic.clone()]);
        let destination = world.sync.context.clusters.destination();
        patterns::withdraw_before_mirroring(&*world.catalog, destination, &world.key.link, &topics, &open())
            .await
            .expect("withdrawn");
        world.settle().await;
        assert_eq!(world.destination.acls(), acls(&[EVERY_NARROWED]));
        if is_abandoned {
            world.catalog.submit(Action::DeleteMirror { mirror: world.key.clone() }).await.expect("deleted");
        } else {
            world.add_mirrors(&["orders"]);
            failback(&world, true);
        }
        world.settle().await;
        let expected = if is_abandoned { acls(&[EVERY_NARROWED, EVERY]) } else { acls(&[]) };
        assert_eq!(world.without_parts(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn the_failover_of_one_topic_holds_back_no_revocation_on_another() {
    let mut world = world(1, &[]);
    world.record(&[(READ, Written)]);
    world.destination.set(&[READ]);
    remember_stopped(&world, "other", StopKind::FailOver);
    world.settle().await;
    assert_eq!(world.destination.acls(), acls(&[]));
}
