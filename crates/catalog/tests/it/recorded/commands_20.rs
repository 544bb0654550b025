//! Checks the requests and steps that version 0.3.0 added inside commands. `commands` has only one for each kind.

use std::collections::BTreeMap;
use std::sync::Arc;

use catalog::cuts::CutStep;
use catalog::deleted_topics::DeletionStep;
use catalog::link_operation::{OperationRequest, OperationStep, ReverseLink, ReverseMirror, TopicFailback};
use catalog::manager::ManagerStep;
use catalog::preparation::PreparationRequest;
use catalog::{Action, LinkId, NodeId, ProducerIdentity, TopicId, codec};

use super::commands::{mirror, seal};
use super::{read_lines, values_18};

fn operation_requests() -> [OperationRequest; 5] {
    let back = ReverseLink::Existing(LinkId("back".into()));
    let topics = BTreeMap::from([(Arc::<str>::from("t"), TopicFailback::LeaveOut("why".into()))]);
    let request = Box::new(OperationRequest::Promote { blocks_writes: true, back: None });
    [
        OperationRequest::PromoteWithin { block_timeout_ms: 3, back: Some(back.clone()) },
        OperationRequest::PreparedFailback { back, topics: topics.clone() },
        OperationRequest::Skipping { topics: ["s".into()].into(), request: request.clone() },
        OperationRequest::Wave { topics: ["w".into()].into(), request },
        OperationRequest::Revert { topics, prepares: true },
    ]
}

fn deletions() -> [Action; 7] {
    let steps = [
        DeletionStep::Retire { is_routine: true, has_successor: false },
        DeletionStep::Revive,
        DeletionStep::RecordSuccessor { exists: true },
        DeletionStep::RecordForeignRecords,
        DeletionStep::RequestReplacement,
        DeletionStep::BeginDeleting,
        DeletionStep::CancelDeleting,
    ];
    let producer = Some(ProducerIdentity { producer_id: 2, producer_epoch: 3 });
    steps.map(|step| Action::AdvanceDeletion {
        mirror: mirror(),
        source_topic_id: TopicId([1; 16]),
        producer,
        step,
    })
}

pub fn actions() -> Vec<Action> {
    let link = || mirror().link;
    let sealing = CutStep::SealWithOutcomes {
        seal: seal(),
        outcomes: [("t".into(), values_18::outcomes())].into(),
        obstacle: Some("o".into()),
    };
    let naming = ManagerStep::Name { node: NodeId(3), lost: [NodeId(4)].into() };
    let failback = OperationStep::Failback(vec![("t".into(), ReverseMirror::LeaveOut("why".into()))]);
    let steps = values_18::unfinished_steps();
    let mut actions = vec![
        Action::AdvanceCuts { link: link(), term: 2, step: sealing },
        Action::AdvanceManager { link: link(), epoch: 2, step: naming },
        Action::AdvanceOperation { link: link(), number: 2, step: failback },
        Action::AdvanceOperation { link: link(), number: 2, step: OperationStep::ExpireBlock },
        Action::AdvanceUnfinished { mirror: mirror(), revision: 2, steps, repaired_groups: vec!["g".into()] },
        Action::RequestPreparation { link: link(), request: PreparationRequest::Begin },
        Action::RequestPreparation { link: link(), request: PreparationRequest::Continue },
        Action::RequestPreparation { link: link(), request: PreparationRequest::Again },
    ];
    actions.extend(operation_requests().map(|request| Action::RequestOperation { link: link(), request }));
    actions.extend(deletions());
    actions
}

#[test]
fn the_requests_and_steps_of_level_20_keep_their_encoding() {
    let recorded = read_lines("commands_20.txt");
    assert_eq!(recorded.len(), actions().len());
    for (bytes, action) in recorded.iter().zip(actions()) {
        assert_eq!(codec::encode(&action), *bytes, "{action:?}");
        assert_eq!(codec::decode::<Action>(bytes).expect("readable"), action);
    }
}
