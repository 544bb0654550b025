//! The Kafka clients of one API request. The checks of a request share their connections and logins.

use std::sync::Arc;

use catalog::{Catalog, Cluster, Link, LinkId};
use kafka::client::Dial;
use kafka::{Client, ClientConfig, ConfigError};
use parking_lot::Mutex;

use crate::clusters::known_stamps::KnownStamps;
use crate::clusters::ownership::guarded_destination;
use crate::config::client::client_configs;
use crate::support::catalog_port::CatalogPort;

/// Creates the client of each cluster on first use, and then returns the same client. Clones share their clients, and
/// the connections close with the last clone.
///
/// A client belongs to a cluster and its configs, so a link and its reverse link have the same two clients. A client
/// connects with its first request. No function here waits for a cluster or sets a time limit.
///
/// The functions that take a link fail if its client configs are invalid, or if another fleet has taken it.
#[derive(Clone)]
pub struct LinkClients {
    dial: Arc<dyn Dial>,
    stamps: KnownStamps,
    created: Arc<Mutex<Vec<(ClientKey, Client)>>>,
}

#[derive(PartialEq)]
struct ClientKey {
    cluster_id: Arc<str>,
    config: ClientConfig,
    /// The link and the generation of its ownership, if the client's changes depend on that ownership.
    guard: Option<(LinkId, u64)>,
}

impl LinkClients {
    pub fn new(dial: Arc<dyn Dial>) -> Self {
        Self { dial, stamps: KnownStamps::default(), created: Arc::default() }
    }

    /// Returns clients that change nothing for a link that has moved on since this catalog's state.
    pub fn of_node(dial: Arc<dyn Dial>, catalog: Arc<dyn CatalogPort>) -> Self {
        Self { stamps: KnownStamps::for_requests(catalog), ..Self::new(dial) }
    }

    /// Returns a set that shares no connection with this one.
    pub fn separate(&self) -> Self {
        Self { created: Arc::default(), ..self.clone() }
    }

    /// Returns the dialer, for schema registries and for brokers whose cluster id is not known yet.
    pub fn dial(&self) -> Arc<dyn Dial> {
        self.dial.clone()
    }

    /// Returns the clients of the link's source and destination, for reads and validations.
    pub fn both(&self, catalog: &Catalog, link: &Link) -> Result<(Client, Client), ConfigError> {
        let (source, destination) = client_configs(catalog, link)?;
        let source = self.unguarded(&link.source_cluster_id, source);
        let destination = self.unguarded(&link.destination_cluster_id, destination);
        Ok((source, destination))
    }

    /// Returns the client of the link's source, for reads.
    pub fn source(&self, catalog: &Catalog, link: &Link) -> Result<Client, ConfigError> {
        let (source, _) = client_configs(catalog, link)?;
        Ok(self.unguarded(&link.source_cluster_id, source))
    }

    /// Returns the client of the link's destination, for reads and validations.
    pub fn destination(&self, catalog: &Catalog, link: &Link) -> Result<Client, ConfigError> {
        let (_, destination) = client_configs(catalog, link)?;
        Ok(self.unguarded(&link.destination_cluster_id, destination))
    }

    /// Returns the client that changes the link's destination. It changes nothing unless this fleet owns the link.
    /// A link without a recovery record cannot be taken, so it gets the client of [`Self::destination`].
    pub fn destination_for_changes(&self, catalog: &Catalog, link: &Link) -> Result<Client, ConfigError> {
        if !link.keeps_record() {
            return self.destination(catalog, link);
        }
        let (_, config) = client_configs(catalog, link)?;
        let guard = Some((link.id.clone(), link.ownership.generation));
        let key = ClientKey { cluster_id: link.destination_cluster_id.clone(), config, guard };
        Ok(self.find_or_create(key, |key| {
            guarded_destination(link, key.config.clone(), self.dial(), self.stamps.clone())
        }))
    }

    /// Returns the client of a registered cluster.
    pub fn cluster(&self, cluster: &Cluster) -> Result<Client, ConfigError> {
        Ok(self.unguarded(&cluster.cluster_id, ClientConfig::from_configs(&cluster.configs)?))
    }

    /// Returns the clients for a plan that validates new topics at the link's destination. They are separate if an
    /// earlier plan has used up the mutation quota, because a broker still answers a new connection's first request.
    pub async fn for_validations(&self, catalog: &Catalog, link: &Link) -> Result<Self, ConfigError> {
        let is_throttled = self.destination(catalog, link)?.are_mutations_throttled().await;
        Ok(if is_throttled { self.separate() } else { self.clone() })
    }

    fn unguarded(&self, cluster_id: &Arc<str>, config: ClientConfig) -> Client {
        let key = ClientKey { cluster_id: cluster_id.clone(), config, guard: None };
        self.find_or_create(key, |key| {
            Client::for_cluster(key.config.clone(), self.dial(), cluster_id.clone())
        })
    }

    fn find_or_create(&self, key: ClientKey, create: impl FnOnce(&ClientKey) -> Client) -> Client {
        let mut created = self.created.lock();
        if let Some((_, client)) = created.iter().find(|(known, _)| *known == key) {
            return client.clone();
        }
        let client = create(&key);
        created.push((key, client.clone()));
        client
    }
}
