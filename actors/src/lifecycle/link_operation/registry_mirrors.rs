//! Removes the failed mirror of a schema registry's topic, and keeps the topic.
//!
//! The destination's registry fails such a mirror with its first write. The mirror can never continue, and nothing
//! is at risk while the schema sync imports.

use std::sync::Arc;
use std::time::Duration;

use catalog::schemas::SchemaPhase;
use catalog::{Action, Catalog, Link, MirrorTopic, ProducerIdentity};
use consensus::Applied;
use data_path::clusters::link_clients::LinkClients;
use data_path::clusters::registry_topic;
use data_path::status::problem::Problem;

use crate::lifecycle::preflight::after_delete;
use crate::sync::context::LinkContext;
use crate::sync::runner::{LinkTask, Schedule};

const TASK: &str = "RegistryMirrors";
/// A round contacts the source only if the set of failed mirrors has changed.
const INTERVAL: Duration = Duration::from_secs(2);

fn imports_schemas(catalog: &Catalog, link: &Link) -> bool {
    catalog.schema_provider(link).schemas.phase == SchemaPhase::Importing
        && !catalog.selects_registry_topics(link)
}

fn has_failed(mirror: &MirrorTopic) -> bool {
    mirror.stop.is_none() && mirror.first_failure().is_some()
}

#[derive(Default)]
pub(crate) struct RegistryMirrorRemoval {
    /// The failed mirrors of the last round that succeeded.
    checked: Vec<(Arc<str>, Option<ProducerIdentity>)>,
}

impl LinkTask for RegistryMirrorRemoval {
    const NAME: &'static str = TASK;
    const IS_LISTED: bool = false;

    fn schedule(&mut self, context: &LinkContext, catalog: &Catalog, link: &Link) -> Schedule {
        if context.manages(link) && imports_schemas(catalog, link) {
            Schedule::After(INTERVAL)
        } else {
            Schedule::Off
        }
    }

    async fn round(&mut self, context: &LinkContext, _: &Applied, link: &Arc<Link>) -> Vec<Problem> {
        let failed: Vec<_> =
            link.mirrors.values().map(Arc::as_ref).filter(|mirror| has_failed(mirror)).collect();
        let identities: Vec<_> = failed.iter().map(|mirror| (mirror.name.clone(), mirror.producer)).collect();
        if identities != self.checked {
            match Box::pin(remove_among(context, link, &failed)).await {
                Ok(()) => self.checked = identities,
                // The link keeps reporting the failed mirrors until a later round succeeds.
                Err(why) => tracing::debug!(link = %link.name, "{TASK}: {why}"),
            }
        }
        Vec::new()
    }
}

async fn remove_among(context: &LinkContext, link: &Link, failed: &[&MirrorTopic]) -> Result<(), String> {
    for topic in registry_topic::among(context.clusters.source(), failed).await? {
        let applied = context.catalog.applied();
        let key = link.key(&topic);
        let Some(mirror) = applied.catalog.mirror(&key).filter(|mirror| has_failed(mirror)) else {
            continue;
        };
        if !mirror.replaced_configs.is_empty() {
            let clients = LinkClients::new(context.dial.clone());
            let permit = context.permit(|_, _| true);
            let restore =
                after_delete::restore_configs(&clients, &applied.catalog, link, mirror, Some(permit));
            restore.await.map_err(|error| error.to_string())?;
        }
        context
            .catalog
            .submit(Action::DeleteMirror { mirror: key })
            .await
            .map_err(|error| error.to_string())?;
        tracing::warn!(link = %link.name, %topic, "removed the failed mirror of a schema registry's storage, and kept the topic");
    }
    Ok(())
}
