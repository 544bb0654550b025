use data_path::support::fixture;

use super::*;

fn configs(of: &[(&str, &str)]) -> Configs {
    let value = |value: &str| ConfigValue {
        value: value.to_owned(),
        source: kafka::api::topics::ConfigSource::Topic,
    };
    of.iter().map(|(key, text)| ((*key).to_owned(), value(text))).collect()
}

#[test]
fn extra_partitions_of_the_mirror_topic_are_reported() {
    let message = extra_partitions_error([3, 4]).expect("the mirror topic has an extra partition").detail;
    assert!(message.starts_with("the mirror topic has 4 partitions and its source has 3"), "{message}");
    assert_eq!(
        [[3, 3], [4, 3]].map(extra_partitions_error),
        [None, None],
        "new source partitions are added automatically"
    );
}

#[test]
fn keys_that_a_cluster_does_not_know_are_reported() {
    let include = ["retention.ms", "retention.mss"].map(str::to_owned).into();
    let known = configs(&[("retention.ms", "1")]);
    let error = unknown_keys_error(&include, &known, &configs(&[])).expect("at least one key is unknown");
    let message = "topic.config.sync.include: the source's brokers know no topic config retention.mss; the destination's \
                brokers know no topic config retention.ms, retention.mss";
    assert_eq!(error.detail, message);
    assert!(unknown_keys_error(&["retention.ms".to_owned()].into(), &known, &known).is_none());
}

fn changed(synced: &[&str], source: &[(&str, &str)], destination: &[(&str, &str)]) -> Vec<String> {
    let changes = changes(synced.iter().copied(), &configs(source), &configs(destination));
    changes.into_iter().map(|(key, value)| format!("{key}={}", value.expect("set"))).collect()
}

#[test]
fn only_synced_configs_follow_the_source() {
    let source = [("retention.ms", "5"), ("cleanup.policy", "compact"), ("min.insync.replicas", "3")];
    let destination = [("retention.ms", "9"), ("cleanup.policy", "delete"), ("min.insync.replicas", "1")];
    assert_eq!(
        changed(&["retention.ms", "cleanup.policy"], &source, &destination),
        ["cleanup.policy=compact", "retention.ms=5"]
    );
}

#[test]
fn held_configs_are_reset_regardless_of_the_source() {
    let source = [("compression.type", "zstd"), ("message.timestamp.type", "LogAppendTime")];
    let destination = [("compression.type", "gzip"), ("message.timestamp.type", "CreateTime")];
    assert_eq!(changed(&["compression.type"], &source, &destination), ["compression.type=producer"]);
}

#[test]
fn the_single_timestamp_bound_is_held_only_on_old_brokers() {
    let old = [("message.timestamp.difference.max.ms", "1000")];
    let widest = "message.timestamp.difference.max.ms=9223372036854775807";
    assert_eq!(changed(&[], &[], &old), [widest]);
    let newer = [old[0], ("message.timestamp.after.max.ms", "9223372036854775807")];
    assert_eq!(changed(&[], &[], &newer), Vec::<String>::new());
}

#[test]
fn list_order_and_keys_that_one_cluster_lacks_are_ignored() {
    let source = [("cleanup.policy", "compact,delete"), ("local.retention.ms", "7")];
    let destination = [("cleanup.policy", "delete, compact"), ("segment.ms", "7")];
    assert_eq!(
        changed(&["cleanup.policy", "local.retention.ms", "segment.ms"], &source, &destination),
        Vec::<String>::new()
    );
}

#[test]
fn max_message_bytes_only_rises_while_mirroring() {
    let destination = configs(&[("max.message.bytes", "1000"), ("retention.ms", "1000")]);
    let lowers = |key, to| lowers_limit(key, Some(to), &destination);
    assert_eq!([lowers("max.message.bytes", "999"), lowers("max.message.bytes", "10000")], [true, false]);
    assert!(!lowers("retention.ms", "1"));
}

#[test]
fn a_compacted_mirror_keeps_the_temporary_policy_until_its_prefix_is_trimmed() {
    let source = configs(&[("cleanup.policy", "compact"), ("retention.ms", "5")]);
    let own = configs(&[("cleanup.policy", "compact"), ("retention.ms", "5"), ("retention.bytes", "9")]);
    let temporary = configs(&temporary_cleanup_policy::CONFIGS);
    let change = |settled, destination: &Configs, is_sync| {
        let prefix = Some(catalog::Prefix { log_start: 9, settled });
        let partition = catalog::model::MirrorPartition { prefix, ..Default::default() };
        let link = fixture::link(&[("state", vec![partition])]);
        let mut changes = changes(["cleanup.policy", "retention.ms"].into_iter(), &source, destination);
        adjust_for_temporary_policy(&link.mirrors["state"], &source, destination, is_sync, &mut changes);
        let shown = changes.iter().map(|(key, value)| format!("{key}={}", value.as_deref().unwrap_or("")));
        shown.collect::<Vec<_>>().join(" ")
    };
    assert_eq!(change(false, &own, true), "cleanup.policy=compact,delete retention.bytes=-1 retention.ms=-1");
    assert_eq!(change(false, &temporary, true), "", "the topic already has the temporary configs");
    let back = "cleanup.policy=compact retention.bytes= retention.ms=5";
    assert_eq!(change(true, &temporary, true), back);
    assert_eq!(change(false, &temporary, false), back, "a stop restores the configs");
    assert_eq!(change(true, &own, true), "");
}

#[test]
fn an_inherited_retention_returns_to_the_brokers_after_the_temporary_policy() {
    let created =
        [("cleanup.policy", "compact"), ("retention.ms", "5"), (topic::inherited::KEY, "retention.ms")];
    let prefix = Some(catalog::Prefix { log_start: 9, settled: true });
    let mirror = MirrorTopic {
        configs: topic::values(&configs(&created)).into(),
        partitions: vec![catalog::model::MirrorPartition { prefix, ..Default::default() }].into(),
        ..MirrorTopic::default()
    };
    let temporary = configs(&temporary_cleanup_policy::CONFIGS);
    for (at_source, expected) in [("5", None), ("6", Some("6"))] {
        let source = configs(&[created[0], ("retention.ms", at_source)]);
        let mut changes = changes(["retention.ms"].into_iter(), &source, &temporary);
        adjust_for_temporary_policy(&mirror, &source, &temporary, true, &mut changes);
        assert_eq!(changes["retention.ms"].as_deref(), expected);
    }
}
