//! Starts a wave, which is the promotion of a part of a link (ADR 23).

use std::collections::BTreeSet;
use std::sync::Arc;

use super::ApplyResult;
use super::events::Cause;
use crate::command::{CommandError, Outcome};
use crate::link_operation::{
    AWAITED_TOPICS_MAX, AwaitedTopics, CARRIED_GROUPS_MAX, OperationKind, OperationRequest,
};
use crate::model::{Catalog, Link};

impl Catalog {
    pub(super) fn promote_wave(
        &mut self,
        link: &Link,
        topics: &BTreeSet<Arc<str>>,
        request: OperationRequest,
        cause: &Cause,
    ) -> ApplyResult {
        let (blocks_writes, back) = match &request {
            OperationRequest::Promote { blocks_writes, back } => (*blocks_writes, back),
            OperationRequest::PromoteWithin { back, .. } | OperationRequest::PromoteWhenQuiet { back } => {
                (true, back)
            }
            _ => return Err(CommandError::Illegal("only a promotion can be a wave".into())),
        };
        let kind = OperationKind::Promotion { blocks_writes };
        if link.has_wave(kind, back.is_some(), topics) {
            return Ok(Outcome::Unchanged);
        }
        link.check_wave(topics)?;
        self.check_operation_start(link, kind)?;
        if topics.is_empty() {
            return Err(CommandError::Illegal("a wave needs at least one mirror".into()));
        }
        if let Some(missing) = topics.iter().find(|topic| !link.mirrors.contains_key(*topic)) {
            return Err(CommandError::not_found("mirror topic", missing));
        }
        let mut part = link.only(topics);
        // The earlier operation had other topics, so this request does not repeat it.
        part.operations.latest = None;
        self.apply_request(&part, request, cause)?;
        for topic in topics {
            if let Some(stop) = &mut self.mirror_mut(&link.key(topic))?.stop {
                stop.is_wave = true;
            }
        }
        let operation = self.operation_mut(link)?;
        operation.is_wave = true;
        operation.may_miss_topics = false;
        let continuing = self.link_mut(&link.id)?;
        continuing.is_preparing = link.is_preparing;
        continuing.operations.has_ended_auto_create = link.operations.has_ended_auto_create;
        Ok(Outcome::Done)
    }

    pub(super) fn carry_groups(
        &mut self,
        link: &Link,
        groups: BTreeSet<Arc<str>>,
        request: OperationRequest,
        cause: &Cause,
    ) -> ApplyResult {
        let outcome = self.apply_request(link, request, cause)?;
        if outcome == Outcome::Done
            && let Some(back) = self.operation_mut(link)?.back.clone()
        {
            let back = self.link_mut(&back)?;
            for group in groups {
                back.awaited_topics.remove(&group);
                back.carried_groups.insert(group);
            }
            if back.carried_groups.len() > CARRIED_GROUPS_MAX {
                return Err(CommandError::Illegal(format!(
                    "a reverse link carries the offsets of at most {CARRIED_GROUPS_MAX} shared groups"
                )));
            }
        }
        Ok(outcome)
    }

    pub(super) fn await_topics(
        &mut self,
        link: &Link,
        awaited: &AwaitedTopics,
        request: OperationRequest,
        cause: &Cause,
    ) -> ApplyResult {
        if awaited.values().any(|topics| topics.len() > AWAITED_TOPICS_MAX) {
            return Err(CommandError::Illegal(format!(
                "a group waits for at most {AWAITED_TOPICS_MAX} topics"
            )));
        }
        let outcome = self.apply_request(link, request, cause)?;
        if outcome != Outcome::Done {
            return Ok(outcome);
        }
        let carriers = self.routes().opposite(link).filter(|back| !back.carried_groups.is_empty());
        for id in Vec::from_iter(carriers.map(|back| back.id.clone())) {
            let back = self.link_mut(&id)?;
            for (group, topics) in awaited.iter().filter(|(group, _)| back.carried_groups.contains(*group)) {
                back.awaited_topics.insert(group.clone(), topics.clone());
            }
        }
        Ok(outcome)
    }
}
