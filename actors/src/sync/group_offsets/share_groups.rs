//! The remark about share groups (KIP-932), whose positions are not synced.

use std::collections::BTreeSet;

/// The maximum number of groups that the remark names.
const NAMED_MAX: usize = 20;
/// Stops store the remark in the catalog, so this text must not change.
const BEGINNING: &str = "share groups are not synced";

/// Returns true if a stop's remark is this one. It is no error, because the groups may read other topics.
pub fn is_remark(remark: &str) -> bool {
    remark.starts_with(BEGINNING)
}

/// Returns the remark about the share groups that match a link's filters, if there are any.
pub fn remark(groups: &BTreeSet<String>) -> Option<String> {
    let mut named: Vec<String> = groups.iter().take(NAMED_MAX).map(|group| format!("'{group}'")).collect();
    if groups.len() > NAMED_MAX {
        named.push(format!("and {} more", groups.len() - NAMED_MAX));
    }
    (!named.is_empty()).then(|| {
        format!(
            "{BEGINNING}: {}. By default they start at the end of a topic, so set their offsets at \
             the destination with kafka-share-groups.sh before their consumers move",
            named.join(", ")
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_remark_names_the_first_groups_and_counts_the_rest() {
        let of = |count| remark(&(0..count).map(|n| format!("jobs-{n:02}")).collect());
        assert_eq!(of(0), None);
        assert!(of(2).expect("a remark").contains(": 'jobs-00', 'jobs-01'. "));
        assert!(of(25).expect("a remark").contains("'jobs-19', and 5 more. "));
    }
}
