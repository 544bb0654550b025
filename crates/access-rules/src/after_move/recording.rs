//! Turns a verdict into the command that records it.

use std::collections::BTreeSet;

use catalog::access::{DifferenceList, TOPICS_MAX, USERS_MAX};
use catalog::{Action, Link, MirrorStatus};

use super::Verdict;

impl Verdict {
    /// Returns the command that records the verdict, unless the catalog has it already.
    pub fn command(&self, link: &Link) -> Option<Action> {
        let known = &link.access.differences;
        let mut differences = self.differences.clone();
        // A verdict leaves the fenced mirrors out, but their stops have yet to read what concerns them.
        let fenced = link
            .mirrors
            .values()
            .filter(|mirror| mirror.is_fenced() && mirror.status != MirrorStatus::Stopped);
        let stopping = BTreeSet::from_iter(fenced.map(|mirror| &*mirror.name));
        if !stopping.is_empty() {
            keep_for(&stopping, &known.refused, &mut differences.refused);
        }
        (differences != **known).then(|| Action::RecordAccess { link: link.id.clone(), differences })
    }
}

/// Adds the known differences that concern the topics.
fn keep_for(topics: &BTreeSet<&str>, known: &DifferenceList, new: &mut DifferenceList) {
    let mut kept = known.listed.clone();
    kept.retain(|difference| difference.concerns(|topic| topics.contains(topic)));
    for difference in std::mem::take(&mut new.listed) {
        match kept.iter_mut().find(|old| old.principal == difference.principal) {
            Some(old) => {
                let both = old.topics.take().zip(difference.topics).map(|(old, new)| &old | &new);
                old.topics = both.filter(|topics| topics.len() <= TOPICS_MAX);
            }
            None => kept.push(difference),
        }
    }
    let dropped = kept.len().saturating_sub(USERS_MAX) as u64;
    kept.truncate(USERS_MAX);
    *new = DifferenceList { listed: kept, unlisted: (new.unlisted + dropped).max(known.unlisted) };
}
