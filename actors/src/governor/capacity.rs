//! What a cluster is said to take (`throttle.capacity.bytes.per.second`), and what clients leave of it. It is for what no
//! delay of ours tells in time: a disk's or a network's allowance, or room that is to stay free.

use catalog::Catalog;

use super::control::{Budget, Clients, FLOOR_BYTES_PER_SECOND};

/// Of a registered cluster: bytes a second that clients and mirrors may write there together, each counted once however many
/// replicas there are.
pub const CAPACITY: &str = "throttle.capacity.bytes.per.second";

/// The least, where a cluster has several names. Values were checked when they were set.
pub fn of(catalog: &Catalog, cluster_id: &str) -> Option<u64> {
    let names = catalog.clusters.values().filter(|cluster| *cluster.cluster_id == *cluster_id);
    names.filter_map(|cluster| cluster.configs.get(CAPACITY)?.trim().parse().ok()).min()
}

/// For a node that has this share of it. Never below the floor (LV-3).
pub fn room(capacity: Option<u64>, clients: Clients, share: f64) -> Budget {
    let Some(capacity) = capacity else { return Budget::Free };
    let taken = match clients {
        Clients::Write(Some(bytes_per_second)) => bytes_per_second,
        Clients::Write(None) | Clients::Unknown | Clients::Quiet => 0.0,
    };
    let left = (capacity as f64 - taken) * share;
    Budget::Limited { bytes_per_second: (left as u64).max(FLOOR_BYTES_PER_SECOND) }
}

/// What may go at once: a tenth of a second's. Shares go by what each node has sent between two looks, and where those see
/// one request each, every node would take all in turn.
pub fn bytes_at_once(room: Budget) -> usize {
    match room {
        Budget::Limited { bytes_per_second } => (bytes_per_second / 10) as usize,
        Budget::Free => usize::MAX,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mirrors_share_what_clients_leave_and_keep_the_floor() {
        let of_100_mb = |clients, share| room(Some(100_000_000), clients, share);
        let limited = |bytes_per_second| Budget::Limited { bytes_per_second };
        assert_eq!(of_100_mb(Clients::Quiet, 1.0), limited(100_000_000));
        assert_eq!(of_100_mb(Clients::Write(Some(60e6)), 0.25), limited(10_000_000));
        assert_eq!(of_100_mb(Clients::Write(Some(200e6)), 1.0), limited(FLOOR_BYTES_PER_SECOND));
        assert_eq!(of_100_mb(Clients::Write(None), 0.5), limited(50_000_000));
        assert_eq!(room(None, Clients::Write(Some(60e6)), 1.0), Budget::Free);
    }
}
