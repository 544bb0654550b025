//! Checks the messages about a node's load as version 0.4.0 sends them, and those about its distances and paths as
//! 0.5.0 does. Never adapt the bytes to a newer build.

use std::collections::BTreeMap;

use catalog::placement::NodeLimit;
use catalog::placement::destination::Access;
use catalog::{LinkId, NodeId, codec};
use data_path::status::paths::PathReport;

use super::report::{Broker, Flow, LoadReport, Shortfall, Standing};
use crate::fleet::heartbeat::{AgedReport, CoordinatorRequest, CoordinatorResponse};

#[test]
fn a_load_report_keeps_its_encoding() {
    let flow = Flow { copied: 3, growth: 4, waiting: 5, backlog_bytes: 6, held: 7 };
    let report = LoadReport {
        total: flow,
        brokers: BTreeMap::from([
            (Broker::Source(LinkId("l".into()), 8), flow),
            (Broker::Destination(LinkId("l".into()), 9), flow),
        ]),
        partition_growth_max: 1_000,
        partition_copied_max: 10,
        has_slow_start: true,
    };
    let request = CoordinatorRequest::Load(report, Standing { limit: None, shortfall: None, setbacks: 11 });
    let fields: [&[u8]; 7] = [
        &[1, 2],
        &[3, 4, 5, 6, 7],
        &[2],
        &[0, 1, b'l', 16, 3, 4, 5, 6, 7],
        &[1, 1, b'l', 18, 3, 4, 5, 6, 7],
        &[0xfb, 0xe8, 0x03, 10, 1],
        &[0, 0, 11],
    ];
    let recorded: Vec<u8> = fields.concat();
    assert_eq!(request.encode(), recorded);
    assert_eq!(codec::decode::<CoordinatorRequest>(&recorded).expect("readable"), request);
}

#[test]
fn a_standing_keeps_its_encoding_with_each_limit() {
    let limits: [(NodeLimit, &[u8]); 3] = [
        (NodeLimit::Probing { partitions: 4 }, &[1, 3, 1, 0, 4, 1, 6, 7, 8]),
        (NodeLimit::Reduced { partitions: 4, bytes_per_second: 5 }, &[1, 3, 1, 1, 4, 5, 1, 6, 7, 8]),
        (NodeLimit::Returning { partitions: 4 }, &[1, 3, 1, 2, 4, 1, 6, 7, 8]),
    ];
    let shortfall = Some(Shortfall { copied: 6, copied_by_other: 7 });
    for (limit, recorded) in limits {
        let response = CoordinatorResponse::Standing(Standing { limit: Some(limit), shortfall, setbacks: 8 });
        assert_eq!(response.encode(), recorded);
        assert_eq!(codec::decode::<CoordinatorResponse>(recorded).expect("readable"), response);
    }
}

#[test]
fn a_report_of_distances_keeps_its_encoding() {
    let request = CoordinatorRequest::Distances(BTreeMap::from([(LinkId("l".into()), 1_000)]));
    let recorded: [u8; 8] = [1, 3, 1, 1, b'l', 0xfb, 0xe8, 0x03];
    assert_eq!(request.encode(), recorded);
    assert_eq!(codec::decode::<CoordinatorRequest>(&recorded).expect("readable"), request);
}

#[test]
fn a_path_report_keeps_its_encoding_with_each_result_of_a_probe() {
    let results = [Access::Pending, Access::Works, Access::Failing, Access::Failed, Access::Recovering];
    for (number, access) in (0_u8..).zip(results) {
        let report = PathReport {
            responding: [NodeId(2)].into(),
            silent: [NodeId(3)].into(),
            without_source: [LinkId("s".into())].into(),
            without_destination: [LinkId("d".into())].into(),
            destinations: [("w".into(), access)].into(),
            failovers: ["x".into()].into(),
        };
        let response = CoordinatorResponse::Paths(vec![AgedReport { node: NodeId(7), age_ms: 9, report }]);
        let fields: [&[u8]; 5] = [
            &[1, 4, 1, 7, 9],
            &[1, 2, 1, 3],
            &[1, 1, b's', 1, 1, b'd'],
            &[1, 1, b'w', number],
            &[1, 1, b'x'],
        ];
        let recorded: Vec<u8> = fields.concat();
        assert_eq!(response.encode(), recorded);
        assert_eq!(codec::decode::<CoordinatorResponse>(&recorded).expect("readable"), response);
    }
}
