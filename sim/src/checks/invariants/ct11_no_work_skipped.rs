//! CT-11: while a link promises ordered offsets, each record below a group's offset at the destination has its result
//! at the destination. The link promises that while every mirror is a member, and after a stop whose result does not
//! name the risk. The promise does not cover results in a topic without a mirror.

use std::collections::BTreeSet;
use std::sync::Arc;

use broker::State;
use catalog::Link;
use catalog::ordering::Membership;

use super::Invariant;
use crate::checks::checker::Observation;
use crate::env::clusters::DESTINATION;
use crate::model::topology::{OUTPUT, PARTITIONS, ProcessingStep, REPARTITION, STEPS, keys};

#[derive(Default)]
pub struct NoWorkIsSkipped {
    link: Option<Arc<Link>>,
    has_stopped_in_order: bool,
    /// The offsets of each step that were checked last under the current catalog.
    checked: [Vec<Option<i64>>; STEPS.len()],
}

impl Invariant for NoWorkIsSkipped {
    fn id(&self) -> &'static str {
        "CT-11"
    }

    fn observe(&mut self, observation: Observation<'_>) -> Result<(), String> {
        match observation {
            Observation::Owners(applied, _) => {
                let mut links = applied.catalog.links.values();
                self.link = links.find(|link| *link.destination == *DESTINATION.name).cloned();
            }
            Observation::StoppedInOrder => self.has_stopped_in_order = true,
            Observation::Logs(logs) => return self.check(logs.destination),
            _ => return Ok(()),
        }
        self.checked = Default::default();
        Ok(())
    }
}

impl NoWorkIsSkipped {
    fn check(&mut self, destination: &State) -> Result<(), String> {
        let Some(link) = &self.link else { return Ok(()) };
        let are_members =
            link.mirrors.values().all(|mirror| mirror.ordering.membership == Membership::Member);
        if !are_members && !self.has_stopped_in_order {
            return Ok(());
        }
        for (step, checked) in STEPS.into_iter().zip(&mut self.checked) {
            let offsets = step.offsets(destination);
            if link.mirrors.contains_key(step.to) && offsets != *checked {
                check_step(destination, step)?;
                *checked = offsets;
            }
        }
        Ok(())
    }
}

fn check_step(destination: &State, step: ProcessingStep) -> Result<(), String> {
    let ProcessingStep { group, from, to } = step;
    let keys_in =
        |topic| (0..PARTITIONS).flat_map(move |index| keys(destination, topic, index, 0)).map(|(_, key)| key);
    let mut results: BTreeSet<_> = keys_in(to).collect();
    // A purged result may be missing if the next step's result is there.
    if to == REPARTITION {
        results.extend(keys_in(OUTPUT));
    }
    for partition in 0..PARTITIONS {
        let Some(committed) = step.offset(destination, partition) else { continue };
        let mut inputs = keys(destination, from, partition, 0).into_iter();
        if let Some((offset, _)) = inputs.find(|(offset, key)| *offset < committed && !results.contains(key))
        {
            return Err(format!(
                "{group} is at offset {committed} of {from}[{partition}], but {to} lacks the result of offset {offset}"
            ));
        }
    }
    Ok(())
}
