//! Connects the relay processes to the world. It injects their faults and reports each node's state to the relay
//! invariants.

use std::time::Duration;

use super::World;
use crate::checks::checker::Observation;
use crate::env::clusters::{DESTINATION, SOURCE};
use crate::faults::plan::FaultKind;
use crate::faults::relay::RelayFault;
use crate::model::relay::{RelayEvent, TokenId};
use crate::scenarios::failback::link;

impl World<'_> {
    pub(super) fn inject_relay_fault(&mut self, fault: RelayFault, now: Duration) {
        let (Some(relays), last) = (&mut self.relays, self.options.busy) else { return };
        match fault {
            RelayFault::Kill { processes, down_for } => {
                relays.kill(&mut self.sim, processes, (now + down_for).min(last));
            }
            RelayFault::Cut { .. } => {
                self.injector.inject(&mut self.sim, &FaultKind::Relay(fault), now, last)
            }
            RelayFault::Replace => relays.model.revoke_token(),
        }
    }

    pub(super) fn observe_relays(&self) {
        if self.relays.is_none() {
            return;
        }
        let observe = |event: RelayEvent<'_>| self.checker.observe(Observation::Relay(event));
        for slot in &self.fleet.slots {
            let (node, view) = (slot.node_host.name, slot.node_host.view());
            let applied = view.as_ref().map(|view| view.applied.borrow().clone());
            let catalog = applied.as_ref().map(|applied| &applied.catalog);
            observe(RelayEvent::Applied { node, token: catalog.and_then(TokenId::in_catalog) });
            let registry = view.and_then(|view| view.registry);
            let found = catalog.and_then(|catalog| link(catalog, &SOURCE, &DESTINATION));
            let shown = found.zip(registry).and_then(|(found, registry)| registry.link(&found.id));
            observe(RelayEvent::Shown { node, link: shown.as_ref(), at: self.sim.elapsed() });
        }
    }
}
