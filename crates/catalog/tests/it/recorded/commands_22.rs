//! Checks every field and every enum variant that version 0.5.0 added inside commands. `commands` has only one value for
//! each new kind.

use std::collections::BTreeMap;
use std::sync::Arc;

use catalog::failback::{Failback, FailbackMode};
use catalog::history_skip::PaddingStep;
use catalog::homes::{OwnAcl, OwnChanges, OwnTopic};
use catalog::link_operation::{OperationRequest, OperationStep, ReverseLink, ReverseMirror};
use catalog::positions::{Fingerprint, PositionUpdate};
use catalog::restored_offsets::RestoredOffset;
use catalog::risks::{ObservedRisk, RiskChange};
use catalog::whereabouts::{Side, Sighting};
use catalog::{Action, FillIdentity, LinkId, ProducerIdentity, TopicId, codec};

use super::commands::{mirror, new_mirror};
use super::read_lines;
use super::values_20::{self, acl, group_in_topic};

const PRODUCER: ProducerIdentity = ProducerIdentity { producer_id: 2, producer_epoch: 3 };

fn link() -> LinkId {
    mirror().link
}

fn history_skip() -> [Action; 3] {
    let back = ReverseLink::Existing(LinkId("back".into()));
    let topics = BTreeMap::from([(Arc::<str>::from("t"), values_20::emptying())]);
    let failback = Failback {
        stopped: mirror(),
        producer: Some(PRODUCER),
        mode: FailbackMode::Reverse,
        topic_id: TopicId([1; 16]),
        ends: vec![4],
        mirror: new_mirror(),
        is_paused: false,
    };
    let offset = RestoredOffset { offset: 5, metadata: "m".into(), former_offset: 6 };
    let offsets = BTreeMap::from([("g".to_owned(), BTreeMap::from([(1, offset)]))]);
    let emptied = ReverseMirror::Empty(Box::new(failback), [(7, 8)].into(), offsets);
    let fence = Some(FillIdentity { producer_id: 9, producer_epoch: 10 });
    let step = PaddingStep::End { fence, records_ends: [(11, 12)].into() };
    [
        Action::RequestOperation { link: link(), request: OperationRequest::Failback { back, topics } },
        Action::AdvanceOperation {
            link: link(),
            number: 2,
            step: OperationStep::Failback(vec![("t".into(), emptied)]),
        },
        Action::AdvancePadding { mirror: mirror(), round: 13, step },
    ]
}

fn observations() -> [Action; 6] {
    let changes = OwnChanges {
        topics: vec![
            ("empty".into(), Some(OwnTopic::Empty)),
            ("used".into(), Some(OwnTopic::Used)),
            ("gone".into(), None),
        ],
        acls: vec![
            (acl("User:here"), Some(OwnAcl::OnlyHere)),
            (acl("User:both"), Some(OwnAcl::InBoth)),
            (acl("User:gone"), None),
        ],
        has_other_fleet: false,
    };
    let readers =
        vec![(group_in_topic("new"), Some(values_20::own_reader())), (group_in_topic("gone"), None)];
    let sighting = Sighting { topic: "t".into(), producer: Some(PRODUCER), side: Side::Source };
    [
        Action::RecordOwnResources { link: link(), changes },
        Action::RecordOwnReaders { link: link(), changes: readers },
        Action::RecordAbandonedOffsets {
            link: link(),
            found: vec![group_in_topic("found")],
            forgotten: vec![group_in_topic("forgotten")],
        },
        Action::RecordShareGroups { link: link(), records: vec![("g".into(), values_20::share_group())] },
        Action::RecordAccess { link: link(), differences: values_20::access_differences() },
        Action::RecordSightings { link: link(), sightings: vec![sighting] },
    ]
}

fn actions_of_level_22() -> Vec<Action> {
    let risks = values_20::RISK_KINDS.map(|kind| Action::RecordRisks {
        link: link(),
        changes: vec![RiskChange::of_link(kind, Some(ObservedRisk::new("d")))],
    });
    history_skip().into_iter().chain(observations()).chain(risks).collect()
}

/// The mark of a restored offset is a new value of a released type, so it needs no new level.
fn restored_position() -> Action {
    let update = PositionUpdate {
        topic: "t".into(),
        producer: PRODUCER,
        assignment_epoch: Some(4),
        group: "g".into(),
        partition: 5,
        fingerprint: Fingerprint::new(6, "m").restored(),
    };
    Action::SavePositions { link: link(), updates: vec![update] }
}

pub fn actions() -> Vec<Action> {
    actions_of_level_22().into_iter().chain([restored_position()]).collect()
}

#[test]
fn the_values_of_level_22_keep_their_encoding() {
    let recorded = read_lines("commands_22.txt");
    assert_eq!(recorded.len(), actions().len());
    for (bytes, action) in recorded.iter().zip(actions()) {
        assert_eq!(codec::encode(&action), *bytes, "{action:?}");
        assert_eq!(codec::decode::<Action>(bytes).expect("readable"), action);
    }
}
