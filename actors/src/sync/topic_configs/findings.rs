//! Decides, without I/O, which facts and risks follow from one reading of a mirror topic and its source.

use std::collections::BTreeSet;

use catalog::risks::{ObservedRisk, RiskChange, RiskKind};
use catalog::topic_checks::{TopicCheck, TopicFacts, TopicLayout};
use catalog::{Link, MirrorTopic};
use data_path::config::topic::foreign::{self, Comparison};
use data_path::config::topic::unwritable::{self, SIZE_LIMIT};
use data_path::config::topic::{Values, durability};

/// The time that a running mirror has to add the source's new partitions. It covers two metadata refreshes.
const ADD_PARTITIONS_WITHIN_MS: i64 = 10_000;

/// The step that follows a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NextStep {
    Nothing,
    /// The mirror gets the source's values of the synced configs.
    Sync,
    /// The mirror gets the source's values of the held configs, and stops.
    Stop,
}

pub(super) struct Reading {
    /// The source's configs with the mirror's overrides, and its layout. `None` if the source was not read.
    pub source: Option<(Values, TopicLayout)>,
    pub destination: (Values, TopicLayout),
    /// The values that the held configs get at a stop.
    pub held_after_stop: Values,
    /// True if the log starts, read after the configs, show that the mirror has deleted nothing that the source has.
    pub has_intact_starts: bool,
    pub at_ms: i64,
}

/// Returns the check to record, or `None` if the catalog already has its results.
pub(super) fn check(
    (link, mirror): (&Link, &MirrorTopic),
    include: &BTreeSet<String>,
    reading: &Reading,
    next: NextStep,
) -> Option<TopicCheck> {
    let (actual, layout) = &reading.destination;
    // Staging topics and failbacks copy this layout. The single replica is a risk of its own.
    let layout = &link.single_replicas.get(&mirror.name).map_or(*layout, |single| single.intended(*layout));
    let wanted = reading.source.as_ref().map(|(values, _)| values);
    let source = reading.source.as_ref().map(|(_, layout)| *layout).or(mirror.facts.source);
    let compared = foreign::compare(mirror, include, wanted, actual, next == NextStep::Sync);
    let (foreign, is_foreign_retention_only) = foreign_config(mirror, &compared, reading.has_intact_starts);

    let mirrored = mirror.partitions.len() as u32;
    let at_source = source.map_or(0, |source| source.partitions).max(mirrored);
    let lacks_partitions_since_ms =
        (at_source > mirrored).then(|| mirror.facts.lacks_partitions_since_ms.unwrap_or(reading.at_ms));
    let is_overdue = |since_ms: &i64| {
        !link.is_mirroring(mirror) || reading.at_ms.saturating_sub(*since_ms) >= ADD_PARTITIONS_WITHIN_MS
    };
    let missing = lacks_partitions_since_ms.filter(is_overdue).map(|_| {
        ObservedRisk::new(format!("the mirror covers only {mirrored} of the source's {at_source} partitions"))
    });
    let extra = (layout.partitions > at_source).then(|| {
        ObservedRisk::new(format!(
            "the mirror has {} partitions and the source has {at_source}",
            layout.partitions
        ))
    });

    let risks = [
        (RiskKind::ForeignConfig, foreign),
        (RiskKind::MissingPartitions, missing),
        (RiskKind::ExtraPartitions, extra),
        (RiskKind::FewerReplicas, durability::risk(&link.configs, mirror, source, *layout)),
        (RiskKind::UnwritableConfig, unwritable_config(mirror, reading, next)),
    ];
    let risks = risks.into_iter().map(|(kind, observed)| RiskChange::of_mirror(mirror, kind, observed));
    let risks: Vec<RiskChange> = risks.filter(|change| change.changes(link)).collect();
    let facts = TopicFacts {
        revision: mirror.facts.revision,
        source,
        destination: Some(*layout),
        config_floors: compared.floors,
        is_foreign_retention_only,
        lacks_partitions_since_ms,
    };
    (facts != *mirror.facts || !risks.is_empty()).then(|| TopicCheck {
        topic: mirror.name.clone(),
        producer: mirror.producer,
        facts: TopicFacts { revision: facts.revision + 1, ..facts },
        risks,
    })
}

/// Returns the risk, and whether intact log starts can end it. Setting a value back does not undo what it did.
fn foreign_config(
    mirror: &MirrorTopic,
    found: &Comparison,
    has_intact_starts: bool,
) -> (Option<ObservedRisk>, bool) {
    let known = recorded(mirror, RiskKind::ForeignConfig);
    if known.is_some() && !mirror.facts.is_foreign_retention_only && !found.compacts {
        return (known, false);
    }
    if found.foreign.is_empty() {
        return known.filter(|_| !has_intact_starts).map_or((None, false), |known| (Some(known), true));
    }
    let detail = format!(
        "records may be missing, because the mirror was found with {}, which Lockstep did not set",
        list(&found.foreign)
    );
    (Some(ObservedRisk::new(detail)), !found.compacts)
}

fn unwritable_config(mirror: &MirrorTopic, reading: &Reading, next: NextStep) -> Option<ObservedRisk> {
    let actual = &reading.destination.0;
    let size_limit = |configs: &Values| Some((SIZE_LIMIT.to_owned(), configs.get(SIZE_LIMIT)?.clone()));
    let mut after_stop = reading.held_after_stop.clone();
    after_stop.retain(|key, _| actual.contains_key(key));
    after_stop.extend(size_limit(actual));
    let blocking = unwritable::blocking(&after_stop);
    let copied = reading
        .source
        .as_ref()
        .map(|(source, _)| unwritable::blocking(&size_limit(source).into_iter().collect()));
    let detail = match copied {
        _ if !blocking.is_empty() => {
            format!("the topic refuses writes after its stop, because of {}", list(&blocking))
        }
        // A promotion has copied the size limit by now, and a failover does not copy it.
        _ if next == NextStep::Stop => return None,
        None => return recorded(mirror, RiskKind::UnwritableConfig),
        Some(copied) if copied.is_empty() => return None,
        Some(copied) => format!("a promotion copies the source's {}, which refuses writes", list(&copied)),
    };
    Some(ObservedRisk::new(detail))
}

fn recorded(mirror: &MirrorTopic, kind: RiskKind) -> Option<ObservedRisk> {
    mirror.risks.get(&kind).map(|risk| risk.observed.clone())
}

fn list(configs: &Values) -> String {
    configs.iter().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(" and ")
}

#[cfg(test)]
mod tests;
