//! RL-3: a node exchanges Kafka data only through a relay whose token is in that node's catalog. A deleted relay
//! therefore carries nothing from the first step after the node has applied the deletion.

use std::collections::BTreeMap;

use super::Invariant;
use crate::checks::checker::Observation;
use crate::model::relay::{RelayEvent, TokenId};

/// The token that each node's catalog had at the end of the last step.
#[derive(Default)]
pub struct DeletionCutsOff(BTreeMap<&'static str, Option<TokenId>>);

impl Invariant for DeletionCutsOff {
    fn id(&self) -> &'static str {
        "RL-3"
    }

    fn observe(&mut self, observation: Observation<'_>) -> Result<(), String> {
        match observation {
            Observation::Relay(RelayEvent::Applied { node, token }) => {
                self.0.insert(node, token);
            }
            Observation::Relay(RelayEvent::Carried { node, address, tokens }) => {
                let valid = self.0.get(node).copied().flatten();
                if !valid.is_some_and(|valid| tokens.contains(&valid)) {
                    return Err(format!(
                        "{node} exchanged data with {address} through a relay with one of the tokens {tokens:x?}, \
                         but its catalog has {valid:x?}"
                    ));
                }
            }
            _ => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_data_after_a_deletion_and_after_a_replacement() {
        let (old, new) = (TokenId(1), TokenId(2));
        for (token, passes) in [(Some(old), true), (None, false), (Some(new), false)] {
            let mut invariant = DeletionCutsOff::default();
            let mut observe = |event| invariant.observe(Observation::Relay(event));
            assert_eq!(observe(RelayEvent::Applied { node: "node-1", token }), Ok(()));
            assert_eq!(observe(RelayEvent::Applied { node: "node-2", token: Some(old) }), Ok(()));
            let tokens = [old];
            let carried = RelayEvent::Carried { node: "node-1", address: "north-1:9092", tokens: &tokens };
            assert_eq!(observe(carried).is_ok(), passes, "{token:?}");
        }
    }
}
