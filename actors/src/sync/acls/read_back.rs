//! Waits until the brokers apply a change of ACLs. The controller acknowledges it before they have learned of it.

use std::time::Duration;

use futures_util::future::join_all;
use kafka::api::acls::{self, Acl, AclQuery};
use kafka::{Client, Error};
use tokio::time::{sleep, timeout};

use super::AclWrite;

/// A broker that lags for longer must not hold a failover.
const LIMIT: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_millis(50);

/// Brokers apply changes in order, so the `last` one stands for all before it.
pub(super) async fn wait(client: &Client, last: &Acl, write: AclWrite) {
    let should_exist = matches!(write, AclWrite::Create);
    let cause = match timeout(LIMIT, Box::pin(on_all_brokers(client, last, should_exist))).await {
        Ok(Ok(())) => return,
        Ok(Err(error)) => error.to_string(),
        Err(_) => "it lags".to_owned(),
    };
    tracing::warn!(cause, "a broker has not confirmed the changed ACLs, and may refuse clients for a moment");
}

async fn on_all_brokers(client: &Client, acl: &Acl, should_exist: bool) -> Result<(), Error> {
    let brokers = client.metadata(Some(&[])).await?.brokers;
    let waits: Vec<_> =
        brokers.into_keys().map(|broker| on_broker(client, broker, acl, should_exist)).collect();
    join_all(waits).await.into_iter().collect()
}

async fn on_broker(client: &Client, broker: i32, acl: &Acl, should_exist: bool) -> Result<(), Error> {
    let query = AclQuery {
        resource_type: Some(acl.resource_type),
        covering: Some(acl.resource_name.clone()),
        principal: Some(acl.principal.clone()),
        permission: Some(acl.permission),
    };
    let connection = client.acl_connection(broker).await?;
    while acls::describe_matching(&connection, &query).await?.acls.contains(acl) != should_exist {
        sleep(PAUSE).await;
    }
    Ok(())
}
