//! Slows the offset sync and the ACL sync of a large link, because the cost of a round grows with the link.

use catalog::Link;

/// The rounds of a link with this many partitions are cheap enough for the default intervals.
const PARTITIONS_PER_STEP: usize = 5_000;
/// This keeps the recorded ACLs far younger than the five minutes from which they count as stale.
const FACTOR_MAX: usize = 8;

/// Returns the factor by which the link's default intervals grow. It visits every mirror.
pub(super) fn size_factor(link: &Link) -> u32 {
    let partitions: usize = link.mirrors.values().map(|mirror| mirror.partitions.len()).sum();
    partitions.div_ceil(PARTITIONS_PER_STEP).clamp(1, FACTOR_MAX) as u32
}

/// Works like [`size_factor`], but returns 1 if the link sets the interval with this key.
pub(super) fn slowdown(link: &Link, key: &str) -> u32 {
    if link.configs.contains_key(key) { 1 } else { size_factor(link) }
}

#[cfg(test)]
mod tests {
    use catalog::model::MirrorPartition;
    use data_path::support::fixture;

    use super::*;

    #[test]
    fn only_a_large_link_without_the_key_slows_down() {
        for (partitions, factor) in [(0, 1), (5_000, 1), (5_001, 2), (50_000, 8)] {
            let mut link = fixture::link(&[("orders", vec![MirrorPartition::default(); partitions])]);
            assert_eq!(slowdown(&link, "acl.sync.ms"), factor);
            link.configs.insert("acl.sync.ms".into(), "5000".into());
            assert_eq!(slowdown(&link, "acl.sync.ms"), 1);
        }
    }
}
