//! CT-1: catalogs with the same applied index are equal, on any node and across restarts.

use std::collections::BTreeMap;

use catalog::codec;

use super::Invariant;
use crate::checks::checker::Observation;
use crate::env::disk::Fnv;

/// The hash of the encoded catalog at each applied index.
#[derive(Default)]
pub struct CatalogsAgree(BTreeMap<u64, u64>);

impl Invariant for CatalogsAgree {
    fn id(&self) -> &'static str {
        "CT-1"
    }

    fn observe(&mut self, observation: Observation<'_>) -> Result<(), String> {
        let (Observation::Settled(applied) | Observation::Applied(applied)) = observation else {
            return Ok(());
        };
        let mut hash = Fnv::default();
        hash.add(&codec::encode_catalog(&applied.catalog));
        match *self.0.entry(applied.index).or_insert(hash.0) {
            before if before == hash.0 => Ok(()),
            before => {
                Err(format!("at index {} the catalog was {before:016x}, now {:016x}", applied.index, hash.0))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use catalog::{Catalog, Node, NodeId};
    use consensus::Applied;

    use super::*;

    #[test]
    fn detects_different_catalogs_at_the_same_index() {
        let mut invariant = CatalogsAgree::default();
        let mut applied = Applied { index: 3, catalog: Catalog::default() };
        assert_eq!(invariant.observe(Observation::Applied(&applied)), Ok(()));
        assert_eq!(invariant.observe(Observation::Settled(&applied)), Ok(()));
        applied.catalog.nodes.insert(NodeId(1), Node::of_level_1("a".into(), 1));
        assert!(invariant.observe(Observation::Settled(&applied)).is_err());
        assert_eq!(invariant.observe(Observation::Applied(&Applied { index: 4, ..applied })), Ok(()));
    }
}
