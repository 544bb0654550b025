//! Checks mirror topics for a dry run, without recording anything.

use catalog::risks::{RiskChange, RiskKind};
use catalog::stop::StopKind;
use catalog::{Catalog, Link, MirrorTopic};
use kafka::{Client, Error};

use super::TOPICS_PER_REQUEST;
use super::check::ReadTopics;
use super::findings::{self, NextStep};
use super::read::{self, configs_of_topic, describe_topics};
use super::stop_policies::StopChanges;

/// Returns the changes of risks that a stop would record now. The caller looks for missing partitions.
///
/// # Errors
/// Returns an error if a cluster does not respond.
pub async fn forecast(
    (source, destination): (&Client, &Client),
    (catalog, link): (&Catalog, &Link),
    mirrors: &[&MirrorTopic],
    stop: Option<StopKind>,
    now_ms: i64,
) -> Result<Vec<RiskChange>, Error> {
    // A failover runs no final sync.
    let next = if stop == Some(StopKind::FailOver) { NextStep::Stop } else { NextStep::Nothing };
    let include = settings::topic::synced_topic_configs(&link.configs);
    let (keys, mut risks) = (read::keys(&include), Vec::new());
    let ready: Vec<&MirrorTopic> =
        mirrors.iter().copied().filter(|mirror| mirror.producer.is_some()).collect();
    let mut changes = StopChanges::default();
    for chunk in ready.chunks(TOPICS_PER_REQUEST) {
        let (source_names, names): (Vec<&str>, Vec<&str>) =
            chunk.iter().map(|mirror| (&*mirror.source_topic, &*mirror.name)).unzip();
        let (sources, destinations) = tokio::try_join!(
            describe_topics(source, &source_names, &keys),
            describe_topics(destination, &names, &keys)
        )?;
        for &mirror in chunk {
            let found =
                configs_of_topic(&destinations, &mirror.name, mirror.destination_topic_id, "destination");
            let Ok(destination) = &found else { continue };
            let source = read::source_topic(&sources, catalog, &link.id, mirror).ok();
            let source = source.as_ref().filter(|_| !mirror.may_have_recreated_source());
            let reading = ReadTopics { mirror, source, destination }.reading((catalog, link), false, now_ms);
            if let Some(kind) = stop {
                changes.add(mirror, &reading, &include, kind);
            }
            risks.extend(
                findings::check((link, mirror), &include, &reading, next)
                    .into_iter()
                    .flat_map(|check| check.risks),
            );
        }
    }
    risks.retain(|change| change.kind != RiskKind::MissingPartitions);
    risks.extend(Box::pin(changes.refusals(destination)).await?);
    Ok(risks)
}
