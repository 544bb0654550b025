//! The inputs and the result of a failback's plan. [`whole_link::FailbackPlanner`] makes the plans.
//!
//! - `divergence_point` finds where two logs part, and [`divergent`] reads the records that only the former source has.
//! - [`whole_link`] has the planner and submits the plans of a whole link, and `writers` names the producers that remain.
//! - [`skip`] has the alternative to a restore, which empties the diverged partitions.
//! - `inverted_link` presents a revert to the other modules as a failback, and [`revert`] has the rules that differ.

mod divergence_point;
pub mod divergent;
pub(super) mod draft;
mod inverted_link;
mod overlaps;
pub mod revert;
mod set;
pub mod skip;
pub mod whole_link;
mod writers;

use std::collections::BTreeSet;
use std::ops::Range;

use api_model::DivergentPartition;
use catalog::failback::{Failback, FailbackMode};
use catalog::{Capabilities, Catalog, Link, MirrorStatus, MirrorTopic};
use data_path::clusters::link_clients::LinkClients;
use data_path::config::fill_rates::FillWork;
use data_path::status::problem::Problem;
use kafka::{Client, ConfigError};
use tokio::sync::OnceCell;
use tokio::time::Instant;

use self::skip::SkipPlan;
use super::MirrorPlan;
use super::deleted_offsets::{self, GroupsByTopic, OffsetsPlan};

/// The mirror that has stopped or is about to stop, its link, and the link in the opposite direction.
#[derive(Clone, Copy)]
pub struct FailbackRoute<'a> {
    pub link: &'a Link,
    pub stopped: &'a MirrorTopic,
    pub back: &'a Link,
}

impl FailbackRoute<'_> {
    /// Returns true if `link` and `stopped` are [inverted](revert::inverted), and `back` is the real link.
    fn is_revert(&self) -> bool {
        self.link.id == self.back.id
    }
}

/// Returns advice to fail back if the planned mirror would replace the topic that its source was mirrored
/// from. That topic may hold the only copy of records that were never mirrored.
pub fn failback_hint(catalog: &Catalog, link: &Link, plan: &MirrorPlan) -> Option<String> {
    let there = catalog.routes().opposite(link).find(|there| {
        let mirror = there.mirrors.get(&*plan.source_topic);
        mirror.is_some_and(|mirror| {
            mirror.status == MirrorStatus::Stopped && *mirror.source_topic == *plan.mirror_topic
        })
    })?;
    let topic = &plan.source_topic;
    let name = &there.name;
    let cluster = &there.destination;
    Some(format!(
        "it was the source of the stopped mirror topic '{topic}' of link '{name}', and may have records \
         that were never mirrored. If it has none, 'lockstep mirror reverse-and-start {topic} --link {name} \
         --cluster {cluster}' makes it the mirror. Otherwise 'truncate-and-restore' counts those records, \
         optionally exports them, and mirrors the topic again"
    ))
}

/// Clients for the source and the destination of the reverse link.
pub struct FailbackClients {
    pub(crate) source: Client,
    pub(crate) destination: Client,
    pub(super) destination_capabilities: Capabilities,
    pub(super) keeps_registry_topics: bool,
    /// The former source's groups. The topics of a request share one read, because Kafka cannot list the groups of a topic.
    groups: OnceCell<Result<GroupsByTopic, Problem>>,
}

impl FailbackClients {
    /// Takes the clients for the reverse link `back`.
    ///
    /// # Errors
    /// Returns [`ConfigError`] if a cluster of `back` is not registered or its client configs are invalid.
    pub fn new(clients: &LinkClients, catalog: &Catalog, back: &Link) -> Result<Self, ConfigError> {
        let (source, destination) = clients.both(catalog, back)?;
        let destination_capabilities = catalog.capabilities_of(&back.destination_cluster_id).clone();
        Ok(Self {
            source,
            destination,
            destination_capabilities,
            keeps_registry_topics: catalog.keeps_registry_topics(back),
            groups: OnceCell::new(),
        })
    }

    /// Returns the groups with offsets in the source topics of `link`, which must be the same in all calls.
    pub(super) async fn groups(&self, link: &Link) -> &Result<GroupsByTopic, Problem> {
        let read = || async {
            let topics: BTreeSet<_> =
                link.mirrors.values().map(|mirror| mirror.source_topic.clone()).collect();
            deleted_offsets::read(&self.destination, &topics).await
        };
        self.groups.get_or_init(read).await
    }
}

/// What the failbacks of one link's mirrors over one reverse link have in common.
#[derive(Clone, Copy)]
struct FailbackSet<'a> {
    clients: &'a FailbackClients,
    link: &'a Link,
    back: &'a Link,
    /// These fields are those of [`FailbackOptions`].
    compare_logs: bool,
    skips_history: bool,
    allows_writers: bool,
    deadline: Option<Instant>,
}

/// The user's options for a failback.
#[derive(Clone, Copy, Debug)]
pub struct FailbackOptions {
    /// Without a mode, a source topic is reversed if it can keep its records, and otherwise restored.
    pub mode: Option<FailbackMode>,
    /// For a restore: true if both logs are read to find where they diverge. Otherwise they are assumed to
    /// diverge where mirroring ended, and committed offsets that cannot be read are given up.
    pub compare_logs: bool,
    /// True if producers may still write to the source of a running mirror. Such a plan is only a check.
    pub allows_writers: bool,
    /// True if a topic that needs a restore gets a [`SkipPlan`] instead, where that is possible.
    pub skips_history: bool,
    /// The time at which the user stops waiting for the plans.
    pub deadline: Option<Instant>,
}

impl FailbackOptions {
    pub const WHOLE_LINK: Self =
        Self { mode: None, compare_logs: true, allows_writers: true, skips_history: false, deadline: None };
}

/// The catalog command for a failback, and the offsets that show which records it would delete.
#[derive(Clone, Debug)]
pub struct FailbackPlan {
    pub command: Failback,
    /// The overlap of each partition, indexed by partition. It is empty for a plain reversal.
    pub overlaps: Vec<Overlap>,
    pub offsets: OffsetsPlan,
    /// The work of filling a restored topic up to the new source's log starts.
    pub fill: FillWork,
    /// The configs that the former source keeps, and the changes that can delete its records.
    pub config_warnings: Vec<String>,
    pub growth: GrowthSinceStop,
    /// The number of offsets in the new source's logs, which a restore copies.
    pub copied_offsets: i64,
    /// Set if the command is a reversal that empties the diverged partitions.
    pub skip: Option<SkipPlan>,
    /// Set for a restore that could skip the history instead.
    pub possible_skip: Option<SkipPlan>,
}

/// Says which of a stopped mirror's two topics have grown since the stop.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GrowthSinceStop {
    pub at_source: bool,
    pub at_destination: bool,
}

impl FailbackPlan {
    /// Returns true if the plan deletes or empties a topic that exists.
    pub fn deletes_records(&self) -> bool {
        self.skip.is_some() || (self.command.mode == FailbackMode::Restore && !self.command.ends.is_empty())
    }

    /// Returns the offsets of each partition that only the former source has. It is empty for a plain reversal.
    pub fn partitions(&self) -> Vec<DivergentPartition> {
        let partition = |(partition, (overlap, end)): (u32, (&Overlap, &i64))| DivergentPartition {
            partition,
            log_start_offset: overlap.log_start,
            mirrored_start_offset: overlap.mirrored.start,
            mirrored_end_offset: overlap.mirrored.end,
            log_end_offset: *end,
        };
        (0..).zip(self.overlaps.iter().zip(&self.command.ends)).map(partition).collect()
    }
}

/// The part of a former source partition that the new source also has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Overlap {
    pub log_start: i64,
    /// The mirrored offsets. The new source lacks the former source's records outside this range.
    pub mirrored: Range<i64>,
}
