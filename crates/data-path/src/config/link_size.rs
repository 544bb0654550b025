//! Scales a link's time limits and default intervals with its size, because its reads take longer and cost more.

use catalog::{Catalog, Link};

/// The unscaled time limits and intervals suit this many partitions, also on busy machines.
pub const PARTITIONS_PER_STEP: usize = 5_000;
/// This bound keeps the longest scaled limit at two minutes, and the recorded ACLs far from stale.
const FACTOR_MAX: usize = 8;
/// A lost node or broker uses up a whole limit. This bound keeps a wait of 3 s from exceeding 12 s.
const URGENT_FACTOR_MAX: u32 = 4;

/// The multiplier of a link's time limits and default intervals.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LinkSize(u32);

impl LinkSize {
    pub const SMALL: Self = Self(1);

    /// Visits every mirror, so a loop over topics should call it only once.
    pub fn of(link: &Link) -> Self {
        Self::of_partitions(link.mirrors.values().map(|mirror| mirror.partitions.len()).sum())
    }

    /// Returns the size that paces the ACL sync. A link without mirrors takes the size of its largest opposite link,
    /// because it reads the same ACLs.
    pub fn for_acl_sync(catalog: &Catalog, link: &Link) -> Self {
        if !link.mirrors.is_empty() {
            return Self::of(link);
        }
        catalog.routes().opposite(link).map(Self::of).fold(Self::SMALL, Self::max)
    }

    pub fn of_partitions(count: usize) -> Self {
        Self(count.div_ceil(PARTITIONS_PER_STEP).clamp(1, FACTOR_MAX) as u32)
    }

    /// Returns the factor for the interval that `key` sets. An interval that the operator has chosen does not grow.
    pub fn slowdown(self, link: &Link, key: &str) -> u32 {
        if link.configs.contains_key(key) { 1 } else { self.factor() }
    }

    pub fn is_large(self) -> bool {
        self != Self::SMALL
    }

    pub fn factor(self) -> u32 {
        self.0
    }

    /// Returns the factor for a wait that must stay short, such as that of a failover.
    pub fn urgent_factor(self) -> u32 {
        self.0.min(URGENT_FACTOR_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::support::fixture::{self, HERE, owned_by};

    #[test]
    fn all_mirrors_count_and_only_a_default_interval_grows() {
        let partitions = vec![owned_by(HERE, false); PARTITIONS_PER_STEP];
        let mut link = fixture::link(&[("orders", partitions.clone()), ("payments", partitions)]);
        assert_eq!(LinkSize::of(&link).slowdown(&link, "acl.sync.ms"), 2);
        link.configs.insert("acl.sync.ms".into(), "5000".into());
        assert_eq!(LinkSize::of(&link).slowdown(&link, "acl.sync.ms"), 1);
    }

    #[test]
    fn a_large_opposite_link_slows_the_acl_sync_only_of_a_link_without_mirrors() {
        let large = fixture::link(&[("orders", vec![owned_by(HERE, false); 2 * PARTITIONS_PER_STEP])]);
        let mut back = Link {
            source_cluster_id: large.destination_cluster_id.clone(),
            destination_cluster_id: large.source_cluster_id.clone(),
            ..Link::default()
        };
        let mut catalog = Catalog::default();
        catalog.links.insert(large.id.clone(), large.into());
        assert_eq!(LinkSize::for_acl_sync(&catalog, &back).factor(), 2);

        back.mirrors = fixture::link(&[("payments", vec![owned_by(HERE, false)])]).mirrors;
        assert_eq!(LinkSize::for_acl_sync(&catalog, &back), LinkSize::SMALL);
    }

    #[test]
    fn limits_grow_only_for_large_links_and_are_bounded() {
        let sizes = [0, 5_000, 5_001, 39_000, 1_000_000].map(LinkSize::of_partitions);
        assert_eq!(sizes.map(LinkSize::factor), [1, 1, 2, 8, 8]);
        assert_eq!(sizes.map(LinkSize::urgent_factor), [1, 1, 2, 4, 4]);
    }
}
