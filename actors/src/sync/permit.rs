//! Builds the gates of a link's writes. A connection checks a request's gate just before it sends the request.
//!
//! A gate checks the node's lease, that the node is the link's manager, and the writer's own condition. The lease stops a
//! node that is isolated or frozen, whose catalog may be stale (ADR 7). The second check stops a node that has applied a
//! handover, and keeps its lease.

use std::sync::{Arc, Weak};
use std::time::Duration;

use catalog::{Catalog, Link, LinkId};
use data_path::lease::LeaseGeneration;
use data_path::support::catalog_port::CatalogPort;
use kafka::net::connection::Gate;
use parking_lot::Mutex;

use super::context::LinkContext;

impl LinkContext {
    /// Returns a gate that is open while this node keeps its current lease, manages the link, and its applied catalog
    /// meets the condition. The answer is cached, so the condition must depend on nothing but its arguments.
    pub fn permit(&self, condition: impl Fn(&Catalog, &Link) -> bool + Send + Sync + 'static) -> Gate {
        self.permit_under(self.clusters.lease().current_generation(), condition)
    }

    /// Works like [`Self::permit`] for a write that follows from what the node has read under an earlier `lease`.
    pub fn permit_under(
        &self,
        lease: Option<LeaseGeneration>,
        condition: impl Fn(&Catalog, &Link) -> bool + Send + Sync + 'static,
    ) -> Gate {
        let node = self.node;
        self.link_gate(lease, move |catalog, link| {
            link.manager.node() == Some(node) && condition(catalog, link)
        })
    }

    /// Returns the gate of the ACL with which this node probes the destination's authorizer. The ACL's name contains the
    /// node's id, so no other node writes it, and the gate stays open after a handover.
    pub(crate) fn probe_permit(&self, lease: Option<LeaseGeneration>) -> Gate {
        self.link_gate(lease, |_, _| true)
    }

    fn link_gate(
        &self,
        lease: Option<LeaseGeneration>,
        condition: impl Fn(&Catalog, &Link) -> bool + Send + Sync + 'static,
    ) -> Gate {
        let has_lease = self.clusters.lease().gate(lease, Duration::ZERO);
        let id = self.link.clone();
        narrow(has_lease, &*self.catalog, move |catalog| {
            catalog.links.get(&id).is_some_and(|link| condition(catalog, link))
        })
    }
}

/// Returns the gate of an operator's command, which runs on any node and therefore needs no lease. It is open while the
/// applied catalog has the link and meets the condition. The condition must depend on nothing but its arguments.
pub(crate) fn for_command(
    port: &dyn CatalogPort,
    link: LinkId,
    condition: impl Fn(&Catalog, &Link) -> bool + Send + Sync + 'static,
) -> Gate {
    let allows =
        move |catalog: &Catalog| catalog.links.get(&link).is_some_and(|link| condition(catalog, link));
    narrow(Arc::new(|| true), port, allows)
}

/// Adds a condition to a permit. The condition must depend on nothing but the catalog.
pub(crate) fn narrow(
    permit: Gate,
    port: &dyn CatalogPort,
    condition: impl Fn(&Catalog) -> bool + Send + Sync + 'static,
) -> Gate {
    gate(permit, port, Box::new(condition))
}

type Condition = Box<dyn Fn(&Catalog) -> bool + Send + Sync>;

/// Checks `inner` last, so that the lease cannot expire during a slow condition.
fn gate(inner: Gate, port: &dyn CatalogPort, allows: Condition) -> Gate {
    let watch = port.watch();
    // A large set sends many requests, so each version of the catalog is checked only once.
    let approved = Mutex::new(Weak::new());
    Arc::new(move || {
        let applied = watch.borrow().clone();
        let mut approved = approved.lock();
        if approved.as_ptr() != Arc::as_ptr(&applied) {
            if !allows(&applied.catalog) {
                return false;
            }
            *approved = Arc::downgrade(&applied);
        }
        inner()
    })
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

    use consensus::Applied;
    use data_path::support::fixture::FakeCatalog;
    use tokio::sync::watch;

    use super::*;

    #[test]
    fn a_gate_checks_each_catalog_once_and_the_lease_every_time() {
        let port = FakeCatalog(watch::Sender::default());
        let has_lease = Arc::new(AtomicBool::new(true));
        let checks = Arc::new(AtomicUsize::new(0));
        let (lease, counted) = (has_lease.clone(), checks.clone());
        let gate = narrow(Arc::new(move || lease.load(Ordering::Relaxed)), &port, move |catalog| {
            counted.fetch_add(1, Ordering::Relaxed);
            catalog.nodes.is_empty()
        });
        assert!(gate() && gate());
        has_lease.store(false, Ordering::Relaxed);
        assert!(!gate());
        assert_eq!(checks.load(Ordering::Relaxed), 1);

        has_lease.store(true, Ordering::Relaxed);
        let mut changed = Applied::default();
        changed.catalog.nodes.insert(catalog::NodeId(1), catalog::Node::of_level_1("n".into(), 1));
        port.0.send_replace(Arc::new(changed));
        assert!(!gate() && !gate());
    }
}
