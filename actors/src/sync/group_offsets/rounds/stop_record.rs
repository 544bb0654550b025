//! Records the committed offsets of stopping topics for a later revert (ADR 32). No stop waits for this task.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use catalog::stop_offsets::{self, COMMAND_BYTES_MAX, TopicOffsets};
use catalog::{Action, Catalog, Link};
use consensus::Applied;
use data_path::status::problem::Problem;
use kafka::Client;
use offset_rules::plan::Positions;
use offset_rules::revert;

use crate::sync::context::LinkContext;
use crate::sync::group_offsets::rounds::restored_offsets::groups_of_topics;
use crate::sync::group_offsets::share_groups;
use crate::sync::runner::{LinkTask, Schedule};

/// The mirrors of a link are fenced one after the other, and each round reads every group.
const INTERVAL: Duration = Duration::from_secs(1);

pub struct StopRecord;

impl LinkTask for StopRecord {
    const NAME: &'static str = "StopOffsetRecord";
    const IS_LISTED: bool = false;

    fn schedule(&mut self, context: &LinkContext, _: &Catalog, link: &Link) -> Schedule {
        let is_due =
            context.manages(link) && !revert::awaiting_record(link, context.clusters.now_ms()).is_empty();
        if is_due { Schedule::Every(INTERVAL) } else { Schedule::Off }
    }

    async fn round(&mut self, context: &LinkContext, _: &Applied, link: &Arc<Link>) -> Vec<Problem> {
        let due = revert::awaiting_record(link, context.clusters.now_ms());
        let topics = due.iter().map(|mirror| mirror.name.clone()).collect();
        let found = match read(context.clusters.group_destination(), link, &topics).await {
            Ok(found) => found,
            Err(error) => {
                tracing::info!(cause = %error, "cannot record the offsets of stopping topics yet");
                return Vec::new();
            }
        };
        let applied = context.catalog.applied();
        let Some(link) = applied.catalog.links.get(&context.link) else { return Vec::new() };
        let mut in_time = revert::awaiting_record(link, context.clusters.now_ms());
        in_time.retain(|mirror| topics.contains(&mirror.name));
        for topics in in_commands(revert::records(&in_time, &found)) {
            let action = Action::RecordStopOffsets { link: link.id.clone(), topics };
            if let Err(error) = context.catalog.submit(action).await {
                tracing::info!(%error, "cannot record the offsets of stopping topics yet");
            }
        }
        Vec::new()
    }
}

async fn read(destination: &Client, link: &Link, topics: &BTreeSet<Arc<str>>) -> Result<Positions, String> {
    let mut found = groups_of_topics(destination, topics).await.map_err(|error| error.detail)?;
    found.extend(share_groups::revert::positions(destination, link, topics).await?);
    Ok(found)
}

/// A topic whose offsets fit into no command gets no record.
fn in_commands(records: Vec<TopicOffsets>) -> Vec<Vec<TopicOffsets>> {
    let mut commands: Vec<Vec<TopicOffsets>> = Vec::new();
    let mut room = 0;
    for record in records {
        let bytes = stop_offsets::bytes(&record.topic, &record.groups);
        match commands.last_mut() {
            _ if bytes > COMMAND_BYTES_MAX => continue,
            Some(last) if bytes <= room => last.push(record),
            _ => {
                commands.push(vec![record]);
                room = COMMAND_BYTES_MAX;
            }
        }
        room -= bytes;
    }
    commands
}
