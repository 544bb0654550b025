//! Reads both topics of each mirror that a rescue may concern, and plans the topic that replaces the source's (ADR 38).

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use api_model::DivergentPartition;
use catalog::command::NewMirror;
use catalog::rescue::TopicRescue;
use catalog::topic_checks::TopicLayout;
use catalog::{Catalog, Link, MirrorStatus, MirrorTopic, TopicId};
use data_path::clusters::log_offsets::{self, OffsetKind, Readings, Unreadable};
use data_path::clusters::{partition_leaders, temporary_cleanup_policy};
use data_path::config::fill_rates::FillWork;
use data_path::config::link::GapFill;
use data_path::config::topic::{self, Values, cleaning, delay, durability, overrides};
use kafka::api::topics::{self, ConfigValue};
use kafka::{Client, ErrorCode};

use super::capabilities::Destination;
use super::failback::draft::own_configs;
use super::{MirrorPlan, MirrorRequest, PreflightError, topic_configs, unreachable};
use crate::lifecycle::start_offset::SourceLog;
use crate::sync::topic_configs::TOPICS_PER_REQUEST;

type Configs = BTreeMap<String, ConfigValue>;

/// One topic in one cluster.
#[derive(Clone, Debug, Default)]
pub struct Logs {
    pub id: TopicId,
    pub starts: Vec<i64>,
    pub ends: Vec<i64>,
    replicas: Option<i16>,
}

/// Returns the logs of the topics that exist.
///
/// # Errors
/// Names the first topic that cannot be read.
pub async fn read_logs(
    client: &Client,
    names: impl Iterator<Item = Arc<str>>,
    end: OffsetKind,
) -> Result<BTreeMap<Arc<str>, Logs>, String> {
    let ids = BTreeMap::from_iter(names.map(|name| (name, TopicId::NONE)));
    if ids.is_empty() {
        return Ok(BTreeMap::new());
    }
    let starts = Box::pin(log_offsets::read(client, &ids, OffsetKind::LogStart)).await;
    let ends = Box::pin(log_offsets::read(client, &ids, end)).await;
    let mut found = BTreeMap::new();
    for name in ids.into_keys() {
        let topic =
            |read: &Result<Readings, kafka::Error>| match read.as_ref().ok().and_then(|read| read.get(&name))
            {
                Some(Err(Unreadable::Refused(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION))) => Ok(None),
                Some(Ok(topic)) if topic.offsets.len() == topic.metadata.partitions.len() => {
                    let replicas = durability::layout(&topic.metadata, &Values::new()).replicas as i16;
                    Ok(Some((
                        TopicId(*topic.metadata.topic_id.as_bytes()),
                        replicas,
                        Vec::from_iter(topic.offsets.values().copied()),
                    )))
                }
                _ => Err(format!(
                    "topic '{name}': {}",
                    log_offsets::why_incomplete(read, &name).unwrap_or_default()
                )),
            };
        match (topic(&starts)?, topic(&ends)?) {
            (None, None) => {}
            (Some((first, _, starts)), Some((id, replicas, ends)))
                if first == id && starts.len() == ends.len() =>
            {
                found.insert(name, Logs { id, starts, ends, replicas: Some(replicas) });
            }
            _ => return Err(format!("topic '{name}' has changed while it was read")),
        }
    }
    Ok(found)
}

/// Returns all configs of the topics that can be described.
///
/// # Errors
/// Fails if a request does.
pub async fn read_configs(client: &Client, names: &[&str]) -> Result<BTreeMap<String, Configs>, String> {
    let mut found = BTreeMap::new();
    for names in names.chunks(TOPICS_PER_REQUEST) {
        let described = topics::all_topics_configs(client, names).await.map_err(|error| error.to_string())?;
        found.extend(described.into_iter().filter_map(|(name, configs)| Some((name, configs.ok()?))));
    }
    Ok(found)
}

/// Returns the reason why the catalog alone refuses the rescue of a mirror.
pub fn obstacle(mirror: &MirrorTopic) -> Option<String> {
    let why = if mirror.producer.is_none() {
        "its mirror was never set up"
    } else if mirror.stop.is_some() {
        "its mirror has stopped or is stopping; the plan of a failback says how its records return"
    } else if mirror
        .source_deletion
        .is_some_and(|deletion| deletion.is_deleting || deletion.is_replacement_requested)
    {
        "its copy is being deleted"
    } else if mirror.status == MirrorStatus::Paused && mirror.source_deletion.is_none() {
        "its mirror is paused; resume it first"
    } else if mirror.waits_for_filler_removal() && mirror.source_deletion.is_some() {
        "the topic was deleted while its mirror held fillers; fail the topic over to read the copy"
    } else if mirror.waits_for_filler_removal() {
        "its mirror still holds fillers; wait until it is ACTIVE"
    } else if mirror.partitions.iter().any(|partition| partition.divergence.is_some()) {
        "its mirror has diverged from the source"
    } else {
        return mirror.reason_to_keep().map(|why| format!("its copy cannot be used, because {why}"));
    };
    Some(why.to_owned())
}

/// A mirror with both of its topics.
pub struct TopicReading<'a> {
    pub mirror: &'a MirrorTopic,
    pub standby: &'a Logs,
    pub source: Option<&'a Logs>,
}

pub struct TopicPlan {
    pub command: TopicRescue,
    pub fill: FillWork,
    /// The topic's cleanup policy, if the source has had another one within the delay.
    pub chosen_policy: Option<String>,
    /// The standby's offsets in each partition.
    to_copy: Vec<Range<i64>>,
    has_filled_gaps: bool,
}

impl TopicPlan {
    /// Checks that the source can take the whole copy, because a rescue first deletes the source's topic.
    ///
    /// # Errors
    /// Names the capability that the source lacks.
    pub async fn check_source(
        &self,
        standby: &Client,
        catalog: &Catalog,
        (link, back): (&Link, &Link),
    ) -> Result<(), PreflightError> {
        let capabilities = catalog.capabilities_of(&back.destination_cluster_id).clone();
        let source = Destination { name: &back.destination, capabilities };
        source.check_restore(self.to_copy.iter().any(|log| log.start > 0))?;
        if !source.cannot_fill(GapFill::from_configs(&back.configs)) {
            return Ok(());
        }
        let NewMirror { source_topic: name, configs, .. } = &self.command.mirror;
        // A sample can miss rare gaps, and those of compaction.
        if topic::is_compacted(configs) {
            return source.refuse_gaps("is compacted", link);
        }
        if self.has_filled_gaps {
            return source.refuse_gaps("has had gaps", link);
        }
        let found = partition_leaders::topic(standby, name).await;
        let found = found.map_err(|error| unreachable(&format!("cluster '{}'", link.destination), &error))?;
        source.sample_gaps((standby, &link.destination), (name, &found), self.to_copy.clone(), link).await
    }
}

impl TopicReading<'_> {
    /// Returns the source's topic if it is the one that was mirrored.
    pub fn original(&self) -> Option<&Logs> {
        // Without ids, only the retirement or a failure shows that the topic is another one.
        let mirror = self.mirror;
        let is_other = mirror.source_topic_id.is_none()
            && (mirror.source_deletion.is_some() || mirror.may_have_recreated_source());
        self.source.filter(|source| source.id == mirror.source_topic_id && !is_other)
    }

    /// Returns the number of offsets that only the standby has, apart from what compaction has removed.
    pub fn regained(&self) -> i64 {
        let first_at_source =
            |index: usize| self.original().and_then(|source| source.starts.get(index)).copied();
        let ranges = self.standby.starts.iter().zip(&self.standby.ends).enumerate();
        ranges
            .map(|(index, (start, end))| {
                (first_at_source(index).map_or(*end, |first| first.min(*end)) - start).max(0)
            })
            .sum()
    }

    fn is_running(&self, index: usize) -> bool {
        self.original().is_some()
            && self.mirror.partitions.get(index).is_some_and(|partition| partition.failure.is_none())
    }

    /// Returns true while a running partition lacks records of the source.
    pub fn is_behind(&self) -> bool {
        let mut ends = self.source.iter().flat_map(|source| source.ends.iter().enumerate());
        ends.any(|(index, end)| {
            self.is_running(index) && self.standby.ends.get(index).is_some_and(|own| own < end)
        })
    }

    /// Returns the source's partitions, with the offsets that the standby has or is about to get.
    pub fn partitions(&self) -> Vec<DivergentPartition> {
        let Some(source) = self.source else { return Vec::new() };
        let partition = |(index, (&start, &end)): (usize, (&i64, &i64))| {
            // A mirror that has left out records without a key cannot stand in for any of the source's.
            let is_whole =
                self.mirror.partitions.get(index).is_some_and(|partition| partition.keyless.is_none());
            let own = self.standby.starts.get(index).zip(self.standby.ends.get(index));
            let (mirrored_start_offset, mirrored_end_offset) =
                match own.filter(|_| is_whole && self.original().is_some()) {
                    Some((&own_start, &own_end)) => {
                        (own_start, if self.is_running(index) { end } else { own_end })
                    }
                    None => (0, 0),
                };
            DivergentPartition {
                partition: index as u32,
                log_start_offset: start,
                mirrored_start_offset,
                mirrored_end_offset,
                log_end_offset: end,
            }
        };
        source.starts.iter().zip(&source.ends).enumerate().map(partition).collect()
    }

    /// Returns the values that the source had before its mistake.
    fn former_values(&self, link: &Link, at_source: Option<&Configs>) -> Result<Values, String> {
        let Some(now) = at_source.filter(|_| self.original().is_some()).map(topic::values) else {
            let last = delay::last_known(link, self.mirror);
            return Ok(delay::before_changes(&self.mirror.delayed.config_changes, last));
        };
        let changes = delay::observe(link, self.mirror, &now, 0).delayed.config_changes;
        if let Some(former) = delay::to_put_back(&changes, &now) {
            return Err(format!(
                "the source still deletes the records, and whatever has changed its configs may do so again; first \
                 set {former} there"
            ));
        }
        Ok(delay::keys().filter_map(|key| Some((key.to_owned(), now.get(key)?.clone()))).collect())
    }

    /// Plans the mirror on the rescue link `back`. `configs` are those of the standby's topic and of the source's.
    ///
    /// # Errors
    /// Returns the reason why the topic cannot be rescued.
    pub fn plan(
        &self,
        (link, back): (&Link, &Link),
        configs: [Option<&Configs>; 2],
        brokers: usize,
    ) -> Result<TopicPlan, String> {
        let (mirror, standby) = (self.mirror, self.standby);
        if !mirror.destination_topic_id.may_match(&standby.id.0) {
            return Err("the standby's topic was deleted and created again".into());
        }
        let unreadable =
            |side: &str| format!("its configs cannot be read at the {side}; grant DESCRIBE_CONFIGS on it");
        let mut found = topic::portable(configs[0].ok_or_else(|| unreadable("destination"))?.clone());
        cleaning::show_originals(&mirror.replaced_configs, &mut found);
        let original = self.original().map(|_| configs[1].ok_or_else(|| unreadable("source"))).transpose()?;
        let mut request = MirrorRequest::plain(&mirror.name, &mirror.source_topic);
        request.configs = original.map(|configs| own_configs(configs.clone(), back)).unwrap_or_default();
        let include = settings::topic::synced_topic_configs(&back.configs);
        let mut values = topic_configs(&found, &request, &include).map_err(|error| error.to_string())?;
        // The standby may have its own values, or generous ones for the delay.
        let mut former = self.former_values(link, original)?;
        let has_switched = mirror.delayed.config_changes.iter().any(delay::switches_compaction);
        let chosen_policy = former.get(topic::POLICY).filter(|_| has_switched).cloned();
        let minimum =
            mirror.facts.source.and_then(|layout| layout.min_in_sync).filter(|minimum| *minimum > 1);
        former.extend(minimum.map(|minimum| (durability::MIN_IN_SYNC.to_owned(), minimum.to_string())));
        for (key, value) in former {
            if found.get(&key).is_none_or(|own| !topic::same(&key, &own.value, &value)) {
                overrides::add(&mut values, &key);
                values.insert(key, value);
            }
        }
        if let Some(original) = original {
            topic::inherited::record(&mut values, original);
        }
        let replicas = self
            .original()
            .and_then(|source| source.replicas)
            .or(mirror.facts.source.map(|layout| layout.replicas as i16));
        let log =
            |(&start_offset, &end_offset)| SourceLog { start_offset, end_offset, first_offset: start_offset };
        let estimate = MirrorPlan {
            layout: replicas
                .map(|replicas| TopicLayout { replicas: replicas as u32, ..TopicLayout::default() }),
            destination_brokers: brokers,
            topic_configs: values.clone(),
            source_logs: standby.starts.iter().zip(&standby.ends).map(log).collect(),
            markers_max: temporary_cleanup_policy::markers_max(&back.configs),
            ..MirrorPlan::default()
        };
        let new = NewMirror {
            mirror: back.key(&mirror.source_topic),
            source_topic: mirror.name.clone(),
            source_topic_id: standby.id,
            partitions: standby.ends.len() as u32,
            replication_factor: replicas,
            configs: values,
        };
        let (topic_id, ends) =
            self.source.map_or((TopicId::NONE, Vec::new()), |source| (source.id, source.ends.clone()));
        Ok(TopicPlan {
            command: TopicRescue { mirror: new, producer: mirror.producer, topic_id, ends },
            fill: estimate.prefix_work(),
            chosen_policy,
            to_copy: standby.starts.iter().zip(&standby.ends).map(|(&start, &end)| start..end).collect(),
            has_filled_gaps: mirror.partitions.iter().any(|partition| partition.fill.is_some()),
        })
    }
}
