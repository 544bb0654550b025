//! Tests that concurrent commands share Raft entries and keep their own results.

use std::collections::BTreeMap;

use catalog::command::{NewLink, NewMirror};
use catalog::{Action, CommandError, LinkId, MirrorKey, NodeId, Outcome, TopicId};
use consensus::SubmitError;
use tokio::task::JoinSet;

use crate::support::fleet::Fleet;

const MIRRORS: u32 = 60;

/// Creates the mirrors concurrently on a follower, and returns the number of entries. Every third mirror is invalid.
async fn create_mirrors(fleet: &Fleet) -> u64 {
    let (node, link) = (fleet.nodes[fleet.a_follower().await].get(), LinkId("l".into()));
    let cluster =
        Action::CreateCluster { name: "west".into(), cluster_id: "west".into(), configs: BTreeMap::new() };
    node.submit(cluster).await.expect("a cluster");
    let new = NewLink {
        id: link.clone(),
        name: "l".into(),
        destination: "west".into(),
        source: None,
        source_cluster_id: "east".into(),
        configs: BTreeMap::new(),
    };
    node.submit(Action::CreateLink(new)).await.expect("a link");
    let (before, mut submissions) = (node.watch().borrow().index, JoinSet::new());
    for number in 0..MIRRORS {
        let (node, key) =
            (node.clone(), MirrorKey { link: link.clone(), topic: format!("t{number}").into() });
        let new = NewMirror {
            mirror: key.clone(),
            source_topic: key.topic.clone(),
            source_topic_id: TopicId::NONE,
            partitions: number % 3,
            replication_factor: None,
            configs: BTreeMap::new(),
        };
        submissions.spawn(async move {
            let result = node.submit(Action::CreateMirror(new)).await;
            match (number % 3, result, node.watch().borrow().catalog.mirror(&key)) {
                (0, Err(SubmitError::Refused(CommandError::Invalid { .. })), None)
                | (1.., Ok(Outcome::Done), Some(_)) => {}
                other => panic!("{other:?}"),
            }
        });
    }
    submissions.join_all().await;
    fleet.until_equal().await;
    node.watch().borrow().index - before
}

#[tokio::test(start_paused = true)]
async fn concurrent_commands_share_an_entry() {
    assert!(create_mirrors(&Fleet::of(3, 1).await).await <= 2);
}

#[tokio::test(start_paused = true)]
async fn a_fleet_with_an_older_member_gets_no_batch() {
    let fleet = Fleet::of(3, 1).await;
    fleet
        .leader()
        .await
        .submit(Action::StartNode { node: NodeId(7), name: "old".into() })
        .await
        .expect("admitted");
    assert_eq!(create_mirrors(&fleet).await, u64::from(MIRRORS));
}
