//! Decides what the destination's associations of one topic need. The module does no I/O.

use serde::Deserialize;

use super::MirroredTopic;
use crate::registry::escape;

/// The start of the resource id of every copy. An association with another id is the destination's own.
const COPY_ID: &str = "lockstep-copy.";

#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Association {
    pub subject: String,
    pub guid: String,
    pub resource_name: String,
    pub resource_namespace: String,
    pub resource_id: String,
    /// This is `key` or `value`.
    pub association_type: String,
    pub lifecycle: String,
    pub frozen: bool,
    pub update_ts: Option<i64>,
}

impl Association {
    fn is_copy(&self) -> bool {
        self.resource_id.starts_with(COPY_ID)
    }

    /// Returns the path whose deletion removes the association.
    pub fn path(&self) -> String {
        format!(
            "/associations/resources/{}?associationType={}",
            escape(&self.resource_id),
            escape(&self.association_type)
        )
    }
}

/// An association that the destination should have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Wanted {
    pub topic: String,
    pub namespace: String,
    /// The id changes with the original. An association keeps its subject from being deleted, so the copy must go
    /// before a subject that the source has recreated can be repaired.
    pub id: String,
    pub kind: String,
    pub subject: String,
    pub lifecycle: String,
    pub is_weakened: bool,
}

/// The Kafka cluster ids, which are the namespaces of the clusters' topics.
#[derive(Clone, Copy)]
pub(super) struct Namespaces<'a> {
    pub source: &'a str,
    pub destination: &'a str,
}

/// Returns the association that the source's serializers use, among those of one topic and type.
///
/// A serializer that knows no cluster id takes the only association of any namespace.
pub(super) fn in_use<'a>(found: &[&'a Association], namespaces: Namespaces<'_>) -> Option<&'a Association> {
    let own = found.iter().filter(|found| found.resource_namespace == namespaces.source);
    let only = found.first().filter(|_| found.len() == 1);
    own.max_by_key(|found| found.update_ts).or(only).copied()
}

impl Wanted {
    /// `subject` is the name at the destination. A namespace that is not the source's cluster id is kept.
    pub fn of(
        original: &Association,
        topic: &MirroredTopic,
        subject: String,
        namespaces: Namespaces<'_>,
    ) -> Self {
        let is_own = original.resource_namespace == namespaces.source;
        let version = format!("{}.{}", original.guid, original.update_ts.unwrap_or_default());
        let namespace = if is_own { namespaces.destination } else { &original.resource_namespace };
        // Current registries demand STRONG for the subject that is named after the topic, and refuse it for any other.
        let is_strong = subject == format!(":.{namespace}:{}-{}", topic.name, original.association_type);
        Self {
            topic: topic.name.to_string(),
            namespace: namespace.to_owned(),
            id: format!("{COPY_ID}{version}.{}.{}", namespaces.destination, topic.name),
            kind: original.association_type.clone(),
            subject,
            lifecycle: if is_strong { "STRONG" } else { "WEAK" }.to_owned(),
            is_weakened: !is_strong && (original.frozen || original.lifecycle == "STRONG"),
        }
    }
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Decision {
    /// The copies whose originals have changed or gone.
    pub outdated: Vec<Association>,
    pub missing: Option<Wanted>,
    /// The association that makes the destination's serializers use another subject, and that Lockstep must not change.
    pub obstacle: Option<Association>,
}

impl Decision {
    pub fn writes(&self) -> bool {
        !self.outdated.is_empty() || self.missing.is_some()
    }
}

/// Compares what the destination should have with what it has, for one topic and type.
pub(super) fn decide(
    wanted: Option<Wanted>,
    found: &[&Association],
    topic: &MirroredTopic,
    namespaces: Namespaces<'_>,
) -> Decision {
    let made_here = format!(".{}.{}", namespaces.destination, topic.name);
    let is_ours = |found: &Association| found.is_copy() && found.resource_id.ends_with(&made_here);
    let namespace = wanted.as_ref().map_or(namespaces.destination, |wanted| &wanted.namespace);
    let is_same = |found: &Association| {
        found.resource_namespace == namespace
            && wanted.as_ref().is_some_and(|wanted| wanted.subject == found.subject)
    };
    let (ours, others): (Vec<&Association>, Vec<&Association>) =
        found.iter().partition(|found| is_ours(found));
    let has_own = others.iter().any(|other| other.resource_namespace == namespace);
    if !topic.is_running {
        // The destination's clients may replace the association of a topic that has moved.
        let is_missing = !has_own && !ours.iter().any(|copy| is_same(copy));
        return Decision { missing: wanted.clone().filter(|_| is_missing), ..Decision::default() };
    }
    // A serializer fails if it finds two associations, so a copy yields to the destination's own.
    let is_current =
        |copy: &&Association| !has_own && wanted.as_ref().is_some_and(|wanted| wanted.id == copy.resource_id);
    let (current, outdated): (Vec<&Association>, Vec<&Association>) = ours.into_iter().partition(is_current);
    let is_absent = wanted.is_some() && current.is_empty() && !has_own;
    // For the same reason, no copy joins an association in the namespace of a third cluster.
    let is_obstacle =
        |found: &&Association| !is_same(found) && (is_absent || found.resource_namespace == namespace);
    let obstacle = others.into_iter().chain(current).find(is_obstacle).cloned();
    Decision {
        outdated: outdated.into_iter().cloned().collect(),
        missing: wanted.clone().filter(|_| is_absent && obstacle.is_none()),
        obstacle,
    }
}
