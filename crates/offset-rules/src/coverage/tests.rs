//! Tests which offsets are a risk. The group `app` has an offset in the topic `clicks`.

use std::sync::Arc;

use catalog::{Catalog, Link, LinkId};
use data_path::support::fixture;
use settings::filters::EVERY_TOPIC;

use super::{Coverage, UnsyncedOffsets};

/// Returns a link with one mirror. A group that starts with `-` is excluded.
fn link(topic: &str, groups: &[&str]) -> Link {
    let filter = |group: &&str| {
        let kind = if group.starts_with('-') { "EXCLUDE" } else { "INCLUDE" };
        let name = group.trim_start_matches('-');
        format!(r#"{{"name":"{name}","patternType":"LITERAL","filterType":"{kind}"}}"#)
    };
    let filters = groups.iter().map(filter).collect::<Vec<_>>().join(",");
    let configs = [
        (Link::OFFSET_SYNC_KEY.into(), (!groups.is_empty()).to_string()),
        (Link::GROUP_FILTERS_KEY.into(), format!(r#"{{"groupFilters":[{filters}]}}"#)),
    ];
    Link { id: LinkId(topic.into()), configs: configs.into(), ..fixture::link(&[(topic, vec![])]) }
}

fn severity(own: &Link, other: Link) -> &'static str {
    let mut catalog = Catalog::default();
    catalog.links.insert(other.id.clone(), Arc::new(other));
    let mut found = UnsyncedOffsets::default();
    if let Some(coverage) = Coverage::of(&catalog, own).filter(|coverage| coverage.needs_check("app")) {
        coverage.check("app", "clicks", &mut found);
    }
    found.risk().map_or("none", |risk| if risk.is_chosen { "notice" } else { "warning" })
}

#[test]
fn an_offset_between_two_links_is_a_warning_unless_an_operator_left_it_out() {
    let cases: [(&[&str], &[&str], &str); 8] = [
        (&["app"], &["*", "-app"], "warning"),
        (&["app"], &[], "warning"),
        (&["*"], &["another"], "warning"),
        (&["*"], &["*", "-app"], "notice"),
        (&["*"], &[], "notice"),
        (&["app"], &["*"], "none"),
        (&["*", "-app"], &["another"], "none"),
        (&[], &[], "none"),
    ];
    for (own, other, expected) in cases {
        assert_eq!(severity(&link("out", own), link("clicks", other)), expected, "{own:?} and {other:?}");
    }
}

#[test]
fn a_topic_without_a_mirror_is_a_notice_only_for_a_named_group() {
    let mut own = link("out", &["app"]);
    assert_eq!(severity(&own, link("another", &[])), "notice");
    assert_eq!(severity(&link("out", &["*"]), link("another", &[])), "none");
    assert_eq!(severity(&link("clicks", &["app"]), link("another", &[])), "none");
    own.configs.insert(Link::AUTO_CREATE_KEY.into(), "true".into());
    own.configs.insert(Link::AUTO_CREATE_FILTERS_KEY.into(), EVERY_TOPIC.into());
    assert_eq!(severity(&own, link("another", &[])), "none", "the missing mirror is the risk");
}

#[test]
fn a_link_to_a_third_cluster_does_not_help_and_an_opposite_link_has_its_own_check() {
    let own = link("out", &["app"]);
    let third = Link { destination_cluster_id: "c".into(), ..link("clicks", &["*"]) };
    assert_eq!(severity(&own, third), "notice");
    let opposite =
        Link { source_cluster_id: "b".into(), destination_cluster_id: "a".into(), ..link("clicks", &[]) };
    assert_eq!(severity(&own, opposite), "none");
}

#[test]
fn a_reader_that_no_filter_mentions_is_named() {
    for (own, other, expected) in [
        (&["ap"][..], &[][..], "notice"),
        (&["ap", "-app"], &[], "none"),
        (&["app"], &[], "none"),
        // The other link reports it.
        (&["ap"], &["app"], "none"),
    ] {
        assert_eq!(severity(&link("clicks", own), link("out", other)), expected, "{own:?} and {other:?}");
    }
    assert_eq!(severity(&link("out", &["ap"]), link("other", &[])), "none");
}
