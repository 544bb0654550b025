//! Tests of the ACL requests.

use std::collections::BTreeSet;

use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::{CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest};

use crate::support::{TestCluster, text};

const ANY: i8 = 1;
const MATCH: i8 = 2;
const LITERAL: i8 = 3;
const PREFIXED: i8 = 4;

fn creation(pattern_type: i8, name: &str, principal: &str) -> AclCreation {
    AclCreation::default()
        .with_resource_type(2)
        .with_resource_pattern_type(pattern_type)
        .with_resource_name(text(name))
        .with_principal(text(principal))
        .with_host(text("*"))
        .with_operation(3)
        .with_permission_type(3)
}

async fn create(world: &TestCluster, creations: Vec<AclCreation>) -> Vec<i16> {
    let request = CreateAclsRequest::default().with_creations(creations);
    world.connect(2).call(3, &request).await.results.iter().map(|result| result.error_code).collect()
}

/// Returns the pattern type and name of each resource that matches the filter, or the error code.
async fn described(world: &TestCluster, pattern: i8, name: Option<&str>) -> Result<Vec<(i8, String)>, i16> {
    let request = DescribeAclsRequest::default()
        .with_resource_type_filter(ANY)
        .with_pattern_type_filter(pattern)
        .with_resource_name_filter(name.map(text))
        .with_principal_filter(None)
        .with_host_filter(None)
        .with_operation(ANY)
        .with_permission_type(ANY);
    let response = world.connect(1).call(3, &request).await;
    if response.error_code != 0 {
        return Err(response.error_code);
    }
    Ok(response.resources.iter().map(|found| (found.pattern_type, found.resource_name.to_string())).collect())
}

#[tokio::test]
async fn acls_are_described_and_deleted_by_name_and_by_matching_pattern() {
    let world = TestCluster::new(3);
    assert_eq!(described(&world, ANY, None).await, Err(54), "no authorizer");
    world.cluster.with(|state| state.acls = Some(BTreeSet::new()));
    let wanted = [(LITERAL, "orders"), (LITERAL, "*"), (PREFIXED, "ord"), (LITERAL, "other")];
    let creations = wanted.map(|(pattern, name)| creation(pattern, name, "User:a")).to_vec();
    assert_eq!(create(&world, [creations.clone(), creations].concat()).await, [0; 8]);
    let refused =
        vec![creation(MATCH, "a", "User:a"), creation(LITERAL, "", "User:a"), creation(LITERAL, "a", "a")];
    assert_eq!(create(&world, refused).await, [42; 3]);
    let found =
        |of: &[(i8, &str)]| Ok(of.iter().map(|(pattern, name)| (*pattern, (*name).to_owned())).collect());
    assert_eq!(
        described(&world, ANY, None).await,
        found(&[(LITERAL, "*"), (LITERAL, "orders"), (LITERAL, "other"), (PREFIXED, "ord")])
    );
    assert_eq!(described(&world, ANY, Some("orders")).await, found(&[(LITERAL, "orders")]));
    let about = [(LITERAL, "*"), (LITERAL, "orders"), (PREFIXED, "ord")];
    assert_eq!(described(&world, MATCH, Some("orders")).await, found(&about));
    let filter = DeleteAclsFilter::default()
        .with_resource_type_filter(ANY)
        .with_pattern_type_filter(MATCH)
        .with_resource_name_filter(Some(text("orders")))
        .with_principal_filter(Some(text("User:a")))
        .with_host_filter(None)
        .with_operation(ANY)
        .with_permission_type(ANY);
    let response = world.connect(3).call(3, &DeleteAclsRequest::default().with_filters(vec![filter])).await;
    assert_eq!(response.filter_results[0].matching_acls.len(), 3);
    assert_eq!(described(&world, ANY, None).await, found(&[(LITERAL, "other")]));
}
