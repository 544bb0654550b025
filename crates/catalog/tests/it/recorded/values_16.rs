//! The catalog that the released commit e6761b88 encoded into the line of format 16 in `snapshots.txt`.
//!
//! It extends the catalog of format 15 with every field and every enum variant that e6761b88 added.

use std::collections::VecDeque;
use std::sync::Arc;

use catalog::audit::{AuditTrail, Change, ConfigNames, RefusedRequest};
use catalog::capabilities::Support;
use catalog::events::{Event, EventKind, Initiator, LinkName};
use catalog::model::SourceObservation;
use catalog::positions::{Fingerprint, PositionUpdate, SavedPositions};
use catalog::relays::{Relay, RelayKeys, Relays};
use catalog::replaced_configs::ReplacedConfig;
use catalog::secret_keys::SecretKey;
use catalog::writers::{FenceDecision, FenceReason, Writer, Writers};
use catalog::*;

pub fn catalog() -> Catalog {
    let mut catalog = super::values::catalog(15);
    catalog.nodes.values_mut().for_each(|node| node.level = 18);
    let link = Arc::make_mut(catalog.links.values_mut().next().expect("a link"));
    link.has_used_filler_records = true;
    extend_mirror(Arc::make_mut(link.mirrors.get_mut("orders").expect("the mirror")));
    for (index, fence) in fence_decisions().enumerate() {
        let writers = Writers { fence, ..Writers::default() };
        let mirror = MirrorTopic { name: index.to_string().into(), writers, ..MirrorTopic::default() };
        link.mirrors.insert(mirror.name.clone(), Arc::new(mirror));
    }
    let keys = RelayKeys { relay_public_key: [51].into(), node_key: [52, 53].into() };
    Catalog {
        positions: positions(catalog.clone()),
        audit: Arc::new(audit_trail()),
        secret_key: Some(SecretKey { id: 54, generation: 55, since_ms: 56 }),
        capabilities: [("id-east".into(), Arc::new(capabilities()))].into(),
        relays: Arc::new(Relays {
            by_name: [("relay".into(), Relay { keys, created_ms: 57 })].into(),
            node_addresses: [(NodeId(70_000), "n:7782".into())].into(),
        }),
        ..catalog
    }
}

fn extend_mirror(mirror: &mut MirrorTopic) {
    mirror.writers = Writers {
        nodes: [(NodeId(58), Writer { was_replaced: true })].into(),
        acknowledged: [NodeId(59)].into(),
        fence: FenceDecision::NotNeeded,
    };
    let replaced =
        ReplacedConfig { original: "o".into(), is_set_on_topic: true, temporary: ["t".into()].into() };
    mirror.replaced_configs = [("replaced".into(), replaced)].into();
    let partition = &mut mirror.partitions[1];
    partition.last_seen =
        Some(SourceObservation { high_watermark: 60, at_ms: 61, mirror_end: 62, in_transaction: Some(true) });
    partition.keyless = Some(KeylessRecords { count: 63, last: 64 });
    partition.deleted_early = Some(EarlyDeletion { from: 65, to: 66 });
    partition.fillers = Some(Fillers {
        from: 67,
        to: Some(68),
        leader: 69,
        leader_from: 70,
        since_ms: 71,
        cleaned_at_ms: Some(72),
        obstacle: Some("obstacle".into()),
    });
    partition.fillers_revision = 73;
}

fn fence_decisions() -> impl Iterator<Item = FenceDecision> {
    let reasons = [
        FenceReason::WritersUnknown,
        FenceReason::NotAcknowledged { node: "a".into() },
        FenceReason::RequestInDoubt { node: "b".into() },
        FenceReason::Removed { node: "c".into() },
    ];
    [FenceDecision::Undecided, FenceDecision::NotNeeded].into_iter().chain(reasons.map(FenceDecision::Needed))
}

/// Saved positions have private fields, so a command creates them.
fn positions(mut catalog: Catalog) -> Arc<SavedPositions> {
    let link = catalog.links.values().next().expect("a link");
    let update = PositionUpdate {
        topic: "orders".into(),
        producer: link.mirrors["orders"].producer.expect("a producer identity"),
        assignment_epoch: None,
        group: "group".into(),
        partition: 1,
        fingerprint: Fingerprint::new(74, "metadata"),
    };
    let action = Action::SavePositions { link: link.id.clone(), updates: vec![update] };
    assert_eq!(catalog.apply(Command { at_ms: 75, action }), Ok(Outcome::Done));
    catalog.positions
}

fn audit_trail() -> AuditTrail {
    let link = || LinkName { name: "l".into(), destination: "w".into() };
    let configs = || ConfigNames { names: vec!["name".into()], more: 76 };
    let changes = [
        Change::ClusterCreated { cluster: "a".into(), configs: configs() },
        Change::ClusterUpdated { cluster: "b".into(), configs: configs() },
        Change::ClusterDeleted { cluster: "c".into() },
        Change::LinkConfigsChanged { link: link(), configs: configs() },
        Change::GroupReset { link: link(), group: "d".into() },
        Change::TopicDeletionRequested { link: link(), topic: "e".into() },
        Change::JoinTokenCreated { id: "f".into(), expires_ms: 77 },
        Change::AuthorityAdded { fingerprint: "g".into() },
        Change::AuthorityRemoved { fingerprint: "h".into() },
        Change::SecretKeyRotated,
        Change::RelayCreated { relay: "i".into() },
        Change::RelayDeleted { relay: "j".into() },
        Change::TrialRequested { cluster: "k".into() },
    ];
    let request =
        RefusedRequest { method: "PUT".into(), path: "/".into(), status: 403, peer: Some("p".into()) };
    AuditTrail {
        changes: events(changes.map(EventKind::Change)),
        refusals: events([EventKind::Refused { request: Some(request), count: 78 }]),
        anonymous_refusals: events([EventKind::Refused { request: None, count: 79 }]),
    }
}

pub fn events(kinds: impl IntoIterator<Item = EventKind>) -> VecDeque<Arc<Event>> {
    let event = |(number, kind)| {
        let initiator = Initiator::Key { name: "key".into(), via_node: Some("n".into()) };
        Arc::new(Event { number, at_ms: 80, initiator, kind })
    };
    (1..).zip(kinds).map(event).collect()
}

fn capabilities() -> Capabilities {
    use Capability::*;
    let all = [
        ReadRecords,
        TopicIds,
        LeaderEpochs,
        DescribeConfigs,
        CreateTopics,
        ExactAppend,
        IdempotentWrites,
        AnyFirstSequence,
        ProducerState,
        LogEndOffsets,
        Transactions,
        Markers,
        DeleteRecords,
        AlterConfigs,
        CreatePartitions,
        DeleteTopics,
        CleanerFill,
        GroupOffsets,
        Acls,
    ];
    // Each capability has its own value, so that swapping two variants changes the bytes.
    let support = [Support::Offered, Support::Confirmed, Support::NotOffered("n".into())]
        .into_iter()
        .chain((0..).map(|index: u32| Support::FailedTrial(index.to_string())));
    Capabilities {
        request_versions: [(81, (82, 83))].into(),
        looks_like_apache_kafka: true,
        tried_at_ms: Some(84),
        support: all.into_iter().zip(support).collect(),
        abandoned_trial: Some("trial".into()),
    }
}
