//! Compares the end of a chain with its origin, where clients have written (ADR 32). An origin that does not respond
//! leaves the loss unknown.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use catalog::routes::Hop;
use catalog::stop::StoppedPartition;
use catalog::{Catalog, LinkId};
use data_path::clusters::log_offsets::{self, OffsetKind, Readings};
use data_path::config::client::client_configs_even_if_taken;
use data_path::support::concurrency::together;
use kafka::Client;
use tokio::time::timeout;

use crate::sync::stop_set::StopSet;

/// What is known of the origin of one mirror whose source is itself a mirror.
pub(super) struct Origin {
    /// The link that reads the origin.
    link: Arc<str>,
    /// The log end of each partition, unless the origin did not respond.
    ends: Option<BTreeMap<u32, i64>>,
}

impl Origin {
    /// Returns a remark if the origin may have records that the mirror's own source lacks too.
    pub fn remark(&self, stopped: &[StoppedPartition]) -> Option<String> {
        let link = &self.link;
        let Some(ends) = &self.ends else {
            return Some(format!(
                "the source is itself a mirror, and the source of the upstream link '{link}' did not respond, so it may have more records"
            ));
        };
        let counted = |index: u32| {
            stopped.get(index as usize).map_or(0, |end| end.source_end.unwrap_or(0).max(end.records_end))
        };
        let more: i64 = ends.iter().map(|(index, end)| (end - counted(*index)).max(0)).sum();
        (more > 0).then(|| {
            format!("the source is itself a mirror, and the source of the upstream link '{link}' has {more} more offsets")
        })
    }
}

/// Returns the origins of the set's chained mirrors. It sends no request for the others.
pub(super) async fn read(set: &StopSet<'_>, limit: Duration) -> BTreeMap<Arc<str>, Origin> {
    let applied = set.context.catalog.applied();
    let catalog = &applied.catalog;
    let Some(link) = catalog.links.get(&set.context.link) else {
        return BTreeMap::new();
    };
    let mut by_link: BTreeMap<&LinkId, Vec<(&Arc<str>, Hop<'_>)>> = BTreeMap::new();
    for mirror in set.mirrors {
        if let Some(first) = catalog.routes().to_origin(link, &mirror.source_topic).pop() {
            by_link.entry(&first.link.id).or_default().push((&mirror.name, first));
        }
    }
    let mut reads = Vec::new();
    for hops in by_link.values() {
        reads.push(log_ends(set, catalog, hops, limit));
    }
    let readings = together(reads).await;
    let mut origins = BTreeMap::new();
    for (hops, readings) in by_link.values().zip(readings) {
        for (name, hop) in hops {
            let found = readings.as_ref().and_then(|all| all.get(&hop.mirror.source_topic)?.as_ref().ok());
            let whole = found.filter(|topic| topic.offsets.len() == topic.metadata.partitions.len());
            let origin =
                Origin { link: hop.link.name.clone(), ends: whole.map(|topic| topic.offsets.clone()) };
            origins.insert(Arc::clone(name), origin);
        }
    }
    origins
}

/// Reads the source topics of hops that all have the same link.
async fn log_ends(
    set: &StopSet<'_>,
    catalog: &Catalog,
    hops: &[(&Arc<str>, Hop<'_>)],
    limit: Duration,
) -> Option<Readings> {
    let (config, _) = client_configs_even_if_taken(catalog, hops.first()?.1.link).ok()?;
    let client = Client::new(config, set.context.dial.clone());
    let topics =
        hops.iter().map(|(_, hop)| (hop.mirror.source_topic.clone(), hop.mirror.source_topic_id)).collect();
    timeout(limit, Box::pin(log_offsets::read(&client, &topics, OffsetKind::LogEnd))).await.ok()?.ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_offsets_beyond_the_source_are_added_and_a_silent_origin_is_no_proof() {
        let stopped = [StoppedPartition { records_end: 5, log_end: 5, source_end: Some(10) }];
        let remark = |end: Option<i64>| {
            Origin { link: "up".into(), ends: end.map(|end| [(0, end)].into()) }.remark(&stopped)
        };
        assert_eq!(remark(Some(10)), None);
        assert!(remark(Some(100)).expect("a remark").ends_with("'up' has 90 more offsets"));
        assert!(remark(None).expect("a remark").contains("did not respond"));
    }
}
