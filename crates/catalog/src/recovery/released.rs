//! What the releases up to 0.5.0 read from a record. Their nodes apply the same command to the same bytes, and their logs
//! are replayed, so a record in one of their formats never yields more.

use std::sync::Arc;

use crate::Link;
use crate::homes::{LinkHomes, WayBack};
use crate::risks::RiskKind;

/// The snapshot format of version 0.5.0.
pub(super) const FORMAT_MAX: u8 = 20;

pub(super) fn select(link: &mut Link) {
    let is_read = |kind: &RiskKind| *kind < RiskKind::GroupOffsetNotReverted;
    let way_back = link.homes.way_back.take().filter(|back| matches!(back, WayBack::OfDeleted(Some(_))));
    link.homes = LinkHomes { way_back, ..LinkHomes::default() };
    (link.carried_groups, link.awaited_topics) = Default::default();
    link.following = None;
    link.defaulted = None;
    link.skips_only_tools = false;
    link.latest_topics = None;
    link.revocations = Default::default();
    link.kept_users = None;
    link.guests = Default::default();
    link.transactions = Default::default();
    (link.rescue, link.rescues) = (None, None);
    link.access = Default::default();
    link.share_groups = Default::default();
    link.risks.retain(|kind, _| is_read(kind));
    for mirror in link.mirrors.values_mut().chain(link.kept_copies.values_mut()).map(Arc::make_mut) {
        mirror.offsets_at_stop = None;
        mirror.acls_as_of_ms = None;
        mirror.kept_starts = Default::default();
        mirror.history_skip = None;
        mirror.delayed = Default::default();
        mirror.transactions = Default::default();
        mirror.whereabouts = Default::default();
        mirror.risks.retain(|kind, _| is_read(kind));
    }
}
