//! Keeps the mirrors of a promoted link together until all can stop (ADR 23). Until then, the whole promotion can be
//! cancelled.

use std::mem::discriminant;
use std::sync::Arc;

use api_model::limits::MESSAGE_NAMES_MAX;
use api_model::text;
use catalog::link_operation::{OperationStep, Phase};
use catalog::write_blocks::BlockState;
use catalog::{Action, Catalog, Link, LinkId};
use data_path::clusters::high_watermarks::TopicEnds;
use data_path::status::registry::StatusRegistry;
use data_path::support::catalog_port::CatalogPort;
use kafka::Client;
use offset_rules::settings::OffsetSettings;

use super::catch_up::QUIET;
use super::promotion::Promotion;
use super::unread::KnownBacklogs;
use crate::lifecycle::link_operation::{TASK, set_remark};
use crate::sync::group_offsets::stops::backlogs;
use crate::sync::wait::Wait;

pub(crate) fn is_held(link: &Link) -> bool {
    link.running_operation().is_some_and(|operation| operation.phase == Phase::Held)
}

pub(super) fn waits_for_block(catalog: &Catalog, link: &Link) -> bool {
    is_held(link) && catalog.count_blocks(link, &[BlockState::Requested, BlockState::Intended]) > 0
}

/// Lets the held mirrors wait if one of them does, or if another node decides on the release.
pub(super) fn keep_together(promotions: &mut [Promotion], may_release: bool) {
    if may_release && held(promotions).all(Promotion::is_ready) {
        return;
    }
    for promotion in promotions.iter_mut().filter(|promotion| promotion.is_held && promotion.is_ready()) {
        promotion.waits.push(Wait::RestOfLink);
    }
}

fn held(promotions: &[Promotion]) -> impl Iterator<Item = &Promotion> {
    promotions.iter().filter(|promotion| promotion.is_held)
}

/// The state of the node that decides on the release. It shows what the operation waits for until it is dropped.
pub(super) struct Hold {
    link: LinkId,
    registry: Arc<StatusRegistry>,
    known_backlogs: KnownBacklogs,
}

impl Hold {
    pub fn new(link: &Link, registry: &Arc<StatusRegistry>) -> Self {
        Self { link: link.id.clone(), registry: registry.clone(), known_backlogs: KnownBacklogs::default() }
    }

    /// Once all held mirrors are ready, lets them wait for the groups that still have a record to read.
    pub async fn check_groups(&mut self, source: &Client, link: &Link, promotions: &mut [Promotion]) {
        let Some(settings) = OffsetSettings::of(&link.configs) else { return };
        if held(promotions).next().is_none() || !held(promotions).all(Promotion::is_ready) {
            return;
        }
        let ends = held(promotions)
            .map(|promotion| {
                (promotion.mirror.source_topic.clone(), promotion.catch_up.source_ends().collect())
            })
            .collect();
        if let Err(wait) = self.read_groups(source, &settings, &ends).await {
            for promotion in promotions.iter_mut().filter(|promotion| promotion.is_held) {
                promotion.waits.push(wait.clone());
            }
        }
    }

    async fn read_groups(
        &mut self,
        source: &Client,
        settings: &OffsetSettings,
        ends: &TopicEnds,
    ) -> Result<(), Wait> {
        let groups = backlogs(source, settings, ends).await.map_err(Wait::UnreadableGroups)?;
        let groups = self.known_backlogs.unfinished_groups(source, groups).await;
        let groups = groups.map_err(|error| Wait::UnreadableGroups(error.to_string()))?;
        if groups.is_empty() {
            Ok(())
        } else {
            Err(Wait::UnfinishedGroups(text::groups(groups.iter(), MESSAGE_NAMES_MAX)))
        }
    }

    /// Releases the held mirrors if all are ready.
    pub async fn release(&self, catalog: &dyn CatalogPort, link: &Link, promotions: &mut [Promotion]) {
        let outcome = self.submit_release(catalog, link, promotions).await;
        let is_released = outcome.is_ok();
        set_remark(&self.registry, &self.link, TASK, outcome.err());
        if is_released {
            promotions.iter_mut().for_each(|promotion| promotion.is_held = false);
        }
    }

    /// The error says what the operation waits for.
    async fn submit_release(
        &self,
        catalog: &dyn CatalogPort,
        link: &Link,
        promotions: &[Promotion],
    ) -> Result<(), String> {
        // The pass may have waited for a broker since it read the link.
        if catalog.applied().catalog.links.get(&link.id).is_some_and(|link| link.is_paused()) {
            return Err(Wait::PausedLink.to_string());
        }
        if !held(promotions).all(Promotion::is_ready) {
            return Err(describe(promotions));
        }
        let step = OperationStep::Release;
        let action = Action::AdvanceOperation { link: link.id.clone(), number: link.operations.number, step };
        catalog.submit(action).await.map(drop).map_err(|error| format!("the catalog: {error}"))
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        set_remark(&self.registry, &self.link, TASK, None);
    }
}

/// Says what holds the link. The quiet time comes last, because it needs no action.
fn describe(promotions: &[Promotion]) -> String {
    let obstacles: Vec<_> = held(promotions)
        .filter_map(|promotion| Some((&promotion.mirror.name, promotion.obstacle()?)))
        .collect();
    let Some((topic, wait)) = obstacles.first() else {
        let busy = held(promotions).filter(|promotion| promotion.catch_up.quiet_at().is_some());
        let topics = text::named("topic", busy.map(|promotion| &promotion.mirror.name), MESSAGE_NAMES_MAX);
        return format!("{} s without a write to {topics} at the source", QUIET.as_secs());
    };
    if concerns_whole_link(wait) {
        return wait.to_string();
    }
    let similar = obstacles.iter().filter(|(_, other)| discriminant(*other) == discriminant(*wait));
    let topics = text::named("topic", similar.clone().map(|(topic, _)| topic), MESSAGE_NAMES_MAX);
    match similar.count() {
        1 => format!("{topics}, which waits for {wait}"),
        _ => format!("{topics}, of which '{topic}' waits for {wait}"),
    }
}

fn concerns_whole_link(wait: &Wait) -> bool {
    matches!(
        wait,
        Wait::PausedLink
            | Wait::WriteBlock
            | Wait::Cluster { .. }
            | Wait::SchemaPass { .. }
            | Wait::GroupSync(_)
            | Wait::UnreadableGroups(_)
            | Wait::UnfinishedGroups(_)
            | Wait::UnconfirmedCoordinators(_)
    )
}
