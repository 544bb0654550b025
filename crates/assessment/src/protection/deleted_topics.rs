//! Finds the risks of the topics that the source has deleted.

use std::collections::BTreeSet;

use api_model::ProblemKind::{SourceTopicDeleted, SourceTopicMissing, SourceTopicRecreated};
use catalog::{Link, MirrorTopic};
use data_path::config::auto_create::superseded_copies;

use super::Facts;
use super::checks::Outcome;
use super::finding::Finding;

const DELETED: &str =
    "the source has deleted the topic, and the destination keeps the records that were mirrored until then";

pub(super) fn of_link(link: &Link) -> Vec<Finding> {
    let superseded: BTreeSet<_> = superseded_copies(link).map(|copy| &copy.name).collect();
    let mut found = Vec::new();
    for copy in link.kept_copies.values() {
        found.push(if superseded.contains(&copy.name) {
            recreated(link, copy, superseded.len())
        } else if copy.is_routinely_deleted() {
            of_copy(link, copy)
        } else {
            Finding { kind: SourceTopicMissing, ..of_copy(link, copy) }
        });
    }
    found.into_iter().map(Finding::about_no_mirror).collect()
}

/// Names the copies that the stop of a link has left as they were.
pub(super) fn of_result(facts: Facts<'_>, Outcome { stopped, operation }: Outcome<'_>) -> Vec<Finding> {
    if operation.is_none() {
        return Vec::new();
    }
    let kept = facts.link.kept_copies.values().map(|copy| &**copy);
    let deleted = stopped.iter().copied().filter(|mirror| mirror.is_routinely_deleted());
    kept.chain(deleted).map(|copy| notice(copy).about_no_mirror()).collect()
}

fn of_copy(link: &Link, copy: &MirrorTopic) -> Finding {
    let mut finding = notice(copy);
    if link.is_rescuing(&copy.name) {
        finding.detail.push_str("; a rescue is bringing it back, so keep the copy");
    }
    finding
}

fn notice(copy: &MirrorTopic) -> Finding {
    Finding { topics: [&copy.name].into_iter().collect(), ..Finding::new(SourceTopicDeleted, DELETED) }
}

fn recreated(link: &Link, copy: &MirrorTopic, recreated_count: usize) -> Finding {
    let mut detail =
        "the source topic was deleted and created again, and the new topic has no mirror".to_owned();
    if let Some(why) = copy.reason_to_keep() {
        // Several topics share one risk only if their details are equal.
        let topic = if recreated_count == 1 { copy.name.to_string() } else { link.mirror_name("TOPIC") };
        detail.push_str(&format!(
            "; the old copy is never replaced, because {why}, so save its records with \
             'lockstep mirror export {topic} --link {0} --file FILE' and, once no other link mirrors it, run \
             'lockstep mirror delete {topic} --link {0} --delete-topic'",
            link.name
        ));
    } else if copy
        .source_deletion
        .is_some_and(|deletion| deletion.is_replacement_requested || deletion.is_deleting)
    {
        detail.push_str("; the old copy is being replaced");
    } else if link.is_rescuing(&copy.name) || copy.delayed.recreated_at_ms.is_some() {
        detail.push_str(&format!("; {}", super::delay::fate_of_copy(link, copy)));
    }
    Finding {
        topics: [&copy.source_topic].into_iter().collect(),
        ..Finding::new(SourceTopicRecreated, detail)
    }
}
