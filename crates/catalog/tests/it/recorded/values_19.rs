//! The value that version 0.4.0 encoded into the line of format 19 in `snapshots.txt`.
//!
//! The catalog extends that of format 18 with every field and every enum variant that 0.4.0 added.

use std::sync::Arc;

use catalog::Catalog;
use catalog::risks::{ObservedRisk, RecordedRisk, RiskKind};
use catalog::stop_offsets::StopOffset;

use super::values_18;

pub const RISK_KINDS: [RiskKind; 4] = [
    RiskKind::GroupOffsetNotReverted,
    RiskKind::UpstreamRisk,
    RiskKind::TopicsHidden,
    RiskKind::GroupsHidden,
];

pub fn catalog() -> Catalog {
    let mut catalog = values_18::catalog();
    catalog.nodes.values_mut().for_each(|node| node.level = 21);
    let link = Arc::make_mut(catalog.links.values_mut().next().expect("a link"));
    link.carried_groups = ["carried".into()].into();
    let mirror = Arc::make_mut(link.mirrors.get_mut("orders").expect("the mirror"));
    let offset = StopOffset { offset: 178, metadata: "at stop".into() };
    mirror.offsets_at_stop = Some(Arc::new([("group".into(), [(1, offset)].into())].into()));
    for (at_ms, kind) in (179..).zip(RISK_KINDS) {
        let risk = Arc::new(RecordedRisk { observed: ObservedRisk::new("d"), at_ms });
        mirror.risks.insert(kind, risk.clone());
        link.risks.insert(kind, risk);
    }
    catalog
}
