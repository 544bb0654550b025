//! Tells the reader of `check` which steps a cluster's missing capabilities rule out, and what to do instead.
//!
//! Each text holds in both directions, because a source is tried by a check with the roles reversed.

use api_model::Finding;
use catalog::Capability;
use codes::doctor::Diagnosis;
use kafka::ErrorCode;

use crate::doctor::facts::{ClusterFacts, LinkFacts};

pub fn limits(facts: &LinkFacts) -> Vec<Finding> {
    let (source, destination) = (&facts.source, &facts.destination);
    let mut limits = Vec::new();
    for cluster in [source, destination] {
        let label = cluster.label();
        if has_broken_acls(cluster) {
            limits.push(format!(
                "ACLs do not work in {label}, so give the clients their rights with its own tools. Set \
                 acl.sync.enable=false on each link, mirror.read.only=false on the link to that cluster, and \
                 promotion.block.writes=false on the link from it; then stop the producers yourself before a promotion"
            ));
        }
        if cluster.capabilities.lacks(Capability::AlterConfigs) && cluster.relay.is_none() {
            limits.push(format!(
                "{label} cannot change a topic's configs, so a failback cannot turn one of its own topics into a mirror; \
                 save the records that only that topic has, delete it there, and mirror it over a new link"
            ));
        }
    }
    let (known, label) = (&destination.capabilities, destination.label());
    if destination.has_no_authorizer() {
        limits.push(format!(
            "{label} has no authorizer, so it cannot block writes on the way home; stop its producers yourself, and set \
             promotion.block.writes=false on the reverse link"
        ));
    }
    if known.marker_obstacle().is_some() {
        limits.push(format!(
            "{label} takes no markers; before you copy a topic with transactions, compaction or a failover's fence to it, \
             set gap.fill=record, whose empty records consumers see"
        ));
    }
    if known.lacks(Capability::TopicIds) {
        limits.push(format!(
            "{label} has no topic ids, so a rescue cannot use its copies; after a mistake, fail the mirror over, export its records, and \
             replay them at the source"
        ));
    }
    limits.into_iter().map(|text| Diagnosis::WeakerGuarantee.finding(text)).collect()
}

/// No ACL applies to an IAM identity. Apache Ranger offers the requests, and fails them.
fn has_broken_acls(cluster: &ClusterFacts) -> bool {
    cluster.uses_aws_iam
        || cluster.capabilities.lacks(Capability::Acls)
        || matches!(&cluster.acls, Some(Err(error)) if error.code() == Some(ErrorCode::UNKNOWN_SERVER_ERROR))
}
