//! Catalog format 17, which is the derived encoding of the model as version 0.2.0 had it.
//!
//! That version only appended fields, so each type starts with its layout in [`format_16`].

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::Deserialize;

use super::format_16;
use crate::cuts::{LinkCuts, MirrorCut};
use crate::fillers::FirstCopy;
use crate::link_operation::{self, OperationKind, Phase, TopicFailback, TopicState};
use crate::model::{self, LinkId};
use crate::ordering::MirrorOrdering;
use crate::restored_offsets::PendingOffsets;
use crate::risks::{Names, Risks};
use crate::schemas::SchemaSync;
use crate::topic_checks::TopicFacts;
use crate::write_blocks::WriteBlocks;

#[derive(Deserialize)]
pub(in crate::codec) struct Catalog {
    first_fields: format_16::Catalog<Link>,
    restored_offsets: PendingOffsets,
    write_blocks: WriteBlocks,
}

impl From<Catalog> for model::Catalog {
    fn from(old: Catalog) -> Self {
        Self {
            restored_offsets: old.restored_offsets,
            write_blocks: old.write_blocks,
            ..old.first_fields.into()
        }
    }
}

#[derive(Deserialize)]
struct Link {
    first_fields: format_16::Link<MirrorTopic>,
    risks: Risks,
    operations: Operations,
    cuts: LinkCuts,
    schemas: SchemaSync,
}

impl From<Link> for model::Link {
    fn from(old: Link) -> Self {
        Self {
            risks: old.risks,
            operations: old.operations.into(),
            cuts: old.cuts,
            schemas: old.schemas,
            ..old.first_fields.into()
        }
    }
}

#[derive(Deserialize)]
struct MirrorTopic {
    first_fields: format_16::MirrorTopic<MirrorPartition>,
    risks: Risks,
    facts: Arc<TopicFacts>,
    ordering: MirrorOrdering,
    cut: MirrorCut,
}

impl From<MirrorTopic> for model::MirrorTopic {
    fn from(old: MirrorTopic) -> Self {
        Self {
            risks: old.risks,
            facts: old.facts,
            ordering: old.ordering,
            cut: old.cut,
            ..old.first_fields.into()
        }
    }
}

#[derive(Deserialize)]
struct MirrorPartition {
    first_fields: format_16::MirrorPartition,
    first_copy: Option<FirstCopy>,
}

impl From<MirrorPartition> for model::MirrorPartition {
    fn from(old: MirrorPartition) -> Self {
        Self { first_copy: old.first_copy, ..old.first_fields.into() }
    }
}

#[derive(Deserialize)]
struct Operations {
    number: u64,
    latest: Option<LinkOperation>,
    has_ended_auto_create: bool,
}

impl From<Operations> for link_operation::Operations {
    fn from(old: Operations) -> Self {
        Self {
            number: old.number,
            latest: old.latest.map(|latest| Arc::new(latest.into())),
            has_ended_auto_create: old.has_ended_auto_create,
        }
    }
}

#[derive(Deserialize)]
struct LinkOperation {
    kind: OperationKind,
    phase: Phase,
    started_at_ms: i64,
    back: Option<LinkId>,
    topics: BTreeMap<Arc<str>, OperationTopic>,
    unmirrored: Names,
    may_miss_topics: bool,
    had_ended_auto_create: bool,
}

impl From<LinkOperation> for link_operation::LinkOperation {
    fn from(old: LinkOperation) -> Self {
        Self {
            kind: old.kind,
            phase: old.phase,
            started_at_ms: old.started_at_ms,
            back: old.back,
            topics: old.topics.into_iter().map(|(name, topic)| (name, topic.into())).collect(),
            unmirrored: old.unmirrored,
            may_miss_topics: old.may_miss_topics,
            had_ended_auto_create: old.had_ended_auto_create,
            block_timeout: None,
            skipped: Default::default(),
            is_wave: false,
        }
    }
}

#[derive(Deserialize)]
struct OperationTopic {
    source_topic: Arc<str>,
    failback: Option<TopicFailback>,
    state: TopicState,
    promoted: Option<MirrorTopic>,
}

impl From<OperationTopic> for link_operation::OperationTopic {
    fn from(old: OperationTopic) -> Self {
        Self {
            source_topic: old.source_topic,
            failback: old.failback,
            state: old.state,
            promoted: old.promoted.map(|mirror| Arc::new(mirror.into())),
        }
    }
}
