//! Has every node log in to every broker of a cluster, try a Fetch there, and measure its distance.
//!
//! The request is JSON on the status service. It only names the cluster, so no address or secret travels.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use catalog::{Catalog, LinkId, NodeId};
use futures_util::future::{BoxFuture, join_all};
use kafka::api::{authorized, fetch};
use kafka::client::Dial;
use kafka::{Client, ClientConfig, Connection, Error};
use peers::Service;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use crate::status::StatusCollector;

/// The limit for the bootstrap, and again for the brokers. It is above the connect timeout, whose error says more.
const STEP_TIMEOUT: Duration = Duration::from_secs(6);
/// The limit for the Fetch and the further handshakes. The broker has just responded, and reads no log for them.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
const CALL_TIMEOUT: Duration = Duration::from_secs(2 * STEP_TIMEOUT.as_secs() + PROBE_TIMEOUT.as_secs() + 1);
/// A broker that seems this far away gets further handshakes, because a pause of this node may be the cause.
const SAMPLED_FROM: Duration = Duration::from_millis(2);
const SAMPLES_MAX: usize = 3;

#[derive(Serialize, Deserialize)]
pub struct Request {
    reach: Target,
}

#[derive(Clone, Serialize, Deserialize)]
pub enum Target {
    Cluster(String),
    SourceOf(LinkId),
}

/// A target's entry in the catalog.
pub struct Registration<'a> {
    pub name: Option<&'a str>,
    pub cluster_id: &'a Arc<str>,
    pub configs: &'a BTreeMap<String, String>,
}

impl Target {
    pub fn find<'a>(&self, catalog: &'a Catalog) -> Option<Registration<'a>> {
        let cluster = match self {
            Self::Cluster(name) => catalog.clusters.get(name.as_str())?,
            Self::SourceOf(link) => {
                let link = catalog.links.get(link)?;
                let Some(name) = &link.source else {
                    return Some(Registration {
                        name: None,
                        cluster_id: &link.source_cluster_id,
                        configs: &link.configs,
                    });
                };
                catalog.clusters.get(name)?
            }
        };
        Some(Registration {
            name: Some(&cluster.name),
            cluster_id: &cluster.cluster_id,
            configs: &cluster.configs,
        })
    }
}

/// One node's result for one cluster.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Reach {
    /// The ids of the brokers that accepted the login.
    pub brokers: Vec<i32>,
    /// The advertised addresses of all brokers.
    #[serde(default)]
    pub addresses: Vec<String>,
    pub problems: Vec<Problem>,
    /// The network's round trip to the nearest broker.
    pub round_trip_ms: Option<u64>,
    /// The error of each broker that accepted the login and served no Fetch. `None` if the bootstrap failed.
    pub fetch_errors: Option<BTreeMap<i32, String>>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Problem {
    /// The broker's id and advertised address. `None` if the bootstrap failed.
    pub broker: Option<(i32, String)>,
    pub cause: Cause,
    pub message: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Cause {
    Login,
    Settings,
    WrongCluster,
    #[serde(other)]
    Network,
}

/// Serves the request of another node.
pub fn serve(dial: Arc<dyn Dial>, catalog: &Catalog, request: Request) -> BoxFuture<'_, Bytes> {
    Box::pin(async move {
        let result = async {
            let found = request.reach.find(catalog).ok_or("its catalog does not have the cluster yet")?;
            let config = ClientConfig::from_configs(found.configs).map_err(|error| error.to_string())?;
            Ok::<_, String>(check(&Client::for_cluster(config, dial, found.cluster_id.clone())).await)
        };
        serde_json::to_vec(&result.await).unwrap_or_default().into()
    })
}

/// Returns the result of each other node, or the reason why it has none.
pub async fn ask_others(
    fleet: &StatusCollector,
    catalog: &Catalog,
    reach: Target,
) -> Vec<(NodeId, Result<Reach, String>)> {
    let request = Bytes::from(serde_json::to_vec(&Request { reach }).unwrap_or_default());
    let mut calls = Vec::new();
    for node in catalog.nodes.keys().copied().filter(|node| *node != fleet.node_id) {
        let call = fleet.peers.call(node, Service::Status, request.clone(), CALL_TIMEOUT);
        calls.push(async move {
            let response = call.await.map_err(|error| format!("it does not respond ({error})"));
            (node, response.and_then(|bytes| decode(&bytes)))
        });
    }
    join_all(calls).await
}

pub(super) fn decode(response: &[u8]) -> Result<Reach, String> {
    serde_json::from_slice(response).unwrap_or_else(|_| Err("its response cannot be read".to_owned()))
}

/// Connects from this node. If the first login fails, no other broker is tried, because that could lock the user out.
pub async fn check(client: &Client) -> Reach {
    let bootstrap = async { authorized::on_topics(&client.any_broker().await?, &[]).await };
    let brokers = match step(None, bootstrap).await {
        Ok((metadata, _)) => metadata.brokers,
        Err(problem) => return Reach { problems: vec![problem], ..Reach::default() },
    };
    let mut steps = Vec::new();
    for (id, address) in &brokers {
        steps.push(async move {
            let connection = step(Some((*id, address.to_string())), log_in(client, address.clone())).await?;
            let samples = timeout(PROBE_TIMEOUT, sample_distance(client, address));
            Ok(tokio::join!(fetch_error(&connection), samples).0)
        });
    }
    let mut reach =
        Reach { addresses: brokers.values().map(ToString::to_string).collect(), ..Reach::default() };
    let mut fetch_errors = BTreeMap::new();
    let mut reached = Vec::new();
    for ((id, address), result) in brokers.iter().zip(join_all(steps).await) {
        match result {
            Ok(fetch_error) => {
                reach.brokers.push(*id);
                reached.push(address.clone());
                fetch_errors.extend(fetch_error.map(|error| (*id, error)));
            }
            Err(problem) => reach.problems.push(problem),
        }
    }
    let round_trip_ms = client.distance_to(&reached).map(|distance| distance.as_millis() as u64);
    Reach { round_trip_ms, fetch_errors: Some(fetch_errors), ..reach }
}

async fn log_in(client: &Client, address: Arc<str>) -> Result<Connection, Error> {
    let connection = client.open_verified(address).await?;
    // A listener that requires SASL closes the connection only at its first request.
    authorized::on_topics(&connection, &[]).await?;
    Ok(connection)
}

async fn fetch_error(connection: &Connection) -> Option<String> {
    match timeout(PROBE_TIMEOUT, Box::pin(fetch::probe(connection))).await {
        Ok(result) => result.err().map(|error| error.to_string()),
        Err(_) => Some(format!("no response within {} s", PROBE_TIMEOUT.as_secs())),
    }
}

async fn sample_distance(client: &Client, address: &Arc<str>) {
    for _ in 0..SAMPLES_MAX {
        let is_near =
            client.distance_to(std::slice::from_ref(address)).is_some_and(|distance| distance < SAMPLED_FROM);
        if is_near || client.sample_distance(address).await.is_err() {
            return;
        }
    }
}

async fn step<T>(
    broker: Option<(i32, String)>,
    work: impl Future<Output = Result<T, Error>>,
) -> Result<T, Problem> {
    let (cause, message) = match timeout(STEP_TIMEOUT, Box::pin(work)).await {
        Ok(Ok(done)) => return Ok(done),
        Ok(Err(error)) => (cause_of(&error), error.to_string()),
        Err(_) => (Cause::Network, format!("no response within {} s", STEP_TIMEOUT.as_secs())),
    };
    Err(Problem { broker, cause, message })
}

fn cause_of(error: &Error) -> Cause {
    match error {
        Error::Authentication { .. } => Cause::Login,
        Error::Config(_) | Error::Tls { .. } | Error::Protocol { .. } => Cause::Settings,
        Error::WrongCluster { .. } => Cause::WrongCluster,
        _ => Cause::Network,
    }
}
