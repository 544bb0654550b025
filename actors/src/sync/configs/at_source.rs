//! What the source has for the configs that are held at its mirror: the catalog keeps it for a stop without the source.

use catalog::{Action, MirrorKey, MirrorTopic};

use super::{Configs, Round};
use crate::start::upstream;
use crate::stop::configs::chosen;
use crate::sync::Writer;

impl Round<'_> {
    /// Where that has changed.
    pub(super) async fn remember_held(&self, mirror: &MirrorTopic, theirs: &Configs) {
        let Writer::Sync { catalog, link, .. } = self.writer else { return };
        let applied = catalog.applied();
        let Some(of) = applied.catalog.links.get(link) else { return };
        let upstream = upstream::held(&applied.catalog, of, &mirror.source_topic);
        let at_source = upstream.unwrap_or_else(|| chosen(theirs));
        let owner = mirror.partitions.first().and_then(|partition| partition.assignment.as_ref());
        let Some(assignment_epoch) =
            owner.map(|owner| owner.epoch).filter(|_| at_source != mirror.held_at_source)
        else {
            return;
        };
        let mirror = MirrorKey { link: link.clone(), topic: mirror.name.clone() };
        let action = Action::RecordHeld { mirror, assignment_epoch, at_source };
        if action.level() <= applied.catalog.level() {
            // Refused once the mirror is another's, who sees to it.
            let _ = catalog.submit(action).await;
        }
    }
}
