//! Checks the distance between the nodes and the clusters, and names slow nodes.

use std::collections::{BTreeMap, BTreeSet};

use api_model::Finding;
use api_model::text::counted;
use assessment::snapshot::node_name;
use catalog::{Catalog, MirrorTopic, NodeState};
use codes::doctor::{Check, Diagnosis};

use super::named;
use crate::doctor::facts::{ClusterFacts, LinkFacts, RECEIVE_BUFFER, SEND_BUFFER};
use crate::shell;

/// From this round trip on, Kafka's default buffer of 100 KiB holds a connection to about 10 MB/s.
const DISTANT_FROM_MS: u64 = 10;
/// A buffer that allows this rate on one connection is rarely the limit.
const ENOUGH_MB_PER_SECOND: f64 = 25.0;
/// A round trip of this many times that of the nearest node is a property of the node, and not of the cluster.
const DISTANT_NODE_FACTOR: u64 = 4;
/// A transaction's records and its gap follow each other. A partition was measured at 2.9 transactions a second at 80 ms.
const ROUND_TRIPS_PER_TRANSACTION: f64 = 4.0;

/// A connection carries about one send buffer in each round trip.
pub fn socket_buffers(source: &ClusterFacts) -> Vec<Finding> {
    // A broker's connection ends at the nearby relay, whose buffers grow with the distance.
    if source.relay.is_some() {
        return Vec::new();
    }
    let round_trips = source.round_trips();
    let nearest_ms = round_trips.clone().map(|(_, ms)| ms).min().unwrap_or_default();
    let (distant, usual): (BTreeMap<_, _>, BTreeMap<_, _>) =
        round_trips.partition(|(_, ms)| *ms >= distant_from_ms(nearest_ms));
    let mut findings = send_buffer(source, usual.into_values().max().unwrap_or_default());
    if let Some(&farthest_ms) = distant.values().max()
        && !source.broker_configs.get(SEND_BUFFER).is_some_and(|bytes| is_enough(*bytes, farthest_ms))
    {
        findings.push(Diagnosis::NodeDistant.finding(format!(
            "a round trip to {} takes up to {farthest_ms} ms from {}, but {nearest_ms} ms from the nearest node",
            source.label(),
            named("node", distant.keys())
        )));
    }
    findings
}

fn mb_per_second(buffer_bytes: i64, round_trip_ms: u64) -> f64 {
    buffer_bytes as f64 / round_trip_ms as f64 / 1_000.0
}

fn is_enough(buffer_bytes: i64, round_trip_ms: u64) -> bool {
    buffer_bytes < 0 || mb_per_second(buffer_bytes, round_trip_ms) >= ENOUGH_MB_PER_SECOND
}

fn send_buffer(source: &ClusterFacts, round_trip_ms: u64) -> Vec<Finding> {
    if round_trip_ms < DISTANT_FROM_MS {
        return Vec::new();
    }
    let distance = format!("a round trip to {} takes {round_trip_ms} ms", source.label());
    let Some(&bytes) = source.broker_configs.get(SEND_BUFFER) else {
        let message = format!(
            "{distance}, and its {SEND_BUFFER} cannot be read; Kafka's default is too small for that"
        );
        return vec![Diagnosis::SendBufferUnknown.finding(message)];
    };
    let mb_per_second = mb_per_second(bytes, round_trip_ms);
    if is_enough(bytes, round_trip_ms) {
        return vec![Check::Network.passed(format!("{distance}, and its socket buffers are large enough"))];
    }
    let message =
        format!("{distance}, so {SEND_BUFFER}={bytes} limits a partition to about {mb_per_second:.1} MB/s");
    vec![
        Diagnosis::SendBufferSmall
            .finding(message)
            .with_commands([format!("printf '\\n{SEND_BUFFER}=-1\\n' >> server.properties")]),
    ]
}

/// Names the working nodes that are far from the destination of `mirrors`, and what that costs.
pub fn destination_distance<'a>(
    catalog: &Catalog,
    destination: &ClusterFacts,
    mirrors: impl Iterator<Item = &'a MirrorTopic>,
) -> Vec<Finding> {
    let is_drained = |name: &str| {
        catalog.nodes.values().any(|node| *node.name == *name && node.state != NodeState::Active)
    };
    let distant: BTreeMap<_, _> =
        destination.round_trips().filter(|(node, ms)| *ms >= DISTANT_FROM_MS && !is_drained(node)).collect();
    let Some(&ms) = distant.values().max() else { return Vec::new() };
    let ids: BTreeSet<_> =
        catalog.nodes.keys().filter(|id| distant.contains_key(&node_name(catalog, **id))).collect();
    let with_gaps =
        mirrors.flat_map(|mirror| &mirror.partitions).filter(|partition| partition.fill.is_some());
    let slowed = with_gaps
        .filter_map(|partition| partition.assignment.as_ref())
        .filter(|owner| ids.contains(&owner.node));

    let distance = format!(
        "a round trip to {} takes up to {ms} ms from {}",
        destination.label(),
        named("node", distant.keys())
    );
    let per_second = (1_000.0 / ROUND_TRIPS_PER_TRANSACTION / ms as f64).round().max(1.0) as usize;
    let effect = format!(
        "{distance}, which limits a partition there to about {} a second",
        counted(per_second, "transaction")
    );
    let mut findings = vec![match slowed.count() {
        0 => Check::Network.passed(format!("{effect}; no partition with gaps runs there")),
        slowed => Diagnosis::DestinationDistant
            .finding(format!("{effect}; this concerns {} with gaps", counted(slowed, "partition"))),
    }];
    if let Some(&bytes) =
        destination.broker_configs.get(RECEIVE_BUFFER).filter(|bytes| !is_enough(**bytes, ms))
    {
        let rate = mb_per_second(bytes, ms);
        let message =
            format!("{distance}, so {RECEIVE_BUFFER}={bytes} limits a partition to about {rate:.1} MB/s");
        findings.push(Diagnosis::ReceiveBufferSmall.finding(message));
    }
    findings
}

pub fn slow_nodes(catalog: &Catalog, facts: &LinkFacts) -> Vec<Finding> {
    let round_trips: BTreeMap<_, _> = facts.destination.round_trips().collect();
    let nearest_ms = round_trips.values().copied().min().unwrap_or_default();
    let findings = facts.snapshot.slow_nodes.iter().map(|(node, description)| {
        let name = node_name(catalog, *node);
        let finding = match round_trips.get(&name).filter(|ms| **ms >= distant_from_ms(nearest_ms)) {
            Some(ms) => Diagnosis::DestinationDistant
                .finding(format!("node '{name}' is {ms} ms from the destination, and slow: {description}")),
            None => Diagnosis::NodeSlow.finding(format!("node '{name}' is slow: {description}")),
        };
        finding.with_commands([shell::lockstep("node drain", &name, "")])
    });
    findings.collect()
}

fn distant_from_ms(nearest_ms: u64) -> u64 {
    DISTANT_FROM_MS.max(nearest_ms * DISTANT_NODE_FACTOR)
}

#[cfg(test)]
mod tests {
    use api_model::Severity;
    use catalog::model::MirrorPartition;
    use catalog::{Assignment, Fill, Node, NodeId};

    use super::*;
    use crate::doctor::reach::Reach;

    /// Returns a fleet whose node 1 is beside the destination, and whose node 2 is 80 ms away.
    fn fleet() -> (Catalog, LinkFacts) {
        let mut catalog = Catalog::default();
        let mut facts = LinkFacts::default();
        for (id, name, ms) in [(1, "near", 0), (2, "far", 80)] {
            catalog.nodes.insert(NodeId(id), Node::of_level_1(name.into(), 1));
            let reach = Reach { round_trip_ms: Some(ms), fetch_errors: Some([].into()), ..Reach::default() };
            facts.destination.reach.insert(name.into(), Ok(reach));
        }
        (catalog, facts)
    }

    fn with_gaps_on(owner: u64, catalog: &Catalog, facts: &LinkFacts) -> Vec<Finding> {
        let partition = MirrorPartition {
            assignment: Some(Assignment { node: NodeId(owner), epoch: 1, unclean: false }),
            fill: Some(Fill { producer_id: 1, next_epoch: 1, earlier: Vec::new() }),
            ..MirrorPartition::default()
        };
        let mirror = MirrorTopic { partitions: vec![partition].into(), ..MirrorTopic::default() };
        destination_distance(catalog, &facts.destination, [&mirror].into_iter())
    }

    #[test]
    fn a_distance_is_a_warning_only_where_it_limits_the_work() {
        let (mut catalog, mut facts) = fleet();
        for (owner, severity) in [(1, Severity::Ok), (2, Severity::Warning)] {
            let found = with_gaps_on(owner, &catalog, &facts);
            assert_eq!(Vec::from_iter(found.iter().map(|finding| finding.severity)), [severity]);
            let effect = "80 ms from node 'far', which limits a partition there to about 3 transactions";
            assert!(found[0].message.contains(effect), "{found:?}");
        }
        facts.destination.broker_configs.insert(RECEIVE_BUFFER.into(), 102_400);
        assert!(with_gaps_on(1, &catalog, &facts)[1].message.ends_with("about 1.3 MB/s"));
        catalog.nodes.get_mut(&NodeId(2)).expect("a node").state = NodeState::Draining;
        assert_eq!(with_gaps_on(1, &catalog, &facts), []);
    }

    #[test]
    fn a_slow_node_is_explained_by_its_distance() {
        let (catalog, mut facts) = fleet();
        facts.snapshot.slow_nodes.extend([1, 2].map(|id| (NodeId(id), "it fell behind".to_owned())));
        let found = slow_nodes(&catalog, &facts);
        assert_eq!(found[0].message, "node 'near' is slow: it fell behind");
        assert_eq!(found[1].message, "node 'far' is 80 ms from the destination, and slow: it fell behind");
    }
}
