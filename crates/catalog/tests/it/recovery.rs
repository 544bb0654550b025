//! Tests what a recovery record holds, and the link that a new fleet builds from it.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use catalog::acls::{AclBinding, AclChange, AclState};
use catalog::command::{Move, NewLink, NewMirror};
use catalog::cuts::Verdict;
use catalog::events::LinkName;
use catalog::fleet::LEVEL;
use catalog::link_operation::OperationRequest;
use catalog::ownership::{LinkOwnership, Takeover};
use catalog::read_only::{DeniedWriter, DenyState};
use catalog::recovery::{ENCODED_BYTES_MAX, LinkRecord, RecordError, RecordedMirrors};
use catalog::schemas::SchemaPhase;
use catalog::write_blocks::{BlockChange, BlockState, blocking_acl};
use catalog::writers::{FenceDecision, FenceReason};
use catalog::*;

use crate::support::{NODE, apply, apply_ok, founded, key, new_link, new_mirror};

const PRODUCER: ProducerIdentity = ProducerIdentity { producer_id: 5, producer_epoch: 1 };

fn id() -> LinkId {
    new_link().id
}

fn grant(topic: &str, principal: &str) -> AclBinding {
    const ALLOW: i8 = 3;
    AclBinding { principal: principal.into(), permission: ALLOW, ..blocking_acl(&topic.into()) }
}

/// Returns a fleet that mirrors `orders` and withholds one grant.
fn old_fleet(configs: &[(&str, &str)]) -> Catalog {
    let mut catalog = founded(LEVEL, &["east", "west"]);
    let configs = configs.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
    let withheld =
        AclChange { acl: grant("orders", "User:shop"), expected: None, state: Some(AclState::Withheld) };
    for action in [
        Action::CreateLink(NewLink { configs, ..new_link() }),
        Action::CreateMirror(new_mirror("orders", 1)),
        Action::MirrorReady {
            mirror: key("orders"),
            destination_topic_id: TopicId([2; 16]),
            producer: PRODUCER,
        },
        assignment(None),
        Action::RecordAcls { link: id(), as_of_ms: Some(1), changes: vec![withheld] },
    ] {
        apply_ok(&mut catalog, action);
    }
    catalog
}

fn assignment(expected_epoch: Option<u64>) -> Action {
    Action::Assign { moves: vec![Move { mirror: key("orders"), partition: 0, node: NODE, expected_epoch }] }
}

fn link_mut(catalog: &mut Catalog) -> &mut Link {
    Arc::make_mut(catalog.links.get_mut(&id()).expect("the link"))
}

fn orders_mut(catalog: &mut Catalog) -> &mut MirrorTopic {
    Arc::make_mut(link_mut(catalog).mirrors.get_mut("orders").expect("the mirror"))
}

fn record(catalog: &Catalog) -> LinkRecord {
    LinkRecord::of(catalog, &catalog.links[&id()], |_, _| true, &mut RecordedMirrors::default())
}

fn recovery(old: &Catalog, destination: &str) -> Action {
    Action::RecoverLink {
        link: LinkName { name: "east-west".into(), destination: destination.into() },
        record: record(old).encode().expect("valid"),
        ownership: LinkOwnership { generation: 1, taken: None },
    }
}

fn recovered(old: &Catalog) -> Catalog {
    let mut new = founded(LEVEL, &["west"]);
    apply_ok(&mut new, recovery(old, "west"));
    assert_eq!(new.check_invariants(), Ok(()));
    new
}

#[test]
fn a_recovered_way_back_knows_what_it_leaves_behind() {
    let mut old = old_fleet(&[]);
    assert_eq!(recovery(&old, "west").level(), upgrade::OLDEST_PEER_LEVEL);
    let before =
        homes::OwnResources { topics: [("own".into(), homes::OwnTopic::Used)].into(), ..Default::default() };
    link_mut(&mut old).homes.way_back = Some(homes::WayBack::OfDeleted(Some(before)));
    assert_eq!(recovery(&old, "west").level(), Feature::Homes.level());
    let new = recovered(&old);
    assert!(new.routes().stays_behind(&new.links[&id()], "own"));
}

#[test]
fn a_recovered_link_is_paused_and_has_what_its_failover_needs() {
    let mut old = old_fleet(&[(Link::READ_ONLY_KEY, "true")]);
    let writers = vec![DeniedWriter { topic: "orders".into(), principal: "User:local".into() }];
    apply_ok(&mut old, Action::RecordDenies { link: id(), writers, state: Some(DenyState::Placed) });
    old.fleet.deleted_epoch_max = 7;
    link_mut(&mut old).schemas.phase = SchemaPhase::Importing;
    link_mut(&mut old).schemas.source_id_max = 9;
    orders_mut(&mut old).overridden_source_configs.insert("compression.type".into(), "lz4".into());
    orders_mut(&mut old).partitions[0].fill = Some(Fill { producer_id: 6, next_epoch: 3, earlier: vec![] });

    let new = recovered(&old);
    let link = &new.links[&id()];
    assert!(link.is_paused() && link.keeps_record());
    assert_eq!(new.clusters, old.clusters);
    assert_eq!(new.acls, old.acls);
    assert_eq!(new.read_only, old.read_only);
    assert_eq!(link.schemas, old.links[&id()].schemas);
    assert!(new.fleet.deleted_epoch_max > 7);
    let orders = &link.mirrors["orders"];
    assert_eq!(orders.producer, Some(PRODUCER));
    assert_eq!(orders.overridden_source_configs["compression.type"], "lz4");
    assert_eq!(orders.writers.fence, FenceDecision::Needed(FenceReason::Recovered));
    assert_eq!(orders.partitions[0].assignment, None);
    assert_eq!(orders.partitions[0].fill, Some(Fill { producer_id: 6, next_epoch: 1_003, earlier: vec![] }));
}

#[test]
fn routine_work_does_not_change_the_record() {
    let mut old = old_fleet(&[]);
    let mut previous = RecordedMirrors::default();
    let mut next =
        |catalog: &Catalog| LinkRecord::of(catalog, &catalog.links[&id()], |_, _| true, &mut previous);
    let first = next(&old);
    apply_ok(&mut old, assignment(Some(1)));
    apply_ok(&mut old, Action::RecordAcls { link: id(), as_of_ms: Some(2), changes: vec![] });
    link_mut(&mut old).schemas.report_ms = 2;
    link_mut(&mut old).cuts.as_of_ms = 2;
    orders_mut(&mut old).cut.sealed = Some(Arc::default());
    orders_mut(&mut old).cut_outcomes.insert(0, Arc::default());
    assert!(!next(&old).differs_from(&first));
    for action in [
        Action::AddPartitions { mirror: key("orders"), partitions: 2 },
        Action::DeleteMirror { mirror: key("orders") },
    ] {
        apply_ok(&mut old, action);
        assert!(next(&old).differs_from(&first));
        assert_eq!(next(&old), record(&old));
    }
}

#[test]
fn no_failover_claims_the_cut_of_the_lost_fleet() {
    let failover = Action::RequestOperation { link: id(), request: OperationRequest::FailOver };
    for was_landing in [false, true] {
        let mut old = old_fleet(&[(Link::CONSISTENCY_KEY, Link::TRANSACTIONAL)]);
        orders_mut(&mut old).cut.staging_topic = Some("staging".into());
        orders_mut(&mut old).cut.sealed = Some(Arc::default());
        if was_landing {
            apply_ok(&mut old, failover.clone());
        }
        let mut new = recovered(&old);
        apply_ok(&mut new, failover.clone());
        let orders = orders_mut(&mut new);
        assert!(
            orders.is_fenced() && matches!(orders.cut.verdict, Some(Verdict::Inconsistent(_))),
            "{orders:?}"
        );
    }
}

#[test]
fn a_promotion_that_was_not_final_ends_and_its_block_stays_known() {
    let mut old = old_fleet(&[]);
    let request = OperationRequest::Promote { blocks_writes: true, back: None };
    apply_ok(&mut old, Action::RequestOperation { link: id(), request });
    let change =
        BlockChange { topic: "orders".into(), from: BlockState::Requested, to: Some(BlockState::Intended) };
    apply_ok(&mut old, Action::RecordWriteBlocks { cluster_id: "id-east".into(), changes: vec![change] });
    let mut new = recovered(&old);
    assert_eq!(new.block_state("id-east", "orders"), Some(BlockState::Placed));
    assert_eq!(orders_mut(&mut new).status, MirrorStatus::Active);
    assert_eq!(link_mut(&mut new).operations, Default::default());
}

#[test]
fn a_recovery_replaces_nothing_that_the_fleet_has() {
    let mut old = old_fleet(&[]);
    let east = Arc::make_mut(old.clusters.get_mut("east").expect("the source"));
    east.configs.insert("bootstrap.servers".into(), "elsewhere:9092".into());
    let mut new = founded(LEVEL, &["east", "west", "north"]);
    let other = LinkId("other".into());
    let mirror = MirrorKey { link: other.clone(), topic: "orders".into() };
    apply_ok(&mut new, Action::CreateLink(NewLink { id: other, name: "other".into(), ..new_link() }));
    apply_ok(&mut new, Action::CreateMirror(NewMirror { mirror: mirror.clone(), ..new_mirror("orders", 1) }));
    let before = new.clone();
    for (destination, reason) in
        [("north", "written for Kafka cluster 'id-west'"), ("west", "(link 'other') 'orders'")]
    {
        let error = apply(&mut new, recovery(&old, destination)).expect_err(reason).to_string();
        assert!(error.contains(reason), "{error}");
        assert_eq!(new, before);
    }
    apply_ok(&mut new, Action::DeleteMirror { mirror });
    apply_ok(&mut new, recovery(&old, "west"));
    assert_eq!(new.clusters, before.clusters);
}

/// Wraps any snapshot, as somebody who can write the topic could.
fn wrapped(snapshot: &[u8]) -> Vec<u8> {
    [b"LSRR\x01".to_vec(), zstd::bulk::compress(snapshot, 1).expect("compressed")].concat()
}

#[test]
fn a_damaged_or_newer_record_is_refused() {
    let mut old = old_fleet(&[]);
    let original = record(&old);
    let bytes = original.encode().expect("valid");
    assert_eq!(LinkRecord::decode(&wrapped(&codec::encode_catalog(&old))).as_ref(), Ok(&original));
    for position in 0..bytes.len() {
        assert!(LinkRecord::decode(&bytes[..position]).is_err(), "cut at {position}");
        let mut changed = bytes.clone();
        changed[position] ^= 1;
        assert!(!LinkRecord::decode(&changed).is_ok_and(|found| found != original), "changed at {position}");
    }
    for newer in [b"LSRR\x02".to_vec(), wrapped(&[codec::CATALOG_VERSION + 1])] {
        assert!(matches!(LinkRecord::decode(&newer), Err(RecordError::Newer { .. })));
    }
    assert!(matches!(LinkRecord::decode(&wrapped(&vec![0; 65 << 20])), Err(RecordError::TooLarge(_))));
    orders_mut(&mut old).status = MirrorStatus::Stopped;
    assert!(matches!(
        LinkRecord::decode(&wrapped(&codec::encode_catalog(&old))),
        Err(RecordError::Damaged(_))
    ));
}

#[test]
fn a_small_record_of_many_empty_values_is_refused_before_it_is_decoded() {
    let mut old = old_fleet(&[]);
    orders_mut(&mut old).partitions.resize(100_000, Default::default());
    let mirrors = &mut link_mut(&mut old).mirrors;
    let wide = mirrors["orders"].clone();
    for number in 0..5 {
        mirrors.insert(number.to_string().into(), wide.clone());
    }
    let forged = wrapped(&codec::encode_catalog(&old));
    let measured = allocation_counter::measure(|| assert!(LinkRecord::decode(&forged).is_err()));
    assert!(measured.bytes_max < 64 << 20, "{} bytes took {measured:?}", forged.len());
}

#[test]
fn a_repeated_recovery_does_not_take_the_link_from_its_own_fleet() {
    let old = old_fleet(&[]);
    let mut new = recovered(&old);
    let repeated = |generation: u64| {
        let Action::RecoverLink { link, record, .. } = recovery(&old, "west") else { unreachable!() };
        Action::RecoverLink { link, record, ownership: LinkOwnership { generation, taken: None } }
    };
    apply_ok(&mut new, Action::FailOverMirror { mirror: key("orders") });
    apply_ok(&mut new, Action::RecordTakeover { link: id(), takeover: Takeover { generation: 2, at_ms: 0 } });
    assert!(apply(&mut new, repeated(3)).is_err(), "another fleet may have had generation 2");
    apply_ok(&mut new, repeated(2));
    assert_eq!(link_mut(&mut new).ownership, LinkOwnership { generation: 2, taken: None });
    assert!(orders_mut(&mut new).is_fenced());
}

fn random_id(seed: impl Hash) -> TopicId {
    let mut hasher = DefaultHasher::new();
    TopicId(std::array::from_fn(|_| {
        seed.hash(&mut hasher);
        hasher.finish() as u8
    }))
}

#[test]
fn twenty_thousand_topics_and_their_acls_use_at_most_half_of_the_limit() {
    let mut old = old_fleet(&[]);
    let mut mirror = orders_mut(&mut old).clone();
    mirror.partitions.resize(10, Default::default());
    mirror.configs =
        (0..25).map(|key| (format!("a.topic.config.number.{key}"), i64::MAX.to_string())).collect();
    for number in 0..20_000 {
        mirror.name = format!("department.application.events.{number}").into();
        mirror.source_topic = mirror.name.clone();
        mirror.source_topic_id = random_id(number);
        mirror.destination_topic_id = random_id(&mirror.name);
        link_mut(&mut old).mirrors.insert(mirror.name.clone(), Arc::new(mirror.clone()));
        let acls = &mut Arc::make_mut(old.acls.get_mut(&id()).expect("ACLs")).acls;
        acls.extend(
            (0..5).map(|user| (grant(&mirror.name, &format!("User:service-{user}")), AclState::Withheld)),
        );
    }
    let size = record(&old).encode().expect("it fits").len();
    assert!(size < ENCODED_BYTES_MAX / 2, "{size} bytes");
}
