//! The peer service through which members pass fleet keys to each other.
//!
//! These calls are the only way in which a key leaves a node. They use the peers' mutual TLS, and are never
//! logged or stored.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use catalog::NodeId;
use futures_util::stream::FuturesUnordered;
use kafka::config::secret::KeyId;
use peers::Service;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::FleetKeys;
use super::cipher::FleetKey;

/// A call takes a round trip and either a sync or a round trip to the Raft leader.
const CALL_TIMEOUT: Duration = Duration::from_secs(3);

/// Messages are JSON, so the names of variants and fields are part of the peer protocol.
#[derive(Serialize, Deserialize)]
pub(super) enum Request {
    Store(FleetKey),
    Fetch(BTreeSet<KeyId>),
    List,
}

#[derive(Serialize, Deserialize)]
pub(super) enum Response {
    /// The key is durable.
    Stored,
    /// The requested keys that the node has.
    Keys(Vec<FleetKey>),
    Held(HeldKeys),
    Failed(String),
}

/// The state of one node's key file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldKeys {
    pub ids: BTreeSet<KeyId>,
    /// True if `--secret-key-file` protects the file.
    pub is_wrapped: bool,
}

impl FleetKeys {
    /// Sends a request to every other member, and yields the responses as they arrive.
    pub(super) fn ask_others(
        &self,
        request: &Request,
    ) -> FuturesUnordered<impl Future<Output = (NodeId, Response)> + Send + use<>> {
        let applied = self.applied();
        let me = self.consensus.node_id();
        let request = encode(request);
        let calls = FuturesUnordered::new();
        for id in applied.catalog.nodes.keys().copied().filter(|id| *id != me) {
            let call = self.peers.call(id, Service::Secrets, request.clone(), CALL_TIMEOUT);
            calls.push(async move {
                let response = call.await.map_err(|error| error.to_string()).and_then(|bytes| decode(&bytes));
                (id, response.unwrap_or_else(Response::Failed))
            });
        }
        calls
    }

    /// Serves a call from another node to [`Service::Secrets`].
    pub async fn serve(&self, from: NodeId, request: Bytes) -> Bytes {
        encode(&self.respond(from, &request).await.unwrap_or_else(Response::Failed))
    }

    async fn respond(&self, from: NodeId, request: &[u8]) -> Result<Response, String> {
        let request: Request = decode(request)?;
        let applied = match request {
            // A node that lags must not give a key to a member that was removed in the meantime.
            Request::Fetch(_) => self.consensus.read().await.map_err(|error| error.to_string())?,
            Request::Store(_) | Request::List => self.applied(),
        };
        if !applied.catalog.nodes.contains_key(&from) {
            return Err(format!("node {from} is not known as a member of the fleet"));
        }
        let keys = &self.store.keys;
        Ok(match request {
            Request::Store(key) => {
                keys.add(vec![key]).await?;
                Response::Stored
            }
            Request::Fetch(ids) => Response::Keys(ids.into_iter().filter_map(|id| keys.get(id)).collect()),
            Request::List => Response::Held(self.held_here()),
        })
    }

    pub(super) fn held_here(&self) -> HeldKeys {
        HeldKeys { ids: self.store.keys.ids(), is_wrapped: self.store.keys.is_wrapped() }
    }
}

/// Encoding these types cannot fail. The receiver would reject the empty message.
pub(super) fn encode(message: &impl Serialize) -> Bytes {
    serde_json::to_vec(message).unwrap_or_default().into()
}

pub(super) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    // The parser's error is dropped, because it could quote a key.
    serde_json::from_slice(bytes).map_err(|_| "a message about fleet keys is malformed".to_owned())
}
