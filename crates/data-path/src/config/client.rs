//! The Kafka client configs of a link's two clusters.

use catalog::{Catalog, Link};
use kafka::{ClientConfig, ConfigError};

/// Returns the client configs of a link's source and destination.
///
/// # Errors
/// Returns [`ConfigError`] if a key is invalid, a cluster is not registered, or another fleet has taken the link.
pub fn client_configs(catalog: &Catalog, link: &Link) -> Result<(ClientConfig, ClientConfig), ConfigError> {
    link.check_owned().map_err(|message| ConfigError::new("link", message))?;
    client_configs_even_if_taken(catalog, link)
}

/// Works like [`client_configs`], for a caller that only compares logins.
pub fn client_configs_even_if_taken(
    catalog: &Catalog,
    link: &Link,
) -> Result<(ClientConfig, ClientConfig), ConfigError> {
    let (source, destination) = cluster_configs(catalog, link)?;
    Ok((ClientConfig::from_configs(source)?, ClientConfig::from_configs(destination)?))
}

type Configs = std::collections::BTreeMap<String, String>;

/// Returns the stored configs of the link's source and destination.
pub fn cluster_configs<'a>(
    catalog: &'a Catalog,
    link: &'a Link,
) -> Result<(&'a Configs, &'a Configs), ConfigError> {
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
    Ok((source, registered(&link.destination)?))
}
