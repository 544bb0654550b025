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
use catalog::read_only::{DenyState, TopicWriter};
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
    let before =
        homes::OwnResources { topics: [("own".into(), homes::OwnTopic::Used)].into(), ..Default::default() };
    link_mut(&mut old).homes.way_back = Some(homes::WayBack::OfDeleted(Some(before)));
    let new = recovered(&old);
    assert!(new.routes().stays_behind(&new.links[&id()], "own"));
}

#[test]
fn a_record_waits_for_a_member_that_cannot_read_it() {
    let action = recovery(&old_fleet(&[]), "west");
    let refusal = founded(upgrade::OLDEST_PEER_LEVEL, &["west"]).may_propose(&action).expect_err("too new");
    assert!(refusal.to_string().contains("upgrade it first"), "{refusal}");
}

fn own_topics(count: usize, name: impl Fn(usize) -> String) -> homes::OwnResources {
    let topics = (0..count).map(|number| (name(number).into(), homes::OwnTopic::Used)).collect();
    homes::OwnResources { topics, ..Default::default() }
}

/// Returns a fleet whose link has skipped history, has failed over, and knows its destination.
fn experienced_fleet() -> Catalog {
    let mut old = old_fleet(&[]);
    apply_ok(&mut old, Action::FailOverMirror { mirror: key("orders") });
    let link = link_mut(&mut old);
    link.carried_groups.insert("shared".into());
    link.awaited_topics.insert("shared".into(), ["mail".into()].into());
    let own_keys = [Link::ACL_SYNC_KEY.to_owned()].into();
    link.following = Some(following::Following { original: LinkId("original".into()), own_keys });
    link.homes.own = Some(own_topics(1, |_| "own".into()));
    link.homes.closed_mirrors.insert("orders".into());
    link.homes.acl_routes.insert(grant("orders", "User:shop"), Arc::new(["id-north".into()].into()));
    let reader = abandoned::GroupInTopic { group: "audit".into(), topic: "orders".into() };
    link.homes.own_readers.insert(reader, own_readers::OwnReader { producer: PRODUCER, copies: [].into() });
    let aim = share_groups::Aim { source_topic_id: TopicId([1; 16]), offset: 3 };
    let queue =
        share_groups::ShareGroupRecord { aims: [(("orders".into(), 0), aim)].into(), ..Default::default() };
    link.share_groups.insert("queue".into(), Arc::new(queue));
    let listed = vec![access::AccessDifference::new("User:shop", "a DENY", [].into())];
    let refused = access::DifferenceList { listed, unlisted: 0 };
    link.record_access(access::AccessDifferences { refused, ..Default::default() }, 1);
    let hidden =
        risks::RiskChange::of_link(risks::RiskKind::GroupsHidden, Some(risks::ObservedRisk::new("d")));
    link.record_risks([hidden], 1);
    let orders = orders_mut(&mut old);
    let at_stop = stop_offsets::StopOffset { offset: 4, metadata: String::new() };
    orders.offsets_at_stop = Some(Arc::new([("app".to_owned(), [(0, at_stop)].into())].into()));
    let emptied = history_skip::EmptiedPartition { diverged_at: 2, end: 9, records_end: 7 };
    orders.history_skip =
        Some(Arc::new(history_skip::HistorySkip { emptied: [(0, emptied)].into(), ..Default::default() }));
    orders.kept_starts.insert(0, 1);
    orders.acls_as_of_ms = Some(1);
    orders.whereabouts.seen_at = Some(whereabouts::Side::Destination);
    old
}

#[test]
fn a_recovered_link_knows_what_the_lost_fleet_knew() {
    let old = experienced_fleet();
    let (before, after) = (old.links[&id()].clone(), recovered(&old).links[&id()].clone());
    let of_link = |link: &Link| {
        let Link { carried_groups, following, homes, share_groups, access, risks, .. } = link.clone();
        (
            (carried_groups, link.awaited_topics.clone()),
            following,
            homes::LinkHomes { knows_all_mirrors: false, ..homes },
            share_groups,
            access,
            risks,
        )
    };
    assert_eq!(of_link(&after), of_link(&before));
    assert!(before.homes.knows_all_mirrors && !after.homes.knows_all_mirrors);
    let of_mirror = |link: &Link| {
        let MirrorTopic { offsets_at_stop, history_skip, kept_starts, acls_as_of_ms, whereabouts, .. } =
            MirrorTopic::clone(&link.mirrors["orders"]);
        (offsets_at_stop, history_skip, kept_starts, acls_as_of_ms, whereabouts)
    };
    assert_eq!(of_mirror(&after), of_mirror(&before));
}

#[test]
fn lists_that_no_fleet_writes_are_refused() {
    let forgeries: [fn(&mut Catalog); 5] = [
        |old| link_mut(old).following.as_mut().expect("a relation").original = id(),
        |old| {
            link_mut(old).carried_groups =
                (0..=link_operation::CARRIED_GROUPS_MAX).map(|n| n.to_string().into()).collect()
        },
        |old| link_mut(old).homes.own = Some(own_topics(homes::OWN_MAX + 1, |number| number.to_string())),
        |old| _ = orders_mut(old).kept_starts.insert(1, 0),
        |old| {
            Arc::make_mut(orders_mut(old).history_skip.as_mut().expect("a skip"))
                .emptied
                .values_mut()
                .for_each(|emptied| emptied.end = 0)
        },
    ];
    for (number, forge) in forgeries.into_iter().enumerate() {
        let mut old = experienced_fleet();
        forge(&mut old);
        let read = LinkRecord::decode(&wrapped(&codec::encode_catalog(&old)));
        assert!(matches!(read, Err(RecordError::Damaged(_))), "forgery {number}");
    }
}

#[test]
fn only_a_record_beyond_its_limit_leaves_the_large_lists_out() {
    let mut old = experienced_fleet();
    assert_eq!(record(&old).encode_to_fit().expect("valid").exceeded, None);
    let random_name = |number| {
        (0..7).map(|part| format!("{:x}", u128::from_be_bytes(random_id((number, part)).0))).collect()
    };
    link_mut(&mut old).homes.own = Some(own_topics(70_000, random_name));
    let encoded = record(&old).encode_to_fit().expect("the rest fits");
    assert_eq!(encoded.exceeded, Some(RecordError::TooLarge(ENCODED_BYTES_MAX)));
    let read = LinkRecord::decode(&encoded.bytes).expect("readable");
    assert!(read.link().homes.own.is_none() && read.link().mirrors["orders"].history_skip.is_some());
}

#[test]
fn a_recovered_link_is_paused_and_has_what_its_failover_needs() {
    let mut old = old_fleet(&[(Link::READ_ONLY_KEY, "true")]);
    let writers = vec![TopicWriter { topic: "orders".into(), principal: "User:local".into() }];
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
        let producer = orders_mut(&mut old).producer.expect("set up");
        apply_ok(&mut old, Action::RecordTransactions { mirror: key("orders"), producer });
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
fn a_new_fleet_adds_the_replicas_of_a_first_copy_and_removes_none() {
    use catalog::single_replica::{ReplicaPhase, ReplicaStep, SingleReplica};
    let mut old = old_fleet(&[]);
    let single = SingleReplica {
        producer: orders_mut(&mut old).producer.expect("set up"),
        topic_id: TopicId::NONE,
        replicas: vec![vec![1, 2]],
        min_in_sync: 2,
        is_min_set_on_topic: false,
        phase: ReplicaPhase::Removing,
    };
    let step = ReplicaStep::Begin(Arc::new(single.clone()));
    apply_ok(&mut old, Action::AdvanceSingleReplica { mirror: key("orders"), step });
    let adding = SingleReplica { phase: ReplicaPhase::Adding, ..single };
    assert_eq!(*link_mut(&mut recovered(&old)).single_replicas["orders"], adding);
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
