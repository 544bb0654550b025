//! CT-10: the parts of every applied catalog agree with each other.

use super::Invariant;
use crate::checks::checker::Observation;

#[derive(Default)]
pub struct CatalogIsConsistent;

impl Invariant for CatalogIsConsistent {
    fn id(&self) -> &'static str {
        "CT-10"
    }

    fn observe(&mut self, observation: Observation<'_>) -> Result<(), String> {
        let Observation::Applied(applied) = observation else { return Ok(()) };
        applied.catalog.check_invariants().map_err(|why| format!("at index {}: {why}", applied.index))
    }
}
