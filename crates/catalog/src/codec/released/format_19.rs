//! Catalog format 19, which is the derived encoding of the model as version 0.4.0 had it.
//!
//! bincode writes a nested struct as the sequence of its fields, so each type here starts with its layout of format 18.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::format_18::{self, Layout};
use crate::stop_offsets::StopOffsets;
use crate::{PersistentSet, model};

pub(in crate::codec) type Catalog = format_18::CatalogOf<Link<MirrorTopic>>;

#[derive(Serialize, Deserialize)]
pub(in crate::codec) struct Link<M> {
    start: format_18::Link<M>,
    carried_groups: PersistentSet<Arc<str>>,
}

impl<M: Layout<model::MirrorTopic>> From<&model::Link> for Link<M> {
    fn from(new: &model::Link) -> Self {
        Self { start: new.into(), carried_groups: new.carried_groups.clone() }
    }
}

impl<M: Layout<model::MirrorTopic>> From<Link<M>> for model::Link {
    fn from(old: Link<M>) -> Self {
        Self { carried_groups: old.carried_groups, ..old.start.into() }
    }
}

#[derive(Serialize, Deserialize)]
pub(in crate::codec) struct MirrorTopic {
    start: format_18::MirrorTopic,
    offsets_at_stop: Option<Arc<StopOffsets>>,
}

impl From<&model::MirrorTopic> for MirrorTopic {
    fn from(new: &model::MirrorTopic) -> Self {
        Self { start: new.into(), offsets_at_stop: new.offsets_at_stop.clone() }
    }
}

impl From<MirrorTopic> for model::MirrorTopic {
    fn from(old: MirrorTopic) -> Self {
        Self { offsets_at_stop: old.offsets_at_stop, ..old.start.into() }
    }
}
