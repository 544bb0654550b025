//! Probes a destination while it is in doubt which nodes reach it.
//!
//! A link's availability check cannot tell that. A drained node runs none, and its verdict takes as long as the link's
//! configs say. While nothing has failed and no stop is pending, no node sends a probe.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use catalog::placement::destination::{Access, is_stopping};
use catalog::{Catalog, Cluster, Link};
use data_path::status::paths::{PathMap, is_working};
use kafka::client::Dial;
use kafka::{Client, ClientConfig};
use tokio::runtime::Handle;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::fleet::reachability::SETTLED_AFTER;

const PROBE_PAUSE: Duration = Duration::from_secs(3);
/// A login over TLS takes several round trips.
const PROBE_TIMEOUT: Duration = Duration::from_secs(6);
/// A request's own deadline expires first, because that closes its connection.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(4);

pub struct DestinationProbes {
    dial: Arc<dyn Dial>,
    runtime: Handle,
    clusters: BTreeMap<Arc<str>, ProbedCluster>,
}

struct ProbedCluster {
    registration: Arc<Cluster>,
    /// `None` if the cluster's configs are invalid.
    client: Option<Client>,
    /// Holds at most one probe.
    in_flight: JoinSet<bool>,
    next_at: Duration,
    /// The result, and the time at which it arose.
    access: (Access, Duration),
}

impl DestinationProbes {
    pub fn new(dial: Arc<dyn Dial>, runtime: Handle) -> Self {
        Self { dial, runtime, clusters: BTreeMap::new() }
    }

    /// Starts and ends probes, and returns their results so far.
    pub fn update(&mut self, now: Duration, catalog: &Catalog, map: &PathMap) -> BTreeMap<Arc<str>, Access> {
        let links = catalog.links.values().filter(|link| is_in_doubt(catalog, map, link));
        let wanted: BTreeSet<_> = links.map(|link| &link.destination).collect();
        self.clusters.retain(|name, probed| {
            wanted.contains(name) && catalog.clusters.get(name) == Some(&probed.registration)
        });
        for cluster in wanted.into_iter().filter_map(|name| catalog.clusters.get(name)) {
            let probed = self.clusters.entry(cluster.name.clone());
            probed
                .or_insert_with(|| ProbedCluster::new(now, cluster, &self.dial))
                .advance(now, &self.runtime);
        }
        self.clusters.iter().map(|(name, probed)| (name.clone(), probed.access.0)).collect()
    }
}

impl ProbedCluster {
    fn new(now: Duration, cluster: &Arc<Cluster>, dial: &Arc<dyn Dial>) -> Self {
        let client = ClientConfig::from_configs(&cluster.configs).ok().map(|config| {
            let config = ClientConfig { request_timeout: REQUEST_TIMEOUT, ..config };
            Client::for_cluster(config, dial.clone(), cluster.cluster_id.clone())
        });
        Self {
            registration: cluster.clone(),
            client,
            in_flight: JoinSet::new(),
            next_at: now,
            access: (Access::Pending, now),
        }
    }

    fn advance(&mut self, now: Duration, runtime: &Handle) {
        if let Some(result) = self.in_flight.try_join_next() {
            self.access = after_probe(self.access, now, result.unwrap_or(false));
            self.next_at = now + PROBE_PAUSE;
        }
        if self.in_flight.is_empty() && now >= self.next_at {
            let client = self.client.clone();
            let probe = async move {
                let Some(client) = client else { return false };
                matches!(timeout(PROBE_TIMEOUT, client.metadata(Some(&[]))).await, Ok(Ok(_)))
            };
            self.in_flight.spawn_on(probe, runtime);
        }
    }
}

/// The failed probes of a drained node raise no doubt, because it may never have had a route.
fn is_in_doubt(catalog: &Catalog, map: &PathMap, link: &Link) -> bool {
    let has_failure = map.reports.iter().any(|(node, report)| {
        let access = report.destinations.get(&link.destination);
        let has_failed = access.is_some_and(|access| !matches!(access, Access::Pending | Access::Works));
        !report.silent.is_empty()
            || report.without_destination.contains(&link.id)
            || has_failed && is_working(catalog, *node)
    });
    catalog.nodes.len() > 1 && link.check_owned().is_ok() && (has_failure || is_stopping(link))
}

fn after_probe(
    (access, since): (Access, Duration),
    now: Duration,
    has_responded: bool,
) -> (Access, Duration) {
    let is_settled = now >= since + SETTLED_AFTER;
    let next = match (access, has_responded) {
        (Access::Pending | Access::Works, true) => Access::Works,
        (Access::Recovering, true) if is_settled => Access::Works,
        (_, true) => Access::Recovering,
        (Access::Failed, false) => Access::Failed,
        (Access::Failing, false) if is_settled => Access::Failed,
        (_, false) => Access::Failing,
    };
    (next, if next == access { since } else { now })
}

#[cfg(test)]
mod tests {
    use catalog::{Node, NodeId, NodeState};
    use data_path::status::paths::PathReport;
    use data_path::support::fixture;

    use super::Access::{Failed, Failing, Pending, Recovering, Works};
    use super::*;

    #[test]
    fn a_change_settles_after_ten_seconds() {
        let mut state = (Pending, Duration::ZERO);
        let results = [Works, Failing, Recovering, Failing, Failing, Failed, Recovering, Recovering, Works];
        for (step, expected) in (0..).zip(results) {
            state = after_probe(state, Duration::from_secs(5 * step), expected.has_responded());
            assert_eq!(state.0, expected, "{step}");
        }
    }

    #[test]
    fn a_drained_node_without_a_route_does_not_keep_the_probes_running() {
        let link = fixture::link(&[]);
        let report =
            PathReport { destinations: [(link.destination.clone(), Failed)].into(), ..PathReport::default() };
        let map = PathMap { reports: [(NodeId(1), report)].into(), ..PathMap::default() };
        for (state, expected) in [(NodeState::Active, true), (NodeState::Draining, false)] {
            let nodes = [1, 2].map(|id| (NodeId(id), Node { state, ..Node::default() })).into();
            assert_eq!(is_in_doubt(&Catalog { nodes, ..Catalog::default() }, &map, &link), expected);
        }
    }
}
