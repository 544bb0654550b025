//! One round trip through the API: a promotion that reverses, a plain one with its revert, a failover with its
//! failback, and a last failover with a recovery.
//!
//! The thing is taken away before each operation, and given back after it or after its refusal. So each operation meets
//! the lack on a healthy link. A missing request cannot be given back, so its first refusal ends the trip.

use std::collections::BTreeSet;
use std::time::Duration;

use broker::{Acl, Profile};
use operations::needs::Side;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::application::{self, Application, ORDERS, STOCK};
use super::lack::{self, Lack, Thing, with_acls};
use crate::api::tests::clusters::TestCluster;
use crate::api::tests::{LINKS, Reply, TestNode};

/// A parked partition tries again within a minute, and a revert waits as long for its syncs.
const WAIT_MAX: Duration = Duration::from_secs(150);
const POLL: Duration = Duration::from_secs(1);
/// Every task has a round within this time.
const ROUNDS: Duration = Duration::from_secs(5);

/// The lack was named, and the trip cannot go on.
#[derive(Debug)]
pub struct Ended;

pub struct Trip<'a> {
    node: TestNode,
    lack: &'a Lack,
    application: Application,
    /// True while the link from east to west protects the clients.
    is_home: bool,
    give_back: Option<Box<dyn FnOnce()>>,
    named_by: Vec<String>,
}

/// Returns what has named the lack.
pub async fn run(lack: &Lack) -> Vec<String> {
    let Ok(mut trip) = Trip::create(lack).await else { return vec!["link create".to_owned()] };
    if Box::pin(trip.travel()).await.is_err() {
        trip.named_by.push("the trip has ended early".to_owned());
    }
    trip.named_by
}

impl<'a> Trip<'a> {
    pub async fn create(lack: &'a Lack) -> Result<Self, Ended> {
        let node = TestNode::start().await;
        let application = Application::default();
        let trip = Self { node, lack, application, is_home: true, give_back: None, named_by: Vec::new() };
        if let Thing::Request(key) = lack.thing {
            trip.cluster(lack.side)
                .set_profile(Profile::default().without(&[key]).limiting_only(lack::CLIENT_ID));
        }
        for (side, name) in [(Side::Source, "east"), (Side::Destination, "west")] {
            // With an id of this form, the cluster looks like Apache Kafka.
            trip.cluster(side).with(|state| state.settings.cluster_id = format!("{name:_<22}"));
            assert_eq!(trip.node.create_cluster(name).await.status, 201);
        }
        let intervals =
            ["acl.sync.ms", "topic.config.sync.ms", "consumer.offset.sync.ms", "metadata.max.age.ms"];
        let mut configs = Vec::from(intervals.map(|name| json!({"name": name, "value": "2000"})));
        configs.push(json!({"name": "source.cluster", "value": "east"}));
        // The link must refuse a cluster without ACLs, instead of leaving their sync out.
        configs.push(json!({"name": "acl.sync.enable", "value": "true"}));
        let body =
            json!({"configs": configs, "selection": {"all": true, "topics": ["app-*"], "groups": ["app-*"]}});
        let created = trip.node.post(&format!("{LINKS}?link_name=east-west"), body).await;
        assert!(created.status == 201 || trip.is_permanent(), "{created:?}");
        if created.status == 201 { Ok(trip) } else { Err(Ended) }
    }

    pub async fn printed_grants(&self) -> BTreeSet<(Side, Acl)> {
        // The tests of one process share the doctor's limit on concurrent checks.
        let report = loop {
            let reply = self.node.get(&format!("/lockstep/v1/{}/doctor", self.link())).await;
            if reply.status != 503 {
                break reply.body;
            }
        };
        let mut grants = BTreeSet::new();
        for command in report["acl_commands"].as_array().expect("a list").iter().filter_map(Value::as_str) {
            let side = if command.contains("east:9092") { Side::Source } else { Side::Destination };
            grants.extend(lack::parse(command).into_iter().map(|acl| (side, acl)));
        }
        grants
    }

    async fn travel(&mut self) -> Result<(), Ended> {
        let (east, west) = (&self.cluster(Side::Source), &self.cluster(Side::Destination));
        self.start_mirroring().await?;

        self.take_away();
        self.application.work(east).await;
        self.operate("promote", json!({"block_writes": true, "reverse": true})).await?;
        self.application.judge_stopped(west).await.expect("the result of the promotion");
        self.is_home = false;
        self.work_until_protected().await?;

        self.take_away();
        self.application.work(west).await;
        let warnings = self.operate("promote", json!({})).await?;
        if let Err(why) = self.application.judge_stopped(east).await {
            let is_named = warnings.contains("Lockstep lacks") && warnings.contains(self.lack.keyword());
            assert!(is_named, "the promotion suffers: {why}\n{warnings}");
        }
        self.application.stray(east).await;
        self.take_away();
        self.operate("revert", json!({"discard": true, "topics": ["app-*"]})).await?;
        self.await_protection().await?;

        self.fail_over().await?;
        self.application.stray(west).await;
        self.application.create_topic(east, "app-new").await;
        self.take_away();
        self.operate("failback", json!({"discard": true, "block_writes": true})).await?;
        self.is_home = true;
        self.work_until_protected().await?;

        self.take_away();
        self.application.work(east).await;
        self.application.create_topic(east, "app-last").await;
        self.application.add_partition(east).await;
        sleep(ROUNDS).await;
        if self.fail_over().await.is_ok() {
            self.application.write_everywhere(west).await.expect("the producers have moved");
        }
        // A recovery never contacts the source.
        if self.lack.side == Side::Destination {
            self.recover().await;
        }
        Ok(())
    }

    async fn start_mirroring(&mut self) -> Result<(), Ended> {
        let principals =
            [(lack::CLIENT_ID, lack::PRINCIPAL), (application::CLIENT_ID, application::PRINCIPAL)];
        let principals = principals.map(|(id, principal)| (id.to_owned(), principal.to_owned()));
        for (side, acl) in self.printed_grants().await {
            with_acls(&self.cluster(side), |acls| acls.insert(acl));
            self.cluster(side).with(|state| state.principals = principals.clone().into());
        }
        for topic in [ORDERS, STOCK] {
            self.application.create_topic(&self.cluster(Side::Source), topic).await;
        }
        self.node.start_data_plane().await;
        self.work_until_protected().await
    }

    fn cluster(&self, side: Side) -> TestCluster {
        if self.is_home == (side == Side::Source) {
            self.node.east().clone()
        } else {
            self.node.west().clone()
        }
    }

    fn link(&self) -> &'static str {
        if self.is_home { "clusters/west/links/east-west" } else { "clusters/east/links/east-west-back" }
    }

    fn is_permanent(&self) -> bool {
        matches!(self.lack.thing, Thing::Request(_))
    }

    fn take_away(&mut self) {
        self.give_back = Some(self.lack.take_from(&self.cluster(self.lack.side)));
    }

    fn give_back(&mut self) {
        if let Some(give_back) = self.give_back.take() {
            give_back();
        }
    }

    async fn request(&self, verb: &str, body: &Value, validate_only: bool) -> Reply {
        let path = format!("/lockstep/v1/{}/operation:{verb}?validate_only={validate_only}", self.link());
        self.node.post(&path, body.clone()).await
    }

    async fn work_until_protected(&mut self) -> Result<(), Ended> {
        self.application.work(&self.cluster(Side::Source)).await;
        self.await_protection().await
    }

    /// Waits until the standby has everything, and checks that it is closed to producers.
    async fn await_protection(&mut self) -> Result<(), Ended> {
        let standby = &self.cluster(Side::Destination);
        let level =
            async || self.node.get(&format!("/kafka/v3/{}", self.link())).await.body["protection"].take();
        let result = eventually(async || {
            self.application.judge_copy(standby).await?;
            let is_protected = self.is_permanent() || level().await["level"] == "PROTECTED";
            if is_protected { Ok(()) } else { Err("the link is not protected".to_owned()) }
        });
        if let Err(why) = result.await {
            let protection = level().await;
            assert!(self.is_permanent() && protection["level"] != "PROTECTED", "{why}: {protection}");
            self.named_by.push("protection".to_owned());
            return Err(Ended);
        }
        assert!(self.application.is_shut_out(standby).await, "the standby is open");
        Ok(())
    }

    async fn finish(&self) -> Result<(), String> {
        let path = format!("/lockstep/v1/{}/operation", self.link());
        let ended = eventually(async || {
            let row = self.node.get(&path).await.body;
            if row["operation"]["state"] == "RUNNING" { Err(summary(&row)) } else { Ok(row) }
        });
        let row = ended.await?;
        if row["operation"]["state"] == "DONE" { Ok(()) } else { Err(summary(&row)) }
    }

    /// Runs an operation to its end, and returns its warnings. After a refusal, it must work once the thing is back.
    async fn operate(&mut self, verb: &str, body: Value) -> Result<String, Ended> {
        let plan = self.request(verb, &body, true).await.body;
        let is_refused = plan["operation"]["state"] != "PLANNED";
        let is_warned = match self.lack.thing {
            // A reading can return at any time, so its lack is never proved, and a warning is enough.
            Thing::Reading(..) => has_warning(&plan),
            // An operator may accept a topic without a config, so a promotion only names the risk.
            Thing::Configs(_) => plan["protection"]["risks"].to_string().contains(self.lack.keyword()),
            _ => false,
        };
        if is_refused {
            let refusal = self.check_refusal(verb, &body).await;
            eprintln!("  {refusal}");
            assert!(
                refusal.contains(self.lack.keyword()),
                "the refusal of {verb} hides its cause: {refusal}"
            );
        }
        if is_refused || is_warned {
            self.named_by.push(verb.to_owned());
            if self.is_permanent() {
                return Err(Ended);
            }
            self.give_back();
            sleep(ROUNDS).await;
            let passes = eventually(async || {
                let plan = self.request(verb, &body, true).await.body;
                if plan["operation"]["state"] == "PLANNED" { Ok(()) } else { Err(summary(&plan)) }
            });
            passes.await.unwrap_or_else(|why| panic!("{verb} stays refused: {why}"));
        }
        let started = self.request(verb, &body, false).await;
        assert!(started.status < 300, "{verb} has passed its dry run: {started:?}");
        self.finish()
            .await
            .unwrap_or_else(|why| panic!("{verb} has passed its dry run: {why}\n{}", summary(&plan)));
        self.give_back();
        Ok(if is_refused { String::new() } else { plan["warnings"].to_string() })
    }

    /// Checks that the real request is refused too, and neither starts nor blocks anything.
    async fn check_refusal(&self, verb: &str, body: &Value) -> String {
        let state = || {
            let numbers =
                Vec::from_iter(self.node.catalog().links.values().map(|link| link.operations.number));
            let source = self.cluster(Side::Source);
            (numbers, with_acls(&source, |acls| acls.iter().any(|acl| acl.principal == "User:*")))
        };
        let before = state();
        let refused = self.request(verb, body, false).await;
        assert!(refused.status >= 400, "only the dry run of {verb} is refused: {refused:?}");
        assert_eq!(state(), before);
        refused.body["message"].to_string()
    }

    /// A failover is never refused. It may suffer only if its plan has not called the link protected without a loss.
    async fn fail_over(&mut self) -> Result<(), Ended> {
        let plan = self.request("failover", &json!({}), true).await.body;
        assert_eq!(plan["operation"]["state"], "PLANNED", "{plan}");
        assert!(self.request("failover", &json!({}), false).await.status < 300);
        let result = match self.finish().await {
            Ok(()) => self.application.judge_stopped(&self.cluster(Side::Destination)).await,
            failed => failed,
        };
        let Err(why) = result else { return Ok(()) };
        let protection = &plan["protection"];
        let is_named = protection["level"] != "PROTECTED" || protection["loss"]["offsets"] != 0;
        let is_lacking = self.is_permanent() || self.give_back.is_some();
        assert!(is_named && is_lacking, "the failover suffers: {why}\n{protection}");
        self.named_by.push("protection".to_owned());
        Err(Ended)
    }

    async fn recover(&mut self) {
        let clock = self.node.api.clock.clone();
        let new = TestNode::start_beside(self.node.clusters.clone(), clock, catalog::fleet::LEVEL).await;
        assert_eq!(new.create_cluster("west").await.status, 201);
        // The former fleet stores the result of its failover first.
        sleep(ROUNDS).await;
        let path = "/lockstep/v1/clusters/west/recovery-records:recover";
        let plan = new.post(&format!("{path}?validate_only=true"), json!({"link": "east-west"})).await;
        if plan.status != 200 {
            return self.named_by.push("recover".to_owned());
        }
        let recovered = new.post(path, json!({"link": "east-west", "consent": plan.body["consent"]})).await;
        assert_eq!(recovered.body["recovered"], true, "the recovery has passed its dry run: {recovered:?}");
    }
}

/// Returns true if the plan says that something could not be read, or that the link is not protected.
fn has_warning(plan: &Value) -> bool {
    let warnings = plan["warnings"].to_string();
    plan["protection"]["level"].as_str().is_some_and(|level| level != "PROTECTED")
        || ["not known", "were checked", "cannot"].iter().any(|words| warnings.contains(words))
}

fn summary(row: &Value) -> String {
    ["message", "operation", "outcomes", "warnings", "protection"].map(|key| row[key].to_string()).join(" ")
}

/// Returns the first success, or the last failure.
async fn eventually<T>(check: impl AsyncFn() -> Result<T, String>) -> Result<T, String> {
    let deadline = Instant::now() + WAIT_MAX;
    loop {
        let result = check().await;
        if result.is_ok() || Instant::now() >= deadline {
            return result;
        }
        sleep(POLL).await;
    }
}
