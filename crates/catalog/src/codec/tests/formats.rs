//! Checks each released format against literal bytes.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::acls::{AclBinding, AclRecord, AclState};
use crate::adoption::ExistingTopicState;
use crate::codec::*;
use crate::command::{Action, Command};
use crate::events::{
    Event, EventKind, Events, Initiator, LinkChange, LinkName, NodeChange, StatusChange, Transition,
    TransitionCause,
};
use crate::failback::{FailbackMode, FormerSource};
use crate::fill::Fill;
use crate::fleet::Node;
use crate::model::{
    Divergence, Link, LinkId, LostOffsets, MirrorError, MirrorKey, MirrorPartition, MirrorStatus,
    MirrorTopic, MissedDeletions, NodeId, ProducerIdentity, TopicId, WatermarkSample,
};
use crate::stop::StopKind;

#[test]
fn acl_records_are_read_from_version_6() {
    let acl = AclBinding {
        resource_type: 2,
        pattern_type: 3,
        resource_name: "t".into(),
        principal: "User:a".into(),
        host: "*".into(),
        operation: 4,
        permission: 3,
    };
    let record = AclRecord {
        acls: [(acl, AclState::Withheld)].into(),
        stopped: [("s".into(), StopKind::FailOver)].into(),
        stopped_unnamed: 6,
        as_of_ms: 7,
    };
    let acls = BTreeMap::from([(LinkId("l".into()), Arc::new(record))]);
    let catalog = Catalog { acls, ..Catalog::default() };
    let mut written = vec![6, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 1, b'l', 1, 2, 3, 1, b't', 6];
    written.extend(b"User:a\x01*");
    written.extend([4, 3, 2, 1, 1, b's', 1, 6, 14]);
    assert_eq!(decode_catalog(&written).expect("readable"), catalog);
}

#[test]
fn events_are_read_from_version_7() {
    let step = StatusChange {
        from: Some(MirrorStatus::Active),
        to: Some(MirrorStatus::Failed),
        cause: TransitionCause::Failed {
            error: MirrorError::ForeignWrite,
            partition: Some(2),
            offset: 3,
            message: "w".into(),
        },
    };
    let link = LinkName { name: "n".into(), destination: "d".into() };
    let event =
        |number, asked_by, what| Arc::new(Event { number, at_ms: 5, initiator: asked_by, kind: what });
    let by_node = || Initiator::Node(Some("m".into()));
    let newest = [
        event(
            1,
            Initiator::Operator { via_node: None },
            EventKind::Link { link: link.clone(), change: LinkChange::Paused },
        ),
        event(2, by_node(), EventKind::Mirror { link, topic: "t".into(), change: step.clone() }),
        event(
            3,
            Initiator::Coordinator,
            EventKind::Node { node: "m".into(), change: NodeChange::Lost { partitions: 4 } },
        ),
    ];
    let transition = Transition { number: 2, at_ms: 5, initiator: by_node(), change: step };
    let events = Arc::new(Events { count: 3, newest: newest.into() });
    let mut catalog = with_mirrors(&["m", "t"]);
    catalog.events = events;
    let link = catalog.links.get_mut(&LinkId("l".into())).map(Arc::make_mut).expect("the link");
    link.mirrors.get_mut("t").map(Arc::make_mut).expect("the mirror").history = [transition].into();
    let step = [1, 1, 1, 3, 9, 6, 1, 2, 6, 1, b'w'];
    let mut written = bytes_of_two_mirrors(7);
    written.extend([0, 0, 3, 3]);
    written.extend([1, 10, 0, 0, 0, 1, b'n', 1, b'd', 1]);
    written.extend([2, 10, 1, 1, 1, b'm', 1, 1, b'n', 1, b'd', 1, b't']);
    written.extend(step);
    written.extend([3, 10, 2, 2, 1, b'm', 5, 4]);
    written.extend([1, 1, b'l', 1, 1, b't', 1, 2, 10, 1, 1, 1, b'm']);
    written.extend(step);
    assert_eq!(decode_catalog(&written).expect("readable"), catalog);
}

/// Returns the version byte, followed by the sections of format 4 for the mirrors `m` and `t`.
fn bytes_of_two_mirrors(version: u8) -> Vec<u8> {
    let mut written = vec![version, 0, 0, 1, 1, b'l', 1, b'l', 1, b'n', 1, b'w', 0, 1, b'a', 1, b'b', 0, 2];
    for topic in *b"mt" {
        written.extend([1, topic, 1, topic, 1, b's']);
        written.extend([[1; 16], [2; 16]].concat());
        written.extend([0, 0, 2, 14, 1, 10, 2, 0, 1, 0, 0, 0]);
    }
    written.extend([0; 6]);
    written
}

/// Asserts that in the format `version`, the sections in `suffix` make this `change` to the mirror `t`.
#[track_caller]
fn assert_read_with_suffix(version: u8, suffix: &[u8], change: impl FnOnce(&mut MirrorTopic)) {
    let mut catalog = with_mirrors(&["m", "t"]);
    let link = catalog.links.get_mut(&LinkId("l".into())).map(Arc::make_mut).expect("the link");
    change(link.mirrors.get_mut("t").map(Arc::make_mut).expect("the mirror"));
    let written = [&bytes_of_two_mirrors(version), suffix].concat();
    assert_eq!(decode_catalog(&written).expect("readable"), catalog);
}

#[test]
fn fill_identities_are_read_from_version_8() {
    // No deleted mirrors, ACLs or events, followed by the entry of the one partition.
    let suffix = [0, 0, 0, 0, 0, 1, 1, b'l', 1, b't', 1, 0, 8, 6, 1, 4];
    assert_read_with_suffix(8, &suffix, |mirror| {
        mirror.partitions[0].fill = Some(Fill { producer_id: 4, next_epoch: 3, earlier: vec![2] });
    });
}

#[test]
fn a_former_source_is_read_from_version_9() {
    // No deleted mirrors, ACLs, events or fills, followed by the former source.
    let name = [0, 0, 0, 0, 0, 0, 1, 1, b'l', 1, b't', 1, 1, b'k', 1, b's'];
    assert_read_with_suffix(9, &[&name[..], &[3; 16], &[2, 10, 12, 7]].concat(), |mirror| {
        let of = MirrorKey { link: LinkId("k".into()), topic: "s".into() };
        let former = FormerSource {
            mode: FailbackMode::Restore,
            stopped_mirror: of,
            topic: existing_topic(),
            remarks: vec![],
        };
        mirror.former_source = Some(Arc::new(former));
    });
}

#[test]
fn missed_deletions_are_read_from_version_10() {
    // The empty fields of version 9, followed by the entry of the one partition.
    let suffix = [0, 0, 0, 0, 0, 0, 0, 1, 1, b'l', 1, b't', 1, 0, 2, 4, 6, 8];
    assert_read_with_suffix(10, &suffix, |mirror| {
        let missed = MissedDeletions { offset: 1, behind_ms: 2, delete_retention_ms: 3, at_ms: 4 };
        mirror.partitions[0].missed_deletions = Some(missed);
    });
}

#[test]
fn lost_offsets_are_read_from_version_11() {
    // The empty fields of version 10, followed by the entry of the one partition.
    let suffix = [0, 0, 0, 0, 0, 0, 0, 0, 1, 1, b'l', 1, b't', 1, 0, 1, 4, 6];
    assert_read_with_suffix(11, &suffix, |mirror| {
        mirror.partitions[0].lost = Some(LostOffsets { count: 1, last: 2, at_ms: 3 });
    });
}

#[test]
fn a_divergence_is_read_from_version_12() {
    // The empty fields of version 11, followed by the entry of the one partition.
    let suffix = [0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 1, b'l', 1, b't', 1, 0, 8, 10];
    assert_read_with_suffix(12, &suffix, |mirror| {
        mirror.partitions[0].divergence =
            Some(Divergence { error: MirrorError::DestinationLogDiverged, offset: 5 });
    });
}

#[test]
fn source_configs_are_read_from_version_13() {
    // The empty fields of version 12, followed by the source configs of the one mirror.
    let suffix = [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 1, b'l', 1, b't', 1, 1, b'k', 1, b'v'];
    assert_read_with_suffix(13, &suffix, |mirror| {
        mirror.overridden_source_configs = BTreeMap::from([("k".to_owned(), "v".to_owned())]);
    });
}

#[test]
fn lag_history_is_read_from_version_14() {
    // The empty fields of version 13, followed by one sample for the mirror's first partition.
    let suffix = [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 1, b'l', 1, b't', 1, 0, 1, 8, 10];
    assert_read_with_suffix(14, &suffix, |mirror| {
        mirror.partitions[0].lag_history = Some([WatermarkSample { end: 4, at_ms: 5 }].into());
    });
}

fn existing_topic() -> ExistingTopicState {
    ExistingTopicState { topic_id: TopicId([3; 16]), ends: vec![5, 6], round: 7 }
}

#[test]
fn an_adopted_topic_is_read_from_version_15() {
    // The empty fields of version 14, followed by the adopted topic, no reversals and no remarks.
    let suffix = [&[0; 12][..], &[1, 1, b'l', 1, b't'], &[3; 16], &[2, 10, 12, 7, 0, 0]].concat();
    assert_read_with_suffix(15, &suffix, |mirror| mirror.adopted = Some(Arc::new(existing_topic())));
}

/// An older build must fail to decode an operator request. Otherwise it would apply the inner action without
/// recording the event.
#[test]
fn an_operator_request_is_a_new_variant_and_cannot_be_nested() {
    let deletion = Action::DeleteCluster { name: "c".into() };
    let bytes = encode(&Command { at_ms: 5, action: deletion.clone() });
    assert_eq!(bytes, [1, 10, 3, 1, b'c']);
    let request = Action::OperatorRequest { via_node: NodeId(7), action: Box::new(deletion) };
    let requested = Command { at_ms: 5, action: request };
    let bytes = encode(&requested);
    assert_eq!(bytes, [1, 10, 35, 7, 3, 1, b'c']);
    assert_eq!(decode::<Command>(&bytes).expect("readable"), requested);
    let nested = [vec![1, 10], [35, 7].repeat(1_000_000)].concat();
    decode::<Command>(&nested).expect_err("nested requests are rejected");
    assert_eq!(decode::<Command>(&bytes).expect("decoding still works after the error"), requested);
}

#[test]
fn a_catalog_without_acls_is_read_from_version_5() {
    let forgotten = BTreeMap::from([(LinkId("l".into()), Arc::new(["orders".into()].into()))]);
    let mut written = vec![5, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 1, b'l', 1, 6];
    written.extend(b"orders");
    let read = decode_catalog(&written).expect("readable");
    assert_eq!(read, Catalog { deleted_mirrors: forgotten, ..Catalog::default() });
}

#[test]
fn a_catalog_without_newer_fields_is_read_from_version_4() {
    let nodes = BTreeMap::from([(NodeId(7), Node::of_level_1("n".into(), 3))]);
    let bytes = [4, 1, 7, 1, b'n', 3, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0];
    let read = decode_catalog(&bytes).expect("readable");
    assert_eq!(read, Catalog { nodes, ..Catalog::default() });
}

fn with_mirrors(topics: &[&str]) -> Catalog {
    let mirror = |topic: &&str| MirrorTopic {
        name: (*topic).into(),
        source_topic: "s".into(),
        source_topic_id: TopicId([1; 16]),
        destination_topic_id: TopicId([2; 16]),
        replication_factor: None,
        configs: Default::default(),
        status: MirrorStatus::Paused,
        status_since_ms: 7,
        producer: Some(ProducerIdentity { producer_id: 5, producer_epoch: 1 }),
        partitions: vec![MirrorPartition::default()].into(),
        ..MirrorTopic::default()
    };
    let link = Link {
        id: LinkId("l".into()),
        name: "n".into(),
        destination: "w".into(),
        source: None,
        source_cluster_id: "a".into(),
        destination_cluster_id: "b".into(),
        mirrors: topics.iter().map(|topic| ((*topic).into(), Arc::new(mirror(topic)))).collect(),
        ..Link::default()
    };
    Catalog { links: [(link.id.clone(), Arc::new(link))].into(), ..Catalog::default() }
}

#[test]
fn a_version_that_no_release_wrote_is_refused_with_its_number() {
    let error = decode_catalog(&[3, 0, 0, 0, 0, 0, 0, 0, 0, 0]).expect_err("unreleased");
    assert_eq!(error.to_string(), "written in format 3, which only unreleased builds wrote");
}

#[test]
fn a_newer_version_is_refused_with_its_number() {
    let newer = [CATALOG_VERSION + 1, 0];
    check_catalog_version(&newer).expect_err("newer");
    check_catalog_version(&encode_catalog(&Catalog::default())[..1]).expect("this build's own");
    let error = decode_catalog(&newer).expect_err("newer");
    assert_eq!(error.to_string(), "written in format 22, this build reads up to 21: use a newer lockstep");
}
