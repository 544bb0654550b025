//! RL-2: a node never dials a source that has a relay. A relay dials only the nodes and its allow list.

use super::Invariant;
use crate::checks::checker::Observation;
use crate::env::relays;
use crate::model::relay::RelayEvent;

#[derive(Default)]
pub struct AllowedRoutes;

fn is_allowed(address: &str) -> bool {
    relays::allowed_addresses().iter().any(|allowed| allowed == address)
}

impl Invariant for AllowedRoutes {
    fn id(&self) -> &'static str {
        "RL-2"
    }

    fn observe(&mut self, observation: Observation<'_>) -> Result<(), String> {
        match observation {
            Observation::Relay(RelayEvent::NodeDials { node, address }) if is_allowed(address) => {
                Err(format!("{node} dialled {address} without the relay"))
            }
            Observation::Relay(RelayEvent::RelayDials { address }) if !is_allowed(address) => {
                Err(format!("a relay dialled {address}, which is not on its allow list"))
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_relay_dials_the_source_and_it_dials_no_other_cluster() {
        let passes = |event| AllowedRoutes.observe(Observation::Relay(event)).is_ok();
        for (address, is_source) in [("north-2:9092", true), ("south-2:9092", false), ("north-2:22", false)] {
            assert_eq!(passes(RelayEvent::RelayDials { address }), is_source, "{address}");
            assert_eq!(passes(RelayEvent::NodeDials { node: "node-1", address }), !is_source, "{address}");
        }
    }
}
