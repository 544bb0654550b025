//! The runs in which one machine of a fleet is cloned, set back, stuck or distant, or in which the whole fleet is cloned.
//! The fleet must mirror on and fail over.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use catalog::{Link, MirrorStatus};
use tokio::time::sleep;

use super::clusters::{PARTITIONS, TOPIC};
use super::script::{LIMIT, OLD_RECORDS_MS, SECOND, Script, link_of, records, send};
use crate::env::rng::SeededRng;
use crate::hosts::node::NodeHost;
use crate::model::requests::ApiRequest;
use crate::operator::http;
use crate::scenarios::scripted::stage::{wait_for, wait_until};
use crate::workload::acl_admin::read_acl;

/// The narrowest line that the manual allows, in bytes per second, and the time that it takes in each direction.
const NARROW_LINE: u32 = 1_000_000 / 8;
const LINE_DELAY: Duration = Duration::from_millis(150);
/// The commands that record this many ACLs occupy that line for seconds.
const BULK_ACLS: u64 = 3_000;
/// The watchdog needs ten seconds, and the transfer of the leadership a few more.
const STEP_DOWN_LIMIT: Duration = Duration::from_secs(20);
/// The clone of a fleet may go on for ten seconds after the link's next change, and the record trails that by a second.
const CLONE_LIMIT: Duration = Duration::from_secs(12);

/// Something that only the world can do.
pub enum Order {
    Kill(Arc<NodeHost>),
    /// The host loses its process and its disk, and starts from this snapshot.
    StartFrom(Arc<NodeHost>, Vec<u8>),
    Delay(&'static str, &'static str, Duration),
}

#[derive(Clone, Copy, Debug)]
enum Case {
    Cloned,
    Restored,
    Stuck,
    Distant,
}

const CASES: [Case; 4] = [Case::Cloned, Case::Restored, Case::Stuck, Case::Distant];

pub fn clones_fleet(run: u64) -> bool {
    run.is_multiple_of(7)
}

fn leads(host: &NodeHost) -> bool {
    host.view().is_some_and(|view| view.raft_status().is_leader)
}

fn applied_index(host: &NodeHost) -> u64 {
    host.view().map_or(0, |view| view.applied.borrow().index)
}

async fn pause(rng: &mut SeededRng) {
    sleep(Duration::from_millis(rng.between(0..=10_000))).await;
}

impl Script {
    pub async fn disturb_machine(&self) -> Result<()> {
        let mut rng = SeededRng::new(self.run, "machines");
        let case = CASES[(self.run % CASES.len() as u64) as usize];
        let load = tokio::spawn(self.clusters.clone().change_source(*rng.pick(&[0, OLD_RECORDS_MS])));
        let link = self.start_link().await?;
        pause(&mut rng).await;
        if clones_fleet(self.run) {
            self.clone_fleet(&link, &mut rng).await?;
            load.abort();
            return self.check_copy();
        }
        let leader =
            wait_for("a Raft leader", LIMIT, || self.old.iter().position(|host| leads(host))).await?;
        let chosen = match case {
            Case::Stuck => leader,
            Case::Distant => leader + 1,
            Case::Cloned | Case::Restored => rng.between(0..=2) as usize,
        };
        let [victim, second, third] = [0, 1, 2].map(|step| &self.old[(chosen + step) % self.old.len()]);
        tracing::info!(?case, victim = victim.name, leads = leads(victim), "operator: starts");
        match case {
            Case::Cloned => self.clone_machine(victim, &mut rng).await?,
            Case::Restored => {
                let snapshot = victim.disk.snapshot();
                pause(&mut rng).await;
                self.order(Order::StartFrom(victim.clone(), snapshot));
            }
            Case::Stuck => stall(victim, [second, third]).await?,
            Case::Distant => {
                self.narrow_line(victim, third, &mut rng).await?;
                // Every command now needs the distant voter.
                self.order(Order::Kill(second.clone()));
            }
        }
        pause(&mut rng).await;
        self.catch_up().await.context("LV-1 is violated")?;
        fail_over(third, &link).await.context("LV-4 is violated")?;
        // A node that wakes up must not append to the stopped mirror.
        let stopped = self.mirrored();
        victim.stall.end();
        victim.bandwidth.set(None);
        sleep(30 * SECOND).await;
        load.abort();
        anyhow::ensure!(self.mirrored() == stopped, "CT-3 is violated: the mirror has grown since its stop");
        self.check_copy()
    }

    fn order(&self, order: Order) {
        self.orders.lock().push(order);
    }

    fn mirrored(&self) -> Vec<usize> {
        (0..PARTITIONS).map(|partition| records(&self.clusters.destination, partition).len()).collect()
    }

    async fn catch_up(&self) -> Result<()> {
        let wanted = records(&self.clusters.source, 0).len();
        wait_until("the records mirrored", LIMIT, || self.mirrored().into_iter().all(|count| count >= wanted))
            .await
    }

    async fn clone_machine(&self, original: &Arc<NodeHost>, rng: &mut SeededRng) -> Result<()> {
        let snapshot = original.disk.snapshot();
        pause(rng).await;
        self.order(Order::StartFrom(self.new.clone(), snapshot));
        let processes = [original, &self.new];
        let exited = wait_for("one of the two processes exit", LIMIT, || {
            processes.into_iter().find(|host| host.take_exited())
        });
        self.order(Order::Kill(exited.await?.clone()));
        Ok(())
    }

    /// Runs a fleet of one node beside its clone, and fails over on one of the two.
    async fn clone_fleet(&self, link: &Link, rng: &mut SeededRng) -> Result<()> {
        let snapshot = self.old[0].disk.snapshot();
        pause(rng).await;
        self.order(Order::StartFrom(self.new.clone(), snapshot));
        wait_for("the clone", LIMIT, || link_of(&self.new)).await?;
        pause(rng).await;
        self.catch_up().await.context("LV-1 is violated")?;
        let mut fleets = [&self.old[0], &self.new];
        fleets.rotate_left(rng.between(0..=1) as usize);
        // The later change of the link decides which of the two keeps it.
        if fail_over(fleets[0], link).await.is_err() {
            fleets.reverse();
            fail_over(fleets[0], link).await.context("LV-4 is violated")?;
        }
        let stopped = self.mirrored();
        sleep(CLONE_LIMIT).await;
        let production = self.production();
        sleep(LIMIT).await;
        anyhow::ensure!(self.mirrored() == stopped, "CT-3 is violated: the mirror has grown since its stop");
        anyhow::ensure!(
            self.production() == production,
            "OW-2 is violated: the clone has changed {production}"
        );
        anyhow::ensure!(link_of(fleets[1]).is_some_and(|link| link.is_taken()), "the clone keeps the link");
        Ok(())
    }

    /// Describes what the syncs write at the destination.
    fn production(&self) -> String {
        self.clusters.destination.cluster.with(|state| {
            let configs = state.topic(TOPIC).map(|topic| topic.configs.get("max.message.bytes").to_owned());
            let offset = state.groups.get("app").and_then(|group| Some(group.offsets.get(TOPIC, 0)?.offset));
            format!("{configs:?}, {offset:?} and {:?} ACLs", state.acls.as_ref().map(|acls| acls.len()))
        })
    }

    async fn narrow_line(&self, distant: &NodeHost, leader: &NodeHost, rng: &mut SeededRng) -> Result<()> {
        distant.peer_bandwidth.set(Some(NARROW_LINE));
        for other in self.old.iter().filter(|other| other.name != distant.name) {
            self.order(Order::Delay(distant.name, other.name, LINE_DELAY));
        }
        let acls = (0..BULK_ACLS).map(|_| read_acl(TOPIC, &format!("User:{:0>100}", rng.next())));
        self.clusters.source.cluster.with(|state| state.acls.get_or_insert_default().extend(acls));
        let copied = || self.clusters.destination.cluster.with(|state| state.acls.iter().flatten().count());
        wait_until("the ACLs copied", LIMIT, || copied() as u64 > BULK_ACLS).await?;
        let index = applied_index(leader);
        wait_until("the distant voter catch up", LIMIT, || applied_index(distant) >= index).await
    }
}

/// Stops the leader's coordinator and nearly all its traffic with brokers, as a blocked runtime does.
async fn stall(leader: &NodeHost, others: [&Arc<NodeHost>; 2]) -> Result<()> {
    leader.stall.begin();
    leader.bandwidth.set(Some(1));
    wait_until("the stuck leader step down", STEP_DOWN_LIMIT, || others.iter().any(|host| leads(host)))
        .await?;
    let health = http::send(leader.name, &ApiRequest::get("/healthz")).await;
    anyhow::ensure!(
        matches!(&health, Ok(response) if response.status == 503),
        "a stuck node reports {health:?}"
    );
    Ok(())
}

async fn fail_over(host: &NodeHost, link: &Link) -> Result<()> {
    send(host, ApiRequest::fail_over(link, &[TOPIC])).await?;
    let has_stopped = |link: Arc<Link>| link.mirrors[TOPIC].status == MirrorStatus::Stopped;
    wait_until("the failover", LIMIT, || link_of(host).is_some_and(has_stopped)).await
}
