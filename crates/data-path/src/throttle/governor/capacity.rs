//! Computes how much of a cluster's configured capacity (`throttle.capacity.bytes.per.second`) its clients
//! leave for mirroring.
//!
//! The setting covers limits that request latency does not reveal in time, such as a disk or network
//! allowance, or headroom that must stay free.

use catalog::Catalog;
use settings::cluster_keys::CAPACITY;

use super::broker::FLOOR_PART;
use crate::status::flow::{Budget, ClientActivity};

/// Returns the configured capacity of a cluster. If the cluster is registered under several names, the lowest
/// value applies. The values were validated when they were set.
pub fn configured(catalog: &Catalog, cluster_id: &str) -> Option<u64> {
    let names = catalog.clusters.values().filter(|cluster| *cluster.cluster_id == *cluster_id);
    names.filter_map(|cluster| CAPACITY.configured_number(&cluster.configs)).min().map(i64::unsigned_abs)
}

/// Returns a node's `share` of the capacity that clients leave unused. The fleet keeps at least its floor (LV-3).
pub fn spare_budget(capacity: Option<u64>, clients: ClientActivity, share: f64) -> Budget {
    let Some(capacity) = capacity else { return Budget::Unlimited };
    let taken = match clients {
        ClientActivity::Writing(Some(bytes_per_second)) => bytes_per_second,
        ClientActivity::Writing(None) | ClientActivity::Unknown | ClientActivity::Idle => 0.0,
    };
    let left = (capacity as f64 - taken).max(capacity as f64 * FLOOR_PART);
    Budget::Limited { bytes_per_second: (left * share) as u64 }
}

/// Returns the most bytes that may be sent at once, which is the budget for a tenth of a second.
///
/// Shares depend on what each node sent between two polls. If a poll saw only one large request, the nodes
/// would take turns claiming the whole capacity.
pub fn burst_bytes(spare: Budget) -> usize {
    match spare {
        Budget::Limited { bytes_per_second } => (bytes_per_second / 10) as usize,
        Budget::Unlimited => usize::MAX,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mirrors_share_the_unused_capacity_and_keep_the_floor() {
        let of_100_mb = |clients, share| spare_budget(Some(100_000_000), clients, share);
        let limited = |bytes_per_second| Budget::Limited { bytes_per_second };
        assert_eq!(of_100_mb(ClientActivity::Idle, 1.0), limited(100_000_000));
        assert_eq!(of_100_mb(ClientActivity::Writing(Some(60e6)), 0.25), limited(10_000_000));
        assert_eq!(of_100_mb(ClientActivity::Writing(Some(200e6)), 0.5), limited(2_500_000));
        assert_eq!(of_100_mb(ClientActivity::Writing(None), 0.5), limited(50_000_000));
        assert_eq!(spare_budget(None, ClientActivity::Writing(Some(60e6)), 1.0), Budget::Unlimited);
    }
}
