//! Tests that a fleet with much work neither loses its Raft leader nor says that it has.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use catalog::{Action, Catalog, Command};
use tokio::runtime::Builder;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::batches::{create_link, new_mirror};
use crate::support::fleet::{Fleet, MS};
use crate::support::{SECOND, catalog};

#[tokio::test(start_paused = true)]
async fn a_command_that_times_out_in_the_queue_does_not_report_a_missing_leader() {
    let fleet = Fleet::of(3, 1).await;
    let node = fleet.nodes[fleet.a_follower().await].get();
    create_link(node).await;
    let term = node.status().term;
    fleet.net.latency_max(100 * MS);
    let mut submissions = JoinSet::new();
    for number in 0..60 {
        let node = node.clone();
        let mut new = new_mirror(number, 1);
        new.configs = BTreeMap::from([("fills an entry".into(), "x".repeat(40_000))]);
        submissions.spawn(async move { node.submit(Action::CreateMirror(new)).await });
    }
    let errors = Vec::from_iter(submissions.join_all().await.into_iter().filter_map(Result::err));
    assert_eq!(node.status().term, term);
    assert!(!errors.is_empty());
    for error in &errors {
        assert!(error.to_string().contains("busy"), "{} commands failed: {error}", errors.len());
    }
    sleep(SECOND).await;
    let created: usize = catalog(node).links.values().map(|link| link.mirrors.len()).sum();
    assert_eq!(created + errors.len(), 60);
}

/// Returns a small entry that takes about three seconds to apply.
fn slow_entry(mut catalog: Catalog) -> Action {
    let started = Instant::now();
    let mut actions = Vec::new();
    while started.elapsed() < 3 * SECOND {
        let new = new_mirror(0, 50_000);
        for action in [Action::CreateMirror(new.clone()), Action::DeleteMirror { mirror: new.mirror }] {
            catalog.apply(Command { at_ms: 0, action: action.clone() }).expect("the command is legal");
            actions.push(action);
        }
    }
    Action::Batch { actions }
}

/// Each node has two threads for Raft, as in the server.
#[test]
fn an_entry_that_is_slow_to_apply_causes_no_election() {
    let runtimes =
        [(); 3].map(|()| Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap());
    let mut fleet = runtimes[0].block_on(Fleet::founded(1));
    for runtime in &runtimes[1..] {
        runtime.block_on(fleet.admit());
    }
    runtimes[0].block_on(async {
        fleet.let_all_vote().await;
        let leader = fleet.leader().await.clone();
        create_link(&leader).await;
        let entry = slow_entry(catalog(&leader));
        let before = leader.status();
        let reader = leader.clone();
        // The coordinator reads the status on these threads too.
        let longest_pause = tokio::spawn(async move {
            let mut longest = Duration::ZERO;
            loop {
                let started = Instant::now();
                sleep(10 * MS).await;
                let last_applied = reader.status().last_applied;
                longest = longest.max(started.elapsed());
                if last_applied > before.last_applied {
                    return longest;
                }
            }
        });
        let submitted = leader.submit(entry).await;
        assert!(matches!(submitted, Ok(_) | Err(consensus::SubmitError::Deadline)), "{submitted:?}");
        let longest_pause = tokio::time::timeout(120 * SECOND, longest_pause).await.unwrap().unwrap();
        sleep(SECOND).await;
        let terms = Vec::from_iter(fleet.statuses().iter().map(|status| status.term));
        println!("the longest pause was {longest_pause:?}, and term {} became {terms:?}", before.term);
        assert_eq!(terms, [before.term; 3]);
        assert!(longest_pause < SECOND);
    });
}

#[tokio::test(start_paused = true)]
async fn a_queued_command_reports_a_leader_that_is_really_missing() {
    let fleet = Fleet::of(3, 1).await;
    let node = fleet.nodes[fleet.a_follower().await].get();
    fleet.net.isolate(node.node_id());
    sleep(2 * SECOND).await;
    let actions = (0..600).map(|number| Action::CreateMirror(new_mirror(number, 1)));
    for result in node.submit_together(actions.collect()).await {
        assert!(matches!(result, Err(consensus::SubmitError::NoLeader { .. })), "{result:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_follower_forwards_a_command_as_large_as_the_failback_of_20_000_topics() {
    let fleet = Fleet::of(3, 1).await;
    let configs = BTreeMap::from([("large".into(), "x".repeat(20_000 * 360))]);
    let action = Action::CreateCluster { name: "c".into(), cluster_id: "c".into(), configs };
    fleet.nodes[fleet.a_follower().await].get().submit(action).await.unwrap();
}
