//! Checks the request and the risks that version 0.4.0 added inside commands. `commands` has its new kind of command.

use catalog::link_operation::{OperationRequest, ReverseLink};
use catalog::risks::{ObservedRisk, RiskChange};
use catalog::{Action, LinkId, codec};

use super::commands::mirror;
use super::{read_lines, values_19};

pub fn actions() -> Vec<Action> {
    let back = Some(ReverseLink::Existing(LinkId("back".into())));
    let promotion = OperationRequest::Promote { blocks_writes: true, back };
    let wave = OperationRequest::Wave { topics: ["w".into()].into(), request: Box::new(promotion) };
    let request = OperationRequest::Carrying { groups: ["g".into()].into(), request: Box::new(wave) };
    let mut actions = vec![Action::RequestOperation { link: mirror().link, request }];
    actions.extend(values_19::RISK_KINDS.map(|kind| Action::RecordRisks {
        link: mirror().link,
        changes: vec![RiskChange::of_link(kind, Some(ObservedRisk::new("d")))],
    }));
    actions
}

#[test]
fn the_request_and_the_risks_of_level_21_keep_their_encoding() {
    let recorded = read_lines("commands_21.txt");
    assert_eq!(recorded.len(), actions().len());
    for (bytes, action) in recorded.iter().zip(actions()) {
        assert_eq!(codec::encode(&action), *bytes, "{action:?}");
        assert_eq!(codec::decode::<Action>(bytes).expect("readable"), action);
    }
}
