//! Tests that concurrent commands share Raft entries and keep their own results.

use std::collections::BTreeMap;

use catalog::command::{NewLink, NewMirror};
use catalog::{Action, CommandError, LinkId, MirrorKey, Outcome, TopicId};
use consensus::{Consensus, SubmitError};
use tokio::task::JoinSet;

use crate::support::fleet::Fleet;

const MIRRORS: u32 = 60;

pub async fn create_link(node: &Consensus) {
    let cluster =
        Action::CreateCluster { name: "west".into(), cluster_id: "west".into(), configs: BTreeMap::new() };
    node.submit(cluster).await.expect("a cluster");
    let new = NewLink {
        id: LinkId("l".into()),
        name: "l".into(),
        destination: "west".into(),
        source: None,
        source_cluster_id: "east".into(),
        configs: BTreeMap::new(),
    };
    node.submit(Action::CreateLink(new)).await.expect("a link");
}

pub fn new_mirror(number: u32, partitions: u32) -> NewMirror {
    let mirror = MirrorKey { link: LinkId("l".into()), topic: format!("t{number}").into() };
    NewMirror {
        source_topic: mirror.topic.clone(),
        mirror,
        source_topic_id: TopicId::NONE,
        partitions,
        replication_factor: None,
        configs: BTreeMap::new(),
    }
}

/// Creates the mirrors concurrently on a follower, and returns the number of entries. Every third mirror is invalid.
async fn create_mirrors(fleet: &Fleet) -> u64 {
    let node = fleet.nodes[fleet.a_follower().await].get();
    create_link(node).await;
    let before = node.watch().borrow().index;
    let mut submissions = JoinSet::new();
    for number in 0..MIRRORS {
        let node = node.clone();
        let new = new_mirror(number, number % 3);
        let key = new.mirror.clone();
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

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commands_that_are_submitted_together_fill_their_entries_on_any_threads() {
    let fleet = Fleet::founded(1).await;
    let node = fleet.nodes[0].get();
    create_link(node).await;
    let before = node.watch().borrow().index;
    let actions = (0..600).map(|number| Action::CreateMirror(new_mirror(number, number % 3)));
    let results = node.submit_together(actions.collect()).await;
    assert!(results.iter().map(Result::is_ok).eq((0..600).map(|number| number % 3 > 0)));
    assert_eq!(node.watch().borrow().index - before, 2);
}
