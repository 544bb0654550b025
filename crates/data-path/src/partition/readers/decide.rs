//! Decides how to fill the prefix so that no consumer receives a filler. The functions here do no I/O.

use std::collections::BTreeMap;

use api_model::limits::SUMMARY_NAMES_MAX;
use catalog::{Capabilities, Link};
use settings::link_keys::{GAP_FILL, GAP_FILL_MARKERS_MAX, GAP_FILL_PREFIX};

use crate::config::link::GapFill;

/// All prefixes of a link together get at most this multiple of `gap.fill.markers.max` without a known reader. By
/// default, one broker writes that many markers in under three minutes.
const LINK_MARKERS_FACTOR: i64 = 10;

/// Estimates the partitions of a link by the topic at hand, which costs no pass over its mirrors.
pub fn link_partitions(link: &Link, topic_partitions: usize) -> i64 {
    (link.mirrors.len().max(1) * topic_partitions) as i64
}

/// The way to fill a prefix that has readers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Choice {
    /// An operator has accepted that the readers receive fillers.
    Fillers,
    Markers,
    /// The partition waits. The text says why it gets no markers.
    Hold(String),
}

/// The facts about a prefix.
#[derive(Clone, Copy)]
pub struct ReadPrefix<'a> {
    pub link_configs: &'a BTreeMap<String, String>,
    pub capabilities: &'a Capabilities,
    pub gap_fill: GapFill,
    pub is_compacted: bool,
    /// The offsets that remain to be filled.
    pub offsets: i64,
    /// True if the destination has recently denied the permission for markers.
    pub are_markers_denied: bool,
}

pub fn accepts_fillers(link_configs: &BTreeMap<String, String>) -> bool {
    GAP_FILL_PREFIX.keyword(link_configs) == "record"
}

impl ReadPrefix<'_> {
    /// Returns true if the prefix gets markers even without a known reader.
    pub fn is_short(self, link_partitions: i64) -> bool {
        let link_max = GAP_FILL_MARKERS_MAX.number(self.link_configs).saturating_mul(LINK_MARKERS_FACTOR);
        self.offsets.saturating_mul(link_partitions) <= link_max && self.choose() == Choice::Markers
    }

    /// Chooses the method for a topic with readers.
    pub fn choose(self) -> Choice {
        let markers_max = GAP_FILL_MARKERS_MAX.number(self.link_configs);
        let missing = self.capabilities.marker_obstacle();
        if accepts_fillers(self.link_configs) {
            Choice::Fillers
        } else if let Some(cause) =
            missing.and_then(|missing| self.capabilities.explain("the destination", missing))
        {
            Choice::Hold(cause)
        } else if !self.gap_fill.uses_markers(self.is_compacted) {
            Choice::Hold(format!("the mirror has {GAP_FILL}={}", self.gap_fill.name()))
        } else if self.offsets > markers_max {
            Choice::Hold(format!(
                "{} offsets are more than {GAP_FILL_MARKERS_MAX}={markers_max}",
                self.offsets
            ))
        } else if self.are_markers_denied {
            Choice::Hold(
                "Lockstep lacks CLUSTER_ACTION (or ALTER, from Kafka 3.8 on) on the destination cluster"
                    .into(),
            )
        } else {
            Choice::Markers
        }
    }
}

/// Returns why a partition is held, with the ways to release it.
pub fn hold_reason(readers: &[&str], was_open: bool, no_markers: &str) -> String {
    if was_open {
        return format!(
            "the topic has been open to consumers at the destination, which would receive the filler records before \
             the partition's first record, and invisible markers cannot be used because {no_markers}; change that, or \
             stop all its consumers until the mirror is ACTIVE and set {GAP_FILL_PREFIX}=record on the link"
        );
    }
    format!(
        "{} at the destination would receive the filler records before the mirror's first record, and invisible \
         markers cannot be used because {no_markers}; stop those consumers until the mirror is ACTIVE, or set \
         {GAP_FILL_PREFIX}=record on the link to accept the fillers",
        name_groups(readers)
    )
}

pub fn name_groups(groups: &[&str]) -> String {
    api_model::text::groups(groups.iter(), SUMMARY_NAMES_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn readers_get_markers_or_hold_the_mirror_until_an_operator_accepts_fillers() {
        let short = ReadPrefix {
            link_configs: &BTreeMap::new(),
            capabilities: &Capabilities::default(),
            gap_fill: GapFill::Control,
            is_compacted: false,
            offsets: 1_000_000,
            are_markers_denied: false,
        };
        let cleaner = ReadPrefix { gap_fill: GapFill::Cleaner, ..short };
        assert_eq!([short.choose(), cleaner.choose()], [Choice::Markers, Choice::Markers]);
        assert_eq!([10, 11].map(|partitions| short.is_short(partitions)), [true, false]);
        let accepting = BTreeMap::from([("gap.fill.prefix".to_owned(), "record".to_owned())]);
        for (held, cause) in [
            (ReadPrefix { offsets: 1_000_001, ..short }, "gap.fill.markers.max=1000000"),
            (ReadPrefix { are_markers_denied: true, ..short }, "CLUSTER_ACTION"),
            (ReadPrefix { gap_fill: GapFill::Record, ..short }, "gap.fill=record"),
            (ReadPrefix { is_compacted: true, ..cleaner }, "gap.fill=cleaner"),
        ] {
            assert!(matches!(held.choose(), Choice::Hold(why) if why.contains(cause)), "{cause}");
            assert!(!held.is_short(1), "{cause}");
            assert_eq!(ReadPrefix { link_configs: &accepting, ..held }.choose(), Choice::Fillers);
        }
    }
}
