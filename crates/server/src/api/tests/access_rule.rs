//! Tests that who may read a mirror may read its source, and that nobody gains anything on a cluster's own topics.

use std::time::Duration;

use broker::{Caller, Fault, Stop};
use kafka::ErrorCode;
use kafka::api::acls::Operation::{self, Delete, Describe, DescribeConfigs, Read, Write};
use kafka_protocol::messages::{DescribeAclsRequest, DescribeAclsResponse};
use serde_json::json;
use tokio::time::sleep;

use super::TestNode;
use super::clusters::TestCluster;
use super::homes::{OUT, SETTLED};

/// A round has just begun when the source changes, and two more follow.
const TWO_ROUNDS: Duration = Duration::from_secs(11);
const READS_ORDERS: &str = "ALLOW User:a READ TOPIC LITERAL orders *";
const READS_ALL: &str = "ALLOW User:a READ TOPIC LITERAL * *";
const OTHER_READS: &str = "ALLOW User:other READ TOPIC LITERAL orders *";

impl TestCluster {
    /// Decides a request of `User:a` as a closed cluster does.
    fn allows(&self, operation: Operation, topic: &str) -> bool {
        const DENY: i8 = 2;
        let acls = self.with(|state| state.acls.clone().unwrap());
        let is_implied =
            |code| operation == Describe && [Read, Write, Delete].map(Operation::code).contains(&code);
        let applying = Vec::from_iter(acls.iter().filter(|acl| {
            let is_prefix = acl.pattern_type == 4 && topic.starts_with(&acl.resource_name);
            (acl.resource_type, &*acl.principal) == (2, "User:a")
                && (is_prefix || [topic, "*"].contains(&&*acl.resource_name))
                && ([operation.code(), Operation::All.code()].contains(&acl.operation)
                    || (acl.permission != DENY && is_implied(acl.operation)))
        }));
        !applying.is_empty() && applying.iter().all(|acl| acl.permission != DENY)
    }
}

impl TestNode {
    async fn with_acls(east: &[&str], west: &[&str]) -> Self {
        let node = Self::lived_in(&["east", "west"]).await;
        node.east().grant(&[&[OTHER_READS], east].concat());
        node.west().grant(west);
        node
    }

    async fn link_without_acl_sync(&self) {
        self.link_up("east-west", ("east", "west"), &["orders"], &[("acl.sync.enable", "false")]).await;
    }

    async fn doctor(&self) -> String {
        self.get(&format!("/lockstep/v1/{OUT}/doctor")).await.body["findings"].to_string()
    }

    fn has_record_in_west(&self) -> bool {
        self.west().with(|state| state.partition("orders", 0).is_some_and(|found| found.log.end() > 0))
    }
}

#[tokio::test(start_paused = true)]
async fn a_grant_of_both_clusters_ends_with_its_revocation_and_no_failover_brings_it_back() {
    for grant in [READS_ORDERS, "ALLOW User:a ALL TOPIC PREFIXED ord *", READS_ALL] {
        let node = TestNode::with_acls(&[grant], &[grant]).await;
        node.west().add_topic("audit");
        node.link_east_west(&["orders"]).await;
        assert!(node.west().allows(Read, "orders"));
        node.east().revoke(grant);
        sleep(TWO_ROUNDS).await;
        assert!(!node.west().allows(Read, "orders"), "{grant}");
        assert_eq!(node.doctor().await.matches("--add --allow-principal User:a").count(), 1, "{grant}");
        node.plan_and_run(OUT, "failover", json!({})).await;
        sleep(SETTLED).await;
        assert!(!node.west().allows(Read, "orders"), "{grant}");
        assert_eq!(node.west().allows(Read, "audit"), grant == READS_ALL);
    }
}

#[tokio::test(start_paused = true)]
async fn a_grant_from_the_time_at_the_standby_ends_there_with_its_revocation_at_home() {
    let node = TestNode::with_acls(&[], &[]).await;
    node.link_east_west(&["orders"]).await;
    node.plan_and_run(OUT, "promote", json!({"reverse": true})).await;
    node.west().grant(&[READS_ORDERS]);
    sleep(SETTLED).await;
    node.plan_and_run("clusters/east/links/east-west-back", "promote", json!({"reverse": true})).await;
    sleep(SETTLED).await;
    assert!(node.east().allows(Read, "orders") && node.west().allows(Read, "orders"));
    node.east().revoke(READS_ORDERS);
    for time in [TWO_ROUNDS, SETTLED] {
        sleep(time).await;
        assert!(!node.west().allows(Read, "orders"));
    }
}

#[tokio::test(start_paused = true)]
async fn many_revocations_arrive_unless_the_list_is_empty_and_doctor_can_undo_both() {
    let reads = (0..31).map(|number| format!("ALLOW User:a READ GROUP LITERAL g{number} *"));
    let grants = Vec::from_iter(reads.chain(["ALLOW User:a ALL TOPIC LITERAL orders *".to_owned()]));
    let grants = Vec::from_iter(grants.iter().map(String::as_str));
    for is_wiped in [false, true] {
        let node = TestNode::with_acls(&grants, &[]).await;
        node.link_east_west(&["orders"]).await;
        grants.iter().chain(is_wiped.then_some(&OTHER_READS)).for_each(|grant| node.east().revoke(grant));
        sleep(TWO_ROUNDS).await;
        assert_eq!([node.west().allows(Read, "orders"), node.west().has_acl(grants[0])], [is_wiped; 2]);
        let doctor = node.doctor().await;
        assert_eq!(doctor.matches("--add --allow-principal User:a").count(), grants.len(), "{doctor}");
        assert!(doctor.contains("--operation All --topic orders"), "{doctor}");

        node.east().grant(&grants);
        sleep(TWO_ROUNDS).await;
        assert!(
            node.west().allows(Read, "orders") && !node.doctor().await.contains("--allow-principal User:a")
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_pattern_follows_the_source_on_the_running_mirrors_after_the_first_wave() {
    const PATTERN: &str = "ALLOW User:a READ TOPIC PREFIXED ord *";
    const GROUP: &str = "ALLOW User:a READ GROUP LITERAL app *";
    let node = TestNode::with_acls(&[PATTERN, GROUP], &[]).await;
    node.east().add_topic("ordinals");
    node.link_east_west(&["ord*"]).await;
    node.plan_and_run(OUT, "promote", json!({"topics": ["orders"]})).await;
    node.west().add_topic("orders-retries");
    let readable = || ["orders", "orders-retries", "ordinals"].map(|topic| node.west().allows(Read, topic));
    node.east().revoke(PATTERN);
    node.east().revoke(GROUP);
    for time in [TWO_ROUNDS, SETTLED] {
        sleep(time).await;
        assert_eq!((readable(), node.west().has_acl(GROUP)), ([true, true, false], true));
    }
    node.east().grant(&[PATTERN]);
    sleep(TWO_ROUNDS).await;
    assert_eq!(readable(), [true; 3]);
}

#[tokio::test(start_paused = true)]
async fn no_pattern_opens_a_topic_of_the_destination() {
    let node = TestNode::with_acls(&[READS_ALL, "ALLOW User:a WRITE TOPIC PREFIXED own. *"], &[]).await;
    node.link_east_west(&["orders"]).await;
    assert!(node.west().has_acl(READS_ALL) && !node.west().allows(Write, "own.x"));
    node.west().add_topic("own.x");
    sleep(SETTLED).await;
    assert!(node.west().allows(Read, "orders") && !node.west().allows(Describe, "own.x"));
}

#[tokio::test(start_paused = true)]
async fn a_wide_grant_of_the_destination_reads_no_record_until_it_is_accepted() {
    for syncs_acls in [false, true] {
        let node = TestNode::with_acls(&[], &[READS_ALL]).await;
        match syncs_acls {
            true => node.link_up("east-west", ("east", "west"), &["orders"], &[]).await,
            false => node.link_without_acl_sync().await,
        }
        while node.west().topic_id("orders").is_none() {
            sleep(Duration::from_millis(1)).await;
        }
        assert!(!node.west().allows(Read, "orders") && !node.west().allows(Describe, "orders"));
        sleep(SETTLED).await;
        assert!(node.has_record_in_west() && !node.west().allows(Read, "orders"));
        node.set_config("acl.sync.accepted.readers", "User:a").await;
        sleep(TWO_ROUNDS).await;
        assert!(node.west().allows(Read, "orders") && node.west().allows(Describe, "orders"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_later_wide_grant_is_denied_until_the_clients_move() {
    for is_outage in [true, false] {
        let node = TestNode::with_acls(&[], &[]).await;
        node.link_without_acl_sync().await;
        sleep(SETTLED).await;
        node.west().grant(&[READS_ALL]);
        sleep(SETTLED).await;
        assert!(!node.west().allows(Read, "orders"));
        if is_outage {
            node.east().stop_broker(1, Stop::Crash);
        }
        node.plan_and_run(OUT, "failover", json!({})).await;
        assert_eq!(node.west().allows(Read, "orders"), is_outage);
        sleep(SETTLED).await;
        assert_eq!(node.west().allows(Read, "orders"), is_outage, "a drill opens nothing");

        node.west().write_until("orders", 0, 100);
        sleep(Duration::from_secs(90)).await;
        assert!(node.west().allows(Read, "orders"), "the producers have moved");
    }
}

#[tokio::test(start_paused = true)]
async fn a_link_that_cannot_compare_a_wide_reader_is_not_protected_until_that_is_accepted() {
    for (at_destination, is_protected) in [(READS_ORDERS, true), (READS_ALL, false)] {
        let node = TestNode::with_acls(&[], &[at_destination]).await;
        node.east().interceptors().add(|_: &Caller, _: &DescribeAclsRequest| {
            Fault::Answer(
                DescribeAclsResponse::default().with_error_code(ErrorCode::CLUSTER_AUTHORIZATION_FAILED.0),
            )
        });
        node.link_without_acl_sync().await;
        let protection = async || {
            sleep(SETTLED).await;
            node.get(&format!("/kafka/v3/{OUT}")).await.body["protection"].clone()
        };
        let found = protection().await;
        assert!(node.has_record_in_west());
        assert_eq!(found["level"] == "PROTECTED", is_protected, "{found}");
        assert_eq!(found.to_string().contains("cannot list the source's ACLs"), !is_protected, "{found}");
        node.set_config("acl.sync.accepted.readers", "User:*").await;
        assert_eq!(protection().await["level"], "PROTECTED");
    }
}

#[tokio::test(start_paused = true)]
async fn a_mirror_that_no_deny_can_close_gets_no_record_until_that_is_accepted() {
    for has_authorizer in [true, false] {
        let node = TestNode::with_acls(&[], &["ALLOW User:* READ TOPIC LITERAL * *"]).await;
        node.west().with(|state| state.acls.take_if(|_| !has_authorizer));
        node.link_without_acl_sync().await;
        sleep(SETTLED).await;
        let mirror = node.get(&format!("/kafka/v3/{OUT}/mirrors/orders")).await.body.to_string();
        assert!(
            !node.has_record_in_west() && mirror.contains("acl.sync.accepted.readers=User:*"),
            "{mirror}"
        );
        node.set_config("acl.sync.accepted.readers", "User:*").await;
        sleep(SETTLED).await;
        assert!(node.has_record_in_west());
    }
}

#[tokio::test(start_paused = true)]
async fn withholding_takes_only_the_right_to_change_a_mirror() {
    let operations = [Read, Describe, DescribeConfigs, Write, Delete];
    for (operation, on_mirror) in [("ALL", &operations[..3]), ("WRITE", &[Describe]), ("DELETE", &[Describe])]
    {
        let grant = format!("ALLOW User:a {operation} TOPIC PREFIXED ord *");
        let node = TestNode::with_acls(&[&grant], &[]).await;
        let allowed = |cluster: &TestCluster| {
            Vec::from_iter(operations.into_iter().filter(|operation| cluster.allows(*operation, "orders")))
        };
        node.link_east_west(&["orders"]).await;
        assert_eq!(allowed(node.west()), on_mirror);
        node.plan_and_run(OUT, "failover", json!({})).await;
        assert_eq!(allowed(node.west()), allowed(node.east()));
        sleep(SETTLED).await;
        node.west().revoke(&grant);
        assert_eq!(allowed(node.west()), [], "no part outlasts the grant");
    }
}

#[tokio::test(start_paused = true)]
async fn a_stop_deletes_only_those_parts_of_a_grant_that_the_source_lacks() {
    let whole = "ALLOW User:a ALL TOPIC LITERAL orders *";
    for is_outage in [false, true] {
        let node = TestNode::with_acls(&[whole, READS_ORDERS], &[]).await;
        node.link_east_west(&["orders"]).await;
        if is_outage {
            node.east().stop_broker(1, Stop::Crash);
        }
        node.plan_and_run(OUT, "failover", json!({})).await;
        sleep(SETTLED).await;
        node.west().revoke(whole);
        let allowed = [Read, DescribeConfigs].map(|operation| node.west().allows(operation, "orders"));
        assert_eq!(allowed, [true, false], "{is_outage}");
    }
}

#[tokio::test(start_paused = true)]
async fn no_advice_removes_a_grant_that_the_opposite_link_withholds() {
    let node = TestNode::with_acls(&["ALLOW User:a ALL TOPIC PREFIXED pay. *"], &[]).await;
    node.east().add_topic("pay.in");
    node.link_east_west(&["*"]).await;
    node.plan_and_run(OUT, "promote", json!({"topics": ["orders"], "reverse": true})).await;
    sleep(SETTLED).await;
    let doctor = node.get("/lockstep/v1/clusters/east/links/east-west-back/doctor").await;
    assert!(doctor.status == 200 && !doctor.body.to_string().contains("pay."), "{doctor:?}");
}

#[tokio::test(start_paused = true)]
async fn a_grant_that_a_user_has_only_at_the_destination_is_reported() {
    let node =
        TestNode::with_acls(&[READS_ORDERS], &["ALLOW User:a WRITE TRANSACTIONAL_ID LITERAL tx *"]).await;
    node.link_east_west(&["orders"]).await;
    for text in [node.task_list().await, node.doctor().await] {
        assert!(text.contains("1 grant only at the destination"), "{text}");
    }
}
