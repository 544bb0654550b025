//! Follows the README through a failover, the way home and a rescue, with an imitated service in either role. A step may
//! fail only if `check` has said so, and then works after its advice.

use std::sync::Arc;
use std::time::Duration;

use api_model::{ConfigEntry, CreateCluster, Selection};
use broker::Profile;
use data_path::clusters::link_clients::LinkClients;
use operations::api::Api;
use operations::doctor::survey;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::clusters::{PARTITIONS, TestCluster};
use super::mistakes::enforce_acls;
use super::refused_deletions::OPERATION;
use super::{CLUSTERS, LINKS, TestNode};

const TOPIC: &str = "orders";
const LINK: &str = "/kafka/v3/clusters/west/links/east-west";
const BACK: &str = "/kafka/v3/clusters/east/links/east-west-back";
const BACK_OPERATION: &str = "/lockstep/v1/clusters/east/links/east-west-back/operation";
const RESCUE: &str = "/lockstep/v1/clusters/west/links/east-west/rescue";
const STEP_LIMIT_S: u32 = 200;

fn end(cluster: &TestCluster, partition: i32) -> i64 {
    cluster.with(|state| state.partition(TOPIC, partition).map_or(-1, |found| found.log.end()))
}

fn write(cluster: &TestCluster, value: &str) {
    let record = test_client::batch::Record::new(cluster.with(|state| state.now_ms()), value);
    for partition in 0..PARTITIONS {
        cluster.write_record_until(TOPIC, partition, record.clone(), end(cluster, partition) + 2);
    }
}

struct Trip {
    node: TestNode,
    /// Everything that `check` has said.
    report: String,
}

impl Trip {
    async fn check(node: &TestNode, [source, destination]: [&str; 2]) -> Value {
        let mut api = Api::in_memory().await.expect("a fleet");
        (api.clients, api.clock) =
            (LinkClients::new(Arc::new(node.clusters.clone())), node.api.clock.clone());
        let cluster = |name: &str| CreateCluster {
            name: name.into(),
            configs: vec![ConfigEntry { name: "bootstrap.servers".into(), value: format!("{name}:9092") }],
            cluster_id: None,
        };
        let selection: Selection = serde_json::from_value(json!({"all": true})).expect("a selection");
        let (source, destination) = (cluster(source), cluster(destination));
        let request =
            survey::Request { source, destination, link: "east-west".into(), selection, runs_trial: true };
        let found = survey::run(&api, request).await;
        let said = |finding: &api_model::Finding| json!([finding.message, finding.advice]);
        let findings = found.findings.iter().filter(|finding| finding.severity != api_model::Severity::Ok);
        json!({
            "obstacles": found.obstacles,
            "warnings": found.warnings,
            "findings": Vec::from_iter(findings.map(said)),
            "configs": found.link_configs,
        })
    }

    /// Returns the keys that the report of `check` recommends turning off in the link between these clusters.
    fn opt_outs(&self, from: &str, to: &str) -> Vec<&'static str> {
        let is_named =
            |cluster: &str| self.report.contains(&format!("ACLs do not work in cluster '{cluster}'"));
        let keys = [
            ("acl.sync.enable", is_named(from) || is_named(to)),
            ("mirror.read.only", is_named(to)),
            ("promotion.block.writes", is_named(from)),
        ];
        let is_advised =
            |(key, applies): &(&str, bool)| *applies && self.report.contains(&format!("{key}=false"));
        keys.into_iter().filter(is_advised).map(|(key, _)| key).collect()
    }

    fn has_announced(&self, words: &str) -> Result<(), String> {
        self.report.contains(words).then_some(()).ok_or_else(|| format!("check has not named {words}"))
    }

    async fn wait(&self, path: &str, is_done: impl Fn(&Value) -> bool) -> Result<Value, String> {
        let mut body = Value::Null;
        for _ in 0..STEP_LIMIT_S / 2 {
            body = self.node.get(path).await.body;
            if is_done(&body) {
                return Ok(body);
            }
            sleep(Duration::from_secs(2)).await;
        }
        Err(format!("{path}: {} {} {}", body["protection"]["risks"], body["outcomes"], body["waiting_for"]))
    }

    async fn protected(&self, link: &str) -> Result<(), String> {
        let is_level =
            || (0..PARTITIONS).all(|index| end(self.node.east(), index) == end(self.node.west(), index));
        self.wait(link, |row| row["protection"]["level"] == "PROTECTED" && is_level()).await.map(drop)
    }

    async fn operate(&self, path: &str, verb: &str, body: Value) -> Result<(), String> {
        let started = self.node.post(&format!("{path}:{verb}"), body).await;
        if started.status >= 300 {
            return Err(format!("{verb}: {}", started.body["message"]));
        }
        let ended = self.wait(path, |row| row["operation"]["state"] != "RUNNING").await?;
        (ended["operation"]["state"] == "DONE")
            .then_some(())
            .ok_or_else(|| format!("{verb}: {}", ended["outcomes"]))
    }

    async fn run(&self, configs: Value, is_fenced: bool) -> Result<(), String> {
        let node = &self.node;
        for name in ["east", "west"] {
            node.create_cluster(name).await;
            node.post(&format!("{CLUSTERS}/{name}/doctor:trial"), Value::Null).await;
        }
        let mut configs = configs.as_object().cloned().unwrap_or_default();
        configs.insert("source.cluster".into(), "east".into());
        configs.extend(self.opt_outs("east", "west").into_iter().map(|key| (key.to_owned(), json!("false"))));
        let configs =
            Vec::from_iter(configs.iter().map(|(name, value)| json!({"name": name, "value": value})));
        let created = node.post(&format!("{LINKS}?link_name=east-west"), json!({"configs": configs})).await;
        if created.status != 201 {
            return Err(format!("apply: {}", created.body));
        }
        node.start_data_plane().await;
        self.protected(LINK).await?;

        if is_fenced {
            node.lose_an_owner().await;
        }
        self.operate(OPERATION, "failover", json!({})).await?;
        write(node.west(), "in west");
        if !is_fenced {
            write(node.east(), "late");
        }
        let fail_back = || self.operate(OPERATION, "failback", json!({"discard": true}));
        let mut result = fail_back().await;
        if is_fenced && result.as_ref().is_err_and(|refusal| refusal.contains("gap.fill=record")) {
            self.has_announced("set gap.fill=record")?;
            node.set_config("gap.fill", "record").await;
            result = fail_back().await;
        }
        if result.as_ref().is_err_and(|refusal| refusal.contains("lacks the capability alter_configs")) {
            self.has_announced("'east' cannot change a topic's configs")?;
            return self.mirror_home_anew().await;
        }
        result?;
        for key in self.opt_outs("west", "east") {
            node.put(&format!("{BACK}/configs/{key}"), json!({"value": "false"})).await;
        }
        self.protected(BACK).await?;
        self.operate(BACK_OPERATION, "promote", json!({"reverse": true})).await?;
        write(node.east(), "at home");
        self.protected(LINK).await?;
        self.rescue().await
    }

    /// Takes the way that `check` names for a cluster whose topics cannot become mirrors.
    async fn mirror_home_anew(&self) -> Result<(), String> {
        let node = &self.node;
        node.delete(LINK).await;
        drop(node.east().with(|state| state.delete_topic(TOPIC)));
        let configs = [("source.cluster", "west"), ("gap.fill", "record")].into_iter();
        let configs = configs.chain(self.opt_outs("west", "east").into_iter().map(|key| (key, "false")));
        let configs = Vec::from_iter(configs.map(|(name, value)| json!({"name": name, "value": value})));
        let body = json!({"configs": configs, "selection": {"all": true}});
        let created = node.post("/kafka/v3/clusters/east/links?link_name=east-west-back", body).await;
        if created.status != 201 {
            return Err(format!("new link: {}", created.body));
        }
        self.protected(BACK).await
    }

    /// Deletes the topic in production, and brings it back.
    async fn rescue(&self) -> Result<(), String> {
        let node = &self.node;
        let ends = |cluster: &TestCluster| Vec::from_iter((0..PARTITIONS).map(|index| end(cluster, index)));
        let before = ends(node.east());
        drop(node.east().with(|state| state.delete_topic(TOPIC)));
        sleep(Duration::from_secs(60)).await;
        let started = node.post(RESCUE, json!({"topics": [TOPIC]})).await.body;
        if started["obstacles"].to_string().contains("its topic id is not known") {
            return self.has_announced("'west' has no topic ids, so a rescue cannot");
        }
        if started["state"] != "RUNNING" {
            return Err(format!("rescue: {} {}", started["message"], started["obstacles"]));
        }
        let ended = self.wait(RESCUE, |rescue| rescue["state"] != "RUNNING").await?;
        if ended["state"] != "DONE" || ends(node.east()) != before {
            return Err(format!("rescue: {ended}"));
        }
        write(node.east(), "rescued");
        self.protected(LINK).await
    }
}

impl TestNode {
    /// Removes a node that may have owned partitions, so that every stop needs a fence.
    pub(super) async fn lose_an_owner(&self) {
        use catalog::{Action, NodeId};
        let node = NodeId(7);
        let description = catalog::command::NodeDescription {
            name: "lost".into(),
            address: Some("b:1".into()),
            level: catalog::fleet::LEVEL,
            version: "1".into(),
        };
        self.api
            .consensus
            .submit(Action::AdmitNode { node, description, token: None })
            .await
            .expect("a member");
        self.api.consensus.submit(Action::RemoveNode { node, lost: true }).await.expect("removed");
    }
}

async fn follow_readme(name: &str, role: &str, is_fenced: bool) {
    let node = TestNode::start().await;
    [node.east(), node.west()].into_iter().for_each(enforce_acls);
    node.east().add_empty_topic(TOPIC);
    write(node.east(), "first");
    node.clusters.named(role).set_profile(Profile::named(name).expect("a profile"));
    let mut report = Trip::check(&node, ["east", "west"]).await;
    let configs = report["configs"].take();
    if report.to_string().contains("in the opposite roles") {
        report["way_back"] = Trip::check(&node, ["west", "east"]).await["findings"].take();
    }
    let trip = Trip { node, report: report.to_string() };
    if let Err(why) = Box::pin(trip.run(configs, is_fenced)).await {
        panic!("{name}: {why}\n  check: {}", trip.report);
    }
}

async fn each_profile(identifier: &str, role: &str) {
    follow_readme(&identifier.replace('_', "-"), role, true).await;
}

macro_rules! profiles {
    ($($name:ident)*) => {
        const TESTED: &[&str] = &[$(stringify!($name)),*];
        profiles!(each_profile_as_production, "east": $($name)*);
        profiles!(each_profile_as_standby, "west": $($name)*);
    };
    ($module:ident, $role:literal: $($name:ident)*) => {
        mod $module {
            $(#[tokio::test(start_paused = true)]
            async fn $name() {
                super::each_profile(stringify!($name), $role).await;
            })*
        }
    };
}

profiles!(
    redpanda_24 redpanda_26 msk_express msk_express_silent msk_serverless confluent_cloud warpstream event_hubs kfake ranger
    automq aiven msk_iam
);

#[tokio::test(start_paused = true)]
async fn check_says_that_a_standby_without_an_authorizer_cannot_block_on_the_way_home() {
    let node = TestNode::start().await;
    enforce_acls(node.east());
    node.west().with(|state| state.acls = None);
    node.east().add_topic(TOPIC);
    super::refused_deletions::assert_mentions(
        &Trip::check(&node, ["east", "west"]).await,
        "promotion.block.writes=false on the reverse link",
    );
}

#[test]
fn no_profile_is_left_out() {
    assert_eq!(Vec::from_iter(TESTED.iter().map(|name| name.replace('_', "-"))), Profile::NAMES);
}

#[tokio::test(start_paused = true)]
async fn a_cluster_without_markers_takes_a_failback_without_gaps() {
    follow_readme("confluent-cloud", "east", false).await;
}
