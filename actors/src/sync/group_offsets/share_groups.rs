//! The risk and the remark about share groups (KIP-932), whose positions are not synced.

use std::collections::BTreeSet;

use api_model::limits::REVIEW_NAMES_MAX;
use catalog::Link;
use catalog::risks::{Names, ObservedRisk, RiskChange, RiskKind};
use data_path::status::problem::stored::SHARE_GROUPS;

/// Sets or clears the link's risk.
pub(super) fn risk(groups: &BTreeSet<String>) -> RiskChange {
    let observed = (!groups.is_empty()).then(|| ObservedRisk {
        groups: groups.iter().collect(),
        ..ObservedRisk::new(format!("{SHARE_GROUPS}, and by default they start at the end of a topic"))
    });
    RiskChange::of_link(RiskKind::ShareGroupsNotSynced, observed)
}

/// Returns the remark for a node that has not listed the source's groups since it started.
pub(super) fn recorded_remark(link: &Link) -> Option<String> {
    describe(&link.risks.get(&RiskKind::ShareGroupsNotSynced)?.observed.groups)
}

/// Returns the remark about the share groups that match a link's filters, if there are any.
pub fn remark(groups: &BTreeSet<String>) -> Option<String> {
    describe(&groups.iter().collect())
}

fn describe(groups: &Names) -> Option<String> {
    let mut named: Vec<String> =
        groups.first.iter().take(REVIEW_NAMES_MAX).map(|group| format!("'{group}'")).collect();
    if let more @ 1.. = groups.count.saturating_sub(REVIEW_NAMES_MAX as u64) {
        named.push(format!("and {more} more"));
    }
    (!named.is_empty()).then(|| {
        format!(
            "{SHARE_GROUPS}: {}. By default they start at the end of a topic, so set their offsets at \
             the destination with kafka-share-groups.sh before their consumers move",
            named.join(", ")
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_catalog_keeps_the_groups_until_the_source_lists_none() {
        let groups = (0..1_000).map(|number| format!("jobs-{number}")).collect();
        let mut link = Link::default();
        link.record_risks([risk(&groups)], 1);
        assert!(recorded_remark(&link).expect("a remark").contains("and 980 more"));
        link.record_risks([risk(&BTreeSet::new())], 2);
        assert_eq!(recorded_remark(&link), None);
    }

    #[test]
    fn the_remark_names_the_first_groups_and_counts_the_rest() {
        let of = |count| remark(&(0..count).map(|n| format!("jobs-{n:02}")).collect());
        assert_eq!(of(0), None);
        assert!(of(2).expect("a remark").contains(": 'jobs-00', 'jobs-01'. "));
        assert!(of(25).expect("a remark").contains("'jobs-19', and 5 more. "));
    }
}
