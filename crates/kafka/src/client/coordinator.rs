//! Finds the broker that coordinates a consumer group or a transactional id.

use std::collections::BTreeMap;
use std::sync::Arc;

use kafka_protocol::messages::FindCoordinatorRequest;
use kafka_protocol::protocol::StrBytes;
use runtime::batch::Batched;
use tokio::sync::OwnedSemaphorePermit;

use crate::client::Client;
use crate::error::{Error, ErrorCode};
use crate::net::bounds_check::Field::{Array, I16, I32, Since, Str, Tags, Until};
use crate::net::connection::versions::api;
use crate::net::connection::{Api, CONTROL_FRAME_BYTES_MAX, Connection, SharedResult};

pub(crate) static FIND_COORDINATOR: Api = api!(
    FindCoordinator,
    versions: [4, 2, 3, 1],
    flexible_from: 3,
    response: &[
        I32,
        Until(3, &[I16, Str, I32, Str, I32]),
        Since(4, &[Array(&[Str, I32, Str, I32, I16, Str, Tags])]),
        Tags,
    ]
);

/// The first version in which one request can have several keys (KIP-699).
const BATCHED_LOOKUP_VERSION: i16 = 4;
const GROUP_KEY_TYPE: i8 = 0;
const TRANSACTION_KEY_TYPE: i8 = 1;

/// The coordinator's broker id, or the error code, for each key.
pub type CoordinatorsByKey = BTreeMap<String, Result<i32, ErrorCode>>;

/// Returns the coordinators of these groups. `COORDINATOR_NOT_AVAILABLE` is retriable.
/// `GROUP_AUTHORIZATION_FAILED` means that DESCRIBE on the group is missing.
///
/// # Errors
/// Returns the errors of [`Connection::call`].
pub async fn find_for_groups(client: &Client, groups: &[&str]) -> Result<CoordinatorsByKey, Error> {
    find(&client.any_broker().await?, groups, GROUP_KEY_TYPE).await
}

/// Returns how many of these groups one request on this connection can look up.
pub fn groups_per_lookup(connection: &Connection, groups: &[&str]) -> usize {
    // Besides the key, an entry of the response has a host name of up to 253 bytes, numbers and an error message.
    const ENTRY_BYTES: usize = 500;
    if !connection.version(&FIND_COORDINATOR).is_ok_and(|(version, ..)| version >= BATCHED_LOOKUP_VERSION) {
        return 1;
    }
    let longest = groups.iter().map(|group| group.len()).max().unwrap_or_default();
    (CONTROL_FRAME_BYTES_MAX / (ENTRY_BYTES + longest)).max(1)
}

/// Returns the coordinators of these groups according to one broker.
pub(crate) async fn find_for_groups_at(
    client: &Client,
    broker: i32,
    groups: &[&str],
) -> Result<CoordinatorsByKey, Error> {
    find(&client.control(broker).await?, groups, GROUP_KEY_TYPE).await
}

struct TransactionalIdQuery(String);

impl Batched for TransactionalIdQuery {
    type Response = SharedResult<CoordinatorsByKey>;
    const WEIGHT_MAX: usize = 500;

    fn conflicts_with(&self, other: &Self) -> bool {
        self.0 == other.0
    }
}

async fn find_batch(
    connection: Connection,
    batch: Vec<TransactionalIdQuery>,
) -> SharedResult<CoordinatorsByKey> {
    let ids: Vec<&str> = batch.iter().map(|query| query.0.as_str()).collect();
    find(&connection, &ids, TRANSACTION_KEY_TYPE).await.map(Arc::new)
}

/// Returns a connection to the coordinator of a transactional id, and a permit to hold during the request.
pub(crate) async fn connect_for_transactional_id(
    client: &Client,
    id: &str,
) -> Result<(Connection, Option<OwnedSemaphorePermit>), Error> {
    let what = format!("FindCoordinator of transactional id {id}");
    let (connection, query) = (client.any_broker().await?, TransactionalIdQuery(id.to_owned()));
    let found = match connection.version(&FIND_COORDINATOR)?.0 >= BATCHED_LOOKUP_VERSION {
        true => connection.batched(query, find_batch).await?,
        false => find_batch(connection, vec![query]).await?,
    };
    // A response that omits the id is treated as if the coordinator were not available yet.
    match found.get(id).copied().unwrap_or(Err(ErrorCode::COORDINATOR_NOT_AVAILABLE)) {
        Ok(broker) => client.transaction_connection(broker).await,
        Err(code) => Err(Error::Broker { what, code }),
    }
}

async fn find(connection: &Connection, keys: &[&str], key_type: i8) -> Result<CoordinatorsByKey, Error> {
    let text = |key: &str| StrBytes::from_string(key.to_owned());
    let to_result = |node: i32, code: i16| ErrorCode::of(code).map_or(Ok(node), Err);
    let request = FindCoordinatorRequest::default().with_key_type(key_type);
    if connection.version(&FIND_COORDINATOR)?.0 >= BATCHED_LOOKUP_VERSION {
        let request = request.with_coordinator_keys(keys.iter().map(|key| text(key)).collect());
        let (found, _) = connection.call(&FIND_COORDINATOR, &request).await?;
        let found = found.coordinators.into_iter();
        return Ok(found.map(|f| (f.key.to_string(), to_result(f.node_id.0, f.error_code))).collect());
    }
    let mut all = CoordinatorsByKey::new();
    for key in keys {
        let request = request.clone().with_key(text(key));
        let (found, _) = connection.call(&FIND_COORDINATOR, &request).await?;
        all.insert((*key).to_owned(), to_result(found.node_id.0, found.error_code));
    }
    Ok(all)
}
