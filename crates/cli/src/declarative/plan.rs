//! Decides which steps bring the fleet to the state of a file. The functions are pure.

use std::collections::{BTreeMap, BTreeSet};

use settings::link_keys::is_delay_lowered;
use settings::link_keys::{
    self, ACL_SYNC_ENABLE, ACL_SYNC_MODE, AUTO_CREATE_ENABLE, PAUSED, SCHEMA_SYNC_ENABLE, TOPIC_PREFIX,
};
use settings::secrets::{HIDDEN, redact};
use settings::selection::removed_exclusions;
use settings::validate::lookup::is_registry_key;
use settings::validate::{SOURCE_CLUSTER, is_bidirectional};

use super::file::{MirrorState, written};
use super::model::{Configs, Link, Mirror, State, UNSET};
use super::reversal;
use super::step::{Change, Object, Step, Verb};
use crate::client::LinkName;
use crate::mirror::stop::abbreviated_list;

/// The names under which a mirror's step holds the fields that are no configs.
pub const SOURCE_TOPIC: &str = "topic";
pub const REPLICATION_FACTOR: &str = "replication_factor";

#[derive(Clone, Copy, Debug, Default, clap::Args)]
pub struct Options {
    /// Delete the clusters, links and running mirrors that the files do not list. Topics are kept
    #[arg(long)]
    pub prune: bool,
    /// Promote or fail over the mirrors whose state in the files is promoted or failed-over
    #[arg(long)]
    pub stop_mirrors: bool,
    /// Send secrets that the fleet already stores. A stored secret cannot be compared with the files
    #[arg(long)]
    pub update_secrets: bool,
}

#[derive(Default)]
pub struct Plan {
    pub steps: Vec<Step>,
    /// The differences that stay.
    pub notes: Vec<String>,
    /// The mirrors whose stop the files ask for, and that an earlier command has begun to stop.
    pub stopping: Vec<Object>,
    /// The reasons why no step may be applied.
    pub problems: Vec<String>,
    options: Options,
    /// The objects whose update concerns only a schema registry. No failover depends on such an update.
    registry_updates: BTreeSet<Object>,
}

impl Plan {
    pub fn new(wanted: &State, fleet: &State, options: Options) -> Self {
        let mut plan = Self { options, ..Self::default() };
        for (name, configs) in &wanted.clusters {
            let (object, current) = (Object::Cluster(name.clone()), fleet.clusters.get(name));
            let changes = plan.changes(&object, configs, current.unwrap_or(&Configs::new()));
            if !changes.is_empty() {
                plan.push(
                    if current.is_some() { Verb::Update } else { Verb::Create },
                    object,
                    changes,
                    Vec::new(),
                );
            }
        }
        for (name, link) in &wanted.links {
            for cluster in link.source.iter().chain([&name.destination]) {
                if !wanted.clusters.contains_key(cluster) && !fleet.clusters.contains_key(cluster) {
                    plan.problems
                        .push(format!("{name}: cluster '{cluster}' is not registered; add it to 'clusters'"));
                }
            }
            let current = fleet.links.get(name);
            let kept = reversal::keys_to_keep(wanted, fleet, (name, link));
            let postponed =
                plan.link((name, link), current, creates_both_halves((name, link), wanted, fleet), &kept);
            plan.mirrors((name, link), fleet);
            if let Some(change) = postponed {
                plan.push(Verb::Update, Object::Link(name.clone()), vec![change], link_needs(name, link));
            }
        }
        plan.unlisted(wanted, fleet);
        plan
    }

    fn push(&mut self, verb: Verb, object: Object, changes: Vec<Change>, needs: Vec<Object>) -> &mut Step {
        if verb == Verb::Update && changes.iter().all(|change| is_registry_key(&change.name)) {
            self.registry_updates.insert(object.clone());
        }
        let index = self.steps.len();
        self.steps.push(Step { verb, object, changes, needs, risk: None, is_half: false });
        &mut self.steps[index]
    }

    fn changes(&mut self, object: &Object, wanted: &Configs, current: &Configs) -> Vec<Change> {
        let mut changes = Vec::new();
        for name in wanted.keys().chain(current.keys()).collect::<BTreeSet<_>>() {
            let (from, to) = (current.get(name), wanted.get(name));
            if let Some((from, to)) = from.zip(to) {
                if written(name, from) == written(name, to) {
                    continue;
                }
                let is_secret = to.starts_with(UNSET) || redact(name, to) == HIDDEN;
                if from == HIDDEN && is_secret && !self.options.update_secrets {
                    self.notes.push(format!(
                        "{object}: {name}: the stored secret is kept; --update-secrets replaces it"
                    ));
                    continue;
                }
            }
            if let Some(variable) = to.and_then(|to| to.strip_prefix(UNSET)) {
                if is_registry_key(name) {
                    self.notes.push(format!(
                        "{object}: {name}: is not changed, because the variable {variable} is not set"
                    ));
                    continue;
                }
                self.problems.push(format!("{object}: {name}: set the variable {variable} for this command"));
            }
            changes.push(Change { name: name.clone(), from: from.cloned(), to: to.cloned() });
        }
        changes
    }

    /// Plans a link. Returns the change that turns on auto-create, if it must wait for the listed mirrors.
    /// Auto-create could otherwise create them first, without their settings.
    fn link(
        &mut self,
        (name, link): (&LinkName, &Link),
        current: Option<&Link>,
        is_pair: bool,
        kept: &BTreeSet<String>,
    ) -> Option<Change> {
        let (object, empty) = (Object::Link(name.clone()), Configs::new());
        let before = current.map_or(&empty, |link| &link.configs);
        let mut changes = self.changes(&object, &link.configs, before);
        // A reverse link follows its original in the keys that the file does not list.
        changes.retain(|change| {
            change.to.is_some() || !current.is_some_and(|link| link.inherited.contains(&change.name))
        });
        for key in kept {
            if changes.iter().all(|change| change.name != *key) {
                let value = link.configs.get(key).cloned();
                changes.push(Change { name: key.clone(), from: value.clone(), to: value });
            }
        }
        // A file that does not mention the pause must not end an operator's pause.
        changes.retain(|change| change.name != PAUSED.name || change.to.is_some());
        if current.is_some_and(|link| link.auto_create_ended)
            && AUTO_CREATE_ENABLE.is_enabled(&link.configs)
            && !AUTO_CREATE_ENABLE.is_enabled(before)
        {
            changes.retain(|change| change.name != AUTO_CREATE_ENABLE.name);
            self.notes.push(format!(
                "{name}: {AUTO_CREATE_ENABLE} stays false; only 'lockstep link update' restarts it"
            ));
        }
        if let Some(current) = current {
            let mut fixed: Vec<&str> =
                changes.iter().filter(|c| changes_fixed_key(c)).map(|c| &*c.name).collect();
            fixed.extend((current.source != link.source).then_some("source"));
            for key in fixed {
                self.problems
                    .push(format!("{name}: {key}: cannot be changed; restore its value, or name a new link"));
            }
            changes.retain(|change| !link_keys::is_immutable(&change.name));
        } else {
            let source = |to| Change { name: SOURCE_CLUSTER.into(), from: None, to: Some(to) };
            changes.extend(link.source.clone().map(source));
        }
        let waits = current.is_none() && !link.mirrors.is_empty() && !is_pair;
        let postponed = changes.iter().position(|change| waits && change.name == AUTO_CREATE_ENABLE.name);
        let postponed = postponed.map(|index| changes.remove(index));
        if !changes.is_empty() {
            let verb = if current.is_some() { Verb::Update } else { Verb::Create };
            let deletes_acls =
                |configs| ACL_SYNC_ENABLE.is_enabled(configs) && ACL_SYNC_MODE.keyword(configs) == "mirror";
            let step = self.push(verb, object, changes, link_needs(name, link));
            step.is_half = current.is_none() && is_bidirectional(&link.configs) && !is_pair;
            let ends_schema_sync =
                SCHEMA_SYNC_ENABLE.is_enabled(before) && !SCHEMA_SYNC_ENABLE.is_enabled(&link.configs);
            step.risk = (deletes_acls(&link.configs) && !deletes_acls(before))
                .then_some("acl.sync.mode=mirror deletes matching ACLs that the source does not have")
                .or(ends_schema_sync
                    .then_some("the schema sync ends, and the destination's registry becomes writable"))
                .or(is_delay_lowered(before, &link.configs).then_some(
                    "a shorter deletion.delay.ms can delete records that only the mirrors still have",
                ))
                .or((!removed_exclusions(before, &link.configs).is_empty()).then_some(
                    "an exclusion ends, so the link copies topics or groups that it has left out",
                ));
        }
        postponed
    }

    fn mirrors(&mut self, (name, link): (&LinkName, &Link), fleet: &State) {
        let current = fleet.links.get(name);
        let has_ended = current.is_some_and(|link| link.auto_create_ended);
        let reversed = reversal::reversed_topics(fleet, (name, link));
        let mut withheld = Vec::new();
        for (topic, mirror) in &link.mirrors {
            match current.and_then(|link| link.mirrors.get(topic)) {
                None if has_ended => withheld.extend((!mirror.has_ended()).then(|| topic.clone())),
                // The link's note stands for all of its stopped mirrors.
                Some(found) if has_ended && found.has_ended() && !mirror.has_ended() => {}
                found => self.mirror((name, link), (topic, mirror), found, reversed.contains(topic.as_str())),
            }
        }
        if has_ended {
            self.notes.push(format!(
                "{name}: has been failed over or promoted, so apply creates and restarts none of its mirrors; see \
                 'lockstep link describe'"
            ));
        }
        if !withheld.is_empty() {
            self.notes
                .push(format!("{name}: these mirrors are not created: {}", abbreviated_list(&withheld)));
        }
    }

    fn mirror(
        &mut self,
        (name, link): (&LinkName, &Link),
        (topic, mirror): (&String, &Mirror),
        current: Option<&Mirror>,
        is_reversed: bool,
    ) {
        use MirrorState::{Active, FailedOver, Paused, Promoted, Stopped};
        let object = Object::Mirror(name.clone(), topic.clone());
        let mut needs = link_needs(name, link);
        needs.push(object.clone());
        let state = match current {
            Some(current) => {
                self.compare_mirrors(&object, mirror, current);
                current.state
            }
            None if mirror.state == Some(Stopped) => return,
            None if is_reversed => {
                return self.notes.push(format!(
                    "{object}: is left alone, because the topic is mirrored in the opposite direction"
                ));
            }
            None if mirror.has_ended() => {
                return self.problems.push(format!(
                    "{object}: cannot be stopped, because the fleet has no such mirror; correct the name, or use \
                     the state stopped for a mirror that has ended"
                ));
            }
            None => {
                let mut values = mirror.configs.clone();
                values.extend(
                    (*topic != mirror.source_topic)
                        .then(|| (SOURCE_TOPIC.into(), mirror.source_topic.clone())),
                );
                values.extend(
                    mirror.replication_factor.map(|factor| (REPLICATION_FACTOR.into(), factor.to_string())),
                );
                let changes = self.changes(&object, &values, &Configs::new());
                self.push(Verb::Create, object.clone(), changes, needs.clone());
                Some(Active)
            }
        };
        let (verb, risk) = match (state, mirror.state) {
            (Some(Active), Some(Paused)) => (Verb::Pause, None),
            (Some(Paused), Some(Active)) => (Verb::Resume, None),
            // The node refuses to promote a FAILED mirror, and says why. The other stops still run.
            (Some(Active | Paused) | None, Some(Promoted)) => {
                (Verb::Promote, Some("mirroring ends for good"))
            }
            (Some(Active | Paused | Promoted) | None, Some(FailedOver)) => {
                (Verb::Failover, Some("records that are not mirrored yet are lost"))
            }
            (Some(Promoted | FailedOver | Stopped), None | Some(Active | Paused)) => {
                return self
                    .notes
                    .push(format!("{object}: has been promoted or failed over, and is not started again"));
            }
            (Some(Promoted | FailedOver), Some(Promoted | FailedOver)) => {
                self.notes.push(format!("{object}: is still stopping; see 'lockstep mirror describe'"));
                return self.stopping.push(object);
            }
            (Some(Stopped), Some(Promoted | FailedOver)) => {
                return self.notes.push(format!("{object}: has already stopped"));
            }
            (None, _) => {
                return self.notes.push(match current.and_then(|mirror| mirror.unknown_status.as_ref()) {
                    Some(status) => unknown_status_note(&object, status),
                    None => format!("{object}: is FAILED; see 'lockstep mirror describe'"),
                });
            }
            (Some(Active | Paused), Some(Stopped)) => {
                return self.notes.push(format!(
                    "{object}: has not stopped; use the state promoted or failed-over to stop it"
                ));
            }
            _ => return,
        };
        if risk.is_some() && !self.options.stop_mirrors {
            self.problems
                .push(format!("{object}: its state in the file stops it, which needs --stop-mirrors"));
        }
        if verb == Verb::Failover {
            // A change of the source's configs fails when the source is down, which is the time for a failover.
            needs = vec![Object::Cluster(name.destination.clone()), Object::Link(name.clone())];
            needs.retain(|need| !self.registry_updates.contains(need));
        }
        self.push(verb, object, Vec::new(), needs).risk = risk;
    }

    fn compare_mirrors(&mut self, object: &Object, wanted: &Mirror, current: &Mirror) {
        if wanted.source_topic != current.source_topic {
            self.problems.push(format!(
                "{object}: already mirrors '{}'; choose another mirror_topic",
                current.source_topic
            ));
        }
        let configs =
            wanted.configs.iter().filter(|(name, value)| current.configs.get(*name) != Some(*value));
        let mut differing: Vec<&str> = configs.map(|(name, _)| name.as_str()).collect();
        if wanted.replication_factor.is_some() && wanted.replication_factor != current.replication_factor {
            differing.push(REPLICATION_FACTOR);
        }
        if !differing.is_empty() && !current.has_ended() {
            self.notes
                .push(format!("{object}: {} can only be set when a mirror is created", differing.join(", ")));
        }
    }

    /// Plans the deletion of what only the fleet has.
    fn unlisted(&mut self, wanted: &State, fleet: &State) {
        let opposites: BTreeSet<LinkName> =
            wanted.links.iter().filter_map(|(name, link)| link.opposite(name)).collect();
        let forward_links: BTreeMap<&LinkName, (&LinkName, &Link)> = wanted
            .links
            .iter()
            .filter_map(|listed| Some((reversal::back_link(fleet, listed)?, listed)))
            .collect();
        let mut unlisted = Vec::new();
        for (name, link) in &fleet.links {
            let mut running = link.mirrors.iter().filter(|(_, mirror)| !mirror.has_ended());
            if let Some(listed) = wanted.links.get(name) {
                let filters = listed.topic_filters();
                let forward = forward_links.get(name).map(|(_, forward)| (forward, forward.topic_filters()));
                let extra = running.filter(|(topic, mirror)| {
                    let is_failed_back = forward.as_ref().is_some_and(|(forward, filters)| {
                        forward.mirrors.contains_key(&mirror.source_topic) || filters.includes(topic)
                    });
                    !is_failed_back
                        && !listed.mirrors.contains_key(*topic)
                        && !filters.includes(&mirror.source_topic)
                });
                let risk = "mirroring ends, and the topic is kept";
                for (topic, mirror) in extra {
                    let object = Object::Mirror(name.clone(), topic.clone());
                    match &mirror.unknown_status {
                        Some(status) => self.notes.push(unknown_status_note(&object, status)),
                        None => unlisted.push((object, Vec::new(), risk)),
                    }
                }
            } else if let Some((forward, _)) = forward_links.get(name) {
                self.notes.push(format!("{name}: is kept, because it is the reverse link of {forward}"));
            } else if !opposites.contains(name) {
                if let Some((topic, _)) = running.next().filter(|_| self.options.prune) {
                    self.problems.push(format!("{name}: cannot be pruned while '{topic}' is mirrored; stop or delete its mirrors first"));
                }
                unlisted.push((
                    Object::Link(name.clone()),
                    Vec::new(),
                    "its stopped mirrors can no longer be reversed",
                ));
            }
        }
        for cluster in fleet.clusters.keys().filter(|name| !wanted.clusters.contains_key(*name)) {
            let uses = |(name, link): &(&LinkName, &Link)| {
                name.destination == *cluster || link.source.as_ref() == Some(cluster)
            };
            let back_links = fleet.links.iter().filter(|(name, _)| forward_links.contains_key(name));
            if !wanted.links.iter().chain(back_links).any(|entry| uses(&entry)) {
                let users = fleet.links.iter().filter(uses).map(|(name, _)| Object::Link(name.clone()));
                unlisted.push((
                    Object::Cluster(cluster.clone()),
                    users.collect(),
                    "its stored secrets are lost",
                ));
            }
        }
        if !self.options.prune && !unlisted.is_empty() {
            let count = unlisted.len();
            return self.notes.push(format!(
                "objects that are not listed and are kept: {count}; --prune --dry-run shows them"
            ));
        }
        for (object, needs, risk) in unlisted {
            self.push(Verb::Delete, object, Vec::new(), needs).risk = Some(risk);
        }
    }
}

fn unknown_status_note(object: &Object, status: &str) -> String {
    format!(
        "{object}: is left alone, because this version does not know its status {status}; upgrade lockstep"
    )
}

fn link_needs(name: &LinkName, link: &Link) -> Vec<Object> {
    let clusters = link.source.iter().chain([&name.destination]).cloned().map(Object::Cluster);
    clusters.chain([Object::Link(name.clone())]).collect()
}

/// Returns true if a new bidirectional link also gets its other half, with the same settings. A half that the files
/// list is created by its own step, so that it never runs with the settings of the opposite direction.
fn creates_both_halves((name, link): (&LinkName, &Link), wanted: &State, fleet: &State) -> bool {
    let is_missing = |half| !wanted.links.contains_key(&half) && !fleet.links.contains_key(&half);
    link.opposite(name).is_some_and(is_missing) && !link.configs.contains_key(TOPIC_PREFIX.name)
}

/// Returns true if the change gives an immutable key another meaning.
fn changes_fixed_key(change: &Change) -> bool {
    let key = link_keys::all().find(|key| key.name == change.name && link_keys::is_immutable(key.name));
    key.is_some_and(|key| {
        let [from, to] =
            [&change.from, &change.to].map(|value| value.clone().or(key.default_text()).unwrap_or_default());
        key.name == TOPIC_PREFIX.name || !from.eq_ignore_ascii_case(&to)
    })
}
