//! One round: what the source has, what is to be done for it, and what is told of it. It never waits for the next.

use std::collections::BTreeMap;
use std::sync::Arc;

use catalog::MirrorTopic;
use tokio::time::Instant;

use super::memory::Memory;
use super::plan::{self, Rules, Targets};
use super::read::{self, Side};
use super::settings::{self, OffsetSettings};
use super::step::{self, MakeGate, Trouble, Wanted, Work};
use super::{Context, kept};
use crate::observe::TaskError;
use crate::sync::found::Found;
use crate::sync::{Writer, filters};

pub struct Outcome {
    pub found: Found,
    /// What has left a group behind, in words. Not what is wrong with one of the topics: its own promotion sees that, and the
    /// others needn't wait.
    pub trouble: Option<String>,
}

/// Brings every group that is meant in step. `keeps_marks`: see [`Rules::keeps_marks`].
pub async fn round(
    context: &Context,
    mirrors: &[Arc<MirrorTopic>],
    settings: &OffsetSettings,
    memory: &mut Memory,
    keeps_marks: bool,
) -> Outcome {
    let mut of_topics = Found::default();
    context.plane.commit_ledger().open(mirrors);
    let mut found = all_groups(context, mirrors, settings, memory, keeps_marks, &mut of_topics).await;
    let trouble = trouble(&found);
    found.add(of_topics.errors);
    Outcome { found, trouble }
}

/// A group with members at the destination has moved already.
fn trouble(found: &Found) -> Option<String> {
    let (group, error) =
        found.errors.iter().find(|(_, error)| !error.is_group_in_use() && !error.is_misconfiguration())?;
    Some(super::in_words((group.clone(), error.clone())))
}

async fn all_groups(
    context: &Context,
    mirrors: &[Arc<MirrorTopic>],
    settings: &OffsetSettings,
    memory: &mut Memory,
    keeps_marks: bool,
    of_topics: &mut Found,
) -> Found {
    let plane = &context.plane;
    let mut found = Found::default();
    if settings.filters.is_empty() {
        let message = format!("no group is named: set {} to {}", settings::FILTERS, filters::EVERY_GROUP);
        found.errors.insert("".into(), TaskError::misconfiguration(message));
        return found;
    }
    if mirrors.is_empty() {
        *memory = Memory::default();
        return found;
    }
    let read = async {
        let source = plane.group_source();
        let brokers = source.metadata(Some(&[])).await.map_err(|error| read::told(Side::Source, &error))?;
        let groups =
            read::groups(Side::Source, source, &brokers, |group| settings.filters.includes(group)).await;
        // The ids last: another topic that takes a name in between has told its own positions.
        Ok((groups, read::look(source, plane.group_destination(), mirrors).await?))
    };
    let (at_source, (_, destination, mirrors, errors)) = match read.await {
        Ok(read) => read,
        Err(error) => {
            found.errors.insert("".into(), error);
            return found;
        }
    };
    // A fenced broker may still answer as the coordinator.
    memory.coordinators.retain(|_, broker| destination.brokers.contains_key(broker));
    of_topics.add(errors);
    found.add(at_source.errors);
    let mut positions = at_source.positions;
    read::keep_mirrored(&mut positions, &mirrors);
    let positions: BTreeMap<_, _> =
        positions.into_iter().map(|(group, offsets)| (settings.at_destination(&group), offsets)).collect();
    // Of a group that may be there, and wasn't told of, nothing is forgotten.
    let is_known = |group: &str| {
        settings.at_source(group).is_some_and(|group| !at_source.is_whole || at_source.listed.contains(group))
    };
    memory.retain(is_known);
    if at_source.is_whole {
        // Brokers leave out, without a word, what may not be described.
        for group in settings.filters.named().filter(|group| !at_source.listed.contains(*group)) {
            let remark = "isn't told of by the source: it isn't there (yet), or grant DESCRIBE on it there";
            found.remarks.insert(group.into(), remark.into());
        }
    }
    let wanted = positions.values().flat_map(|offsets| offsets.keys()).collect();
    let (ends, errors) = read::log_ends(plane.group_destination(), &destination, &mirrors, &wanted).await;
    of_topics.add(errors);
    let now = Instant::now();
    let mut groups = BTreeMap::new();
    for (group, offsets) in &positions {
        let targets = plan::targets(offsets, &ends);
        let known = memory.groups.entry(group.clone()).or_default();
        if known.is_to_be_looked_at(&targets, now) {
            let rules = Rules { policy: settings.policy, renews: known.is_due(now), keeps_marks };
            groups.insert(group.clone(), (targets, rules));
        }
    }
    let round = Round { context, settings, now };
    round.bring_in_step(groups, memory, &mut found).await;
    for (group, known) in memory.groups.iter().filter(|(group, _)| positions.contains_key(*group)) {
        if let Some(remark) = kept::remark(&known.kept) {
            found.remarks.insert(group.as_str().into(), remark);
        }
        if known.in_use_at.is_some() {
            let message = "has members at the destination, which are left alone: stop them there, or exclude \
                           the group, which then goes on from where it is";
            found.errors.insert(group.as_str().into(), TaskError::group_in_use(message.into()));
        }
    }
    found
}

struct Round<'a> {
    context: &'a Context,
    settings: &'a OffsetSettings,
    now: Instant,
}

impl Round<'_> {
    async fn bring_in_step(
        &self,
        mut groups: BTreeMap<String, (Targets, Rules)>,
        memory: &mut Memory,
        found: &mut Found,
    ) {
        let wanted = groups.iter().map(|(group, (targets, rules))| Wanted {
            group: group.clone(),
            work: Work::Follow(targets.clone(), *rules),
        });
        let wanted: Vec<Wanted> = wanted.collect();
        let (results, errors) =
            step::take_all(self.context, self.gate(), wanted, &mut memory.coordinators).await;
        found.add(errors);
        for stands in results {
            let Some((targets, _)) = groups.remove(&stands.group) else { continue };
            let known = memory.groups.entry(stands.group.clone()).or_default();
            known.kept = stands.kept;
            match stands.outcome {
                Ok(()) => known.is_in_step(targets, self.now),
                Err(Trouble::InUse) => known.in_use_at = Some(self.now),
                Err(Trouble::NotSent) => {
                    if let Writer::Stop(_) = self.context.writer {
                        let message = "wasn't sent: this node holds no lease for the moment";
                        found.errors.insert(stands.group.into(), TaskError::internal(message.into()));
                    }
                }
                Err(Trouble::Failed(error)) => {
                    memory.coordinators.remove(&stands.group);
                    found.errors.insert(stands.group.into(), error);
                }
            }
        }
    }

    /// Shut also when what is wanted has changed: a group that was just excluded is its consumers'.
    fn gate(&self) -> MakeGate {
        let (Context { plane, writer, .. }, settings) = (self.context.clone(), self.settings.clone());
        Arc::new(move |mirrors| {
            let settings = settings.clone();
            let is_wanted =
                move |link: &catalog::Link| OffsetSettings::of(&link.configs).as_ref() == Some(&settings);
            writer.gate(&plane, mirrors, is_wanted)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_group_that_is_left_behind_is_trouble() {
        let mut found = Found::default();
        found.errors.insert("".into(), TaskError::misconfiguration("no group is named".into()));
        found.errors.insert("moved".into(), TaskError::group_in_use("has members".into()));
        assert_eq!(trouble(&found), None);
        found.errors.insert("readers".into(), TaskError::authorization("grant READ".into()));
        assert_eq!(trouble(&found).as_deref(), Some("'readers': grant READ"));
    }

    #[test]
    fn what_has_to_do_with_no_group_is_told_of_every_broker() {
        let mut found = Found::default();
        for message in ["the source: a", "the source: b", "the source: b"] {
            found.add([("".into(), TaskError::internal(message.into()))].into());
        }
        assert_eq!(found.errors[""].message, "the source: a; the source: b");
    }
}
