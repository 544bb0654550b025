//! Decides whether a source topic is a copy of a topic at the link's destination. The module does no I/O.
//!
//! Kafka does not record where a topic comes from, and other fleets and tools are not in the catalog. Every tool names
//! a copy by putting a prefix, which may be empty, before the original's name. A destination topic whose name ends the
//! source topic's name is therefore a *candidate* for its original, and the records decide.

use kafka::Metadata;

/// The result of searching a candidate for sampled records of the source topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Comparison {
    /// The candidate has a sampled record. `is_earlier` is true if it has that record at a lower offset.
    Shared {
        is_earlier: bool,
    },
    Different,
    /// The source topic has no record to compare.
    NoRecords {
        candidate_has_records: bool,
    },
    /// The candidate has deleted the records of that time, or Lockstep may not read it.
    Unavailable,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    Elsewhere,
    Candidate,
    /// The topic looks like a copy, and its first record will decide.
    AwaitsRecords,
    /// Only an operator can tell.
    Unclear,
}

/// What is known about a source topic and one candidate before their records are read.
#[derive(Clone, Copy, Debug, Default)]
pub struct Signs {
    pub has_same_name: bool,
    /// The mirror would get the candidate's name.
    pub is_mirror_name: bool,
    /// The source topic has the held configs of a running mirror.
    pub is_mirror: bool,
    /// The prefix is the destination's name or a cluster alias of MirrorMaker 2.
    pub has_cluster_prefix: bool,
    /// The candidate is itself a mirror of the source's topic with the candidate's name.
    pub candidate_follows_source: bool,
    /// The source topic was found moments ago, so a copy may not have received its records yet.
    pub is_new: bool,
}

impl Signs {
    /// Returns false if shared records would not show that the topic comes from the candidate.
    pub fn needs_comparison(&self) -> bool {
        // An application that filters `orders` into `valid-orders` keeps the records, which the mirror of `orders` has too.
        let has_other_cause = self.candidate_follows_source && !self.has_cluster_prefix;
        // The plan of the mirror reports an ordinary topic whose name is taken.
        let is_conflict = self.is_mirror_name && !self.is_mirror;
        !has_other_cause && !is_conflict
    }

    /// Returns true if an application at the source may have taken the shared records from a topic there.
    pub fn may_be_derived(&self) -> bool {
        !self.has_same_name && !self.is_mirror && !self.has_cluster_prefix
    }

    pub fn origin(&self, comparison: Comparison) -> Origin {
        let looks_like_copy = self.is_mirror || self.has_cluster_prefix;
        match comparison {
            // Equal names do not show the direction. A tool that does not keep offsets starts its copy at offset 0.
            Comparison::Shared { is_earlier } if self.has_same_name && !self.is_mirror => match is_earlier {
                true => Origin::Elsewhere,
                false => Origin::Unclear,
            },
            Comparison::Shared { .. } => Origin::Candidate,
            Comparison::NoRecords { .. } if looks_like_copy => Origin::AwaitsRecords,
            Comparison::NoRecords { candidate_has_records: true } if self.is_new => Origin::AwaitsRecords,
            Comparison::Unavailable if looks_like_copy => Origin::Unclear,
            Comparison::Different | Comparison::NoRecords { .. } | Comparison::Unavailable => {
                Origin::Elsewhere
            }
        }
    }
}

/// Returns every way to split a name into a prefix and a candidate's name, with the shortest prefix first.
pub fn splits(topic: &str) -> impl Iterator<Item = (&str, &str)> {
    topic.char_indices().map(|(at, _)| topic.split_at(at))
}

/// Returns true if the prefix is the destination's name and a separator.
pub fn names_cluster(prefix: &str, destination: &str) -> bool {
    prefix.strip_suffix(['.', '-', '_']).is_some_and(|name| name.eq_ignore_ascii_case(destination))
}

/// Returns true if the source has one of the topics that MirrorMaker 2 creates for the cluster alias in this prefix.
pub fn is_mirror_maker_prefix(prefix: &str, source: &Metadata) -> bool {
    let names = [
        format!("{prefix}heartbeats"),
        format!("{prefix}checkpoints.internal"),
        format!("mm2-offsets.{prefix}internal"),
    ];
    !prefix.is_empty() && names.iter().any(|name| source.topics.get(name).is_some_and(Result::is_ok))
}

/// Returns true if the name shows two round trips through this link. This ends a loop whose records cannot be
/// recognised, such as one that changes them. A single repeated character is more likely a number.
pub fn has_circled(topic: &str, prefix: &str, link_prefix: &str) -> bool {
    let round_trip = format!("{prefix}{link_prefix}");
    round_trip.len() > 1 && topic.starts_with(&round_trip.repeat(2))
}

#[cfg(test)]
mod tests {
    use super::Origin::*;
    use super::*;

    #[test]
    fn records_decide_and_only_a_likely_copy_is_held_without_them() {
        let origins = |signs: Signs| {
            [
                Comparison::Shared { is_earlier: false },
                Comparison::Shared { is_earlier: true },
                Comparison::Different,
                Comparison::NoRecords { candidate_has_records: true },
                Comparison::Unavailable,
            ]
            .map(|comparison| signs.origin(comparison))
        };
        let plain = Signs::default();
        assert_eq!(origins(plain), [Candidate, Candidate, Elsewhere, Elsewhere, Elsewhere]);
        assert_eq!(origins(Signs { is_new: true, ..plain })[3], AwaitsRecords);
        assert_eq!(origins(Signs { has_same_name: true, ..plain })[..2], [Unclear, Elsewhere]);
        for copy in [
            Signs { is_mirror: true, has_same_name: true, ..plain },
            Signs { has_cluster_prefix: true, ..plain },
        ] {
            assert_eq!(origins(copy), [Candidate, Candidate, Elsewhere, AwaitsRecords, Unclear]);
        }
    }

    #[test]
    fn a_topic_that_is_derived_from_a_mirrored_topic_is_not_a_copy() {
        let derived = Signs { candidate_follows_source: true, ..Signs::default() };
        assert!(!derived.needs_comparison());
        assert!(Signs { has_cluster_prefix: true, ..derived }.needs_comparison());
    }

    #[test]
    fn a_name_that_has_circled_twice_ends_the_loop() {
        assert!(has_circled("w_e.w_e.orders", "w_", "e."));
        assert!(!has_circled("w_e.orders", "w_", "e.") && !has_circled("111", "1", ""));
    }
}
