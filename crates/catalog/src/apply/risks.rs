//! Applies the commands that record and dismiss risks.

use super::ApplyResult;
use crate::command::{CommandError, Outcome};
use crate::model::{Catalog, LinkId, MirrorKey};
use crate::risks::{RiskChange, RiskKind};
use crate::topic_checks::TopicCheck;

impl Catalog {
    pub(super) fn record_risks(
        &mut self,
        link: &LinkId,
        changes: Vec<RiskChange>,
        at_ms: i64,
    ) -> ApplyResult {
        let has_changed = self.link_mut(link)?.record_risks(changes, at_ms);
        Ok(if has_changed { Outcome::Done } else { Outcome::Unchanged })
    }

    pub(super) fn record_topic_checks(
        &mut self,
        link: &LinkId,
        checks: Vec<TopicCheck>,
        at_ms: i64,
    ) -> ApplyResult {
        let has_changed = self.link_mut(link)?.record_topic_checks(checks, at_ms);
        Ok(if has_changed { Outcome::Done } else { Outcome::Unchanged })
    }

    pub(super) fn dismiss_foreign_config(&mut self, key: &MirrorKey) -> ApplyResult {
        let mirror = self.mirror_mut(key)?;
        let kind = RiskKind::ForeignConfig;
        if mirror.is_fenced() && mirror.risks.contains_key(&kind) {
            let message = format!("the stop of '{}' is final, and its result keeps its risks", key.topic);
            return Err(CommandError::Invalid { field: "mirror_topic_names".into(), message });
        }
        Ok(mirror.risks.remove(&kind).map_or(Outcome::Unchanged, |_| Outcome::Done))
    }
}
