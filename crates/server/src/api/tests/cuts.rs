//! Tests the requests that fail over or delete a link with a sealed cut.

use std::time::Duration;

use catalog::cuts::{CutStep, Hold, Seal};
use catalog::transactions::Companions;
use catalog::{Action, Link};
use operations::actions::link_deletion::force_delete;
use serde_json::json;

use super::refused_deletions::assert_mentions;
use super::{LINKS, MIRRORS, TestNode};

const TOPICS: [&str; 2] = ["orders", "payments"];

async fn sealed() -> TestNode {
    let node = TestNode::with_mirror().await;
    let mut companions = Companions::default();
    companions.join(&TOPICS.map(Into::into));
    for (round, topic) in (1..).zip(TOPICS) {
        node.add_running(topic).await;
        let link = node.link();
        let producer = link.mirrors[topic].producer;
        let staging_topic = format!("staged-{topic}").into();
        let hold = Hold { topic: topic.into(), producer, partitions: 2, staging_topic };
        let changed = [(topic.into(), Default::default())].into();
        let seal = Seal { round, as_of_ms: 1, uncovered: Default::default(), changed };
        for step in [
            CutStep::Enlist(vec![topic.into()]),
            CutStep::Join(companions.clone()),
            CutStep::Reserve(vec![hold.staging_topic.clone()]),
            CutStep::Hold(vec![hold]),
            CutStep::Seal(seal),
        ] {
            let action = Action::AdvanceCuts { link: link.id.clone(), term: node.link().cuts.term, step };
            node.api.consensus.submit(action).await.expect("accepted");
        }
    }
    node
}

#[tokio::test(start_paused = true)]
async fn a_failover_lands_on_the_cut_only_if_it_covers_all_mirrors() {
    for (topics, lands) in [(&TOPICS[..], true), (&TOPICS[..1], false)] {
        let node = sealed().await;
        let body = json!({ "mirror_topic_names": topics });
        let preview = node.post(&format!("{MIRRORS}:failover?validate_only=true"), body.clone()).await.body;
        assert_eq!(preview["protection"]["cut"]["consistent"], lands, "{preview}");
        assert!(
            preview["data"][0]["warnings"].to_string().contains("state directories")
                && !node.link().is_landing()
        );
        node.post(&format!("{MIRRORS}:failover"), body).await;
        assert_eq!(node.link().mirrors["orders"].is_landing(), lands);
        assert_eq!(node.get(&format!("{MIRRORS}/orders")).await.body["promotion_waits"], false);
    }
}

#[tokio::test(start_paused = true)]
async fn a_forced_deletion_lands_on_the_cut_and_names_the_staging_topics_that_remain() {
    let node = sealed().await;
    for topic in TOPICS {
        node.west().add_empty_topic(&format!("staged-{topic}"));
    }
    node.west().deny_deletion("staged-orders");
    let link = node.link();
    let stops = async {
        let mut watch = node.api.consensus.watch();
        drop(
            watch.wait_for(|applied| applied.catalog.links[&link.id].mirrors["orders"].stop.is_some()).await,
        );
        assert!(node.link().is_landing());
        let repeated = force_delete(&node.api, &link, Duration::ZERO).await;
        assert!(repeated.is_err() && node.link().is_landing());
        for (topic, mirror) in &link.mirrors {
            let landed = Action::MirrorLanded {
                mirror: link.key(topic),
                producer: mirror.producer.expect("set up"),
                problem: None,
            };
            node.api.consensus.submit(landed).await.expect("accepted");
        }
        for topic in TOPICS {
            node.complete_stop(topic).await;
        }
    };
    let path = format!("{LINKS}/east-west?force=true");
    let (reply, ()) = tokio::join!(node.delete(&path), stops);
    assert_eq!(reply.body["protection"]["cut"]["consistent"], true, "{reply:?}");
    assert!(reply.body["warnings"].to_string().contains("'staged-orders' may remain"), "{reply:?}");
    assert!(!reply.body["warnings"].to_string().contains("staged-payments"), "{reply:?}");
    assert_eq!(node.west().topic_id("staged-payments"), None);
}

#[tokio::test(start_paused = true)]
async fn single_promotions_do_not_split_the_topics_of_a_transactional_link() {
    for action in ["promote", "reverse-and-start-mirror"] {
        let node = sealed().await;
        node.create_reverse_link("west-east").await;
        let path = format!("{MIRRORS}:{action}");
        let rows = node.post(&path, json!({"mirror_topic_names": ["orders", "unknown"]})).await.body;
        assert_mentions(&rows["data"][0]["error_message"], "belong together: 'orders', 'payments'");
        assert_mentions(&rows["data"][1]["error_message"], "no mirror topic 'unknown'");
        assert!(node.link().mirrors.values().all(|mirror| mirror.stop.is_none()));
        let rows = node.post(&path, json!({ "mirror_topic_names": TOPICS })).await.body;
        assert!(node.link().mirrors.values().all(|mirror| mirror.stop.is_some()), "{rows:#}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_failover_says_that_it_may_split_transactions_without_a_cut() {
    let node = sealed().await;
    node.set_config(Link::CONSISTENCY_KEY, Link::ORDERED).await;
    node.add_running("plain").await;
    let body = json!({"mirror_topic_names": ["orders", "plain"]});
    let preview = node.post(&format!("{MIRRORS}:failover?validate_only=true"), body).await.body;
    let warns =
        [0, 1].map(|row| preview["data"][row]["warnings"].to_string().contains("may split transactions"));
    assert_eq!(warns, [true, false], "{preview}");
}

#[tokio::test(start_paused = true)]
async fn one_refused_topic_keeps_its_companions() {
    let node = sealed().await;
    node.create_mirror("late").await;
    let mut companions = node.link().transactions.companions.clone();
    companions.join(&["late".into(), "orders".into()]);
    for step in [CutStep::Enlist(vec!["late".into()]), CutStep::Join(companions)] {
        let action = Action::AdvanceCuts { link: node.link().id.clone(), term: node.link().cuts.term, step };
        node.api.consensus.submit(action).await.expect("accepted");
    }
    let rows =
        node.post(&format!("{MIRRORS}:promote"), json!({"mirror_topic_name_pattern": ".*"})).await.body;
    assert_mentions(&rows["data"][0]["error_message"], "is not set up yet");
    assert_mentions(&rows["data"][1]["error_message"], "belong together: 'late', 'orders', 'payments'");
    assert!(node.link().mirrors.values().all(|mirror| mirror.stop.is_none()));
}
