//! Traces what the catalog records about the fillers of `gap.fill=cleaner`.

use consensus::Applied;

use crate::model::source_history::TopicPartition;

/// Returns the partitions whose range of fillers was opened or closed between the two catalogs.
pub fn detect(before: Option<&Applied>, now: &Applied) -> Vec<TopicPartition> {
    let mut changed = Vec::new();
    for (id, link) in now.catalog.links.iter() {
        for (name, mirror) in link.mirrors.iter() {
            let Some(earlier) = before.and_then(|before| before.catalog.links.get(id)?.mirrors.get(name))
            else {
                continue;
            };
            for (index, (was, is)) in (0..).zip(earlier.partitions.iter().zip(&mirror.partitions)) {
                if was.first_copy != is.first_copy {
                    tracing::info!("fillers: the first copy of {name}[{index}] is {:?}", is.first_copy);
                }
                let (was, is) = (was.fillers.as_ref(), is.fillers.as_ref());
                if was != is {
                    match is {
                        None => tracing::trace!(mark = "fillers-cleaned", status = mirror.status.name()),
                        Some(fillers) if fillers.to.is_some() => {
                            tracing::trace!(mark = "filler-range-closed")
                        }
                        _ => {}
                    }
                    tracing::info!("fillers: {name}[{index}] is {} and has {is:?}", mirror.status.name());
                }
                if is.is_some() && earlier.status != mirror.status {
                    tracing::trace!(mark = "status-changes-with-fillers", status = mirror.status.name());
                    tracing::info!("fillers: {name}[{index}] becomes {} with fillers", mirror.status.name());
                }
                if is.is_some_and(|is| was.is_none_or(|was| was.to != is.to)) {
                    changed.push((name.to_string(), index));
                }
            }
        }
    }
    changed
}
