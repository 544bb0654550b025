//! The operator of a run with two fleets. It recovers the link, and then resumes it or fails it over.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use broker::ApiKey;
use catalog::ownership::RECORD_PREFIX;
use catalog::{Link, MirrorStatus};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::clusters::{Clusters, OLD_CLIENT_ID, OldFleetFaults, PARTITIONS, TOPIC};
use crate::env::clusters::{DESTINATION, SOURCE};
use crate::env::rng::SeededRng;
use crate::faults::cluster::SimCluster;
use crate::hosts::node::NodeHost;
use crate::model::requests::ApiRequest;
use crate::model::topology::keys;
use crate::operator::http;
use crate::scenarios::options::EVERY_GROUP;
use crate::scenarios::scripted::stage::{wait_for, wait_until};
use crate::workload::acl_admin::EVERY_ACL;

pub(super) const SECOND: Duration = Duration::from_secs(1);
/// The limit of each step. An idle fleet needs a minute to notice a takeover.
pub(super) const LIMIT: Duration = Duration::from_secs(90);
/// The brokers do not deduplicate records of this age.
pub(super) const OLD_RECORDS_MS: i64 = 2 * 86_400_000;
/// A plan can be out of date when it gets its consent, because the old fleet still writes the record.
const RECOVERIES_MAX: usize = 3;
/// Of this many runs, the last two set the old fleet back to a snapshot.
const RESTORE_CYCLE: u64 = 7;

/// The state of the old fleet during the recovery.
#[derive(Clone, Copy, Debug)]
enum Case {
    Blind,
    LateWrites,
    /// The fleet is down, and is blind at first when it returns.
    Returns,
    /// The former leader of the claims still responds to the fleet.
    StaleLeader,
    Healthy,
}

const CASES: [Case; 5] = [Case::Blind, Case::LateWrites, Case::Returns, Case::StaleLeader, Case::Healthy];

#[derive(Clone)]
pub struct Script {
    pub run: u64,
    pub clusters: Clusters,
    pub old: Vec<Arc<NodeHost>>,
    pub new: Arc<NodeHost>,
    pub orders: Arc<parking_lot::Mutex<Vec<super::machines::Order>>>,
}

pub fn link_of(host: &NodeHost) -> Option<Arc<Link>> {
    let applied = host.view()?.applied.borrow().clone();
    applied.catalog.links.values().next().cloned()
}

pub(super) async fn send(host: &NodeHost, request: ApiRequest) -> Result<Value> {
    tracing::info!("operator: {}: {request}", host.name);
    match http::send(host.name, &request).await {
        Ok(response) if response.status < 300 => Ok(response.body),
        other => bail!("{request} at {}: {other:?}", host.name),
    }
}

fn configs(entries: &[(&str, &str)]) -> BTreeMap<String, String> {
    entries.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

pub(super) fn records(embedded: &SimCluster, partition: i32) -> Vec<(i64, Vec<u8>)> {
    embedded.cluster.with(|state| keys(state, TOPIC, partition, 0))
}

impl Script {
    pub async fn play(&self) -> Result<()> {
        let mut rng = SeededRng::new(self.run, "two fleets");
        let case = CASES[(self.run % CASES.len() as u64) as usize];
        let resumes = self.run.is_multiple_of(2);
        let record_age_ms = *rng.pick(&[0, OLD_RECORDS_MS]);
        tracing::info!(?case, resumes, record_age_ms, "operator: starts");
        let load = tokio::spawn(self.clusters.clone().change_source(record_age_ms));
        let link = self.start_link().await?;
        sleep(Duration::from_millis(rng.between(5_000..=10_000))).await;
        if self.run % RESTORE_CYCLE >= CASES.len() as u64 {
            self.restore_after_failover(&link, &mut rng).await?;
            self.recover(&link).await?;
            load.abort();
            return self.check_mirror(false).await;
        }
        if matches!(case, Case::Healthy) {
            self.give_stale_consent(&link).await?;
        }

        self.disturb(case, &link, &mut rng)?;
        let link = self.recover(&link).await?;
        self.clusters.faults.lock().is_down = false;
        if resumes {
            send(&self.new, ApiRequest::alter_link(&link, Link::PAUSED_KEY, "false".into(), true)).await?;
        } else {
            send(&self.new, ApiRequest::fail_over(&link, &[TOPIC])).await?;
        }
        sleep(20 * SECOND).await;

        *self.clusters.faults.lock() = OldFleetFaults::default();
        self.give_up_old_link(&link).await?;
        load.abort();
        self.check_mirror(resumes).await
    }

    pub(super) async fn start_link(&self) -> Result<Arc<Link>> {
        let runs = |host: &Arc<NodeHost>| host.view().is_some_and(|view| view.registry.is_some());
        wait_until("both fleets", LIMIT, || self.old.iter().chain([&self.new]).all(runs)).await?;
        let old = &self.old[0];
        for cluster in [SOURCE, DESTINATION] {
            send(old, ApiRequest::create_cluster(&cluster, &configs(&[("client.id", OLD_CLIENT_ID)]), true))
                .await?;
        }
        send(&self.new, ApiRequest::create_cluster(&DESTINATION, &configs(&[]), true)).await?;
        let synced = configs(&[
            (Link::RECOVERY_RECORD_KEY, "true"),
            ("consumer.offset.sync.enable", "true"),
            ("consumer.offset.group.filters", EVERY_GROUP),
            (Link::ACL_SYNC_KEY, "true"),
            ("acl.filters", EVERY_ACL),
            ("acl.sync.ms", "1000"),
            ("topic.config.sync.ms", "1000"),
        ]);
        send(old, ApiRequest::create_link(&SOURCE, &DESTINATION, &synced, true)).await?;
        let link = wait_for("the link", LIMIT, || link_of(old)).await?;
        send(old, ApiRequest::create_mirror(&link, TOPIC, TOPIC, None)).await?;
        for api in
            [ApiKey::Produce, ApiKey::OffsetCommit, ApiKey::IncrementalAlterConfigs, ApiKey::CreateAcls]
        {
            let what = format!("the old fleet's first {api:?}");
            wait_until(&what, LIMIT, || self.clusters.invariant.lock().has_seen(api)).await?;
        }
        Ok(link)
    }

    /// Takes a snapshot of all old machines, fails over, and starts the snapshot while the source goes on changing.
    async fn restore_after_failover(&self, link: &Link, rng: &mut SeededRng) -> Result<()> {
        let snapshots = Vec::from_iter(self.old.iter().map(|host| host.disk.snapshot()));
        let old = &self.old[0];
        sleep(Duration::from_millis(rng.between(0..=10_000))).await;
        send(old, ApiRequest::fail_over(link, &[TOPIC])).await?;
        let has_stopped = |link: Arc<Link>| link.mirrors[TOPIC].status == MirrorStatus::Stopped;
        wait_until("the failover", LIMIT, || link_of(old).is_some_and(has_stopped)).await?;
        // The record trails the catalog by a second.
        sleep(Duration::from_millis(rng.between(2_000..=5_000))).await;
        *self.clusters.faults.lock() =
            OldFleetFaults { is_down: true, is_blind: rng.between(0..=1) == 1, ..Default::default() };
        sleep(5 * SECOND).await;
        self.old.iter().zip(snapshots).for_each(|(host, snapshot)| host.disk.restore(snapshot));
        self.clusters.invariant.lock().is_recovered = true;
        self.clusters.faults.lock().is_down = false;
        sleep(Duration::from_millis(rng.between(10_000..=30_000))).await;
        self.clusters.faults.lock().is_blind = false;
        wait_until("the restored fleet to give the link up", LIMIT, || {
            link_of(old).is_some_and(|link| link.stamps.outdated.is_some() && !has_stopped(link))
        })
        .await
    }

    fn disturb(&self, case: Case, link: &Link, rng: &mut SeededRng) -> Result<()> {
        let mut faults =
            OldFleetFaults { is_blind: matches!(case, Case::Blind | Case::Returns), ..Default::default() };
        match case {
            Case::Blind | Case::Healthy => {}
            Case::LateWrites => faults.writes_late_by = Some(Duration::from_secs(rng.between(17..=19))),
            Case::Returns => faults.is_down = true,
            Case::StaleLeader => {
                let destination = &self.clusters.destination.cluster;
                let topic = format!("{RECORD_PREFIX}{}", link.id.0);
                let leader = destination.with(|state| state.partition(&topic, 1)?.leader);
                destination.cut_off_broker(leader.context("the claims have no leader")?, OLD_CLIENT_ID);
            }
        }
        *self.clusters.faults.lock() = faults;
        Ok(())
    }

    /// Returns the request that accepts the current plan.
    async fn plan(&self, link: &Link) -> Result<ApiRequest> {
        let route = format!("/lockstep/v1/clusters/{}/recovery-records:recover", DESTINATION.name);
        let dry_run = ApiRequest::post(format!("{route}?validate_only=true"), json!({"link": &*link.name}));
        let plan = send(&self.new, dry_run).await?;
        Ok(ApiRequest::post(&route, json!({"link": &*link.name, "consent": plan["consent"]})))
    }

    /// Accepts a plan after the old fleet has recorded further grants.
    async fn give_stale_consent(&self, link: &Link) -> Result<()> {
        let stale = self.plan(link).await?;
        sleep(15 * SECOND).await;
        let result = format!("{:?}", send(&self.new, stale).await);
        ensure!(result.contains("differs from the plan"), "a stale consent has led to {result}");
        let topic = format!("{RECORD_PREFIX}{}", link.id.0);
        let destination = &self.clusters.destination.cluster;
        let claims = destination.with(|state| state.partition(&topic, 1).map(|claims| claims.log.end()));
        ensure!(claims == Some(0), "a refused recovery has claimed the link");
        Ok(())
    }

    async fn recover(&self, link: &Link) -> Result<Arc<Link>> {
        let mut errors = Vec::new();
        while errors.len() < RECOVERIES_MAX {
            let attempt = async { send(&self.new, self.plan(link).await?).await };
            match attempt.await {
                Ok(_) => return wait_for("the recovered link", LIMIT, || link_of(&self.new)).await,
                Err(error) => errors.push(error.to_string()),
            }
            sleep(SECOND).await;
        }
        bail!("the link was not recovered: {errors:?}")
    }

    /// Follows the old fleet's advice, which must change nothing either.
    async fn give_up_old_link(&self, link: &Link) -> Result<()> {
        let old = &self.old[0];
        let turn_off = ApiRequest::alter_link(link, Link::RECOVERY_RECORD_KEY, "false".into(), true);
        ensure!(send(old, turn_off).await.is_err(), "the old fleet has given up the record of a taken link");
        wait_until("the old fleet to notice the takeover", LIMIT, || {
            link_of(old).is_some_and(|link| link.is_taken())
        })
        .await?;
        let row = send(
            old,
            ApiRequest::get(format!("/kafka/v3/clusters/{}/links/{}", link.destination, link.name)),
        )
        .await?;
        ensure!(row.to_string().contains("LINK_TAKEN"), "the old fleet shows {row}");
        send(old, ApiRequest::delete_link(link)).await?;
        sleep(5 * SECOND).await;
        Ok(())
    }

    async fn check_mirror(&self, resumes: bool) -> Result<()> {
        let Clusters { source, destination, .. } = &self.clusters;
        let status = || Some(link_of(&self.new)?.mirrors.get(TOPIC)?.status);
        if resumes {
            let has_all =
                |partition| records(destination, partition).len() >= records(source, partition).len();
            let caught_up =
                wait_until("the new fleet to catch up", LIMIT, || (0..PARTITIONS).all(has_all)).await;
            caught_up.with_context(|| format!("the mirror is {:?}", status()))?;
        } else {
            wait_until("the failover", LIMIT, || status() == Some(MirrorStatus::Stopped)).await?;
        }
        self.check_copy()
    }

    pub(super) fn check_copy(&self) -> Result<()> {
        let Clusters { source, destination, .. } = &self.clusters;
        for partition in 0..PARTITIONS {
            let copied = records(destination, partition);
            ensure!(
                !copied.is_empty() && records(source, partition).starts_with(&copied),
                "DP-1 is violated: partition {partition} holds {copied:?}"
            );
        }
        Ok(())
    }
}
