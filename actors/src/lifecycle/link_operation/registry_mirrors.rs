//! Removes the failed mirror of a schema registry's topic, and keeps the topic.
//!
//! The destination's registry fails such a mirror with its first write. The mirror can never continue, and nothing
//! is at risk while the schema sync imports.

use std::sync::Arc;
use std::time::Duration;

use catalog::schemas::SchemaPhase;
use catalog::{Action, Catalog, Link, MirrorTopic};
use data_path::clusters::link_clients::LinkClients;
use data_path::clusters::registry_topic;

use super::OperationRunner;
use crate::lifecycle::preflight::after_delete;

pub const TASK: &str = "RegistryMirrors";
/// A round contacts the source only if the set of failed mirrors has changed.
const INTERVAL: Duration = Duration::from_secs(2);

fn imports_schemas(catalog: &Catalog, link: &Link) -> bool {
    catalog.schema_provider(link).schemas.phase == SchemaPhase::Importing
        && !catalog.selects_registry_topics(link)
}

fn has_failed(mirror: &MirrorTopic) -> bool {
    mirror.stop.is_none() && mirror.first_failure().is_some()
}

impl OperationRunner {
    /// Runs until the task is aborted.
    pub async fn remove_failed_registry_mirrors(self) {
        let mut checked = Vec::new();
        while self.wait_for(imports_schemas).await {
            if let Some(link) = self.led_link() {
                let failed: Vec<_> =
                    link.mirrors.values().map(Arc::as_ref).filter(|mirror| has_failed(mirror)).collect();
                let identities: Vec<_> =
                    failed.iter().map(|mirror| (mirror.name.clone(), mirror.producer)).collect();
                if identities != checked {
                    match Box::pin(self.remove_among(&link, &failed)).await {
                        Ok(()) => checked = identities,
                        // The link keeps reporting the failed mirrors until a later round succeeds.
                        Err(why) => tracing::debug!(link = %link.name, "{TASK}: {why}"),
                    }
                }
            }
            tokio::time::sleep(INTERVAL).await;
        }
    }

    async fn remove_among(&self, link: &Link, failed: &[&MirrorTopic]) -> Result<(), String> {
        for topic in registry_topic::among(self.context.clusters.source(), failed).await? {
            let applied = self.context.catalog.applied();
            let key = link.key(&topic);
            let Some(mirror) = applied.catalog.mirror(&key).filter(|mirror| has_failed(mirror)) else {
                continue;
            };
            if !mirror.replaced_configs.is_empty() {
                let clients = LinkClients::new(self.context.dial.clone());
                let restored = after_delete::restore_configs(&clients, &applied.catalog, link, mirror).await;
                restored.map_err(|error| error.to_string())?;
            }
            self.context
                .catalog
                .submit(Action::DeleteMirror { mirror: key })
                .await
                .map_err(|error| error.to_string())?;
            tracing::warn!(link = %link.name, %topic, "removed the failed mirror of a schema registry's storage, and kept the topic");
        }
        Ok(())
    }
}
