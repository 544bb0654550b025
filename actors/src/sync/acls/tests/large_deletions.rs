//! Tests the deletion of more ACLs than one request may name.

use kafka::api::acls::AclResults;

use super::*;
use crate::sync::acls::read::connect;
use crate::sync::acls::writer::AclWriter;

fn denies() -> Vec<String> {
    (0..2_000).map(|number| format!("DENY User:{number} WRITE TOPIC LITERAL orders *")).collect()
}

async fn delete_denies(world: &World) -> Result<AclResults, kafka::Error> {
    let cluster = world.destination.client(&world.sync.context.dial);
    let (connection, _) = connect(&cluster, 0).await?;
    let writer = AclWriter { cluster: &cluster, broker: 0, gate: &open(), limit: LIMIT, sync_writes: None };
    writer.delete(&connection, &Vec::from_iter(acls(&texts(&denies())))).await
}

#[tokio::test(start_paused = true)]
async fn a_deletion_whose_response_was_lost_is_not_sent_again() {
    let world = world(1, &[]);
    world.destination.set(&[&texts(&denies())[..], &[READ]].concat());
    world.destination.inject(1, ApiKey::DeleteAcls, Fault::ApplyAndClose, 1);
    delete_denies(&world).await.expect_err("no response");
    delete_denies(&world).await.expect("nothing is left");
    assert_eq!(world.destination.request_count(1, ApiKey::DeleteAcls), 1);
    assert_eq!(world.destination.acls(), acls(&[READ]));
}

#[tokio::test(start_paused = true)]
async fn an_acl_that_is_newer_than_the_list_outlasts_a_wide_filter() {
    const NEW: &str = "DENY User:new WRITE TOPIC LITERAL orders *";
    let world = world(1, &[]);
    world.destination.set(&texts(&denies()));
    world.destination.inject(1, ApiKey::DescribeAcls, Fault::ThenSet(&[NEW]), 1);
    delete_denies(&world).await.expect("deleted");
    assert_eq!(world.destination.request_count(1, ApiKey::CreateAcls), 1);
    assert_eq!(world.destination.acls(), acls(&[NEW]));
}
