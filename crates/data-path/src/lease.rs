//! A node's lease: its permission to append batches that the destination cannot deduplicate. The lease
//! expires unless the coordinator extends it.
//!
//! A grant is measured from the time at which the node sent its heartbeat, not from the response. It takes
//! effect only after the node has applied everything that the coordinator had applied. A node with a lease
//! therefore knows of every partition that was taken from it before the grant.
//!
//! A lease that is granted after an expiry has a new generation. Work that began under an earlier generation
//! must check the catalog and both logs again.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use kafka::net::connection::Gate;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::config::timeouts::LEASE;
use crate::status::flow::LeaseStatus;
use crate::support::clock::Uptime;

/// The maximum number of grants that wait for the catalog to catch up. No more than this can be valid at the
/// same time.
const GRANTS_MAX: usize = 16;

/// Identifies one uninterrupted period in which a node holds its lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseGeneration(u64);

/// A lease grant from the coordinator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Grant {
    /// The log index that the coordinator had applied.
    pub applied: u64,
    /// The time at which the node sent its heartbeat, by the node's own clock.
    pub requested_at: Duration,
}

/// The state of a lease. The caller supplies the time.
#[derive(Debug, Default)]
pub struct Lease {
    /// True if this node is the only member of its fleet, so that no other node can be given its partitions.
    alone: bool,
    applied: u64,
    grants: VecDeque<Grant>,
    until: Duration,
    generation: u64,
}

impl Lease {
    /// Records a grant. Returns true if the grant starts a new lease.
    pub fn on_grant(&mut self, grant: Grant, now: Duration) -> bool {
        let held = self.current_generation(now).is_some();
        self.grants.retain(|grant| now < grant.requested_at + LEASE);
        if self.grants.len() == GRANTS_MAX {
            self.grants.pop_front();
        }
        self.grants.push_back(grant);
        self.update_expiry(held, now)
    }

    /// Records that this node has applied the catalog up to `index`. Returns true if that starts a new lease.
    pub fn on_applied(&mut self, index: u64, alone: bool, now: Duration) -> bool {
        let held = self.current_generation(now).is_some();
        self.applied = index;
        self.alone = alone;
        self.update_expiry(held, now)
    }

    fn update_expiry(&mut self, held: bool, now: Duration) -> bool {
        let known = self.grants.iter().filter(|grant| grant.applied <= self.applied);
        let until = known.map(|grant| grant.requested_at + LEASE).max();
        self.until = self.until.max(until.unwrap_or_default());
        let begins = !held && (self.alone || now < self.until);
        self.generation += u64::from(begins);
        begins
    }

    /// Returns the generation of the lease, or `None` if the lease is not held at `now`.
    pub fn current_generation(&self, now: Duration) -> Option<LeaseGeneration> {
        (self.alone || now < self.until).then_some(LeaseGeneration(self.generation))
    }
}

/// The node's lease, shared by everything that appends.
pub struct NodeLease {
    clock: Uptime,
    lease: Mutex<Lease>,
    /// Signals the start of a new lease.
    begun: watch::Sender<()>,
}

impl LeaseStatus for NodeLease {
    fn expired_for(&self) -> Option<Duration> {
        let now = self.clock.now();
        let lease = self.lease.lock();
        lease.current_generation(now).is_none().then(|| now.saturating_sub(lease.until))
    }
}

impl NodeLease {
    pub fn new(clock: Uptime) -> Arc<Self> {
        Arc::new(Self { clock, lease: Mutex::default(), begun: watch::Sender::default() })
    }

    /// Creates the lease of a node that is the only member of its fleet.
    pub fn alone(clock: Uptime) -> Arc<Self> {
        let node_lease = Self::new(clock);
        node_lease.on_applied(0, true);
        node_lease
    }

    pub fn on_grant(&self, grant: Grant) {
        let begins = self.lease.lock().on_grant(grant, self.clock.now());
        self.notify_if_begun(begins);
    }

    pub fn on_applied(&self, index: u64, alone: bool) {
        let begins = self.lease.lock().on_applied(index, alone, self.clock.now());
        self.notify_if_begun(begins);
    }

    fn notify_if_begun(&self, begins: bool) {
        if begins {
            self.begun.send_replace(());
        }
    }

    pub fn current_generation(&self) -> Option<LeaseGeneration> {
        self.lease.lock().current_generation(self.clock.now())
    }

    pub fn clock(&self) -> Uptime {
        self.clock.clone()
    }

    /// Returns the current time on the lease's clock.
    pub fn now(&self) -> Duration {
        self.clock.now()
    }

    /// Returns a gate that lets requests through until `guarded_until`, and after that only while the given
    /// lease generation is held.
    pub fn gate(self: &Arc<Self>, generation: Option<LeaseGeneration>, guarded_until: Duration) -> Gate {
        let node_lease = self.clone();
        Arc::new(move || {
            let now = node_lease.clock.now();
            now < guarded_until
                || (generation.is_some() && node_lease.lease.lock().current_generation(now) == generation)
        })
    }

    /// Waits until the node holds a lease.
    pub async fn wait_until_held(&self) {
        let mut begun = self.begun.subscribe();
        while self.current_generation().is_none() {
            // An error is impossible while `self` holds the sender.
            let _ = begun.changed().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    fn grant(applied: u64, requested_at: u64) -> Grant {
        Grant { applied, requested_at: ms(requested_at) }
    }

    #[test]
    fn a_lease_is_measured_from_its_request() {
        let mut lease = Lease::default();
        assert_eq!(lease.current_generation(ms(0)), None, "nothing was granted yet");
        assert!(lease.on_grant(grant(0, 1_000), ms(1_900)));
        assert!(lease.current_generation(ms(3_199)).is_some());
        assert_eq!(lease.current_generation(ms(3_200)), None);
        assert!(!lease.on_grant(grant(0, 1_000), ms(3_200)), "a late response grants nothing");
    }

    #[test]
    fn a_grant_takes_effect_once_the_coordinators_index_is_applied() {
        let mut lease = Lease::default();
        assert!(!lease.on_grant(grant(7, 0), ms(100)));
        assert!(!lease.on_applied(6, false, ms(200)));
        assert!(lease.on_applied(7, false, ms(300)));
        // An older grant keeps the lease valid while a newer grant waits.
        lease.on_grant(grant(9, 400), ms(500));
        assert!(lease.current_generation(ms(2_199)).is_some());
        assert_eq!(lease.current_generation(ms(2_200)), None);
        assert!(lease.on_applied(9, false, ms(2_300)));
        assert!(lease.current_generation(ms(2_599)).is_some());
    }

    #[test]
    fn an_extension_keeps_the_generation_and_an_expiry_changes_it() {
        let mut lease = Lease::default();
        lease.on_grant(grant(0, 0), ms(1));
        let first = lease.current_generation(ms(1));
        lease.on_grant(grant(0, 2_100), ms(2_150));
        assert_eq!(lease.current_generation(ms(4_000)), first);
        lease.on_grant(grant(0, 6_000), ms(6_001));
        let second = lease.current_generation(ms(6_001));
        assert!(second.is_some() && second != first);
    }

    #[test]
    fn the_only_node_of_a_fleet_always_holds_a_lease() {
        let mut lease = Lease::default();
        assert!(lease.on_applied(1, true, ms(0)));
        let generation = lease.current_generation(ms(1_000_000));
        assert!(generation.is_some());
        // Once other nodes join, the node needs grants. If it already has one, the lease continues without
        // interruption.
        lease.on_grant(grant(1, 1_000_000), ms(1_000_000));
        lease.on_applied(2, false, ms(1_000_001));
        assert_eq!(lease.current_generation(ms(1_000_001)), generation);
        assert_eq!(lease.current_generation(ms(1_003_000)), None);
        // The other nodes are removed.
        assert!(lease.on_applied(3, true, ms(1_009_000)));
        assert_ne!(lease.current_generation(ms(1_009_000)), generation);
    }

    #[tokio::test]
    async fn a_grant_wakes_waiters_and_an_expiry_closes_the_gate() {
        let (now, clock) = crate::support::fixture::clock();
        let node_lease = NodeLease::new(clock);
        let waiting = tokio::spawn({
            let keeper = node_lease.clone();
            async move { keeper.wait_until_held().await }
        });
        tokio::task::yield_now().await;
        assert!(!waiting.is_finished());
        node_lease.on_grant(grant(0, 0));
        waiting.await.expect("the waiter is woken");
        let generation = node_lease.current_generation();
        let (unguarded, guarded) = (node_lease.gate(generation, ms(0)), node_lease.gate(None, ms(3_500)));
        assert!(unguarded() && guarded());
        assert_eq!(node_lease.expired_for(), None);
        now.set(ms(2_200));
        assert_eq!(node_lease.expired_for(), Some(ms(0)));
        assert!(!unguarded() && guarded());
        node_lease.on_grant(grant(0, 2_200));
        assert!(node_lease.current_generation().is_some() && !unguarded(), "the lease has a new generation");
        now.set(ms(3_500));
        assert!(!guarded());
    }
}
