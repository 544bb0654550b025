//! Tests that the standby follows a deletion only after the delay.

use super::*;
use crate::api::tests::refused_deletions::{OPERATION, complete};

const CLEAR: &str = "/kafka/v3/clusters/west/links/east-west/mirrors:clear-overrides?key=deletion.delay.ms";

#[tokio::test(start_paused = true)]
async fn a_link_without_settings_keeps_the_records_of_an_emptied_topic_and_says_so() {
    for mistake in [Mistake::ShortRetention, Mistake::DeleteRecords, Mistake::Compaction] {
        let standby = Standby::start(true).await;
        let before = records(standby.west());
        standby.make(mistake).await;
        sleep(NOTICED_WITHIN).await;

        let protection = standby.protection().await;
        assert!(
            protection.contains("DELETION_DELAYED") && protection.contains("\"PROTECTED\""),
            "{protection}"
        );
        assert!(
            protection.contains("link rescue east-west") && protection.contains("clear-overrides"),
            "{protection}"
        );
        assert_eq!(protection.contains(GROUP), mistake != Mistake::Compaction, "{protection}");
        assert_eq!(standby.events("DELETION_DELAYED").await.len(), 1, "{mistake:?}");
        assert_eq!(standby.plan(json!({})).await["topics"][0]["source_topic_name"], TOPIC);
        sleep(NOTICED_WITHIN * 2).await;
        assert_eq!(records(standby.west()), before, "{mistake:?}");
        assert_eq!(
            [config(standby.west(), "retention.ms"), config(standby.west(), "cleanup.policy")],
            ["-1", "delete"]
        );
    }
}

#[tokio::test(start_paused = true)]
async fn what_the_sources_retention_explains_is_no_mistake() {
    let standby = Standby::with_short_delay().await;
    standby.set_config("deletion.delay.ms", "0").await;
    configure(standby.east(), "retention.ms", "60000");
    sleep(NOTICED_WITHIN).await;
    standby.set_config("deletion.delay.ms", "900000").await;
    standby.east().trim(TOPIC, 0, RECORDS);
    sleep(NOTICED_WITHIN).await;
    assert_eq!(config(standby.west(), "retention.ms"), "60000");
    assert_eq!(standby.events("DELETION_DELAYED").await, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn an_operator_lets_a_purge_follow_although_a_group_has_not_read_it() {
    let standby = Standby::start(true).await;
    standby.east().trim(TOPIC, 0, 5);
    sleep(NOTICED_WITHIN).await;
    assert_eq!(log(standby.west(), 0), Some(0..RECORDS));

    assert_eq!(
        standby.post(CLEAR, json!({"mirror_topic_names": [TOPIC]})).await.body["data"][0]["error_code"],
        Value::Null
    );
    sleep(NOTICED_WITHIN).await;
    assert_eq!([log(standby.west(), 0), log(standby.west(), 1)], [Some(5..RECORDS), Some(0..RECORDS)]);
    assert!(!standby.protection().await.contains("DELETION_DELAYED"));
}

#[tokio::test(start_paused = true)]
async fn a_sync_of_all_log_starts_does_not_defeat_a_delayed_retention() {
    let standby = Standby::start(true).await;
    standby.set_config("log.start.offset.sync.enable", "true").await;
    standby.east().trim(TOPIC, 0, 2);
    sleep(NOTICED_WITHIN).await;
    assert_eq!(log(standby.west(), 0), Some(2..RECORDS));

    configure(standby.east(), "retention.ms", "60000");
    standby.east().trim(TOPIC, 0, RECORDS);
    commit(standby.east(), RECORDS);
    sleep(NOTICED_WITHIN * 2).await;
    assert_eq!(log(standby.west(), 0), Some(2..RECORDS));
}

#[tokio::test(start_paused = true)]
async fn a_link_that_follows_no_log_start_reports_a_purge_once() {
    let standby = Standby::with_short_delay().await;
    standby.set_config("log.start.offset.sync.enable", "false").await;
    standby.make(Mistake::DeleteRecords).await;
    sleep(DELAY + NOTICED_WITHIN * 3).await;
    assert_eq!(log(standby.west(), 0), Some(0..RECORDS));
    assert_eq!(
        [standby.events("DELETION_DELAYED").await.len(), standby.events("DELAY_ENDED").await.len()],
        [1, 1]
    );
}

#[tokio::test(start_paused = true)]
async fn nothing_falls_due_on_a_paused_link() {
    let standby = Standby::with_short_delay().await;
    standby.make(Mistake::ShortRetention).await;
    sleep(NOTICED_WITHIN).await;
    standby.set_config("cluster.link.paused", "true").await;
    sleep(DELAY + NOTICED_WITHIN * 2).await;
    assert_eq!(
        (log(standby.west(), 0), config(standby.west(), "retention.ms")),
        (Some(0..RECORDS), "-1".into())
    );
}

#[tokio::test(start_paused = true)]
async fn a_stop_keeps_the_records_and_moves_no_group_back_into_them() {
    for verb in ["failover", "promote"] {
        let standby = Standby::start(true).await;
        standby.make(Mistake::ShortRetention).await;
        sleep(NOTICED_WITHIN).await;
        let result = complete(&standby, OPERATION, verb, json!({})).await;
        assert!(result.to_string().contains("retention.ms has changed from -1 to 60000"), "{result:#}");
        sleep(NOTICED_WITHIN * 2).await;
        assert_eq!(records(standby.west()).len() as i64, RECORDS * 2, "{verb}");
        assert_eq!(positions(standby.west()), [Some(RECORDS); 2]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_drill_during_the_delay_deletes_nothing_and_the_delay_still_ends() {
    let standby = Standby::with_short_delay().await;
    standby.make(Mistake::ShortRetention).await;
    sleep(NOTICED_WITHIN).await;
    complete(&standby, OPERATION, "failover", json!({})).await;
    complete(&standby, OPERATION, "revert", json!({})).await;
    sleep(NOTICED_WITHIN * 2).await;
    assert_eq!(log(standby.west(), 0), Some(0..RECORDS));
    sleep(DELAY).await;
    assert_eq!(
        (records(standby.west()), config(standby.west(), "retention.ms")),
        (Vec::new(), "60000".into())
    );
}

#[tokio::test(start_paused = true)]
async fn the_last_copy_stays_if_the_topic_was_only_deleted_or_a_group_has_not_read_it() {
    for mistake in [Mistake::Deletion, Mistake::Recreation] {
        let standby = Standby::with_short_delay().await;
        let before = records(standby.west());
        standby.make(mistake).await;
        sleep(DELAY + NOTICED_WITHIN * 2).await;
        assert_eq!(records(standby.west()), before, "{mistake:?}");
        let protection = standby.protection().await;
        assert!(protection.contains("link rescue east-west"), "{protection}");
        assert_eq!(
            !protection.contains("\"PROTECTED\"") && protection.contains("unread records"),
            mistake == Mistake::Recreation,
            "{protection}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_recreated_topic_whose_copy_was_read_is_protected_again_after_the_delay() {
    let standby = Standby::with_short_delay().await;
    commit(standby.east(), RECORDS);
    sleep(NOTICED_WITHIN).await;
    standby.make(Mistake::Recreation).await;
    sleep(DELAY - NOTICED_WITHIN).await;
    assert_eq!(log(standby.west(), 0), Some(0..RECORDS));
    sleep(NOTICED_WITHIN * 2).await;
    standby.protected().await;
    assert_eq!(records(standby.west()), records(standby.east()));
}

#[tokio::test(start_paused = true)]
async fn a_failback_says_how_the_kept_records_return() {
    let standby = Standby::start(true).await;
    standby.make(Mistake::DeleteRecords).await;
    sleep(NOTICED_WITHIN).await;
    complete(&standby, OPERATION, "failover", json!({})).await;
    let plan = standby.post(&format!("{OPERATION}:failback?validate_only=true"), json!({})).await.body;
    assert!(plan.to_string().contains("delete the topic on 'east' first"), "{plan:#}");
    standby.make(Mistake::Deletion).await;
    complete(&standby, OPERATION, "failback", json!({"revive_topics": [TOPIC]})).await;
    sleep(NOTICED_WITHIN).await;
    assert_eq!(records(standby.east()).len() as i64, RECORDS * 2);
}
