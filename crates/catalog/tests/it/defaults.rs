//! Tests the defaults of new links, and what a link of version 0.5.0 keeps.

use std::collections::BTreeMap;

use catalog::command::{NewLink, NodeDescription};
use catalog::fleet::LEVEL;
use catalog::upgrade::OLDEST_PEER_LEVEL;
use catalog::*;

use crate::support::{NODE, apply_ok, founded, new_link, new_mirror};

fn configs(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

fn created(level: u32, own: &[(&str, &str)]) -> Catalog {
    let mut catalog = founded(level, &["east", "west"]);
    apply_ok(&mut catalog, Action::CreateLink(NewLink { configs: configs(own), ..new_link() }));
    apply_ok(&mut catalog, Action::CreateMirror(new_mirror("orders", 1)));
    catalog
}

fn upgraded(own: &[(&str, &str)]) -> Catalog {
    let mut catalog = created(OLDEST_PEER_LEVEL, own);
    assert_eq!(link(&catalog).configs, configs(own));
    let description = NodeDescription { name: "n".into(), address: None, level: LEVEL, version: "0".into() };
    apply_ok(&mut catalog, Action::RecordStart { node: NODE, description });
    assert_eq!(link(&catalog).own_configs(), configs(own));
    catalog
}

fn link(catalog: &Catalog) -> &Link {
    &catalog.links[&new_link().id]
}

fn alter(catalog: &mut Catalog, own: &[(&str, &str)]) {
    let expected = link(catalog).own_configs();
    apply_ok(catalog, Action::AlterLinkConfigs { link: new_link().id, expected, configs: configs(own) });
}

#[test]
fn a_new_link_has_every_default_and_owns_none() {
    let mut catalog = created(LEVEL, &[]);
    assert_eq!(link(&catalog).configs, configs(&Vec::from_iter(defaults::all())));
    assert!(
        link(&catalog).is_read_only() && link(&catalog).orders_offsets() && link(&catalog).keeps_record()
    );
    assert_eq!(link(&catalog).own_configs(), configs(&[]));
    alter(&mut catalog, &[(Link::READ_ONLY_KEY, "false")]);
    assert!(!link(&catalog).is_read_only());
    alter(&mut catalog, &[]);
    assert!(link(&catalog).is_read_only());
}

#[test]
fn a_stored_link_neither_sends_nor_locks_nor_deletes_anything_new() {
    let catalog = upgraded(&[("schema.sync.enable", "true")]);
    let kept = defaults::all().map(|(key, _)| key).filter(|key| link(&catalog).keeps_old_value(key));
    let expected = [
        Link::READ_ONLY_KEY,
        Link::RECOVERY_RECORD_KEY,
        Link::PURGE_SYNC_KEY,
        Link::DETECT_TOOLS_KEY,
        Link::CHAINED_KEY,
        Link::OFFSET_SYNC_KEY,
        Link::LOG_START_KEY,
        Link::TOPIC_CONFIGS_KEY,
        Link::GAP_FILL_KEY,
        schema_scope::RELEASE_KEY,
    ];
    assert_eq!(Vec::from_iter(kept), expected);
    assert!(!link(&catalog).skips_only_tools && link(&created(LEVEL, &[])).skips_only_tools);
    assert!(link(&upgraded(&[(Link::OFFSET_SYNC_KEY, "true")])).keeps_old_value(Link::GROUP_FILTERS_KEY));
}

#[test]
fn the_mirrors_of_a_stored_link_begin_to_order_its_offsets() {
    let catalog =
        upgraded(&[(Link::OFFSET_SYNC_KEY, "true"), (Link::GROUP_FILTERS_KEY, defaults::EVERY_GROUP)]);
    assert!(link(&catalog).mirrors["orders"].ordering.withdraws_promise());
}

#[test]
fn only_setting_the_key_ends_a_kept_value() {
    let mut catalog = upgraded(&[]);
    alter(&mut catalog, &[("metadata.max.age.ms", "1000")]);
    assert!(link(&catalog).keeps_old_value(Link::OFFSET_SYNC_KEY));
    alter(&mut catalog, &[(Link::OFFSET_SYNC_KEY, "false")]);
    alter(&mut catalog, &[]);
    assert!(link(&catalog).orders_offsets() && !link(&catalog).is_read_only());
}

#[test]
fn the_first_list_of_topics_holds_as_long_as_latest_does() {
    const LATEST: (&str, &str) = (Link::START_OFFSET_KEY, "latest");
    let record = |catalog: &mut Catalog, name: &str| {
        let topics = latest::LatestTopics::of([(name, TopicId([1; 16]))].into_iter());
        let action = Action::RecordLatestTopics { link: new_link().id, topics };
        catalog.apply(Command { at_ms: 1, action }).expect("accepted");
    };
    let later = |catalog: &Catalog| {
        [("a", 1), ("a", 2), ("b", 1)]
            .map(|(name, id)| link(catalog).is_after_latest(name, TopicId([id; 16])))
    };
    let mut catalog = created(LEVEL, &[LATEST]);
    record(&mut catalog, "a");
    alter(&mut catalog, &[LATEST, (Link::PAUSED_KEY, "true")]);
    record(&mut catalog, "b");
    catalog = codec::decode_catalog(&codec::encode_catalog(&catalog)).expect("a snapshot");
    assert_eq!(later(&catalog), [false, true, true]);
    alter(&mut catalog, &[]);
    record(&mut catalog, "a");
    alter(&mut catalog, &[LATEST]);
    record(&mut catalog, "b");
    assert_eq!(later(&catalog), [true, true, false]);
}

#[test]
fn a_way_back_takes_an_opt_out_and_no_default() {
    assert_eq!(link(&created(LEVEL, &[])).reverse_configs(), configs(&[]));
    let off = [(Link::OFFSET_SYNC_KEY, "false")];
    assert_eq!(link(&created(LEVEL, &off)).reverse_configs(), configs(&off));
    assert_eq!(link(&created(OLDEST_PEER_LEVEL, &off)).reverse_configs(), configs(&[]));
}

#[test]
fn an_original_does_not_become_the_mirror_of_its_mirror() {
    let mut catalog = created(LEVEL, &[]);
    let back = NewLink {
        id: LinkId("back".into()),
        destination: "east".into(),
        source: Some("west".into()),
        source_cluster_id: "id-west".into(),
        ..new_link()
    };
    let mirror = MirrorKey { link: back.id.clone(), topic: "orders".into() };
    apply_ok(&mut catalog, Action::CreateLink(back));
    let action = Action::CreateMirror(command::NewMirror { mirror, ..new_mirror("orders", 1) });
    let refusal = catalog.apply(Command { at_ms: 1, action }).expect_err("a loop");
    assert!(refusal.to_string().starts_with("topic 'orders' cannot become a mirror"), "{refusal}");
}

#[test]
fn a_stored_link_stages_exactly_what_it_has_staged_before() {
    let mut catalog = upgraded(&[]);
    alter(&mut catalog, &[("metadata.max.age.ms", "1000")]);
    assert_eq!(link(&catalog).configs[Link::CONSISTENCY_KEY], Link::ORDERED);
    assert!(link(&created(LEVEL, &[])).is_transactional() && !link(&created(LEVEL, &[])).expects_staging());
    let catalog = upgraded(&[(Link::CONSISTENCY_KEY, Link::TRANSACTIONAL)]);
    assert!(link(&catalog).needs_cut(&link(&catalog).mirrors["orders"]));
}
