//! The routes for mirror topics.

use api_model::error::IN_DOUBT;
use api_model::{
    AlterMirrorRow, AlterMirrors, CreateMirror, CreateMirrors, CreatedMirrors, DeletedMirror, MirrorPlanBody,
    MirrorRow, Protection, RepairPartitions, RepairedPartitions, RestoreMirrors, TransitionErrorRow,
};
use serde_json::{Value, json};

use super::paths::{LinkName, Query, escaped};
use super::received::{Received, Response, parse};
use super::{Client, Method};
use crate::failure::Failure;

/// The maximum number of topics that the API accepts in one request.
const TOPICS_MAX: usize = 1_000;

/// The result of an action for each selected topic.
pub type MirrorResults = Received<Vec<AlterMirrorRow>>;

#[derive(Clone, Copy, Debug)]
pub enum MirrorAction<'a> {
    Pause,
    Resume,
    Promote { block_writes: Option<bool> },
    CancelPromotion,
    Failover,
    Reverse { is_paused: bool, back_link: Option<&'a str>, block_writes: Option<bool> },
    DismissForeignConfig,
    ClearOverrides { key: Option<&'a str> },
}

impl MirrorAction<'_> {
    fn path(self, link: &LinkName, dry_run: bool) -> String {
        let query = Query::dry_run(dry_run);
        let (verb, query) = match self {
            Self::Pause => ("pause", query),
            Self::Resume => ("resume", query),
            Self::Promote { block_writes } => ("promote", query.optional("block_writes", block_writes)),
            Self::CancelPromotion => ("promote", query.with("cancel", true)),
            Self::Failover => ("failover", query),
            Self::Reverse { is_paused, back_link, block_writes } => (
                if is_paused { "reverse-and-pause-mirror" } else { "reverse-and-start-mirror" },
                query.optional("back_link", back_link).optional("block_writes", block_writes),
            ),
            Self::DismissForeignConfig => ("dismiss-foreign-config", query),
            Self::ClearOverrides { key } => ("clear-overrides", query.optional("key", key)),
        };
        format!("{}/mirrors:{verb}{query}", link.path())
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub struct MirrorDeletion {
    pub delete_topic: bool,
    /// The node abandons a stop that cannot finish.
    pub abandon: bool,
}

/// The cluster from which an export reads.
#[derive(Clone, Copy, Debug)]
pub enum ExportSide<'a> {
    Source { back_link: Option<&'a str> },
    Destination,
}

impl Client {
    /// Lists mirrors. The node validates `status`, because it may know more statuses than this version.
    pub fn mirrors(&self, link: &LinkName, status: Option<&str>) -> Response<Vec<MirrorRow>> {
        let query = Query::default().optional("mirror_status", status);
        parse(self.list(&format!("{}/mirrors{query}", link.path()))?)
    }

    pub fn mirror(&self, link: &LinkName, topic: &str) -> Response<MirrorRow> {
        parse(self.get(&link.mirror_path(topic))?)
    }

    /// Returns the mirror at the path that a node has sent in [`AlterMirrorRow::reversed_mirror`].
    pub fn reversed_mirror(&self, path: &str) -> Response<MirrorRow> {
        parse(self.get(path)?)
    }

    pub fn transition_errors(&self, link: &LinkName, topic: &str) -> Response<Vec<TransitionErrorRow>> {
        let mirror =
            self.get(&format!("{}?include_state_transition_errors=true", link.mirror_path(topic)))?;
        parse(mirror["mirror_state_transition_errors"].clone())
    }

    pub fn plan_mirror(&self, link: &LinkName, body: &CreateMirror) -> Response<MirrorPlanBody> {
        parse(self.post(&format!("{}/mirrors{}", link.path(), Query::dry_run(true)), body)?)
    }

    pub fn create_mirror(&self, link: &LinkName, body: &CreateMirror) -> Response<MirrorRow> {
        parse(self.post(&format!("{}/mirrors", link.path()), body)?)
    }

    pub fn create_mirrors(
        &self,
        link: &LinkName,
        body: &CreateMirrors,
        dry_run: bool,
    ) -> Response<CreatedMirrors> {
        let path = format!("{}/mirrors:create{}", link.own_path(), Query::dry_run(dry_run));
        parse(self.call(&Method::SlowPost(super::json(body)?), &path)?)
    }

    pub fn delete_mirror(
        &self,
        link: &LinkName,
        topic: &str,
        deletion: MirrorDeletion,
        dry_run: bool,
    ) -> Response<DeletedMirror> {
        let query = Query::dry_run(dry_run)
            .with("delete_topic", deletion.delete_topic)
            .flag("abandon", deletion.abandon);
        parse(self.delete(&format!("{}{query}", link.mirror_path(topic)))?)
    }

    /// Applies an action in one request. The dry run of a stop also returns the assessment of all selected topics.
    pub fn alter_mirrors(
        &self,
        link: &LinkName,
        action: MirrorAction<'_>,
        body: &AlterMirrors,
        dry_run: bool,
    ) -> Result<(MirrorResults, Option<Protection>), Failure> {
        let response = self.post(&action.path(link, dry_run), body)?;
        Ok((
            parse(response["data"].clone())?,
            parse::<Option<Protection>>(response["protection"].clone())?.body,
        ))
    }

    /// Applies an action to named topics, in batches of the size that the API accepts.
    ///
    /// If a request fails after an earlier one has succeeded, each topic of the failed batch gets an error row.
    /// The caller can then still report the changes that were applied.
    pub fn alter_named_mirrors(
        &self,
        link: &LinkName,
        action: MirrorAction<'_>,
        topics: &[String],
        dry_run: bool,
    ) -> Result<MirrorResults, Failure> {
        let mut rows = Vec::new();
        // Only one request for all mirrors lands on a cut. Such a link accepts any number of names.
        let has_cut = topics.len() > TOPICS_MAX
            && matches!(action, MirrorAction::Failover)
            && self.link(link)?.protection.cut.is_some();
        for batch in topics.chunks(if has_cut { topics.len() } else { TOPICS_MAX }) {
            let body =
                AlterMirrors { mirror_topic_names: Some(batch.to_vec()), mirror_topic_name_pattern: None };
            match self.alter_mirrors(link, action, &body, dry_run) {
                Ok((results, _)) => rows.extend(results.json.as_array().into_iter().flatten().cloned()),
                Err(why) if rows.is_empty() => return Err(why),
                Err(why) => {
                    let code = if why.is_transient { 503 } else { IN_DOUBT };
                    for topic in batch {
                        rows.push(json!(AlterMirrorRow {
                            mirror_topic_name: topic.clone(),
                            error_code: Some(code),
                            error_message: Some(why.message.clone()),
                            ..AlterMirrorRow::default()
                        }));
                    }
                }
            }
        }
        parse(Value::Array(rows))
    }

    pub fn restore_mirrors(
        &self,
        link: &LinkName,
        back_link: Option<&str>,
        body: &RestoreMirrors,
        dry_run: bool,
    ) -> Result<MirrorResults, Failure> {
        let query = Query::dry_run(dry_run).optional("back_link", back_link);
        let path = format!("{}/mirrors:truncate-and-restore{query}", link.path());
        let response = self.call(&Method::SlowPost(super::json(body)?), &path)?;
        parse(response["data"].clone())
    }

    pub fn repair_partitions(
        &self,
        link: &LinkName,
        topic: &str,
        log_end_offsets: Option<Vec<i64>>,
    ) -> Response<RepairedPartitions> {
        let query = Query::dry_run(log_end_offsets.is_none());
        let path = format!("{}/mirrors/{}/partitions:repair{query}", link.own_path(), escaped(topic));
        let body = RepairPartitions { log_end_offsets: log_end_offsets.unwrap_or_default() };
        parse(self.call(&Method::Post(json!(body)), &path)?)
    }

    pub fn divergent_records(
        &self,
        link: &LinkName,
        side: ExportSide<'_>,
        topic: &str,
        partition: u32,
        offset: i64,
    ) -> Result<String, Failure> {
        let query = Query::default().with("partition", partition).with("offset", offset);
        let query = match side {
            ExportSide::Source { back_link } => query.optional("back_link", back_link),
            ExportSide::Destination => query.flag("destination", true),
        };
        let path = format!("{}/mirrors/{}/divergent-records{query}", link.own_path(), escaped(topic));
        self.call_for_text(&super::Method::Get, &path, super::READ_FAILOVER_TIMEOUT)
    }
}
