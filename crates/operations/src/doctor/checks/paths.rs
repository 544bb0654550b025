//! Reports the failed network paths of the fleet.

use api_model::{Finding, Split};
use codes::doctor::Diagnosis;

pub fn failed(split: Option<&Split>) -> Vec<Finding> {
    Vec::from_iter(split.map(|split| {
        let failovers: String = split.advice.iter().flat_map(|advice| [" ", advice]).collect();
        Diagnosis::PathsFailed { failovers: &failovers }.finding(split.messages.join("; "))
    }))
}
