//! Tests of forwarding. Any node accepts commands and reads, and the Raft leader proposes each command at
//! most once.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use catalog::{Action, CommandError, Outcome};
use consensus::{Consensus, SubmitError};
use tokio::time::{Instant, sleep};

use crate::support::SECOND;
use crate::support::fleet::{Fleet, MS};
use crate::support::rng::SeededRng;

fn create(name: &str) -> Action {
    Action::CreateCluster { name: name.into(), cluster_id: name.into(), configs: BTreeMap::new() }
}

fn holds(consensus: &Consensus, name: &str) -> bool {
    consensus.watch().borrow().catalog.clusters.contains_key(name)
}

#[tokio::test(start_paused = true)]
async fn submitted_command_is_readable_at_once_on_the_submitting_node() {
    let fleet = Fleet::of(3, 1).await;
    for (number, node) in fleet.running().enumerate() {
        let name = format!("c{number}");
        assert_eq!(node.submit(create(&name)).await.expect("submit"), Outcome::Done);
        assert!(holds(node, &name), "applied where it was asked");
        let refused = node.submit(create(&name)).await;
        assert!(matches!(refused, Err(SubmitError::Refused(CommandError::Exists { .. }))), "{refused:?}");
        for reader in fleet.running() {
            assert!(reader.read().await.expect("read").catalog.clusters.contains_key(&*name));
        }
    }
    fleet.until_equal().await;
}

#[tokio::test(start_paused = true)]
async fn a_learner_takes_commands_too() {
    let mut fleet = Fleet::of(3, 1).await;
    let learner = fleet.admit().await;
    let learner = fleet.nodes[fleet.number_of(learner)].get();
    learner.submit(create("c")).await.expect("submit");
    assert!(holds(learner, "c"));
    assert!(learner.read().await.expect("read").catalog.clusters.contains_key("c"));
}

#[tokio::test(start_paused = true)]
async fn a_follower_without_a_raft_leader_says_that_nothing_was_proposed() {
    let mut fleet = Fleet::of(3, 1).await;
    let follower = fleet.a_follower().await;
    let numbers: Vec<usize> = (0..3).filter(|number| *number != follower).collect();
    for number in numbers {
        fleet.kill(number).await;
    }
    let node = fleet.nodes[follower].get();
    // Until the node notices that it has no Raft leader, a forwarded command is in doubt.
    sleep(SECOND).await;
    let started = Instant::now();
    let refused = node.submit(create("c")).await;
    assert!(started.elapsed() <= 5 * SECOND, "{:?}", started.elapsed());
    assert!(matches!(refused, Err(SubmitError::NoLeader { .. })), "{refused:?}");
    let read = node.read().await;
    assert!(matches!(read, Err(SubmitError::NoLeader { .. })), "{read:?}");
}

/// The submitted commands, grouped by the three results that a client can get.
#[derive(Default)]
struct SubmitOutcomes {
    acknowledged: BTreeSet<String>,
    not_applied: BTreeSet<String>,
    in_doubt: BTreeSet<String>,
}

impl SubmitOutcomes {
    /// Records the result of a command. Returns false if the node has stopped.
    fn record(&mut self, name: String, outcome: Result<Outcome, SubmitError>) -> bool {
        let continues = !matches!(outcome, Err(SubmitError::Stopped));
        match outcome {
            Ok(Outcome::Done) => self.acknowledged.insert(name),
            Err(SubmitError::NoLeader { .. }) => self.not_applied.insert(name),
            Err(SubmitError::Deadline | SubmitError::Stopped) => self.in_doubt.insert(name),
            // Each name is used once: a second application would be refused.
            other => panic!("{name}: {other:?}"),
        };
        continues
    }
}

async fn client(node: Consensus, number: usize, outcomes: Arc<Mutex<SubmitOutcomes>>) {
    for n in 0.. {
        let name = format!("n{number}-{n}");
        let outcome = node.submit(create(&name)).await;
        if !outcomes.lock().expect("no panic while held").record(name, outcome) {
            return;
        }
        sleep(3 * MS).await;
    }
}

/// Runs clients on all nodes while messages are lost and Raft leaders are killed, isolated or transfer leadership.
/// Every acknowledged command must be applied (CT-6), no refused command may be, and none may be applied twice.
async fn run_with_faults(size: usize, seed: u64) {
    let mut fleet = Fleet::with(size, seed, 60, 20).await;
    let mut rng = SeededRng::new(seed ^ 0xf1e1d);
    let outcomes = Arc::new(Mutex::new(SubmitOutcomes::default()));
    let spawn = |fleet: &Fleet, number: usize, told: &Arc<Mutex<SubmitOutcomes>>, round: usize| {
        let name = number + round * 100;
        tokio::spawn(client(fleet.nodes[number].get().clone(), name, told.clone()))
    };
    let mut clients: Vec<_> = (0..size).map(|number| spawn(&fleet, number, &outcomes, 0)).collect();
    fleet.net.lose(2);
    for round in 1..=6 {
        sleep((200 + u32::try_from(rng.below(1_500)).expect("small")) * MS).await;
        let leader = fleet.leader().await.clone();
        let victim = match rng.below(3) {
            0 => fleet.a_follower().await,
            _ => fleet.number_of(leader.node_id()),
        };
        match rng.below(3) {
            0 => {
                fleet.kill(victim).await;
                sleep(u32::try_from(rng.below(3_000)).expect("small") * MS).await;
                fleet.start(victim).await;
                clients.push(spawn(&fleet, victim, &outcomes, round));
            }
            1 => {
                fleet.net.isolate(fleet.nodes[victim].id);
                sleep(u32::try_from(rng.below(4_000)).expect("small") * MS).await;
                fleet.net.heal();
            }
            _ => drop(leader.yield_leadership().await),
        }
    }
    fleet.net.lose(0);
    fleet.leader().await;
    sleep(6 * SECOND).await;
    for client in clients {
        client.abort();
        let _ = client.await;
    }
    fleet.leader().await.submit(create("last")).await.expect("submit");
    fleet.until_equal().await;

    let applied: BTreeSet<String> = {
        let watch = fleet.leader().await.watch();
        watch.borrow().catalog.clusters.keys().map(ToString::to_string).collect()
    };
    let told = outcomes.lock().expect("no panic while held");
    let missing: Vec<_> = told.acknowledged.difference(&applied).collect();
    assert!(missing.is_empty(), "seed {seed}: acknowledged and lost: {missing:?}");
    let lied: Vec<_> = told.not_applied.intersection(&applied).collect();
    assert!(lied.is_empty(), "seed {seed}: applied though surely not proposed: {lied:?}");
    assert!(told.acknowledged.len() > 200, "seed {seed}: {} acknowledged", told.acknowledged.len());
    println!(
        "seed {seed}, {size} nodes: {} acknowledged, {} surely not proposed, {} in doubt of which {} applied",
        told.acknowledged.len(),
        told.not_applied.len(),
        told.in_doubt.len(),
        told.in_doubt.intersection(&applied).count()
    );
}

#[tokio::test(start_paused = true)]
async fn commands_are_applied_once_or_reported_in_doubt_whatever_happens_to_raft_leaders_of_three() {
    for seed in 0..2 {
        run_with_faults(3, seed).await;
    }
}

#[tokio::test(start_paused = true)]
async fn commands_are_applied_once_or_reported_in_doubt_whatever_happens_to_raft_leaders_of_five() {
    for seed in 0..1 {
        run_with_faults(5, seed).await;
    }
}

#[tokio::test(start_paused = true)]
async fn acknowledged_commands_are_in_the_first_read_after_all_nodes_crash() {
    for seed in 1..=10 {
        let mut fleet = Fleet::of(3, seed).await;
        fleet.leader().await.submit(create("acknowledged")).await.expect("submit");
        for number in 0..3 {
            fleet.kill(number).await;
        }
        for number in 0..3 {
            fleet.start(number).await;
        }
        for node in fleet.running() {
            // A node that cannot serve a current read yet returns an error.
            if let Ok(read) = node.read().await {
                assert!(
                    read.catalog.clusters.contains_key("acknowledged"),
                    "seed {seed}: read {}",
                    read.index
                );
            }
        }
    }
}
