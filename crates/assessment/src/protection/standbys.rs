//! Compares a link with the other links of its origin: whether the clients have moved with one of them, and whether one
//! has more records (ADR 32).

use std::collections::BTreeMap;

use api_model::ProblemKind::{
    ClientsMoved, MirrorReturns, OtherStandbyAhead, SourceUnavailable, UpstreamRisk,
};
use api_model::text::plural;
use catalog::routes::{Departure, Hop};
use catalog::stop::StopKind;
use catalog::{Link, LinkId, MirrorTopic, NodeId};
use codes::problems::Standbys;

use super::{Facts, Finding, is_stop_final, loss};
use crate::snapshot::FleetSnapshot;

/// While a mirror follows its source more closely than this, it differs from another standby only by the moment of the
/// reading.
const COMPARED_FROM_MS: i64 = 5_000;

pub(super) fn moved_clients(
    Facts { catalog, link, snapshot }: Facts<'_>,
    mirror: &MirrorTopic,
) -> Option<Finding> {
    let Departure { cluster, stopped } = catalog.routes().departure(link, mirror)?;
    let visible = &snapshot.visible;
    let cluster = visible.cluster(cluster);
    let start = match stopped {
        Some(Hop { link: other, mirror }) if mirror.was_stopped_to_move() => {
            let stop = if mirror.is_promoted() { "promotion" } else { "failover" };
            format!("the clients have moved to {cluster} with the {stop} of {}", visible.link(other))
        }
        Some(Hop { link: other, .. }) => {
            format!(
                "the clients have left the source for {cluster} since the failover of {}",
                visible.link(other)
            )
        }
        None => format!("the clients have moved to {cluster} with a mirror that has since been deleted"),
    };
    let mut detail = format!("{start}, and this link copies nothing that they write there");
    if stopped.is_none() {
        detail.push_str("; if they have stayed at the source, the topic's next record there ends this risk");
    }
    Some(Finding {
        advice: stopped
            .filter(|hop| visible.has_link(hop.link))
            .map(|hop| codes::problems::fix_of_move(&hop.link.name)),
        ..Finding::new(ClientsMoved, detail)
    })
}

/// Returns the risk of a chain during a drill in its middle.
pub(super) fn stayed_clients(
    Facts { catalog, link, snapshot }: Facts<'_>,
    mirror: &MirrorTopic,
) -> Option<Finding> {
    let stopped = catalog.routes().bypassed_stop(link, mirror)?;
    let upstream = snapshot.visible.upstream_link(stopped.link);
    let detail = match stopped.mirror.whereabouts.seen_at {
        Some(_) => format!(
            "{upstream} has stopped while clients still use its source, so this link copies nothing that they write"
        ),
        None => format!(
            "{upstream} has stopped, and no client has written to its copy since, so this link lacks what clients \
             write at the start of the chain"
        ),
    };
    Some(Finding::new(UpstreamRisk, detail))
}

/// Returns the risk of a mirror whose records come through its own destination, under another name.
pub(super) fn returning(Facts { catalog, link, .. }: Facts<'_>, mirror: &MirrorTopic) -> Option<Finding> {
    let hops = catalog.routes().to_origin(link, &mirror.source_topic);
    let leaving = hops.iter().find(|hop| hop.link.source_cluster_id == link.destination_cluster_id)?;
    let detail =
        format!("the records come through '{}', which has them under another name", link.destination);
    (leaving.mirror.source_topic != mirror.name).then(|| Finding::new(MirrorReturns, detail))
}

/// Keeps the fix for an outage from advising a second failover of the running `mirrors`.
pub(super) fn adapt_fixes(
    Facts { catalog, link, .. }: Facts<'_>,
    mirrors: &[&MirrorTopic],
    findings: &mut [Finding],
) {
    let moved = findings.iter().filter(|finding| finding.kind == ClientsMoved).count();
    let Some(outage) = findings.iter_mut().find(|finding| finding.kind == SourceUnavailable) else { return };
    let has_rival =
        |mirror: &&MirrorTopic| catalog.routes().rivals(link, mirror).any(|hop| !hop.mirror.is_fenced());
    outage.circumstances.standbys = match moved {
        0 if mirrors.iter().any(has_rival) => Standbys::Several,
        0 => Standbys::Alone,
        _ if moved < mirrors.len() => Standbys::SomeMoved,
        _ => Standbys::AllMoved,
    };
}

/// The offsets by which two standbys differ.
#[derive(Default)]
struct Difference<'a> {
    only_there: i64,
    only_here: i64,
    /// The topics in which the other standby is ahead.
    topics: Vec<&'a str>,
}

/// Returns a risk for each other standby that has records which a failover of `mirrors` would lose.
pub(super) fn ahead(
    Facts { catalog, link, snapshot }: Facts<'_>,
    mirrors: &[&MirrorTopic],
    kind: StopKind,
) -> Vec<Finding> {
    if kind != StopKind::FailOver {
        return Vec::new();
    }
    let mut by_link: BTreeMap<&LinkId, (&Link, Difference<'_>)> = BTreeMap::new();
    for mirror in mirrors.iter().filter(|mirror| !is_stop_final(mirror)) {
        let mut rivals =
            catalog.routes().rivals(link, mirror).filter(|hop| !hop.mirror.is_fenced()).peekable();
        if rivals.peek().is_none() || is_in_step(link, mirror, snapshot) {
            continue;
        }
        let own = ends(link, mirror, snapshot);
        for rival in rivals {
            let difference =
                &mut by_link.entry(&rival.link.id).or_insert((rival.link, Difference::default())).1;
            let before = difference.only_there;
            for (here, there) in own.iter().zip(ends(rival.link, rival.mirror, snapshot)) {
                let Some((here, there)) = here.zip(there) else { continue };
                difference.only_there += (there - here).max(0);
                difference.only_here += (here - there).max(0);
            }
            difference.topics.extend((difference.only_there > before).then_some(&*mirror.name));
        }
    }
    let ahead = by_link.into_values().filter(|(_, difference)| difference.only_there > 0);
    let findings = ahead.map(|(other, Difference { only_there, only_here, topics })| {
        let offsets = plural(only_there, "offset");
        let mut detail = format!(
            "{} has copied {only_there} {offsets} to {} that '{}' lacks",
            snapshot.visible.link(other),
            snapshot.visible.cluster(&other.destination),
            link.destination
        );
        if only_here > 0 {
            detail.push_str(&format!(", and lacks {only_here} that '{}' has", link.destination));
        }
        Finding { topics: topics.into_iter().collect(), ..Finding::new(OtherStandbyAhead, detail) }
    });
    findings.collect()
}

fn is_in_step(link: &Link, mirror: &MirrorTopic, snapshot: &FleetSnapshot) -> bool {
    let lag = loss::of_running(link, mirror, snapshot, false);
    link.is_mirroring(mirror)
        && snapshot.link_view(link).is_some_and(|(_, view)| view.source_available)
        && lag.offsets.is_some()
        && lag.ms.is_some_and(|ms| ms < COMPARED_FROM_MS)
}

/// Returns the offset at which a failover would leave each partition, as far as its owner or the catalog knows it.
fn ends(link: &Link, mirror: &MirrorTopic, snapshot: &FleetSnapshot) -> Vec<Option<i64>> {
    let mut reported: BTreeMap<(NodeId, u32), Option<i64>> = BTreeMap::new();
    for (node, report) in snapshot.mirrors.get(&link.key(&mirror.name)).into_iter().flatten() {
        reported.extend(
            report.healthy.iter().zip(&report.healthy_ends).map(|(index, end)| ((*node, *index), *end)),
        );
        reported.extend(report.partitions.iter().map(|row| ((*node, row.partition), row.mirror_end_offset)));
    }
    let each = (0..).zip(&mirror.partitions).map(|(index, partition)| {
        let from_owner =
            partition.assignment.as_ref().and_then(|owner| *reported.get(&(owner.node, index))?);
        let end = partition.mirrored_end(from_owner.or(partition.last_seen.map(|seen| seen.mirror_end))?);
        Some(mirror.sealed_partition(index as usize).map_or(end, |sealed| sealed.end.max(end)))
    });
    each.collect()
}
