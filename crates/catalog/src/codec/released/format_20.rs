//! Catalog format 20, which is the derived encoding of the model as version 0.5.0 had it. Each type here starts with its
//! layout of format 19.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{format_18, format_19};
use crate::abandoned::AbandonedOffsets;
use crate::access::RecordedAccess;
use crate::following::Following;
use crate::history_skip::HistorySkip;
use crate::homes::LinkHomes;
use crate::model;
use crate::persistent::Shared;
use crate::share_groups::ShareGroupRecords;
use crate::whereabouts::Whereabouts;

pub(in crate::codec) type Catalog = format_18::CatalogOf<Link>;

#[derive(Serialize, Deserialize)]
pub(in crate::codec) struct Link {
    start: format_19::Link<MirrorTopic>,
    access: RecordedAccess,
    homes: LinkHomes,
    following: Option<Following>,
    abandoned_offsets: AbandonedOffsets,
    share_groups: ShareGroupRecords,
}

impl From<&model::Link> for Link {
    fn from(new: &model::Link) -> Self {
        Self {
            start: new.into(),
            access: new.access.clone(),
            homes: new.homes.clone(),
            following: new.following.clone(),
            abandoned_offsets: new.abandoned_offsets.clone(),
            share_groups: new.share_groups.clone(),
        }
    }
}

impl From<Link> for model::Link {
    fn from(old: Link) -> Self {
        let Link { start, access, homes, following, abandoned_offsets, share_groups } = old;
        Self { access, homes, following, abandoned_offsets, share_groups, ..start.into() }
    }
}

#[derive(Serialize, Deserialize)]
struct MirrorTopic {
    start: format_19::MirrorTopic,
    acls_as_of_ms: Option<i64>,
    kept_starts: Shared<BTreeMap<u32, i64>>,
    whereabouts: Whereabouts,
    history_skip: Option<Arc<HistorySkip>>,
}

impl From<&model::MirrorTopic> for MirrorTopic {
    fn from(new: &model::MirrorTopic) -> Self {
        Self {
            start: new.into(),
            acls_as_of_ms: new.acls_as_of_ms,
            kept_starts: new.kept_starts.clone(),
            whereabouts: new.whereabouts.clone(),
            history_skip: new.history_skip.clone(),
        }
    }
}

impl From<MirrorTopic> for model::MirrorTopic {
    fn from(old: MirrorTopic) -> Self {
        let MirrorTopic { start, acls_as_of_ms, kept_starts, whereabouts, history_skip } = old;
        Self { acls_as_of_ms, kept_starts, whereabouts, history_skip, ..start.into() }
    }
}
