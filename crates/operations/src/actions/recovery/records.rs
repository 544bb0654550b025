//! Reads the recovery records of a cluster, one at a time, because a decoded record can be large.

use std::sync::Arc;
use std::time::Duration;

use actors::lifecycle::preflight::PreflightError;
use actors::sync::recovery::input;
use api_model::RecoveryRecordRow;
use api_model::limits::MESSAGE_NAMES_MAX;
use api_model::text::named;
use catalog::ownership::RECORD_PREFIX;
use catalog::recovery::LinkRecord;
use catalog::{Catalog, Cluster, Link, LinkId};
use data_path::clusters::recovery_store::{self, StoreError, StoredRecord, topic_name};
use kafka::Client;
use tokio::time::{Instant, sleep};

use crate::api::Api;
use crate::error::{ApiError, ApiResult};

/// A cluster is the destination of at most this many links. Further records are listed without being read.
const READ_MAX: usize = 1_000;
/// A read fails if a living fleet replaces the record at the same moment.
const RETRY_LIMIT: Duration = Duration::from_secs(1);

pub struct Records {
    pub client: Client,
    cluster: Arc<str>,
}

pub struct Found {
    pub stored: StoredRecord,
    pub record: LinkRecord,
}

impl Found {
    pub fn row(&self, catalog: &Catalog) -> RecoveryRecordRow {
        let link = self.record.link();
        RecoveryRecordRow {
            link_name: Some(link.name.to_string()),
            source_cluster: Some(link.source.as_ref().unwrap_or(&link.source_cluster_id).to_string()),
            mirrors: Some(link.mirrors.len()),
            written_at_ms: Some(self.stored.written_at_ms),
            generation: Some(self.stored.generation),
            ..unread_row(catalog, &link.id)
        }
    }
}

fn unread_row(catalog: &Catalog, id: &LinkId) -> RecoveryRecordRow {
    RecoveryRecordRow {
        link_id: id.to_string(),
        topic: topic_name(id),
        is_in_fleet: catalog.links.get(id).is_some_and(|link| !link.is_taken()),
        ..RecoveryRecordRow::default()
    }
}

impl Records {
    pub fn at(api: &Api, cluster: &Cluster) -> ApiResult<Self> {
        let client = api.clients.cluster(cluster).map_err(PreflightError::from)?;
        Ok(Self { client, cluster: cluster.name.clone() })
    }

    pub async fn list(&self, catalog: &Catalog) -> ApiResult<Vec<RecoveryRecordRow>> {
        Ok(self.rows(catalog, &self.ids().await?).await)
    }

    async fn ids(&self) -> ApiResult<Vec<LinkId>> {
        recovery_store::list(&self.client).await.map_err(|error| self.error(error))
    }

    async fn rows(&self, catalog: &Catalog, ids: &[LinkId]) -> Vec<RecoveryRecordRow> {
        let mut rows = Vec::new();
        for (position, id) in ids.iter().enumerate() {
            let result = match position < READ_MAX {
                true => self.read(id).await.map_err(|error| error.message),
                false => Err(format!("only {READ_MAX} records are read; name the link by its id")),
            };
            match result {
                Ok(found) => rows.extend(found.map(|found| found.row(catalog))),
                Err(why) => rows.push(RecoveryRecordRow { error: Some(why), ..unread_row(catalog, id) }),
            }
        }
        rows
    }

    /// Returns the recorded links from this source, and the errors of the records that cannot be read.
    pub async fn links_from(
        &self,
        source_cluster_id: &str,
        is_wanted: impl Fn(&LinkId) -> bool,
    ) -> ApiResult<(Vec<Link>, Vec<String>)> {
        let (mut links, mut errors) = (Vec::new(), Vec::new());
        let mut ids = self.ids().await?;
        ids.retain(is_wanted);
        for id in ids.iter().take(READ_MAX) {
            match self.read(id).await {
                Ok(Some(found)) if *found.record.link().source_cluster_id == *source_cluster_id => {
                    links.push(found.record.link().clone());
                }
                Ok(_) => {}
                Err(error) => errors.push(error.message),
            }
        }
        Ok((links, errors))
    }

    /// Returns the id of the only recorded link with this name or id.
    pub async fn find(&self, catalog: &Catalog, wanted: &str) -> ApiResult<LinkId> {
        let ids = self.ids().await?;
        match ids.iter().find(|id| &*id.0 == wanted) {
            Some(id) => Ok(id.clone()),
            None => choose(&self.rows(catalog, &ids).await, wanted, &self.cluster),
        }
    }

    pub async fn require(&self, id: &LinkId) -> ApiResult<Found> {
        let missing = || ApiError::not_found(format!("topic '{}' holds no recovery record", topic_name(id)));
        self.read(id).await?.ok_or_else(missing)
    }

    async fn read(&self, id: &LinkId) -> ApiResult<Option<Found>> {
        let refusal =
            |why: String| ApiError::conflict(format!("the record in topic '{}' {why}", topic_name(id)));
        let deadline = Instant::now() + RETRY_LIMIT;
        let mut stored = recovery_store::read(&self.client, id).await;
        while matches!(stored, Err(StoreError::Unavailable(_))) && Instant::now() < deadline {
            sleep(RETRY_LIMIT / 4).await;
            stored = recovery_store::read(&self.client, id).await;
        }
        let Some(stored) = stored.map_err(|error| self.error(error))? else { return Ok(None) };
        let record = input::read(id, &stored.bytes).map_err(|error| refusal(error.to_string()))?;
        Ok(Some(Found { stored, record }))
    }

    pub fn error(&self, error: StoreError) -> ApiError {
        let cluster = format!("cluster '{}'", self.cluster);
        match error {
            StoreError::Unavailable(message) | StoreError::NotReadable(message) => {
                PreflightError::Unreachable { cluster, message }.into()
            }
            error => ApiError::conflict(format!("{cluster}: {error}")),
        }
    }
}

fn choose(rows: &[RecoveryRecordRow], name: &str, cluster: &str) -> ApiResult<LinkId> {
    let matching = Vec::from_iter(rows.iter().filter(|row| row.link_name.as_deref() == Some(name)));
    let errors = Vec::from_iter(rows.iter().filter_map(|row| row.error.as_deref()).take(MESSAGE_NAMES_MAX));
    match matching[..] {
        [only] => Ok(LinkId(only.link_id.as_str().into())),
        [] if errors.is_empty() => Err(ApiError {
            message: format!(
                "cluster '{cluster}' shows no recovery record of link '{name}'; check that the login has READ on the \
                 topics with the prefix {RECORD_PREFIX}, and list the records with \
                 'lockstep link recover --destination {cluster}'"
            ),
            ..ApiError::no_link(name, cluster)
        }),
        [] => Err(ApiError::conflict(format!(
            "no usable record belongs to link '{name}': {}",
            errors.join("; ")
        ))),
        _ => Err(ApiError::conflict(format!(
            "several records belong to a link '{name}'; instead of the name, give one of the {}",
            named("id", matching.iter().map(|row| &row.link_id), MESSAGE_NAMES_MAX)
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_selects_exactly_one_record_and_never_hides_a_damaged_one() {
        let row = |id: &str, name: &str| RecoveryRecordRow {
            link_id: id.into(),
            link_name: Some(name.into()),
            ..Default::default()
        };
        let damaged = RecoveryRecordRow { error: Some("it is damaged".into()), ..Default::default() };
        let rows = [row("1", "once"), row("2", "twice"), row("3", "twice"), damaged];
        assert_eq!(choose(&rows, "once", "west").unwrap(), LinkId("1".into()));
        assert!(choose(&rows, "twice", "west").unwrap_err().message.ends_with("ids '2', '3'"));
        assert!(choose(&rows, "other", "west").unwrap_err().message.ends_with("it is damaged"));
        assert_eq!(choose(&rows[..3], "other", "west").unwrap_err().status, 404);
    }
}
