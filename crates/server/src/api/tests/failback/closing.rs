//! Tests that no acknowledged record is lost between the count of a topic and its deletion, and that no block is left.

use std::time::Duration;

use broker::{Acl, Caller, Fault};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{
    CreateAclsRequest, DeleteTopicsRequest, ListOffsetsRequest, ProduceRequest, TopicName,
};
use kafka_protocol::protocol::StrBytes;
use serde_json::{Value, json};
use test_client::Connection;
use test_client::batch::{self, BatchIdentity, Record};
use tokio::time::sleep;

use crate::api::tests::clusters::{RECORDS, TestCluster, read_grant};
use crate::api::tests::refused_deletions::{OPERATION, assert_mentions, complete};
use crate::api::tests::{MIRRORS, TestNode};

const ALL: i8 = 2;
const SECOND: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Command {
    Failback,
    Revert,
    Restore,
}

use Command::{Failback, Restore, Revert};

struct Case {
    node: TestNode,
    command: Command,
}

impl Case {
    /// After a failover, a producer has written to `orders` in the cluster that the command overwrites. Everybody may write
    /// there, so no DENY of a read-only mirror closes the topic.
    async fn new(command: Command) -> Self {
        let node = TestNode::mirroring().await;
        complete(&node, OPERATION, "failover", json!({})).await;
        if command == Restore {
            node.create_reverse_link("west-east").await;
        }
        let case = Self { node, command };
        case.admit_everybody();
        assert!(case.produce().await);
        case
    }

    fn admit_everybody(&self) {
        self.overwritten().with(|state| {
            state.acls = Some([Acl { operation: ALL, ..read_grant("User:*") }].into());
            state.principals = [("shop".to_owned(), "User:shop".to_owned())].into();
        });
    }

    fn overwritten(&self) -> &TestCluster {
        if self.command == Revert { self.node.west() } else { self.node.east() }
    }

    fn move_clients(&self) {
        let kept = if self.command == Revert { self.node.east() } else { self.node.west() };
        kept.write_value_until("orders", 1, "moved", RECORDS + 1);
    }

    /// Returns true if the cluster has acknowledged a record.
    async fn produce(&self) -> bool {
        let records = batch::write(&[Record::new(1, "late")], BatchIdentity::NONE);
        let data = TopicProduceData::default()
            .with_name(TopicName(StrBytes::from_static_str("orders")))
            .with_partition_data(vec![PartitionProduceData::default().with_records(Some(records))]);
        let request =
            ProduceRequest::default().with_acks(-1).with_timeout_ms(1_000).with_topic_data(vec![data]);
        let response = Connection::new(self.overwritten().connect(), "shop").call(8, &request).await;
        response.expect("a response").responses[0].partition_responses[0].error_code == 0
    }

    /// Returns the plan or the topic's row, or else the refusal.
    async fn request(&self, query: &str, mut body: Value) -> Result<Value, String> {
        let path = match self.command {
            Failback => format!("{OPERATION}:failback"),
            Revert => format!("{OPERATION}:revert"),
            Restore => {
                body["mirror_topic_names"] = json!(["orders"]);
                format!("{MIRRORS}:truncate-and-restore")
            }
        };
        let reply = self.node.post(&format!("{path}{query}"), body).await.body;
        let row = reply.get("data").map_or(&reply, |rows| &rows[0]);
        let refusal = row["error_message"].as_str().or(row["message"].as_str());
        refusal.map_or_else(|| Ok(row.clone()), |why| Err(why.to_owned()))
    }

    async fn plan(&self) -> Value {
        self.request("?validate_only=true", json!({})).await.expect("a plan")
    }

    async fn block(&self) -> Value {
        let plan = self.request("", json!({"block_only": true})).await.expect("a block");
        assert!(!self.produce().await, "{:?} has not blocked the topic", self.command);
        plan
    }

    /// Returns the body that gives up the records which the plan has counted.
    fn consent(&self, plan: &Value) -> Value {
        let each = |partitions: &Value, read: fn(&Value) -> Value| json!({"orders": Value::from_iter(partitions.as_array().expect("partitions").iter().map(read))});
        if self.command == Restore {
            return json!({"source_log_ends": each(&plan["source_partitions"], |row| row["log_end_offset"].clone())});
        }
        let bounds = |row: &Value| {
            let keys = ["log_start_offset", "mirrored_start_offset", "mirrored_end_offset", "log_end_offset"];
            json!(keys.map(|key| &row[key]))
        };
        json!({"counted_offsets": each(&plan["deletions"][0]["partitions"], bounds)})
    }

    async fn cancel(&self) {
        let verb = if self.command == Revert { "revert" } else { "failback" };
        let row = self.node.post(&format!("{OPERATION}:{verb}"), json!({"cancel": true})).await.body;
        assert_eq!(row["operation"]["state"], "CANCELLED", "{row:#}");
    }

    async fn await_mirror(&self) {
        let path = match self.command {
            Failback => "/kafka/v3/clusters/east/links/east-west-back/mirrors/orders",
            Revert => "/kafka/v3/clusters/west/links/east-west/mirrors/orders",
            Restore => "/kafka/v3/clusters/east/links/west-east/mirrors/orders",
        };
        let end = || self.overwritten().with(|state| Some(state.partition("orders", 0)?.log.end()));
        self.node
            .wait_for(path, |mirror| mirror["mirror_status"] == "ACTIVE" && end() == Some(RECORDS))
            .await;
        let is_block = |acl: &Acl| acl.principal == "User:*" && acl.operation != ALL;
        assert!(!self.overwritten().with(|state| state.acls.iter().flatten().any(is_block)));
    }

    /// Discards the records while a producer writes each second, and returns the refusal.
    async fn refusal_under_load(&self) -> String {
        let load = async {
            loop {
                sleep(SECOND).await;
                assert!(self.produce().await, "{:?} has refused a running producer", self.command);
            }
        };
        let result = tokio::select! {
            biased;
            result = self.request("", json!({"discard": true})) => result,
            () = load => unreachable!(),
        };
        result.expect_err("a refusal")
    }
}

#[tokio::test(start_paused = true)]
async fn a_topic_is_blocked_from_its_count_until_its_deletion() {
    for command in [Failback, Revert, Restore] {
        let case = Case::new(command).await;
        case.move_clients();
        let first = case.plan().await;
        assert_mentions(&first["warnings"], "an ACL denies all writes to topic 'orders'");
        assert!(first["blocked_topics"] == json!(["orders"]) || first["blocks_writes"] == true, "{first:#}");
        assert!(case.produce().await, "a dry run blocks nobody");

        let consent = case.consent(&case.block().await);
        assert_ne!(consent, case.consent(&first), "the late record is counted");
        let delay = case.overwritten().interceptors().add(|_: &Caller, _: &DeleteTopicsRequest| Fault::Drop);
        case.request("", consent).await.expect("a start");
        sleep(5 * SECOND).await;
        assert!(!case.produce().await, "{command:?} has opened the topic before its deletion");
        case.overwritten().interceptors().remove(delay);
        case.await_mirror().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_cancellation_or_a_refusal_lifts_the_block() {
    for command in [Failback, Revert, Restore] {
        let case = Case::new(command).await;
        let outdated = case.consent(&case.block().await);
        case.cancel().await;
        assert!(case.produce().await, "{command:?} has left its block after the cancellation");
        case.block().await;
        assert!(case.request("", outdated).await.expect_err("a refusal").contains("changed since"));
        assert!(case.produce().await, "{command:?} has left its block after the refusal");
    }
}

#[tokio::test(start_paused = true)]
async fn a_refused_restore_leaves_the_block_of_a_running_export() {
    let case = Case::new(Restore).await;
    case.block().await;
    assert!(case.request("", json!({})).await.expect_err("a refusal").contains("--export FILE"));
    assert!(!case.produce().await);
}

#[tokio::test(start_paused = true)]
async fn a_repeated_restore_leaves_the_block_of_the_first_one() {
    let case = Case::new(Restore).await;
    let delay = case.overwritten().interceptors().add(|_: &Caller, _: &DeleteTopicsRequest| Fault::Drop);
    let request = async |after| {
        sleep(after).await;
        case.request("", json!({"discard": true})).await
    };
    // The second request is still waiting for the quiet time when the first one starts.
    let (first, second) = tokio::join!(biased; request(Duration::ZERO), request(5 * SECOND));
    assert!(first.is_ok() && second.is_err(), "{first:?} {second:?}");
    request(SECOND).await.expect_err("a refusal");
    sleep(5 * SECOND).await;
    assert!(!case.produce().await, "the topic is open before its deletion");
    case.overwritten().interceptors().remove(delay);
    case.await_mirror().await;
}

#[tokio::test(start_paused = true)]
async fn a_restore_does_not_start_after_another_command_has_lifted_its_block() {
    let case = Case::new(Restore).await;
    let consent = case.consent(&case.block().await);
    case.overwritten().interceptors().add(|_: &Caller, _: &ListOffsetsRequest| Fault::Delay(SECOND));
    let cancellation = async {
        sleep(SECOND / 2).await;
        case.cancel().await;
    };
    let (result, ()) = tokio::join!(biased; case.request("", consent), cancellation);
    assert!(result.expect_err("a refusal").contains("another command has lifted"));
}

#[tokio::test(start_paused = true)]
async fn the_plan_of_a_failback_after_a_drill_names_the_revert() {
    let case = Case::new(Failback).await;
    case.move_clients();
    let advice = "if this was a drill or production has stayed there, run 'lockstep link revert east-west'";
    assert_mentions(&case.plan().await["warnings"], advice);
    let load = async {
        while case.produce().await {
            sleep(SECOND / 10).await;
        }
    };
    tokio::select! {
        biased;
        plan = case.plan() => assert_mentions(&plan["warnings"], advice),
        () = load => panic!("a dry run has refused a producer"),
    }
}

#[tokio::test(start_paused = true)]
async fn the_operation_in_the_other_direction_lifts_the_block() {
    for (command, other) in [(Failback, "revert"), (Revert, "failback")] {
        let case = Case::new(command).await;
        case.block().await;
        complete(&case.node, OPERATION, other, json!({"discard": true})).await;
        assert!(case.produce().await, "the {other} has left the block");
    }
}

#[tokio::test(start_paused = true)]
async fn a_cancellation_leaves_the_block_of_a_promotion() {
    let case = Case { node: TestNode::mirroring().await, command: Failback };
    case.admit_everybody();
    complete(&case.node, OPERATION, "promote", json!({})).await;
    case.node.east().write_until("orders", 0, RECORDS + 1);
    case.block().await;
    case.cancel().await;
    assert!(!case.produce().await);
}

#[tokio::test(start_paused = true)]
async fn a_producer_is_blocked_only_if_the_other_cluster_has_the_clients() {
    for command in [Failback, Revert, Restore] {
        let case = Case::new(command).await;
        assert!(case.refusal_under_load().await.contains("a producer may still write"));
    }
    let case = Case::new(Failback).await;
    case.move_clients();
    let load = async {
        for _ in 0..30 {
            if !case.produce().await {
                return;
            }
            sleep(SECOND).await;
        }
        panic!("the producer is not refused");
    };
    let (started, ()) = tokio::join!(biased; case.request("", json!({"discard": true})), load);
    started.expect("a start");
    case.await_mirror().await;
}

#[tokio::test(start_paused = true)]
async fn a_topic_that_cannot_be_blocked_must_be_quiet() {
    for command in [Failback, Revert, Restore] {
        let case = Case::new(command).await;
        case.move_clients();
        case.overwritten().with(|state| state.acls = None);
        assert_mentions(&case.plan().await["warnings"], "are not blocked (its brokers have no authorizer");
        assert!(case.refusal_under_load().await.contains("a producer may still write"));
        case.request("", json!({"discard": true})).await.expect("a start");
        case.await_mirror().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_block_that_does_not_appear_is_reported_and_replaced_by_the_quiet_time() {
    let case = Case::new(Failback).await;
    case.move_clients();
    let loss = case.overwritten().interceptors().add(|_: &Caller, _: &CreateAclsRequest| Fault::Drop);
    assert!(case.refusal_under_load().await.contains("a producer may still write"));
    let started = case.request("", json!({"discard": true})).await.expect("a start");
    assert_mentions(&started["warnings"], "did not show the block");
    case.overwritten().interceptors().remove(loss);
    case.await_mirror().await;
}
