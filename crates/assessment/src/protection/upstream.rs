//! Adds the lag and the risks of the links that fill a link's source topics (ADR 32). Clients write at the origin, so
//! a failover loses what any hop has not copied.

use std::collections::BTreeMap;

use api_model::ProblemKind::UpstreamRisk;
use catalog::stop::StopKind;
use catalog::{Link, LinkId, MirrorTopic};
use settings::link_keys::{ACL_SYNC_ENABLE, OFFSET_SYNC_ENABLE};

use super::{
    Assessment, Facts, Finding, Loss, ProtectionLevel, Report, RiskSeverity, applications, aspects,
    completed_stop,
};

impl Report<'_> {
    /// Adds each upstream link of the running `mirrors` to their assessment.
    pub(super) fn add_upstream(&self, assessed: &mut Assessment, mirrors: &[&MirrorTopic]) {
        let Facts { catalog, link, .. } = self.facts;
        let routes = catalog.routes();
        if routes.arriving_at(&link.source_cluster_id).next().is_none() {
            return;
        }
        let mut by_link: BTreeMap<&LinkId, (&Link, Vec<&MirrorTopic>)> = BTreeMap::new();
        for mirror in mirrors.iter().filter(|mirror| completed_stop(mirror).is_none()) {
            for hop in routes.to_origin(link, &mirror.source_topic) {
                by_link.entry(&hop.link.id).or_insert((hop.link, Vec::new())).1.push(hop.mirror);
            }
        }
        for (link, hops) in by_link.into_values() {
            self.facts.add_hop(assessed, link, self.upstream(link).of_mirrors(&hops, StopKind::FailOver));
        }
    }

    /// Adds each upstream mirror of a running mirror to its assessment.
    pub(super) fn add_upstream_of_mirror(&self, assessed: &mut Assessment, mirror: &MirrorTopic) {
        for hop in self.facts.catalog.routes().to_origin(self.facts.link, &mirror.source_topic) {
            let report = self.upstream(hop.link);
            self.facts.add_hop(
                assessed,
                hop.link,
                report.with_cut_of_link(report.of_running(hop.mirror, false), hop.mirror),
            );
        }
    }
}

impl Facts<'_> {
    fn add_hop(self, assessed: &mut Assessment, link: &Link, upstream: Assessment) {
        assessed.findings.extend(self.risk(link, &upstream));
        if let Some((own, upstream)) = assessed.aspects.as_mut().zip(upstream.aspects.as_ref()) {
            let name = self.snapshot.visible.has_link(link).then_some(&*link.name);
            aspects::add_upstream(own, name, upstream);
        }
        assessed.loss = behind(assessed.loss.clone(), upstream.loss);
        let (age_ms, _) = applications::offsets_age(Facts { link, ..self });
        assessed.offsets_age_ms =
            assessed.offsets_age_ms.zip(age_ms).map(|(own, upstream)| own.saturating_add(upstream));
    }

    fn risk(self, upstream: &Link, assessed: &Assessment) -> Option<Finding> {
        let level = assessed.level();
        let state = if level == ProtectionLevel::Protected {
            let mut syncs = [&OFFSET_SYNC_ENABLE, &ACL_SYNC_ENABLE].into_iter();
            let key =
                syncs.find(|key| key.is_enabled(&self.link.configs) && !key.is_enabled(&upstream.configs))?;
            format!("does not set {key}")
        } else {
            let worst = assessed
                .merged_findings()
                .into_iter()
                .find(|finding| finding.severity() > RiskSeverity::Notice);
            // The cause names the other link's topics, groups and users.
            let cause = worst
                .filter(|_| self.snapshot.visible.has_link(upstream))
                .map(|finding| format!(": {}", finding.message()))
                .unwrap_or_default();
            format!("is {}{cause}", level.name())
        };
        let detail = format!("{} {state}", self.snapshot.visible.upstream_link(upstream));
        // A protected upstream link has this risk only for a sync that it lacks.
        let has_upstream_harm =
            level == ProtectionLevel::Protected || assessed.findings.iter().any(Finding::harms_clients);
        Some(Finding { has_upstream_harm, ..Finding::new(UpstreamRisk, detail) })
    }
}

/// The hops follow each other, so their delays add up and their partitions do not.
fn behind(own: Loss, upstream: Loss) -> Loss {
    let ms = own.ms.zip(upstream.ms).map(|(own, upstream)| own.saturating_add(upstream));
    let partitions = own.partitions;
    let sum = own.plus(upstream);
    Loss {
        ms,
        partitions,
        partitions_unknown: sum.partitions_unknown.min(partitions),
        partitions_unmeasured: sum.partitions_unmeasured.min(partitions),
        ..sum
    }
}
