//! Decides the next step for each deleted topic, from what the clusters say about its name. The module does no I/O.

use std::collections::BTreeSet;
use std::sync::Arc;

use access_rules::plan::is_mass_removal;
use catalog::deleted_topics::DeletionStep;
use catalog::{Catalog, Link, MirrorStatus, MirrorTopic, TopicId};
use data_path::config::auto_create::superseded_copies;
use data_path::config::log_starts::replaces_copies;
use kafka::client::confirm::topics::Presence;
use settings::filters::Filters;
use settings::link_keys::{
    AUTO_CREATE_ENABLE, AUTO_CREATE_FILTERS, DELETED_TOPIC_MAX_PERCENT, DELETED_TOPIC_RETENTION_MS,
};

/// The topics that were deleted up to this long after an expired one count as part of the same deletion.
const SAME_DELETION_MS: i64 = 3_600_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CleanUpStep {
    Record(DeletionStep),
    Delete(Reason),
    ForgetExcluded,
    ForgetStopped,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reason {
    Requested,
    Expired,
    /// A successor has waited for the link's delay. This reason holds only if every group has read the copy.
    Overdue,
    /// A successor needs the name. This reason holds only for a copy without a record.
    Superseded,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Work {
    pub topic: Arc<str>,
    pub step: CleanUpStep,
}

#[derive(Default)]
pub struct CleanUpPlan {
    pub work: BTreeSet<Work>,
    /// The message about a mass deletion that is held back.
    pub hold: Option<String>,
}

#[derive(Clone, Copy)]
pub struct Facts<'a> {
    pub catalog: &'a Catalog,
    pub link: &'a Link,
    pub source: &'a dyn Fn(&str) -> Option<Presence>,
    pub destination: &'a dyn Fn(&str) -> Option<Presence>,
    pub now_ms: i64,
}

/// Returns true if no topic has the name, or another one than the topic with this id.
pub fn is_gone(presence: Option<Presence>, id: TopicId) -> bool {
    match presence {
        Some(Presence::Absent) => true,
        Some(Presence::Present(found)) => !id.may_match(found.as_bytes()),
        None => false,
    }
}

/// Returns the source topics that auto-create skips because their mirrors were deleted.
pub fn excluded<'a>(catalog: &'a Catalog, link: &Link) -> impl Iterator<Item = &'a Arc<str>> + use<'a> {
    let topics = if link.auto_creates_mirrors() { catalog.deleted_mirrors.get(&link.id) } else { None };
    topics.into_iter().flat_map(|topics| topics.iter())
}

/// Returns the topics of stopped and deleted mirrors, while they can hold back the ACLs of other mirrors.
pub fn stopped<'a>(catalog: &'a Catalog, link: &Link) -> impl Iterator<Item = &'a Arc<str>> + use<'a> {
    let is_in_use = !link.operations.has_ended_auto_create && !link.mirrors.is_empty();
    let record = if is_in_use { catalog.acls.get(&link.id) } else { None };
    record.into_iter().flat_map(|record| record.stopped.keys())
}

impl Facts<'_> {
    pub fn plan(self) -> CleanUpPlan {
        let Self { catalog, link, .. } = self;
        let mut work = self.retirements();
        let hold = self.hold(work.len());
        let superseded: BTreeSet<_> = superseded_copies(link).map(|copy| &copy.name).collect();
        for copy in link.kept_copies.values().filter(|copy| !link.is_rescuing(&copy.name)) {
            let reason = self.reason_to_delete(copy, superseded.contains(&copy.name), hold.is_some());
            work.extend(self.step_of_copy(copy, reason).map(|step| Work { topic: copy.name.clone(), step }));
        }
        for topic in excluded(catalog, link) {
            // A restore deletes the topic on its way to becoming a mirror.
            let is_mirror = || catalog.routes().reversal(link, topic).is_some();
            if is_gone((self.source)(topic), link.deleted_mirror_id(topic)) && !is_mirror() {
                work.insert(Work { topic: topic.clone(), step: CleanUpStep::ForgetExcluded });
            }
        }
        for topic in
            stopped(catalog, link).filter(|topic| (self.destination)(topic) == Some(Presence::Absent))
        {
            work.insert(Work { topic: topic.clone(), step: CleanUpStep::ForgetStopped });
        }
        CleanUpPlan { work, hold }
    }

    fn retirements(self) -> BTreeSet<Work> {
        let link = self.link;
        let filters = std::cell::LazyCell::new(|| {
            let json = AUTO_CREATE_FILTERS.configured(&link.configs);
            json.and_then(|json| Filters::parse_topics(json).ok()).unwrap_or_default()
        });
        let mut work = BTreeSet::new();
        for mirror in link.mirrors.values().filter(|mirror| !mirror.is_fenced() && !mirror.is_landing()) {
            let topic = &mirror.source_topic;
            let presence = (self.source)(topic);
            let has_successor = presence != Some(Presence::Absent);
            // Such a failback fails, because an operator must first give up the former source's records.
            if !is_gone(presence, mirror.source_topic_id) || (has_successor && mirror.is_pending_failback()) {
                continue;
            }
            let is_routine = AUTO_CREATE_ENABLE.is_enabled(&link.configs)
                && *mirror.name == link.mirror_name(topic)
                && (filters.includes(topic) || filters.excludes(topic));
            let step = CleanUpStep::Record(DeletionStep::Retire { is_routine, has_successor });
            work.insert(Work { topic: mirror.name.clone(), step });
        }
        work
    }

    fn step_of_copy(self, copy: &MirrorTopic, reason: Option<Reason>) -> Option<CleanUpStep> {
        let deletion = copy.source_deletion?;
        copy.producer?;
        if is_gone(Some((self.destination)(&copy.name)?), copy.destination_topic_id) {
            return Some(CleanUpStep::Record(DeletionStep::Forget));
        }
        let presence = (self.source)(&copy.source_topic);
        let exists = presence != Some(Presence::Absent);
        let is_deleted =
            is_gone(presence, copy.source_topic_id) || (presence.is_some() && copy.source_topic_id.is_none());
        let step = match reason {
            _ if is_deleted && exists != deletion.has_successor => DeletionStep::RecordSuccessor { exists },
            Some(reason) if is_deleted => return Some(CleanUpStep::Delete(reason)),
            _ if deletion.is_deleting => DeletionStep::CancelDeleting,
            _ if presence.is_some() && !is_deleted && self.is_unattended(copy) => DeletionStep::Revive,
            _ => return None,
        };
        Some(CleanUpStep::Record(step))
    }

    /// Returns true unless an operator has paused or stopped the mirror or its link.
    fn is_unattended(self, copy: &MirrorTopic) -> bool {
        self.link.may_delete_copies() && copy.status == MirrorStatus::Failed
    }

    fn reason_to_delete(self, copy: &MirrorTopic, is_superseded: bool, is_held: bool) -> Option<Reason> {
        let deletion = copy.source_deletion?;
        if !self.link.may_delete_copies() || copy.reason_to_keep().is_some() {
            None
        } else if is_superseded && deletion.is_replacement_requested {
            Some(Reason::Requested)
        } else if self.has_expired(copy) && !is_held {
            Some(Reason::Expired)
        } else if is_superseded && self.is_overdue(copy) && !is_held {
            Some(Reason::Overdue)
        } else {
            let may_go_if_empty = self.needs_no_consent(copy) || copy.is_kept_former_source();
            (is_superseded && may_go_if_empty).then_some(Reason::Superseded)
        }
    }

    /// Without an id, what looks like a successor may be the copy's own source.
    fn needs_no_consent(self, copy: &MirrorTopic) -> bool {
        self.is_unattended(copy)
            && copy.reason_to_keep().is_none()
            && !(copy.has_successor() && copy.source_topic_id.is_none())
    }

    fn has_expired(self, copy: &MirrorTopic) -> bool {
        let retention_ms = DELETED_TOPIC_RETENTION_MS.number(&self.link.configs);
        retention_ms >= 0
            && self.needs_no_consent(copy)
            && copy.source_deletion.is_some_and(|deletion| {
                self.now_ms - deletion.at_ms >= retention_ms.max(self.link.deletion_delay_ms())
            })
    }

    fn is_overdue(self, copy: &MirrorTopic) -> bool {
        copy.delayed.recreated_at_ms.is_some_and(|at_ms| self.now_ms - at_ms >= self.link.deletion_delay_ms())
            && !copy.delayed.is_unread_copy
            && replaces_copies(self.link)
            && self.needs_no_consent(copy)
    }

    /// `unconfirmed` is the number of mirrors whose source topics seem to be deleted too.
    fn hold(self, unconfirmed: usize) -> Option<String> {
        let link = self.link;
        let deleted_at = |copy: &Arc<MirrorTopic>| Some(copy.source_deletion?.at_ms);
        let copies = || link.kept_copies.values().filter(|copy| self.needs_no_consent(copy));
        let newest_ms = copies()
            .filter(|copy| self.has_expired(copy) || self.is_overdue(copy))
            .filter_map(deleted_at)
            .max()?;
        let retired =
            copies().filter_map(deleted_at).filter(|at_ms| at_ms - newest_ms <= SAME_DELETION_MS).count();
        let gone = retired + unconfirmed;
        let total = retired + link.mirrors.len();
        let percent_max = DELETED_TOPIC_MAX_PERCENT.number(&link.configs) as usize;
        is_mass_removal(gone, total, percent_max).then(|| format!(
            "the source has deleted {gone} of the link's {total} topics, which is more than {percent_max} percent, so \
             no copy expires. If this is intended, raise {DELETED_TOPIC_MAX_PERCENT} until they are deleted"
        ))
    }
}
