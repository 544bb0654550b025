//! Tests the rounds of a link with a prefix, of the end of a chain, and of a link whose opposite link was taken.

use catalog::ownership::Takeover;

use super::*;

const ADMIN: &str = "ALLOW User:admin ALTER CLUSTER LITERAL kafka-cluster *";
const IDEMPOTENT: &str = "ALLOW User:a IDEMPOTENT_WRITE CLUSTER LITERAL kafka-cluster *";
const PREFIX: (&str, &str) = (Link::PREFIX_KEY, "east.");

#[tokio::test(start_paused = true)]
async fn a_prefix_bars_power_over_the_cluster_unless_a_filter_names_that_type() {
    let of_cluster = r#"{"aclFilters":[{"resourceFilter":{"resourceType":"cluster"},"accessFilter":{}}]}"#;
    for (configs, copied) in [
        (&[PREFIX][..], &[IDEMPOTENT][..]),
        (&[PREFIX, (link_keys::ACL_FILTERS.name, of_cluster)], &[ADMIN, IDEMPOTENT]),
        (&[], &[ADMIN, IDEMPOTENT]),
    ] {
        let mut world = world(1, configs);
        world.source.set(&[ADMIN, IDEMPOTENT]);
        world.settle().await;
        assert_eq!(world.destination.acls(), acls(copied), "{configs:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn power_that_an_earlier_version_has_copied_is_reported_and_follows_a_revocation() {
    let mut world = world(1, &[PREFIX]);
    world.source.set(&[ADMIN]);
    world.destination.set(&[ADMIN]);
    world.record(&[(ADMIN, Written)]);
    let errors = format!("{:?}", world.round().await.errors);
    assert!(errors.contains("--remove --allow-principal User:admin"), "{errors}");
    assert_eq!(world.destination.acls(), acls(&[ADMIN]));
    world.source.set(&[]);
    world.settle().await;
    assert_eq!(world.destination.acls(), acls(&[]));
}

/// Adds a link with the same configs and mirrors from the cluster `source` to the source of the world's link.
fn add_link_to_source(world: &World, source: &str) -> LinkId {
    let mut link = Link::clone(&world.sync.context.applied_link().expect("a link"));
    let id = LinkId("other".into());
    (link.id, link.source_cluster_id, link.destination_cluster_id) =
        (id.clone(), source.into(), "east".into());
    world.change(|catalog| drop(catalog.links.insert(id.clone(), link.into())));
    id
}

#[tokio::test(start_paused = true)]
async fn an_upstream_pattern_reaches_only_the_topics_that_come_from_there() {
    let mut world = world(1, &[]);
    let upstream = add_link_to_source(&world, "north");
    let withheld =
        AclRecord { acls: [(record::binding(&acl(EVERY)), Withheld)].into(), ..AclRecord::default() };
    world.change(|catalog| drop(catalog.acls.insert(upstream, Arc::new(withheld))));
    world.settle().await;
    let with_part =
        |grant: &str| [(acl(grant), Withheld), (acl(&grant.replace("WRITE", "DESCRIBE")), Written)];
    assert_eq!(world.recorded(), with_part(EVERY));
    world.add_mirrors(&["local"]);
    world.settle().await;
    assert_eq!(world.recorded(), with_part(EVERY_NARROWED));
    let risks = format!("{:?}", world.sync.context.applied_link().expect("a link").risks);
    assert!(risks.contains("it would open topic 'local'"), "{risks}");
    world.source.set(&["ALLOW User:b WRITE TOPIC LITERAL local *"]);
    world.settle().await;
    assert!(world.recorded().contains(&(acl(EVERY), Withheld)), "the source grants the same");
    assert_eq!(world.without_parts(), acls(&[]));
}

#[tokio::test(start_paused = true)]
async fn no_acl_is_synced_once_another_fleet_has_the_opposite_link() {
    let mut world = world(1, &[]);
    let opposite = add_link_to_source(&world, "west");
    world.change(|catalog| {
        let taken = Arc::make_mut(catalog.links.get_mut(&opposite).expect("added"));
        taken.ownership.taken = Some(Takeover { generation: 1, at_ms: NOW_MS });
    });
    world.source.set(&[READ]);
    let errors = format!("{:?}", world.round().await.errors);
    assert!(errors.contains("another fleet has recovered the opposite link"), "{errors}");
    assert_eq!(world.destination.acls(), acls(&[]));
}
