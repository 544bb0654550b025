//! Tests of a fleet that still has a member of a release before the previous one.

use catalog::Action;
use consensus::{SubmitError, recover_on};

use crate::batches::{create_link, new_mirror};
use crate::support::fleet::{Fleet, description};
use crate::support::{SECOND, action, catalog};

/// Returns a fleet of three voters with a link, and the number of a follower that the catalog lists as outdated.
async fn with_outdated_follower() -> (Fleet, usize) {
    let fleet = Fleet::of(3, 1).await;
    let old = fleet.a_follower().await;
    create_link(fleet.leader().await).await;
    // This command gives the member the level 1.
    let start = Action::StartNode { node: fleet.nodes[old].id, name: "old".into() };
    fleet.leader().await.submit(start).await.expect("applied");
    fleet.until_equal().await;
    (fleet, old)
}

#[tokio::test(start_paused = true)]
async fn no_command_or_batch_reaches_the_log_until_the_last_member_is_upgraded() {
    let (fleet, old) = with_outdated_follower().await;
    let changes =
        || vec![action(1), Action::CreateMirror(new_mirror(1, 1)), Action::CreateMirror(new_mirror(2, 1))];
    let before = fleet.leader().await.status().last_applied;
    for node in fleet.running() {
        for result in node.submit_together(changes()).await {
            let Err(SubmitError::Refused(refusal)) = result else { panic!("{result:?}") };
            assert!(refusal.to_string().starts_with("node 'old'"), "{refusal}");
        }
    }
    assert_eq!(fleet.leader().await.status().last_applied, before);

    let node = fleet.nodes[old].get();
    node.submit(Action::RecordStart { node: node.node_id(), description: description(old) })
        .await
        .expect("started");
    assert!(node.submit_together(changes()).await.iter().all(Result::is_ok));
}

#[tokio::test(start_paused = true)]
async fn a_lost_outdated_voter_is_removed_through_a_follower() {
    let (mut fleet, old) = with_outdated_follower().await;
    let lost = fleet.nodes[old].id;
    fleet.kill(old).await;
    let node = fleet.nodes[fleet.a_follower().await].get();
    node.submit(Action::RemoveNode { node: lost, lost: true }).await.expect("removed");
    node.submit(action(1)).await.expect("accepted");
}

#[tokio::test(start_paused = true)]
async fn a_recovery_removes_the_outdated_member() {
    let (mut fleet, _) = with_outdated_follower().await;
    let survivor = fleet.number_of(fleet.leader().await.node_id());
    for number in 0..3 {
        fleet.kill(number).await;
    }
    recover_on(fleet.nodes[survivor].disk.clone(), &fleet.options(survivor)).expect("recovered");
    fleet.start(survivor).await;
    let node = fleet.nodes[survivor].get();
    assert_eq!(catalog(node).upgrade_notice(), None);
    node.submit(action(1)).await.expect("accepted");
}

#[tokio::test(start_paused = true)]
async fn the_leadership_is_offered_only_to_a_live_outdated_member() {
    let (mut fleet, old) = with_outdated_follower().await;
    assert_eq!(fleet.leader().await.yield_to_outdated_member().await, Some(fleet.nodes[old].id));
    fleet.kill(old).await;
    tokio::time::sleep(5 * SECOND).await;
    assert_eq!(fleet.leader().await.yield_to_outdated_member().await, None);
}
