use std::time::Duration;

use super::*;
use crate::fixture;

fn configs(of: &[(&str, &str)]) -> Configs {
    let value =
        |value: &str| ConfigValue { value: value.to_owned(), source: kafka::topics::ConfigSource::Topic };
    of.iter().map(|(key, text)| ((*key).to_owned(), value(text))).collect()
}

#[test]
fn partitions_that_only_the_mirror_topic_has_are_told() {
    let told = more_partitions([3, 4]).expect("somebody added one").message;
    assert!(told.starts_with("the mirror topic has 4 partitions and its source 3"), "{told}");
    assert_eq!([[3, 3], [4, 3]].map(more_partitions), [None, None], "the source's come by themselves");
}

#[test]
fn keys_that_a_cluster_does_not_know_are_told() {
    let include = ["retention.ms", "retention.mss"].map(str::to_owned).into();
    let known = configs(&[("retention.ms", "1")]);
    let error = unknown(&include, &known, &configs(&[])).expect("one at least");
    let told = "topic.config.sync.include: the source's brokers know no topic config retention.mss; the destination's \
                brokers know no topic config retention.ms, retention.mss";
    assert_eq!(error.message, told);
    assert!(unknown(&["retention.ms".to_owned()].into(), &known, &known).is_none());
}

fn changed(synced: &[&str], theirs: &[(&str, &str)], ours: &[(&str, &str)]) -> Vec<String> {
    let changes = changes(synced.iter().copied(), &configs(theirs), &configs(ours));
    changes.into_iter().map(|(key, value)| format!("{key}={}", value.expect("set"))).collect()
}

#[test]
fn what_is_synced_follows_the_source_and_nothing_else() {
    let theirs = [("retention.ms", "5"), ("cleanup.policy", "compact"), ("min.insync.replicas", "3")];
    let ours = [("retention.ms", "9"), ("cleanup.policy", "delete"), ("min.insync.replicas", "1")];
    assert_eq!(
        changed(&["retention.ms", "cleanup.policy"], &theirs, &ours),
        ["cleanup.policy=compact", "retention.ms=5"]
    );
}

#[test]
fn what_is_held_is_set_back_whatever_the_source_has() {
    let theirs = [("compression.type", "zstd"), ("message.timestamp.type", "LogAppendTime")];
    let ours = [("compression.type", "gzip"), ("message.timestamp.type", "CreateTime")];
    assert_eq!(changed(&["compression.type"], &theirs, &ours), ["compression.type=producer"]);
}

#[test]
fn the_one_bound_of_old_brokers_is_held_where_there_are_no_two() {
    let old = [("message.timestamp.difference.max.ms", "1000")];
    let widest = "message.timestamp.difference.max.ms=9223372036854775807";
    assert_eq!(changed(&[], &[], &old), [widest]);
    let newer = [old[0], ("message.timestamp.after.max.ms", "9223372036854775807")];
    assert_eq!(changed(&[], &[], &newer), Vec::<String>::new());
}

#[test]
fn a_list_in_another_order_is_the_same_and_a_key_that_one_lacks_is_left() {
    let theirs = [("cleanup.policy", "compact,delete"), ("local.retention.ms", "7")];
    let ours = [("cleanup.policy", "delete, compact"), ("segment.ms", "7")];
    assert_eq!(
        changed(&["cleanup.policy", "local.retention.ms", "segment.ms"], &theirs, &ours),
        Vec::<String>::new()
    );
}

#[tokio::test(start_paused = true)]
async fn how_often_is_read_anew_while_the_next_round_is_waited_for() {
    let with = |ms: &str| {
        let mut link = fixture::link(&[]);
        link.configs.insert(settings::TOPIC_CONFIG_SYNC_MS.into(), ms.into());
        let mut applied = Applied::default();
        applied.catalog.links.insert(link.id.clone(), link.into());
        Arc::new(applied)
    };
    let (catalog, _) = watch::channel(with("10000"));
    let id = LinkId("l".into());
    let wanted = Notify::new();
    let mut waiting = Box::pin(due(catalog.subscribe(), &id, &wanted));
    let mut for_seconds =
        async |seconds| tokio::time::timeout(Duration::from_secs(seconds), &mut waiting).await;
    assert!(for_seconds(9).await.is_err());
    catalog.send_replace(with("86400000"));
    assert!(for_seconds(60).await.is_err(), "by what was said before");
    catalog.send_replace(with("30000"));
    assert!(for_seconds(1).await.expect("it is due").is_some());
    wanted.notify_one();
    let wanted = tokio::time::timeout(WANTED_MIN * 2, due(catalog.subscribe(), &id, &wanted));
    assert!(wanted.await.expect("somebody waits for it").is_some());
}

#[test]
fn a_limit_of_batches_only_rises_while_mirroring() {
    let ours = configs(&[("max.message.bytes", "1000"), ("retention.ms", "1000")]);
    let lowers = |key, to| lowers_limit(key, Some(to), &ours);
    assert_eq!([lowers("max.message.bytes", "999"), lowers("max.message.bytes", "10000")], [true, false]);
    assert!(!lowers("retention.ms", "1"));
}

#[test]
fn a_mirror_that_is_cut_where_it_begins_has_another_policy_until_then() {
    let theirs = configs(&[("cleanup.policy", "compact"), ("retention.ms", "5")]);
    let own = configs(&[("cleanup.policy", "compact"), ("retention.ms", "5"), ("retention.bytes", "9")]);
    let lent = configs(&borrowed::CONFIGS);
    let change = |settled, ours: &Configs, is_sync| {
        let prefix = Some(catalog::Prefix { log_start: 9, settled });
        let partition = catalog::model::MirrorPartition { prefix, ..Default::default() };
        let link = fixture::link(&[("state", vec![partition])]);
        let mut changes = changes(["cleanup.policy", "retention.ms"].into_iter(), &theirs, ours);
        borrow(&link.mirrors["state"], &theirs, ours, is_sync, &mut changes);
        let shown = changes.iter().map(|(key, value)| format!("{key}={}", value.as_deref().unwrap_or("")));
        shown.collect::<Vec<_>>().join(" ")
    };
    assert_eq!(change(false, &own, true), "cleanup.policy=compact,delete retention.bytes=-1 retention.ms=-1");
    assert_eq!(change(false, &lent, true), "", "it has it");
    let back = "cleanup.policy=compact retention.bytes= retention.ms=5";
    assert_eq!(change(true, &lent, true), back);
    assert_eq!(change(false, &lent, false), back, "its stop");
    assert_eq!(change(true, &own, true), "");
}
