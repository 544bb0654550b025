//! The values that version 0.5.0 encoded into the second line of `recovery.txt`, and into the line of format 20 in
//! `snapshots.txt`.
//!
//! The catalog extends that of format 19 with every field and every enum variant that 0.5.0 added.

use std::collections::BTreeSet;
use std::sync::Arc;

use catalog::abandoned::{Abandoned, GroupInTopic};
use catalog::access::{AccessDifference, AccessDifferences, DifferenceList, RecordedAccess};
use catalog::acls::AclBinding;
use catalog::fill::Fill;
use catalog::following::Following;
use catalog::history_skip::{EmptiedPartition, HistorySkip};
use catalog::homes::{LinkHomes, OwnAcl, OwnResources, OwnTopic, WayBack};
use catalog::link_operation::TopicFailback;
use catalog::own_readers::OwnReader;
use catalog::risks::{ObservedRisk, RecordedRisk, RiskKind};
use catalog::share_groups::{Aim, ConfigHistory, ShareGroupRecord};
use catalog::whereabouts::{Side, Whereabouts};
use catalog::{Catalog, Link, LinkId, MirrorTopic, ProducerIdentity, TopicId};

use super::values_19;

pub const RISK_KINDS: [RiskKind; 3] =
    [RiskKind::AccessLost, RiskKind::MirrorWritable, RiskKind::ShareGroupRepeats];

pub fn catalog() -> Catalog {
    let mut catalog = values_19::catalog();
    catalog.nodes.values_mut().for_each(|node| node.level = 22);
    extend_link(Arc::make_mut(catalog.links.values_mut().next().expect("a link")));
    let others = [
        ("n0", Some(own_resources("original")), None),
        ("n1", None, Some(WayBack::OfDeleted(Some(own_resources("deleted"))))),
        ("n2", None, Some(WayBack::OfDeleted(None))),
    ];
    for (id, own, way_back) in others {
        let link = Arc::make_mut(catalog.links.get_mut(&LinkId(id.into())).expect("the link"));
        link.homes = LinkHomes { own, way_back, ..LinkHomes::default() };
    }
    catalog
}

fn extend_link(link: &mut Link) {
    extend_mirror(Arc::make_mut(link.mirrors.get_mut("orders").expect("the mirror")));
    // The other flag is set in another mirror, so that swapping the two changes the bytes.
    Arc::make_mut(link.mirrors.get_mut("refunds").expect("the mirror")).whereabouts =
        Whereabouts { seen_at: Some(Side::Source), is_outdated: true, ..Whereabouts::default() };
    for (at_ms, kind) in (183..).zip(RISK_KINDS) {
        link.risks.insert(kind, Arc::new(RecordedRisk { observed: ObservedRisk::new("d"), at_ms }));
    }
    let operation = Arc::make_mut(link.operations.latest.as_mut().expect("an operation"));
    operation.topics.get_mut("n4").expect("the topic").failback = Some(emptying());
    link.access = RecordedAccess { differences: Arc::new(access_differences()), at_ms: 186 };
    let route: BTreeSet<Arc<str>> = ["id-north".into(), "id-south".into()].into();
    link.homes = LinkHomes {
        own: Some(own_resources("own")),
        knows_all_mirrors: true,
        former_mirrors: ["former".into()].into(),
        way_back: Some(WayBack::Of(LinkId("n0".into()))),
        closed_mirrors: ["closed".into()].into(),
        acl_routes: [(acl("User:routed"), Arc::new(route))].into(),
        own_readers: [(group_in_topic("reader"), own_reader())].into(),
    };
    link.following = Some(Following { original: LinkId("n0".into()), own_keys: ["key".to_owned()].into() });
    let producer = ProducerIdentity { producer_id: 187, producer_epoch: 188 };
    link.abandoned_offsets = [(group_in_topic("abandoned"), Abandoned { producer, since_ms: 189 })].into();
    link.share_groups = [("share".into(), Arc::new(share_group()))].into();
}

fn extend_mirror(mirror: &mut MirrorTopic) {
    mirror.acls_as_of_ms = Some(190);
    mirror.kept_starts.insert(1, 191);
    mirror.whereabouts = Whereabouts {
        seen_at: Some(Side::Destination),
        had_silent_origin: true,
        is_outdated: false,
        left_for: Some("id-north".into()),
    };
    mirror.history_skip = Some(Arc::new(HistorySkip {
        emptied: [(1, EmptiedPartition { diverged_at: 192, end: 193, records_end: 194 })].into(),
        markers: Some(Fill { producer_id: 195, next_epoch: 196, earlier: vec![197] }),
        unfenced: [198].into(),
    }));
}

fn own_resources(name: &str) -> OwnResources {
    OwnResources {
        topics: [
            (format!("{name}-empty").into(), OwnTopic::Empty),
            (format!("{name}-used").into(), OwnTopic::Used),
        ]
        .into(),
        acls: [(acl("User:here"), OwnAcl::OnlyHere), (acl("User:both"), OwnAcl::InBoth)].into(),
        has_other_fleet: true,
    }
}

pub fn acl(principal: &str) -> AclBinding {
    AclBinding {
        resource_type: 2,
        pattern_type: 3,
        resource_name: "orders".into(),
        principal: principal.into(),
        host: "*".into(),
        operation: 4,
        permission: 3,
    }
}

pub fn group_in_topic(group: &str) -> GroupInTopic {
    GroupInTopic { group: group.into(), topic: "orders".into() }
}

pub fn own_reader() -> OwnReader {
    let producer = ProducerIdentity { producer_id: 199, producer_epoch: 200 };
    OwnReader { producer, copies: [(1, 201)].into() }
}

pub fn emptying() -> TopicFailback {
    TopicFailback::Empty { ends: vec![202], lost: 203, emptied: [204].into() }
}

pub fn access_differences() -> AccessDifferences {
    let list = |principal: &str, topics: Option<BTreeSet<Arc<str>>>, unlisted: u64| DifferenceList {
        listed: vec![AccessDifference { principal: principal.into(), detail: "d".into(), topics }],
        unlisted,
    };
    AccessDifferences {
        refused: list("User:refused", Some(["orders".into()].into()), 205),
        writers: list("User:writer", None, 206),
    }
}

pub fn share_group() -> ShareGroupRecord {
    let aim = Aim { source_topic_id: TopicId([10; 16]), offset: 207 };
    let config = |value: &str| [("key".to_owned(), value.to_owned())];
    ShareGroupRecord {
        aims: [(("orders".into(), 1), aim)].into(),
        configs: ConfigHistory {
            arrived: config("arrived").into(),
            deleted: config("deleted").into(),
            written: config("written").into(),
        },
    }
}
