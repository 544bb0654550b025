//! Topic configs follow the source (SPEC section 5, task `TopicConfigsSync`): what is synced is as the source
//! has it, what is held stays as exact bytes need it, whoever edits it by hand.
//!
//! The owner of a mirror's partition 0 does it. Nothing is written without its lease, nor for a mirror that
//! isn't mirrored any more: the gate of each change looks at both when the change goes out. A source that
//! couldn't be read changes nothing.

mod at_source;
mod outcome;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use catalog::{Link, LinkId, MirrorKey, MirrorTopic, NodeId, TopicId};
use consensus::Applied;
use kafka::connection::Gate;
use kafka::topics::{self, ConfigValue};
use kafka::{Client, Error, ErrorCode, Metadata};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use self::outcome::Outcome;
use crate::catalog_port::CatalogPort;
use crate::observe::{Observatory, TaskError, TaskView};
use crate::plane::LinkPlane;
use crate::settings::{self, LinkSettings};
use crate::setup;
use crate::start::{borrowed, upstream};
use crate::sync::{Writer, is_ours};
use crate::topic_configs::alter::{self, Altered};
use crate::topic_configs::{self, Changes, POLICY, overrides, same};

/// Of this task.
pub const KEYS: [&str; 2] = [settings::TOPIC_CONFIG_SYNC_MS, settings::TOPIC_CONFIG_SYNC_INCLUDE];

/// What a user calls it.
pub const TASK: &str = "TopicConfigsSync";

/// Between two rounds, whoever waits for one.
const WANTED_MIN: Duration = Duration::from_secs(1);

/// Topics in one request: with the keys that are asked for an answer stays far below the limit of a frame.
pub const TOPICS_A_REQUEST: usize = 200;

/// Follow the source whatever the link's configs say.
pub const ALWAYS: [&str; 2] = [POLICY, "max.message.bytes"];

pub(super) type Configs = BTreeMap<String, ConfigValue>;

pub struct ConfigSync {
    pub link: LinkId,
    pub node: NodeId,
    pub plane: Arc<LinkPlane>,
    pub catalog: Arc<dyn CatalogPort>,
    pub observatory: Arc<Observatory>,
}

impl ConfigSync {
    /// Until the task is aborted.
    pub async fn run(self) {
        loop {
            let Some(link) = due(self.catalog.watch(), &self.link, self.plane.wants_configs()).await else {
                return;
            };
            let errors = self.round(&link).await;
            for (topic, error) in errors.iter().filter(|_| !self.plane.has_outage()) {
                tracing::warn!(%topic, "{TASK}: {}", error.message);
            }
            self.observatory.set_task(&self.link, TaskView { name: TASK, errors, remarks: BTreeMap::new() });
        }
    }

    /// What went wrong, by topic; by the empty name what has to do with none.
    async fn round(&self, link: &Link) -> BTreeMap<Arc<str>, TaskError> {
        let ours: Vec<&Arc<MirrorTopic>> =
            link.mirrors.values().filter(|mirror| self.syncs(link, mirror)).collect();
        let mut errors = BTreeMap::new();
        for some in ours.chunks(TOPICS_A_REQUEST) {
            errors.extend(self.sync(link, some).await.errors);
        }
        errors
    }

    fn syncs(&self, link: &Link, mirror: &MirrorTopic) -> bool {
        // Without ids only a failure tells that the source's topic is another one, whose retention would delete what may
        // be the only copy.
        is_ours(link, mirror, self.node)
            && (!mirror.source_topic_id.is_none() || mirror.first_failure().is_none())
    }

    /// Syncs these mirrors and publishes the configs that each of them did not get.
    async fn sync(&self, link: &Link, mirrors: &[&Arc<MirrorTopic>]) -> Outcome {
        let include = settings::synced_topic_configs(&link.configs);
        let writer = Writer::Sync { catalog: self.catalog.clone(), link: self.link.clone(), node: self.node };
        let outcome = Round { plane: &self.plane, include: &include, writer: &writer }.of(mirrors).await;
        for (topic, left_out) in &outcome.left_out {
            self.observatory.set_left_out(&link.key(topic), left_out.clone());
        }
        outcome
    }

    /// Syncs one mirror now, so that partitions that are added to it start with the source's current retention.
    ///
    /// A config that the destination refuses does not hold the partitions back. The mirror shows that config, as it does for
    /// the partitions that already run.
    ///
    /// # Errors
    /// The reason why the configs could not be read or set for now.
    pub(crate) async fn before_growth(&self, key: &MirrorKey) -> Result<(), TaskError> {
        let applied = self.catalog.applied();
        let found = applied.catalog.links.get(&key.link).zip(applied.catalog.mirror(key));
        let Some((link, mirror)) = found.filter(|(link, mirror)| self.syncs(link, mirror)) else {
            return Ok(());
        };
        let Outcome { errors, left_out } = self.sync(link, &[mirror]).await;
        let waits =
            |config: &topic_configs::LeftOut| config.blocks_first_record() && config.reason.is_retriable();
        if left_out.get(&key.topic).is_some_and(|left_out| !left_out.iter().any(waits)) {
            return Ok(());
        }
        let error = errors.into_values().next_back();
        let mut error =
            error.unwrap_or_else(|| TaskError::internal("the configs could not be set yet".into()));
        error.message = format!("new partitions wait for the topic's configs: {}", error.message);
        Err(error)
    }
}

/// The link as it is when the next round is due, by what its configs say meanwhile, or when somebody waits for one; none
/// once it is gone.
async fn due(
    mut applied: watch::Receiver<Arc<Applied>>,
    link: &LinkId,
    wanted: &Notify,
) -> Option<Arc<Link>> {
    let begun = Instant::now();
    loop {
        let link = applied.borrow_and_update().catalog.links.get(link).cloned()?;
        let every = LinkSettings::from_configs(&link.configs).topic_config_sync;
        let left = every.saturating_sub(begun.elapsed());
        if left.is_zero() {
            return Some(link);
        }
        tokio::select! {
            () = async { wanted.notified().await; tokio::time::sleep_until(begun + WANTED_MIN).await } => {
                return Some(link);
            }
            changed = tokio::time::timeout(left, applied.changed()) => if let Ok(Err(_)) = changed {
                return None;
            }
        }
    }
}

/// Once more, of a mirror that is being stopped. What went wrong, in words.
pub async fn last_time(
    plane: &Arc<LinkPlane>,
    mirror: &Arc<MirrorTopic>,
    include: &BTreeSet<String>,
    gate: &Gate,
) -> Vec<String> {
    let round = Round { plane, include, writer: &Writer::Stop(gate.clone()) };
    round.of(&[mirror]).await.errors.into_values().map(|error| error.message).collect()
}

/// A look at some mirrors, and what comes of it.
struct Round<'a> {
    plane: &'a Arc<LinkPlane>,
    include: &'a BTreeSet<String>,
    writer: &'a Writer,
}

impl Round<'_> {
    async fn of(&self, mirrors: &[&Arc<MirrorTopic>]) -> Outcome {
        let mut outcome = Outcome::default();
        let errors = &mut outcome.errors;
        let (mut altered, mut by_default) = (BTreeMap::new(), BTreeMap::new());
        match self.look(mirrors).await {
            Ok(found) => {
                let one = found.iter().find_map(|(_, found)| found.as_ref().ok());
                let unknown = one.and_then(|found| unknown(self.include, &found.theirs, &found.ours));
                errors.extend(unknown.map(|error| ("".into(), error)));
                for (mirror, found) in found {
                    let more = found.as_ref().ok().and_then(|found| more_partitions(found.partitions));
                    errors.extend(more.map(|error| (mirror.name.clone(), error)));
                    if let Ok(Found { theirs, ours, .. }) = &found {
                        self.remember_held(mirror, theirs).await;
                        by_default
                            .insert(mirror.name.to_string(), self.left_to_defaults(mirror, theirs, ours));
                    }
                    match self.bring_in_step(mirror, found).await {
                        Ok(done) => altered.extend(done.map(|done| (mirror.name.to_string(), done))),
                        Err(error) => drop(errors.insert(mirror.name.clone(), error)),
                    }
                }
            }
            Err(message) => drop(errors.insert("".into(), TaskError::internal(message))),
        }
        self.read_back(&altered, by_default, &mut outcome).await;
        outcome
    }

    /// Of each mirror what the source has and what the destination has, or why one of them doesn't tell.
    async fn look<'a>(
        &self,
        mirrors: &[&'a Arc<MirrorTopic>],
    ) -> Result<Vec<(&'a MirrorTopic, Result<Found, TaskError>)>, String> {
        let mut keys: Vec<&str> = self.synced().collect();
        for key in setup::held_keys().chain(borrowed::CONFIGS.map(|(key, _)| key)) {
            if !keys.contains(&key) {
                keys.push(key);
            }
        }
        let at_source: Vec<&str> = mirrors.iter().map(|mirror| &*mirror.source_topic).collect();
        let at_destination: Vec<&str> = mirrors.iter().map(|mirror| &*mirror.name).collect();
        let (source, destination) = tokio::join!(
            seen(self.plane.source(), &at_source, &keys),
            seen(self.plane.destination(), &at_destination, &keys)
        );
        let source = source.map_err(|error| format!("the source: {error}"))?;
        let destination = destination.map_err(|error| format!("the destination: {error}"))?;
        let both = |mirror: &'a Arc<MirrorTopic>| {
            let theirs = told(&source, &mirror.source_topic, mirror.source_topic_id, "source");
            let theirs = theirs.map(|(theirs, partitions)| (self.with_its_own(mirror, theirs), partitions));
            let ours = told(&destination, &mirror.name, mirror.destination_topic_id, "destination");
            let found = theirs.and_then(|(theirs, at_source)| {
                let (ours, at_destination) = ours?;
                Ok(Found { theirs, ours, partitions: [at_source, at_destination] })
            });
            (&**mirror, found)
        };
        Ok(mirrors.iter().map(|mirror| both(mirror)).collect())
    }

    /// A source that is itself a mirror may have borrowed configs, which are none of this one's.
    fn with_its_own(&self, mirror: &MirrorTopic, mut theirs: Configs) -> Configs {
        let Writer::Sync { catalog, link, .. } = self.writer else { return theirs };
        let applied = catalog.applied();
        if let Some(link) = applied.catalog.links.get(link) {
            upstream::with_its_own(&applied.catalog, link, &mirror.source_topic, &mut theirs);
        }
        theirs
    }

    /// Those that follow the source.
    fn synced(&self) -> impl Iterator<Item = &str> {
        let include = self.include.iter().map(|key| key.as_str());
        ALWAYS.iter().copied().chain(include)
    }

    async fn bring_in_step(
        &self,
        mirror: &MirrorTopic,
        found: Result<Found, TaskError>,
    ) -> Result<Option<Altered>, TaskError> {
        let Found { mut theirs, ours, .. } = found?;
        overrides::apply(&mirror.configs, &mut theirs);
        let mut changes = changes(self.synced(), &theirs, &ours);
        let is_sync = matches!(self.writer, Writer::Sync { .. });
        if is_sync {
            changes.retain(|key, value| !lowers_limit(key, value.as_deref(), &ours));
        }
        borrow(mirror, &theirs, &ours, is_sync, &mut changes);
        let before = topic_configs::values(&ours);
        if changes.is_empty() {
            return Ok(Some(Altered { before, ..Altered::default() }));
        }
        self.alter(mirror, before, changes).await
    }

    /// Returns `None` if this node may not write to the topic now.
    async fn alter(
        &self,
        mirror: &MirrorTopic,
        before: topic_configs::Values,
        changes: Changes,
    ) -> Result<Option<Altered>, TaskError> {
        let keys = changes.keys().map(String::as_str).collect::<Vec<_>>().join(", ");
        let _turn = self.writer.turn(self.plane).await;
        let gate = self.writer.gate(self.plane, [(mirror.name.clone(), mirror.producer)].into(), |_| true);
        match alter::apply(self.plane.destination(), &mirror.name, before, changes, Some(&gate)).await {
            // It isn't ours to write any more, or not for the moment.
            Err(Error::NotSent { .. }) => Ok(None),
            Err(error) => Err(TaskError::internal(format!("{keys} can't be set: {error}"))),
            Ok(altered) => {
                let shown: Vec<String> = altered
                    .accepted()
                    .iter()
                    .map(|(key, value)| format!("{key}={}", value.as_deref().unwrap_or("")))
                    .collect();
                if !shown.is_empty() {
                    tracing::info!(topic = %mirror.name, "{TASK}: set {}", shown.join(", "));
                    metrics::counter!("lockstep_topic_config_updates_total").increment(shown.len() as u64);
                }
                Ok(Some(altered))
            }
        }
    }
}

/// A mirror's topics.
struct Found {
    theirs: Configs,
    ours: Configs,
    /// At the source and at the destination.
    partitions: [usize; 2],
}

/// Somebody has added partitions to a mirror topic. Nothing comes to them, and clients that write by key after its stop
/// would spread keys otherwise than before.
fn more_partitions([at_source, at_destination]: [usize; 2]) -> Option<TaskError> {
    (at_destination > at_source).then(|| {
        TaskError::misconfiguration(format!(
            "the mirror topic has {at_destination} partitions and its source {at_source}: add as many to the source, or \
             mirror it anew"
        ))
    })
}

/// One cluster's topics: which they are by now, and their configs.
struct Seen {
    metadata: Metadata,
    configs: BTreeMap<String, Result<Configs, ErrorCode>>,
}

/// The ids last: another topic that takes the name in between is seen then.
async fn seen(client: &Client, topics: &[&str], keys: &[&str]) -> Result<Seen, Error> {
    let configs = topics::topics_configs(client, topics, keys).await?;
    Ok(Seen { configs, metadata: client.metadata(Some(topics)).await? })
}

/// Configs, and how many partitions there are. `id`: the topic that is meant. Configs go by name, and another topic of that
/// name is none of ours.
fn told(all: &Seen, topic: &str, id: TopicId, side: &str) -> Result<(Configs, usize), TaskError> {
    let internal = |message| Err(TaskError::internal(message));
    let partitions = match all.metadata.topics.get(topic) {
        Some(Ok(found)) if id.is_none() || *found.topic_id.as_bytes() == id.0 => found.partitions.len(),
        Some(Ok(_)) => return internal(format!("topic '{topic}' at the {side} is another one by now")),
        Some(Err(code)) => return internal(format!("topic '{topic}' at the {side}: {code}")),
        None => return internal(format!("topic '{topic}': the {side} doesn't tell of it")),
    };
    match all.configs.get(topic) {
        Some(Ok(configs)) => Ok((configs.clone(), partitions)),
        Some(Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED)) => {
            let message = format!("topic '{topic}' at the {side}: grant DESCRIBE_CONFIGS on it");
            Err(TaskError::authorization(message))
        }
        Some(Err(code)) => internal(format!("topic '{topic}' at the {side}: {code}")),
        None => internal(format!("topic '{topic}': the {side} didn't tell its configs")),
    }
}

/// Keys that are to follow, and that one of the clusters doesn't know: nothing comes of them.
fn unknown(include: &BTreeSet<String>, theirs: &Configs, ours: &Configs) -> Option<TaskError> {
    let unknown = |(side, configs): (&str, &Configs)| {
        let keys = include.iter().filter(|key| !configs.contains_key(*key));
        let keys: Vec<&str> = keys.map(String::as_str).collect();
        (!keys.is_empty()).then(|| format!("the {side}'s brokers know no topic config {}", keys.join(", ")))
    };
    let told: Vec<String> =
        [("source", theirs), ("destination", ours)].into_iter().filter_map(unknown).collect();
    let message = format!("{}: {}", settings::TOPIC_CONFIG_SYNC_INCLUDE, told.join("; "));
    (!told.is_empty()).then(|| TaskError::misconfiguration(message))
}

/// What to set at the destination, so that it is in step. A key that one of the two doesn't know is left.
pub fn changes<'a>(
    synced: impl Iterator<Item = &'a str>,
    theirs: &Configs,
    ours: &Configs,
) -> BTreeMap<String, Option<String>> {
    let follows = synced.filter(|key| !topic_configs::is_held(key)).filter_map(|key| {
        let (theirs, ours) = (theirs.get(key)?, ours.get(key)?);
        (!same(key, &theirs.value, &ours.value)).then(|| (key.to_owned(), Some(theirs.value.clone())))
    });
    follows.chain(topic_configs::held_difference(&topic_configs::values(ours))).collect()
}

/// A mirror of a topic that is only compacted has another policy while it is cut, and no retention; then it gets its own
/// back.
fn borrow(
    mirror: &MirrorTopic,
    theirs: &Configs,
    ours: &Configs,
    is_sync: bool,
    changes: &mut BTreeMap<String, Option<String>>,
) {
    let deletes = theirs.get(POLICY).is_none_or(|policy| policy.value.contains("delete"));
    if is_sync && !deletes && borrowed::needs_delete(mirror) {
        for (key, value) in borrowed::CONFIGS {
            match ours.get(key).is_some_and(|ours| same(key, &ours.value, value)) {
                true => drop(changes.remove(key)),
                false => drop(changes.insert(key.to_owned(), Some(value.to_owned()))),
            }
        }
    } else if !deletes && borrowed::has_borrowed(mirror, ours) {
        // Where that follows the source, it does so at once.
        for (key, value) in borrowed::own_retention(mirror) {
            changes.entry(key).or_insert(value);
        }
    }
}

/// The source may still hold what it took under a higher limit: the mirror's is lowered when it stops.
fn lowers_limit(key: &str, to: Option<&str>, ours: &Configs) -> bool {
    let number = |value: &str| value.parse::<u64>().ok();
    let now = ours.get(key).and_then(|config| number(&config.value));
    key == "max.message.bytes" && to.and_then(number) < now
}

#[cfg(test)]
mod tests;
