//! The Kafka client configs of a link's two clusters.

use catalog::{Catalog, Link};
use kafka::{ClientConfig, ConfigError};

/// Returns the client configs of a link's source and destination.
///
/// # Errors
/// Returns [`ConfigError`] if a key is invalid or a cluster is not registered.
pub fn client_configs(catalog: &Catalog, link: &Link) -> Result<(ClientConfig, ClientConfig), ConfigError> {
    let registered =
        |name: &str| {
            catalog.clusters.get(name).map(|c| &c.configs).ok_or_else(|| {
                ConfigError::new("source.cluster", format!("cluster '{name}' is not registered"))
            })
        };
    let source = match &link.source {
        Some(name) => registered(name)?,
        None => &link.configs,
    };
    Ok((ClientConfig::from_configs(source)?, ClientConfig::from_configs(registered(&link.destination)?)?))
}
