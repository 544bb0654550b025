//! The part of a survey that a user can share. This is an allow-list of numbers and of Lockstep's own fixed words. It must
//! never take a message, because a broker's error can name anything.

use std::collections::BTreeMap;

use api_model::{LinkPlan, TopicsWithReason};
use serde_json::{Value, json};

use super::{Survey, SurveyedCluster, Volume};

impl Survey {
    pub fn anonymous(&self) -> Value {
        let findings = self
            .findings
            .iter()
            .map(|finding| json!({ "check": finding.check, "severity": finding.severity }));
        json!({
            "version": env!("CARGO_PKG_VERSION"),
            "obstacles": Vec::from_iter(self.obstacles.keys()),
            "source": self.source.as_ref().map(cluster),
            "destination": self.destination.as_ref().map(cluster),
            "topics": self.plan.as_ref().map(topics),
            "volume": self.volume.as_ref().map(volume),
            "findings": Vec::from_iter(findings),
            "warnings": self.warnings.len(),
        })
    }
}

fn cluster(cluster: &SurveyedCluster) -> Value {
    let capabilities = BTreeMap::from_iter(cluster.capabilities.iter().map(|row| (&row.name, &row.state)));
    json!({
        "brokers": cluster.brokers,
        "round_trip_ms": cluster.round_trip_ms,
        "looks_like_apache_kafka": cluster.looks_like_apache_kafka,
        "is_tried": cluster.is_tried,
        "capabilities": capabilities,
        "request_versions": cluster.request_versions,
        "refused_operations": cluster.refused_operations,
        "unreported_permissions": cluster.unreported_permissions,
    })
}

fn topics(plan: &LinkPlan) -> Value {
    let count = |groups: &[TopicsWithReason]| groups.iter().map(|group| group.topics.len()).sum::<usize>();
    json!({
        "mirrored": plan.mirrored.len(),
        "skipped": count(&plan.skipped),
        "conflicts": count(&plan.conflicts),
        "refused": count(&plan.refused),
        "not_checked": count(&plan.not_checked),
    })
}

fn volume(volume: &Volume) -> Value {
    json!({
        "partitions": volume.partitions,
        "bytes": volume.bytes,
        "first_copy_seconds": volume.first_copy_seconds,
        "daily_offsets": volume.daily_offsets,
        "daily_bytes": volume.daily_bytes,
    })
}
