//! Catalog format 17, which is the derived encoding of the model as version 0.2.0 had it.
//!
//! That version only appended fields, so each type starts with its layout in [`format_16`].

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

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

#[derive(Serialize, Deserialize)]
pub(in crate::codec) struct Catalog {
    first_fields: format_16::Catalog<Link>,
    restored_offsets: PendingOffsets,
    write_blocks: WriteBlocks,
}

impl From<&model::Catalog> for Catalog {
    fn from(new: &model::Catalog) -> Self {
        Self {
            first_fields: new.into(),
            restored_offsets: new.restored_offsets.clone(),
            write_blocks: new.write_blocks.clone(),
        }
    }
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

#[derive(Serialize, Deserialize)]
struct Link {
    first_fields: format_16::Link<MirrorTopic>,
    risks: Risks,
    operations: Operations,
    cuts: LinkCuts,
    schemas: SchemaSync,
}

impl From<&model::Link> for Link {
    fn from(new: &model::Link) -> Self {
        Self {
            first_fields: new.into(),
            risks: new.risks.clone(),
            operations: (&new.operations).into(),
            cuts: new.cuts.clone(),
            schemas: new.schemas.clone(),
        }
    }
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

#[derive(Serialize, Deserialize)]
struct MirrorTopic {
    first_fields: format_16::MirrorTopic<MirrorPartition>,
    risks: Risks,
    facts: Arc<TopicFacts>,
    ordering: MirrorOrdering,
    cut: MirrorCut,
}

impl From<&model::MirrorTopic> for MirrorTopic {
    fn from(new: &model::MirrorTopic) -> Self {
        Self {
            first_fields: new.into(),
            risks: new.risks.clone(),
            facts: new.facts.clone(),
            ordering: new.ordering,
            cut: new.cut.clone(),
        }
    }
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

#[derive(Serialize, Deserialize)]
struct MirrorPartition {
    first_fields: format_16::MirrorPartition,
    first_copy: Option<FirstCopy>,
}

impl From<&model::MirrorPartition> for MirrorPartition {
    fn from(new: &model::MirrorPartition) -> Self {
        Self { first_fields: new.into(), first_copy: new.first_copy.clone() }
    }
}

impl From<MirrorPartition> for model::MirrorPartition {
    fn from(old: MirrorPartition) -> Self {
        Self { first_copy: old.first_copy, ..old.first_fields.into() }
    }
}

#[derive(Serialize, Deserialize)]
struct Operations {
    number: u64,
    latest: Option<LinkOperation>,
    has_ended_auto_create: bool,
}

impl From<&link_operation::Operations> for Operations {
    fn from(new: &link_operation::Operations) -> Self {
        Self {
            number: new.number,
            latest: new.latest.as_deref().map(LinkOperation::from),
            has_ended_auto_create: new.has_ended_auto_create,
        }
    }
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

#[derive(Serialize, Deserialize)]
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

impl From<&link_operation::LinkOperation> for LinkOperation {
    fn from(new: &link_operation::LinkOperation) -> Self {
        Self {
            kind: new.kind,
            phase: new.phase,
            started_at_ms: new.started_at_ms,
            back: new.back.clone(),
            topics: new.topics.iter().map(|(name, topic)| (name.clone(), topic.into())).collect(),
            unmirrored: new.unmirrored.clone(),
            may_miss_topics: new.may_miss_topics,
            had_ended_auto_create: new.had_ended_auto_create,
        }
    }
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

#[derive(Serialize, Deserialize)]
struct OperationTopic {
    source_topic: Arc<str>,
    failback: Option<TopicFailback>,
    state: TopicState,
    promoted: Option<MirrorTopic>,
}

impl From<&link_operation::OperationTopic> for OperationTopic {
    fn from(new: &link_operation::OperationTopic) -> Self {
        Self {
            source_topic: new.source_topic.clone(),
            failback: new.failback.clone(),
            state: new.state.clone(),
            promoted: new.promoted.as_deref().map(MirrorTopic::from),
        }
    }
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
