//! Tests of the arrival and the withdrawal of prefixed and wildcard grants.

use catalog::risks::{RiskChange, RiskKind};

use super::*;
use crate::sync::acls::subject;

const PREFIX: &str = "ALLOW User:b WRITE TOPIC PREFIXED or *";
const ON_NEW_TOPIC: &str = "ALLOW User:b WRITE TOPIC LITERAL organs *";

async fn synced(configs: &[(&str, &str)], at_source: &[&str]) -> World {
    let mut world = world(1, configs);
    world.source.set(at_source);
    world.settle().await;
    world
}

fn expansion(risks: &[RiskChange]) -> Option<Arc<str>> {
    let risk = risks.iter().find(|risk| risk.kind == RiskKind::AccessNotCopied)?;
    Some(risk.observed.as_ref()?.detail.clone())
}

/// Stops the mirror, and returns what both its plan and its result say about expanded patterns.
async fn stop(world: &World, topic: &str, kind: StopKind) -> Option<Arc<str>> {
    let applied = world.catalog.applied();
    let link = &applied.catalog.links[&world.key.link];
    let clusters = &world.sync.context.clusters;
    let source = (kind == StopKind::Promote).then(|| clusters.source());
    let mirrors = [&*link.mirrors[topic]];
    let plan =
        patterns::forecast(source, clusters.destination(), &applied.catalog, link, &mirrors, LIMIT).await;
    world.fence(&[topic], kind);
    let outcome = world.write(&[topic], &open(), 0).await[topic].clone().expect("the step ends");
    world.mark_stopped(&[topic]);
    assert_eq!(expansion(&plan.expect("a plan")), expansion(&outcome.risks));
    expansion(&outcome.risks)
}

#[tokio::test(start_paused = true)]
async fn a_pattern_arrives_with_its_last_mirror_and_stays_deleted_if_an_operator_deletes_it() {
    for pattern in [PREFIX, EVERY] {
        let mut world = synced(&[], &[pattern]).await;
        world.add_mirrors(&["origins"]);
        assert_eq!(stop(&world, "orders", StopKind::Promote).await, None);
        world.settle().await;
        assert_eq!(world.without_parts(), acls(&[EVERY_NARROWED]));
        assert_eq!(stop(&world, "origins", StopKind::FailOver).await, None);
        assert_eq!(world.without_parts(), acls(&[EVERY_NARROWED, pattern]));
        let literals = [EVERY_NARROWED, "ALLOW User:b WRITE TOPIC LITERAL origins *"];
        world.destination.set(&literals);
        world.settle().await;
        assert_eq!(world.without_parts(), acls(&literals));
    }
}

#[tokio::test(start_paused = true)]
async fn a_pattern_arrives_without_the_source_when_another_links_mirror_is_deleted() {
    for is_revoked in [false, true] {
        let mut world = synced(&[], &[PREFIX]).await;
        let id = LinkId("other".into());
        let other = Link {
            id: id.clone(),
            destination_cluster_id: "west".into(),
            ..fixture::link(&[("origins", vec![])])
        };
        world.change(|catalog| drop(catalog.links.insert(id.clone(), other.into())));
        world.lose_source();
        stop(&world, "orders", StopKind::FailOver).await;
        world.round().await;
        assert_eq!(world.without_parts(), acls(&[EVERY_NARROWED]));
        if is_revoked {
            world.destination.set(&[]);
        }
        world.change(|catalog| drop(catalog.links.remove(&id)));
        world.round().await;
        assert_eq!(world.without_parts().contains(&acl(PREFIX)), !is_revoked);
    }
}

#[tokio::test(start_paused = true)]
async fn a_pattern_stays_expanded_while_it_would_open_a_topic_that_the_source_lacks() {
    for kind in [StopKind::Promote, StopKind::FailOver] {
        let mut world = synced(&[], &[PREFIX]).await;
        world.destination.add_topics(&["organs"]);
        assert!(stop(&world, "orders", kind).await.expect("a risk").contains("topic 'organs'"));
        assert!(
            world.round().await.remarks[&subject(&acl(PREFIX))].detail.contains("destination's own topic")
        );
        assert_eq!(world.without_parts(), acls(&[EVERY_NARROWED]));
        world.source.add_topics(&["organs"]);
        tokio::time::sleep(Duration::from_secs(60)).await;
        world.settle().await;
        assert_eq!(world.without_parts(), acls(&[EVERY_NARROWED, PREFIX]));
    }
}

#[tokio::test(start_paused = true)]
async fn a_reverse_links_copy_of_a_local_topic_does_not_let_a_pattern_open_that_topic() {
    let mut world = synced(&[], &[PREFIX]).await;
    world.destination.add_topics(&["organs"]);
    stop(&world, "orders", StopKind::Promote).await.expect("a risk");
    let mut back = fixture::link(&[("organs", vec![])]);
    (back.id, back.source_cluster_id, back.destination_cluster_id) =
        (LinkId("back".into()), "west".into(), "east".into());
    world.change(|catalog| drop(catalog.links.insert(back.id.clone(), back.into())));
    world.source.add_topics(&["organs"]);
    tokio::time::sleep(Duration::from_secs(60)).await;
    world.settle().await;
    assert_eq!(world.without_parts(), acls(&[EVERY_NARROWED]));
}

#[tokio::test(start_paused = true)]
async fn a_pattern_stays_expanded_if_it_lacks_a_deny_or_could_not_be_withdrawn() {
    let allows = r#"{"aclFilters":[{"resourceFilter":{},"accessFilter":{"permissionType":"ALLOW"}}]}"#;
    let limited =
        synced(&[("acl.filters", allows)], &[PREFIX, "DENY User:b WRITE TOPIC LITERAL organs *"]).await;
    let additive = synced(&[("acl.sync.mode", "additive")], &[PREFIX]).await;
    for mut world in [limited, additive] {
        assert!(stop(&world, "orders", StopKind::FailOver).await.is_some());
        world.settle().await;
        tokio::time::sleep(Duration::from_secs(60)).await;
        world.settle().await;
        assert_eq!(world.without_parts(), acls(&[EVERY_NARROWED]));
    }
}

#[tokio::test(start_paused = true)]
async fn sets_that_stop_together_share_their_patterns_and_wait_only_briefly() {
    let grants: Vec<String> = (0..100).map(|i| format!("ALLOW User:u{i} WRITE TOPIC PREFIXED t *")).collect();
    let topics: Vec<String> = (0..12).map(|i| format!("t{i}")).collect();
    let topics = texts(&topics);
    let (first, second) = topics.split_at(2);
    for is_second_stuck in [false, true] {
        let mut world = world(1, &[]);
        world.add_mirrors(&topics);
        world.source.set(&texts(&grants));
        world.round().await;
        world.fence(&topics, StopKind::FailOver);
        assert!(world.write(first, &open(), 0).await.values().all(Result::is_err));
        assert_eq!(world.without_parts(), acls(&[]));
        if is_second_stuck {
            tokio::time::sleep(Duration::from_secs(3)).await;
        } else {
            assert!(world.write(second, &open(), 0).await.values().all(Result::is_ok));
        }
        assert!(world.write(first, &open(), 1).await.values().all(Result::is_ok));
        world.settle().await;
        assert_eq!(world.without_parts().len(), if is_second_stuck { 200 } else { 100 });
    }
}

#[tokio::test(start_paused = true)]
async fn a_pattern_is_withdrawn_only_after_its_literal_copies_are_listed() {
    let mut world = synced(&[], &[PREFIX]).await;
    stop(&world, "orders", StopKind::Promote).await;
    world.destination.add_topics(&["organs", "unrelated"]);
    world.add_mirrors(&["origins"]);
    world.destination.inject(1, ApiKey::CreateAcls, Fault::Reject(NOT_AUTHORIZED), 1);
    assert!(world.round().await.errors[&Subject::Link].detail.contains("still allows writes to a mirror"));
    assert_eq!(world.without_parts(), acls(&[PREFIX]));
    world.destination.hide(1, &[ON_NEW_TOPIC]);
    assert!(world.round().await.errors[&Subject::Link].detail.contains("does not list"));
    assert!(world.without_parts().contains(&acl(PREFIX)));
    world.destination.hide(1, &[]);
    world.settle().await;
    assert_eq!(world.without_parts(), acls(&[EVERY_NARROWED, ON_NEW_TOPIC]));

    assert_eq!(stop(&world, "origins", StopKind::Promote).await, None);
    assert_eq!(world.without_parts(), acls(&[EVERY_NARROWED, ON_NEW_TOPIC, PREFIX]));
    world.source.set(&[]);
    world.settle().await;
    assert_eq!(world.without_parts(), acls(&[EVERY_NARROWED, ON_NEW_TOPIC, PREFIX]), "the writer has moved");
}

#[tokio::test(start_paused = true)]
async fn a_pattern_is_expanded_if_the_list_of_all_acls_is_too_large() {
    let world = synced(&[], &[PREFIX]).await;
    world.destination.inject(1, ApiKey::DescribeAcls, Fault::HugeList, usize::MAX);
    world.begin_stop(StopKind::FailOver);
    let outcome = world.write(&["orders"], &open(), 0).await["orders"].clone().expect("the step ends");
    assert!(expansion(&outcome.risks).expect("a risk").contains("list.response.max.bytes"));
    assert_eq!(world.without_parts(), acls(&[EVERY_NARROWED]));
}

#[tokio::test(start_paused = true)]
async fn a_pattern_that_two_links_stops_leave_to_each_other_is_a_risk_until_it_arrives() {
    let mut world = synced(&[], &[PREFIX]).await;
    world.destination.add_topics(&["organs"]);
    let mut other = Link {
        id: LinkId("other".into()),
        destination_cluster_id: "west".into(),
        ..fixture::link(&[("origins", vec![])])
    };
    world.change(|catalog| drop(catalog.links.insert(other.id.clone(), Arc::new(other.clone()))));
    assert_eq!(stop(&world, "orders", StopKind::FailOver).await, None);
    other.mirrors.values_mut().for_each(|mirror| Arc::make_mut(mirror).status = MirrorStatus::Stopped);
    world.change(|catalog| drop(catalog.links.insert(other.id.clone(), Arc::new(other.clone()))));
    world.round().await;
    assert!(world.mirrors(&["orders"])[0].risks.contains_key(&RiskKind::AccessNotCopied));

    world.source.add_topics(&["organs"]);
    tokio::time::sleep(Duration::from_secs(60)).await;
    world.round().await;
    assert!(!world.mirrors(&["orders"])[0].risks.contains_key(&RiskKind::AccessNotCopied));
}
