//! Moves a link's schema sync through its phases (ADR 27).

use std::collections::BTreeMap;
use std::sync::Arc;

use super::ApplyResult;
use crate::link_operation::OperationRequest;
use crate::model::{Catalog, Link, LinkId, is_enabled};
use crate::schemas::{
    CONTEXT_KEY, FAILOVER_ID_MARGIN, SOURCE_CONTEXT_KEY, SYNC_ENABLE_KEY, SchemaPhase, SchemaStep,
    SchemaSync, context,
};
use crate::{Action, CommandError, Feature, Outcome};

/// A promotion has just read the source's highest id, but the source stays writable. Its next ids must not conflict in a failback.
const PROMOTION_ID_MARGIN: i32 = 1_000;

/// An action that may leave a link without a running mirror.
pub(super) struct PossibleEnd {
    link: LinkId,
    id_margin: i32,
    /// The mirror that the action stops, or `None` if it stops the whole link.
    topic: Option<Arc<str>>,
}

impl Catalog {
    pub(super) fn advance_schemas(&mut self, id: &LinkId, term: u64, step: SchemaStep) -> ApplyResult {
        use SchemaPhase::{Fencing, Idle, Importing, Refused, Released, Releasing};
        let may_claim = self.links.get(id).is_some_and(|link| {
            link.syncs_schemas()
                && self.competing_schema_sync(link).or(self.opposite_schema_sync(link)).is_none()
        });
        let link = self.link_mut(id)?;
        let stale = Err(CommandError::Stale(format!("the schema sync of link '{}'", link.name)));
        let sync = &mut link.schemas;
        match (sync.phase, step) {
            (_, SchemaStep::WantPass) => sync.wanted_pass += 1,
            (_, SchemaStep::End) => sync.end(FAILOVER_ID_MARGIN),
            (Released { .. }, SchemaStep::Abandon) => {}
            (_, SchemaStep::Abandon) => sync.enter(Released { reserved_id: None }),
            _ if term != sync.term => return stale,
            (Idle | Fencing | Importing, SchemaStep::Claim) if may_claim => {
                // The error stays, so that a registry that refuses the mode again does not look healthy in between.
                sync.phase = Fencing;
                sync.term += 1;
                sync.report = None;
            }
            (Fencing, SchemaStep::Unclaim(error)) => {
                sync.enter(Idle);
                sync.error = Some(error);
            }
            (Fencing, SchemaStep::Fenced) => {
                sync.enter(Importing);
                sync.takes_over = false;
            }
            (Fencing | Importing, SchemaStep::Refused(error)) => {
                sync.enter(Refused);
                sync.error = Some(error);
                sync.report = None;
            }
            (_, SchemaStep::SawId(id)) => sync.source_id_max = sync.source_id_max.max(id),
            (Importing | Released { .. }, SchemaStep::Passed { number, began_ms, report }) => {
                sync.finished_pass = sync.finished_pass.max(number);
                sync.report = Some(report);
                sync.report_ms = began_ms;
                sync.error = None;
            }
            (Idle | Fencing | Importing | Releasing { .. }, SchemaStep::Failed(error)) => {
                sync.error = Some(error)
            }
            (Releasing { reserved_id }, SchemaStep::Released { is_reserved }) => {
                sync.enter(Released { reserved_id: is_reserved.then_some(reserved_id) });
                if sync.takes_over {
                    sync.restart();
                }
            }
            _ => return stale,
        }
        Ok(Outcome::Done)
    }

    /// Looks at an action before it is applied.
    pub(super) fn possible_schema_end(&self, action: &Action) -> Option<PossibleEnd> {
        let (link, id_margin, topic) = match action {
            Action::RequestOperation { link, request: OperationRequest::FailOver } => {
                (link, FAILOVER_ID_MARGIN, None)
            }
            Action::FenceMirror { mirror, .. } => (&mirror.link, PROMOTION_ID_MARGIN, Some(&mirror.topic)),
            Action::FailOverMirror { mirror } | Action::MirrorStopped { mirror, .. } => {
                (&mirror.link, FAILOVER_ID_MARGIN, Some(&mirror.topic))
            }
            Action::DeleteMirror { mirror } if !self.mirror(mirror)?.is_fenced() => {
                (&mirror.link, FAILOVER_ID_MARGIN, Some(&mirror.topic))
            }
            _ => return None,
        };
        let is_synced = self.links.get(link)?.syncs_schemas() && self.supports(Feature::Schemas);
        is_synced.then(|| PossibleEnd { link: link.clone(), id_margin, topic: topic.cloned() })
    }

    pub(super) fn end_schemas_if_stopped(&mut self, end: PossibleEnd) -> Result<(), CommandError> {
        let link = self.link_mut(&end.link)?;
        if link.schemas.phase.has_ended() && !link.schemas.takes_over {
            return Ok(());
        }
        let are_all_fenced = |topic: Arc<str>| {
            // Mirrors mostly stop in the order of their names, so a search that starts here ends at the next one.
            let mut mirrors = link.mirrors.range(topic.clone()..).chain(link.mirrors.range(..topic));
            !link.mirrors.is_empty() && mirrors.all(|(_, mirror)| mirror.is_fenced())
        };
        if end.topic.is_none_or(are_all_fenced) {
            link.schemas.end(end.id_margin);
        }
        Ok(())
    }

    /// Lets a link import again into the registry that its stop has released.
    pub(super) fn revert_schemas(&mut self, id: &LinkId) -> Result<(), CommandError> {
        if self.link_mut(id)?.schemas.phase.has_ended() { self.failback_schemas(id, id) } else { Ok(()) }
    }

    /// Lets the link `back` import into the registry that `forward` has read.
    pub(super) fn failback_schemas(&mut self, forward: &LinkId, back: &LinkId) -> Result<(), CommandError> {
        if self.links.get(forward).is_some_and(|link| link.syncs_schemas()) && self.supports(Feature::Schemas)
        {
            let sync = &mut self.link_mut(back)?.schemas;
            sync.takes_over = sync.phase != SchemaPhase::Importing;
            sync.restart();
        }
        Ok(())
    }
}

impl Link {
    /// Follows a change of the link's configs. On an error the link is unchanged.
    pub(super) fn prepare_schemas(&mut self, configs: &BTreeMap<String, String>) -> Result<(), CommandError> {
        let refusal = |key: &str, message: String| Err(CommandError::Invalid { field: key.into(), message });
        for key in [CONTEXT_KEY, SOURCE_CONTEXT_KEY] {
            if self.schemas.phase.holds_registry() && context(configs, key) != context(&self.configs, key) {
                return refusal(
                    key,
                    format!("cannot change while the link imports schemas; turn {SYNC_ENABLE_KEY} off first"),
                );
            }
        }
        match (self.syncs_schemas(), is_enabled(configs, SYNC_ENABLE_KEY)) {
            (false, true) if self.schemas.phase.holds_registry() => {
                return refusal(SYNC_ENABLE_KEY, "the link is still making the destination's registry writable; repeat the request afterwards".into());
            }
            (false, true) => self.schemas.restart(),
            (true, false) if self.schemas.phase == SchemaPhase::Idle => self.schemas.error = None,
            (true, false) => self.schemas.end(FAILOVER_ID_MARGIN),
            _ => {}
        }
        Ok(())
    }

    pub(super) fn check_schemas_released(&self) -> Result<(), CommandError> {
        if !self.schemas.phase.holds_registry() {
            return Ok(());
        }
        let by = format!(
            "its schema sync, which keeps the destination's registry in the mode IMPORT; turn {SYNC_ENABLE_KEY} off and wait \
             until the registry is writable, or delete the link with --failover-mirrors"
        );
        Err(CommandError::InUse { what: "link".into(), name: self.name.to_string(), by })
    }
}

impl SchemaSync {
    fn enter(&mut self, phase: SchemaPhase) {
        self.phase = phase;
        self.term += 1;
        self.error = None;
    }

    fn end(&mut self, id_margin: i32) {
        self.takes_over = false;
        match self.phase {
            phase if phase.has_ended() => {}
            SchemaPhase::Idle => self.enter(SchemaPhase::Released { reserved_id: None }),
            _ => self
                .enter(SchemaPhase::Releasing { reserved_id: self.source_id_max.saturating_add(id_margin) }),
        }
    }

    fn restart(&mut self) {
        if matches!(self.phase, SchemaPhase::Released { .. }) {
            self.enter(SchemaPhase::Idle);
            self.report = None;
            self.source_id_max = 0;
        }
    }
}
