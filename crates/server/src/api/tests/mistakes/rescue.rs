//! Tests what a rescue refuses, and how it treats groups.

use test_client::batch::Record;

use super::*;
use crate::api::tests::refused_deletions::{OPERATION, assert_mentions, complete};

fn of_topic() -> Value {
    json!({"topics": [TOPIC]})
}

#[tokio::test(start_paused = true)]
async fn a_rescued_topic_is_protected_again_without_a_new_copy_or_a_second_link() {
    for has_acls in [true, false] {
        let standby = Standby::start(has_acls).await;
        let (before, id, closed) =
            (records(standby.west()), standby.west().topic_id(TOPIC), denies(standby.west()));
        standby.make(Mistake::DeleteRecords).await;
        standby.east().write_until(TOPIC, 0, RECORDS + 2);
        sleep(NOTICED_WITHIN).await;
        let plan = standby.plan(of_topic()).await;
        assert_eq!(
            [&plan["topics"][0]["regained_offsets"], &plan["groups"][0]["rewound_offsets"]],
            [RECORDS * 2, (RECORDS - READ) * 2]
        );

        standby.begin(of_topic()).await;
        while standby
            .catalog()
            .link_on("west", "east-west")
            .is_some_and(|link| link.running_rescue().is_some())
        {
            assert_eq!(denies(standby.west()), closed, "the standby stays closed");
            sleep(Duration::from_millis(100)).await;
        }
        assert_eq!(standby.ended().await["state"], "DONE");
        assert_eq!(records(standby.east()).len(), before.len() + 2);
        assert_eq!((denies(standby.east()), denies(standby.west())), (Vec::new(), closed));
        assert_eq!(standby.catalog().links.len(), 1);
        standby.east().write_until(TOPIC, 1, RECORDS + 5);
        sleep(NOTICED_WITHIN).await;
        let protection = standby.protected().await["protection"].to_string();
        assert!(!protection.contains("DELETION_DELAYED"), "{protection}");
        assert_eq!((records(standby.west()), standby.west().topic_id(TOPIC)), (records(standby.east()), id));
        assert_eq!([positions(standby.east()), positions(standby.west())], [[Some(READ); 2]; 2]);
    }
}

#[tokio::test(start_paused = true)]
async fn the_rescued_topic_has_the_sources_configs_and_not_those_of_a_mirror() {
    let standby = Standby::start(true).await;
    configure(standby.east(), "message.timestamp.type", "LogAppendTime");
    configure(standby.east(), "retention.bytes", "5000000");
    sleep(NOTICED_WITHIN).await;
    standby
        .post(
            "/kafka/v3/clusters/west/links/east-west/mirrors:clear-overrides",
            json!({"mirror_topic_names": [TOPIC]}),
        )
        .await;
    configure(standby.east(), "cleanup.policy", "compact");
    sleep(NOTICED_WITHIN).await;
    standby.make(Mistake::Deletion).await;
    sleep(NOTICED_WITHIN).await;
    standby.rescue(of_topic()).await;
    let configs = ["message.timestamp.type", "retention.bytes", "cleanup.policy"]
        .map(|key| config(standby.east(), key));
    assert_eq!(configs, ["LogAppendTime", "5000000", "delete"]);
}

#[tokio::test(start_paused = true)]
async fn newer_records_need_consent_and_can_be_exported_behind_the_block() {
    let standby = Standby::start(true).await;
    standby.make(Mistake::Recreation).await;
    sleep(NOTICED_WITHIN).await;
    let newer = records(standby.east());
    let refused = standby.post(RESCUE, of_topic()).await;
    assert_eq!(refused.status, 409);
    assert_mentions(&refused.body["message"], "would delete 2 offsets");
    assert_eq!((records(standby.east()), denies(standby.east())), (newer, Vec::new()));

    let blocked = standby.post(RESCUE, json!({"topics": [TOPIC], "block_only": true})).await.body;
    assert_eq!((&blocked["deletions"][0]["offsets"], denies(standby.east()).len()), (&json!(2), 1));
    let page = standby.get("/lockstep/v1/clusters/west/links/east-west/mirrors/orders/divergent-records?partition=0&offset=0").await;
    assert_eq!(page.body["records"].as_array().map(Vec::len), Some(2), "{page:?}");
    let counted = json!({"topics": [TOPIC], "counted_offsets": {TOPIC: [[0, 0, 0, 2], [0, 0, 0, 0]]}});
    // A super user passes the block.
    standby.east().write_value_until(TOPIC, 1, "late", 1);
    assert_eq!(standby.post(RESCUE, counted).await.status, 409);
    assert_eq!(standby.post(RESCUE, json!({"cancel": true})).await.body["state"], "CANCELLED");
    assert_eq!(denies(standby.east()), []);

    standby
        .rescue(json!({"topics": [TOPIC], "counted_offsets": {TOPIC: [[0, 0, 0, 2], [0, 0, 0, 1]]}}))
        .await;
    assert_eq!(records(standby.east()), records(standby.west()));
}

#[tokio::test(start_paused = true)]
async fn a_harmful_config_a_running_group_and_a_healthy_topic_are_refused() {
    let standby = Standby::start(true).await;
    let refusal = async |body| {
        let reply = standby.post(RESCUE, body).await.body;
        assert_eq!(reply["state"], "REFUSED", "{reply:#}");
        reply["obstacles"][0].clone()
    };
    assert_mentions(&refusal(of_topic()).await, "has every offset");
    assert_mentions(&refusal(json!({"topics": ["*"]})).await, "matches nothing");
    assert_mentions(&refusal(json!({"topics": ["oders"]})).await, "no copy of topic 'oders'");
    standby.make(Mistake::ShortRetention).await;
    assert_mentions(&refusal(of_topic()).await, "first set retention.ms=-1");
    sleep(NOTICED_WITHIN).await;
    assert_mentions(
        &standby.plan(json!({})).await["topics"][0]["detail"],
        "needs retention.ms=-1 at the source",
    );
    standby.put_configs_back();
    standby.east().join(GROUP).await;
    assert_mentions(&refusal(of_topic()).await, "stop the consumers of group 'billing'");
    assert_eq!((standby.catalog().links.len(), denies(standby.east())), (1, Vec::new()));
}

#[tokio::test(start_paused = true)]
async fn a_failover_ends_the_rescue_and_keeps_the_copy() {
    let standby = Standby::start(true).await;
    let before = records(standby.west());
    standby.make(Mistake::Deletion).await;
    sleep(NOTICED_WITHIN).await;
    standby.begin(of_topic()).await;
    complete(&standby, OPERATION, "failover", json!({})).await;
    assert_eq!(standby.ended().await["state"], "FAILED");
    assert_eq!((records(standby.west()), denies(standby.west())), (before, Vec::new()));
    assert_eq!((standby.catalog().links.len(), denies(standby.east())), (1, Vec::new()));
}

#[tokio::test(start_paused = true)]
async fn the_event_of_a_reset_names_the_time_that_undoes_it() {
    let standby = Standby::start(true).await;
    commit(standby.east(), 5);
    sleep(NOTICED_WITHIN).await;
    assert_eq!(standby.events("GROUP_JUMPED").await, [""; 0]);
    commit(standby.east(), 0);
    sleep(NOTICED_WITHIN * 6).await;
    let events = standby.events("GROUP_JUMPED").await;
    assert!(
        events.len() == 1 && events[0].contains("moved back by 10 offsets in topic 'orders'"),
        "{events:?}"
    );
    let time = events[0].rsplit([' ', '=']).next().expect("a time").trim_matches('\'');
    let at_ms = settings::start_offset::parse_time_ms(time).expect("a time");

    let id = standby.east().topic_id(TOPIC);
    assert_eq!(standby.post(RESCUE, json!({"groups": [GROUP], "at_ms": 1})).await.status, 409);
    standby.rescue(json!({"groups": ["bill*"], "at_ms": at_ms})).await;
    assert_eq!((positions(standby.east()), standby.east().topic_id(TOPIC)), (vec![Some(5); 2], id));
    let until = standby.get(&format!("/lockstep/v1/events?until_ms={at_ms}")).await.body.to_string();
    let since = standby.get(&format!("/lockstep/v1/events?since_ms={at_ms}")).await.body.to_string();
    assert_eq!(
        [&until, &since].map(|events| (events.contains("LINK_CREATED"), events.contains("GROUP_JUMPED"))),
        [(true, false), (false, true)]
    );
}

#[tokio::test(start_paused = true)]
async fn the_event_of_a_rescue_names_the_key() {
    let standby = Standby::start(true).await;
    standby.make(Mistake::Deletion).await;
    sleep(NOTICED_WITHIN).await;
    let keyed = super::super::auth::KeyedNode::new(standby.node);
    let reply = keyed.call("operator", &format!("POST {RESCUE}"), of_topic()).await;
    assert!(reply.status < 300, "{reply:?}");
    let events = keyed.call("viewer", "GET /lockstep/v1/events", Value::Null).await.body;
    let is_rescue =
        |row: &&Value| row["cause_message"].as_str().is_some_and(|text| text.starts_with("rescue of"));
    let mut rescues = events["data"].as_array().expect("rows").iter().filter(is_rescue);
    assert!(rescues.any(|row| row["key"] == "operator"), "{events:#}");
}

#[tokio::test(start_paused = true)]
async fn a_second_reset_is_an_event_and_a_habit_is_none() {
    let standby = Standby::start(true).await;
    let mut counts = Vec::new();
    for _ in 0..6 {
        for offset in [5, 0] {
            commit(standby.east(), offset);
            sleep(NOTICED_WITHIN).await;
        }
        counts.push(standby.events("GROUP_JUMPED").await.len());
    }
    assert_eq!(counts, [1, 2, 3, 4, 4, 4]);
}

/// A retention that is limited, and keeps the records of the tests.
const DECADES: &str = "3000000000000";

async fn with_limited_retention() -> Standby {
    let standby = Standby::start(true).await;
    standby.set_config("deletion.delay.ms", "0").await;
    configure(standby.east(), "retention.ms", DECADES);
    sleep(NOTICED_WITHIN).await;
    standby.set_config("deletion.delay.ms", "86400000").await;
    standby
}

#[tokio::test(start_paused = true)]
async fn a_wrong_return_to_a_former_policy_is_delayed_and_can_be_rescued() {
    let standby = with_limited_retention().await;
    for partition in 0..PARTITIONS {
        let keyed = Record { key: Some(b"k".to_vec()), ..Record::new(1, "v") };
        standby.east().write_record_until(TOPIC, partition, keyed, RECORDS + 1);
    }
    for policy in ["compact", "delete", "compact"] {
        configure(standby.east(), "cleanup.policy", policy);
        sleep(NOTICED_WITHIN).await;
        let kept = ["cleanup.policy", "retention.ms"].map(|key| config(standby.west(), key));
        assert_eq!(kept, ["delete", "-1"], "after {policy}");
    }
    let warnings = standby.plan(of_topic()).await["warnings"].to_string();
    assert!(warnings.contains("cleanup.policy=compact, without the records that have no key"), "{warnings}");
    standby.rescue(of_topic()).await;
    sleep(NOTICED_WITHIN * 2).await;
    standby.protected().await;
    assert_eq!(records(standby.east()).len(), PARTITIONS as usize, "the records with a key have returned");
    assert_eq!([standby.east(), standby.west()].map(|site| config(site, "cleanup.policy")), ["compact"; 2]);
    assert_eq!(standby.plan(json!({})).await["topics"], json!([]));
}

#[tokio::test(start_paused = true)]
async fn a_compaction_after_a_shorter_retention_can_be_rescued_when_both_are_back() {
    for deletes in [false, true] {
        let standby = with_limited_retention().await;
        for (key, value) in [("retention.ms", "2000000000000"), ("cleanup.policy", "compact")] {
            configure(standby.east(), key, value);
            sleep(NOTICED_WITHIN).await;
        }
        configure(standby.east(), "cleanup.policy", "delete");
        configure(standby.east(), "retention.ms", DECADES);
        sleep(NOTICED_WITHIN).await;
        assert!(standby.protection().await.contains("from delete to compact"));
        if deletes {
            standby.make(Mistake::Deletion).await;
            sleep(NOTICED_WITHIN).await;
        }
        standby.rescue(of_topic()).await;
        assert_eq!(config(standby.east(), "retention.ms"), DECADES, "{deletes}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_topic_stays_closed_until_its_groups_have_their_positions() {
    let standby = Standby::start(true).await;
    standby.make(Mistake::DeleteRecords).await;
    sleep(NOTICED_WITHIN).await;
    standby.begin(of_topic()).await;
    standby.east().join(GROUP).await;
    sleep(NOTICED_WITHIN * 4).await;
    let rescue = standby.get(RESCUE).await.body;
    assert_mentions(&rescue["topics"][0]["detail"], "opens once group 'billing'");
    assert_mentions(&rescue["obstacles"][0], "stop its consumers");
    assert_ne!(denies(standby.east()), []);

    // The member's session ends.
    sleep(Duration::from_secs(300)).await;
    assert_eq!(standby.ended().await["state"], "DONE");
    assert_eq!((positions(standby.east()), denies(standby.east())), (vec![Some(READ); 2], Vec::new()));
}

#[tokio::test(start_paused = true)]
async fn a_policy_that_was_put_back_is_rescued_once() {
    let standby = with_limited_retention().await;
    for deletes in [false, true] {
        standby.make(Mistake::Compaction).await;
        sleep(NOTICED_WITHIN).await;
        assert_eq!(config(standby.west(), "retention.ms"), "-1");
        match deletes {
            true => standby.make(Mistake::Deletion).await,
            false => configure(standby.east(), "cleanup.policy", "delete"),
        }
        sleep(NOTICED_WITHIN).await;
        standby.rescue(of_topic()).await;
        sleep(NOTICED_WITHIN * 2).await;
        assert_eq!([standby.east(), standby.west()].map(|site| config(site, "retention.ms")), [DECADES; 2]);
        assert_eq!(standby.plan(json!({})).await["topics"], json!([]), "{deletes}");
    }
}

#[tokio::test(start_paused = true)]
async fn no_event_advises_to_undo_a_rescue() {
    let standby = Standby::start(true).await;
    standby.make(Mistake::DeleteRecords).await;
    sleep(NOTICED_WITHIN * 2).await;
    standby.rescue(of_topic()).await;
    sleep(NOTICED_WITHIN * 2).await;
    let events = standby.events("GROUP_JUMPED").await;
    assert!(!events.iter().any(|event| event.contains("moved back") && event.contains("undo")), "{events:?}");
}

fn grants_to_shop(cluster: &TestCluster) -> usize {
    let denied = denies(cluster);
    let is_grant = |acl: &&Acl| acl.principal == "User:shop" && !denied.contains(acl);
    cluster.with(|state| state.acls.clone()).iter().flatten().filter(is_grant).count()
}

#[tokio::test(start_paused = true)]
async fn the_copy_of_a_deleted_topic_stays_closed_until_it_is_stopped() {
    let standby = Standby::start(true).await;
    let closed = (denies(standby.west()), grants_to_shop(standby.west()));
    assert_eq!(closed.0.len(), 1);
    standby.make(Mistake::Deletion).await;
    sleep(NOTICED_WITHIN * 8).await;
    assert_eq!((denies(standby.west()), grants_to_shop(standby.west())), closed);

    let late =
        Acl { resource_name: TOPIC.into(), operation: Operation::Write.code(), ..read_grant("User:late") };
    standby.west().with(|state| state.acls.as_mut().expect("an authorizer").extend([late]));
    sleep(NOTICED_WITHIN * 8).await;
    assert_eq!(denies(standby.west()).len(), 2, "a later writer is denied too");

    let reply = standby.post(&format!("{MIRRORS}:failover"), json!({"mirror_topic_names": [TOPIC]})).await;
    assert_eq!(reply.status, 200, "{reply:?}");
    sleep(NOTICED_WITHIN * 8).await;
    assert_eq!(denies(standby.west()), []);
}

#[tokio::test(start_paused = true)]
async fn a_copy_with_a_stray_record_is_not_rescued() {
    let standby = Standby::start(false).await;
    for _ in 0..2 {
        standby.make(Mistake::Deletion).await;
        sleep(NOTICED_WITHIN).await;
        standby.rescue(of_topic()).await;
        standby.protected().await;
    }
    standby.make(Mistake::Deletion).await;
    sleep(NOTICED_WITHIN).await;
    standby.west().write_value_until(TOPIC, 1, "stray", RECORDS + 1);
    let refused = standby.post(RESCUE, of_topic()).await.body;
    assert_eq!(refused["state"], "REFUSED", "{refused:#}");
    assert_mentions(&refused["obstacles"][0], "did not come from the source");
    assert_eq!(standby.east().topic_id(TOPIC), None);
}

#[tokio::test(start_paused = true)]
async fn a_topic_that_is_being_rescued_cannot_be_deleted_at_the_standby() {
    for mistake in [Mistake::Deletion, Mistake::DeleteRecords] {
        let standby = Standby::start(true).await;
        let before = records(standby.west());
        standby.make(mistake).await;
        sleep(NOTICED_WITHIN).await;
        standby.begin(of_topic()).await;
        let refused = standby.delete(&format!("{MIRRORS}/{TOPIC}?delete_topic=true")).await;
        assert_mentions(&refused.body["message"], "is being rescued");
        assert_eq!(standby.ended().await["state"], "DONE");
        assert_eq!(records(standby.east()), before);
    }
}

#[tokio::test(start_paused = true)]
async fn a_cancellation_is_not_reported_while_the_topic_stays_closed() {
    let standby = Standby::start(true).await;
    standby.make(Mistake::DeleteRecords).await;
    sleep(NOTICED_WITHIN).await;
    standby.begin(of_topic()).await;
    standby.east().join(GROUP).await;
    sleep(NOTICED_WITHIN * 4).await;
    let drop_all = |_: &broker::Caller, _: &kafka_protocol::messages::DeleteAclsRequest| broker::Fault::Drop;
    standby.east().interceptors().add(drop_all);
    let reply = standby.post(RESCUE, json!({"cancel": true})).await;
    assert_ne!(denies(standby.east()), []);
    assert_mentions(&reply.body["message"], "may still refuse writes");
}

#[tokio::test(start_paused = true)]
async fn no_topic_is_deleted_for_a_rescue_that_would_stop_at_a_gap() {
    let standby = Standby::start(true).await;
    standby.east().write_fence(TOPIC, 77);
    (0..PARTITIONS).for_each(|partition| standby.east().write_until(TOPIC, partition, RECORDS + 3));
    sleep(NOTICED_WITHIN).await;
    let mut capabilities = standby.catalog().capabilities_of(&standby.link().source_cluster_id).clone();
    let absent = catalog::capabilities::Support::NotOffered("absent".into());
    capabilities.support.insert(catalog::Capability::Markers, absent);
    let action = catalog::Action::RecordCapabilities {
        cluster_id: standby.link().source_cluster_id.clone(),
        capabilities,
    };
    standby.east().set_profile(broker::Profile::default().without(&[broker::ApiKey::WriteTxnMarkers]));
    // New connections learn the versions again.
    standby.east().stop_broker(1, broker::Stop::Crash);
    standby.east().start_broker(1);
    standby.api.consensus.submit(action).await.expect("recorded");
    sleep(NOTICED_WITHIN).await;
    standby.make(Mistake::DeleteRecords).await;
    sleep(NOTICED_WITHIN).await;

    let id = standby.east().topic_id(TOPIC);
    assert_mentions(&standby.post(RESCUE, of_topic()).await.body, "gap.fill=record");
    assert_eq!(standby.east().topic_id(TOPIC), id);
    standby.set_config("gap.fill", "record").await;
    standby.rescue(of_topic()).await;
    assert_eq!(log(standby.east(), 0), Some(0..RECORDS + 3));
}
