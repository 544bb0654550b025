//! CT-6: an acknowledged command survives the loss of any minority of nodes, whichever node acknowledged it.
//! A crash does not count as a loss.
//!
//! The check applies every acknowledged command, by name, to a model catalog. A command without a response is
//! in doubt: it may have been applied, may be applied later, or may never be. The real catalog shows which.
//!
//! Lockstep retires and replaces the mirrors of a deleted source topic without a command, so the model drops them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use catalog::{Catalog, Cluster, Link, LinkId, MirrorTopic};

use super::Invariant;
use crate::checks::checker::Observation;
use crate::model::intent::{Intent, MANUAL_MIRROR_INFIX, mirror_label};
use crate::model::lifecycle::{self, LifecyclePhase};

#[derive(Default)]
pub struct CommandsAreDurable {
    model: Catalog,
    /// The submitted command that has no response yet, and may never get one.
    pending: Option<SubmittedCommand>,
    /// A command acknowledged by a process that ended before its catalog was seen.
    acknowledged_unseen: Option<SubmittedCommand>,
    /// The commands whose outcome is unknown, oldest first.
    in_doubt: Vec<SubmittedCommand>,
    /// The id that the API generated for each link, kept while a link of that name exists.
    ids: BTreeMap<String, LinkId>,
    deleted_sources: BTreeSet<String>,
}

#[derive(Clone, Debug)]
struct SubmittedCommand {
    intent: Intent,
    /// The link configs with which the API may have merged the change.
    base_configs: Vec<BTreeMap<String, String>>,
}

impl SubmittedCommand {
    fn apply(&self, catalog: &mut Catalog) -> bool {
        self.intent.apply(catalog, &self.base_configs)
    }
}

/// Replaces each command on a mirror of this source topic with an empty one.
fn drop_commands_on(intent: &mut Intent, source_topic: &str) {
    let mirror = match &mut *intent {
        Intent::Several(all) => {
            return all.iter_mut().for_each(|intent| drop_commands_on(intent, source_topic));
        }
        Intent::CreateMirror { mirror, .. } => Some(&*mirror),
        other => other.mirror(),
    };
    if mirror.is_some_and(|mirror| mirror.topic.split(MANUAL_MIRROR_INFIX).next() == Some(source_topic)) {
        *intent = Intent::Several(Vec::new());
    }
}

fn drop_mirrors_of(catalog: &mut Catalog, source_topic: &str) {
    for link in catalog.links.values_mut() {
        Arc::make_mut(link).mirrors.retain(|_, mirror| *mirror.source_topic != *source_topic);
    }
}

/// The API error code for an unknown mirror.
const NOT_FOUND: u64 = 40_403;
/// The maximum number of commands in doubt. Older ones count as lost, because none stays in flight that long.
const IN_DOUBT_MAX: usize = 6;

/// The outcomes of a command in doubt: not applied yet, applied, or applied after a later command.
const NOT_YET: usize = 0;
const BEFORE: usize = 1;
const OUTCOMES_ALONE: usize = 2;
const OUTCOMES_WITH_ANOTHER: usize = 3;

fn mirrors(catalog: &Catalog) -> BTreeSet<String> {
    let links = catalog.links.values();
    let names =
        links.flat_map(|l| l.mirrors.values().map(|m| mirror_label(&l.name, &m.name, &m.source_topic)));
    names.collect()
}

/// Returns true if `listed` matches the catalog's mirrors. It may add mirrors that were auto-created since, and omit
/// mirrors that a failback has replaced.
fn may_list(catalog: &Catalog, listed: &BTreeSet<String>) -> bool {
    let mut known = mirrors(catalog);
    for mirror in catalog
        .links
        .values()
        .flat_map(|link| link.mirrors.values())
        .filter(|m| lifecycle::is_failing_back(m))
    {
        let former = mirror
            .former_source
            .as_ref()
            .and_then(|former| Some((catalog.links.get(&former.stopped_mirror.link)?, former)));
        let Some((link, former)) = former else { continue };
        let stopped = self::mirror_label(&link.name, &former.stopped_mirror.topic, &mirror.name);
        if !listed.contains(&stopped) {
            known.remove(&stopped);
        }
    }
    let is_own = |name: &String| {
        let source = name.rsplit(' ').next().unwrap_or_default();
        let mut makers = catalog.links.values().filter(|link| link.auto_creates_mirrors());
        makers.any(|link| *name == mirror_label(&link.name, source, source))
    };
    known.is_subset(listed) && listed.difference(&known).all(is_own)
}

/// Returns the state that user commands decide, one line per object. Nodes change the rest automatically.
fn user_defined_state(catalog: &Catalog) -> BTreeSet<String> {
    let cluster = |c: &Arc<Cluster>| format!("cluster {} ({}) {:?}", c.name, c.cluster_id, c.configs);
    let link = |l: &Arc<Link>| {
        let Link { name, source, destination, configs, .. } = &**l;
        format!("link {name} from {source:?} to {destination} {configs:?}")
    };
    let mirror = |l: &Arc<Link>, m: &Arc<MirrorTopic>| {
        let way = match lifecycle::phase(m) {
            LifecyclePhase::Running => "",
            LifecyclePhase::Paused => ", paused",
            LifecyclePhase::CatchingUp => ", is promoted",
            LifecyclePhase::Stopping => ", is stopped for good",
        };
        format!("{}{way}", mirror_label(&l.name, &m.name, &m.source_topic))
    };
    let links = catalog.links.values();
    let mirrors = links.clone().flat_map(|l| l.mirrors.values().map(move |m| mirror(l, m)));
    catalog.clusters.values().map(cluster).chain(links.map(link)).chain(mirrors).collect()
}

impl CommandsAreDurable {
    fn drop_deleted_sources(&mut self) {
        for topic in &self.deleted_sources {
            drop_mirrors_of(&mut self.model, topic);
            for command in
                self.in_doubt.iter_mut().chain(&mut self.pending).chain(&mut self.acknowledged_unseen)
            {
                drop_commands_on(&mut command.intent, topic);
            }
        }
    }

    /// Marks the pending command as in doubt, because it may still be applied.
    fn mark_in_doubt(&mut self) {
        self.in_doubt.extend(self.pending.take());
        let surplus = self.in_doubt.len().saturating_sub(IN_DOUBT_MAX);
        self.in_doubt.drain(..surplus);
    }

    /// Returns each possible catalog with the commands that remain in doubt. Each applies `then`, if given, and any
    /// in-doubt commands before or after it. The catalog without in-doubt commands comes first.
    fn possible_catalogs<'a>(
        &'a self,
        then: Option<&'a SubmittedCommand>,
    ) -> impl Iterator<Item = (Catalog, Vec<SubmittedCommand>)> + 'a {
        let ways = if then.is_some() { OUTCOMES_WITH_ANOTHER } else { OUTCOMES_ALONE };
        let all = (0..self.in_doubt.len()).fold(1, |all, _| all * ways);
        (0..all).filter_map(move |number| self.catalog_for_outcomes(number, ways, then))
    }

    fn catalog_for_outcomes(
        &self,
        mut number: usize,
        ways: usize,
        then: Option<&SubmittedCommand>,
    ) -> Option<(Catalog, Vec<SubmittedCommand>)> {
        let (mut catalog, mut left, mut after) = (self.model.clone(), Vec::new(), Vec::new());
        for doubt in &self.in_doubt {
            match number % ways {
                NOT_YET => left.push(doubt.clone()),
                BEFORE if doubt.apply(&mut catalog) => {}
                BEFORE => return None,
                _ => after.push(doubt),
            }
            number /= ways;
        }
        let is_taken = then.into_iter().chain(after).all(|taken| taken.apply(&mut catalog));
        is_taken.then_some((catalog, left))
    }

    /// Updates the model to a possible catalog that includes `then` and matches `found`, or fails if none does.
    fn reconcile(&mut self, then: Option<&SubmittedCommand>, found: &Catalog) -> Result<(), String> {
        let mut found = found.clone();
        self.deleted_sources.iter().for_each(|topic| drop_mirrors_of(&mut found, topic));
        let found = &found;
        lifecycle::add_auto_created_mirrors(&mut self.model, found);
        let wanted = user_defined_state(found);
        let matching = self.possible_catalogs(then).find_map(|(mut catalog, doubts)| {
            // Links whose creation is in doubt may have auto-created mirrors too.
            lifecycle::add_auto_created_mirrors(&mut catalog, found);
            lifecycle::apply_automatic_steps(&mut catalog, found);
            (user_defined_state(&catalog) == wanted).then_some((catalog, doubts))
        });
        let Some((model, doubts)) = matching else {
            let expected = user_defined_state(&self.model);
            return Err(format!(
                "the acknowledged state is {expected:?}, followed by {then:?}, but the catalog has {wanted:?}"
            ));
        };
        (self.model, self.in_doubt) = (model, doubts);
        let place = |link: &Link| format!("{}/{}", link.destination, link.name);
        let places: BTreeSet<String> = found.links.values().map(|link| place(link)).collect();
        self.ids.retain(|place, _| places.contains(place));
        for link in found.links.values() {
            let (place, name) = (place(link), &link.name);
            let known = self.ids.entry(place).or_insert_with(|| link.id.clone());
            if *known != link.id {
                return Err(format!("link {name} was {known}, and is {}", link.id));
            }
        }
        Ok(())
    }
}

impl Invariant for CommandsAreDurable {
    fn id(&self) -> &'static str {
        "CT-6"
    }

    fn observe(&mut self, observation: Observation<'_>) -> Result<(), String> {
        match observation {
            Observation::Submitting(intent) => {
                self.mark_in_doubt();
                // The operator has seen that the link is gone, so any deletion in doubt was applied.
                if let Intent::CreateLink { link, .. } = intent {
                    self.ids.remove(&format!("{}/{}", link.destination, link.name));
                }
                let over =
                    self.possible_catalogs(None).filter_map(|(catalog, _)| intent.merged_with(&catalog));
                self.pending =
                    Some(SubmittedCommand { base_configs: over.collect(), intent: intent.clone() });
                self.drop_deleted_sources();
            }
            Observation::NotProposed => self.pending = None,
            Observation::Rejected(code, refusal) => {
                let refused = self.pending.take().ok_or("a response arrived without a pending command")?;
                // An automatic state change of the mirror may justify the rejection. `FollowsStateTable`
                // checks that case.
                let may_be = (refused.intent.mirror().is_some() && code != NOT_FOUND)
                    || matches!(&refused.intent, Intent::Several(all) if all.is_empty())
                    || self.possible_catalogs(None).any(|(mut catalog, _)| !refused.apply(&mut catalog));
                if !may_be {
                    return Err(format!("{:?} was rejected although it is valid: {refusal}", refused.intent));
                }
            }
            Observation::Acknowledged(applied) => {
                let taken = self.pending.take().ok_or("a response arrived without a pending command")?;
                match applied {
                    Some(applied) => self.reconcile(Some(&taken), &applied.catalog)?,
                    None => self.acknowledged_unseen = Some(taken),
                }
            }
            Observation::Settled(applied) => {
                self.mark_in_doubt();
                let certain = self.acknowledged_unseen.take();
                self.reconcile(certain.as_ref(), &applied.catalog)?;
            }
            Observation::Logs(logs) => {
                for topic in logs.expected_failures.deleted_topics() {
                    if self.deleted_sources.insert(topic.clone()) {
                        self.drop_deleted_sources();
                    }
                }
            }
            Observation::Listed(listed) => {
                let has_source = |label: &&String| {
                    label.rsplit(' ').next().is_none_or(|topic| !self.deleted_sources.contains(topic))
                };
                let listed: &BTreeSet<String> = &listed.iter().filter(has_source).cloned().collect();
                let fits = |(catalog, _): (Catalog, _)| {
                    let mut reversed = catalog.clone();
                    lifecycle::reverse(&mut reversed, |_| true);
                    may_list(&catalog, listed) || may_list(&reversed, listed)
                };
                if !self.possible_catalogs(None).any(fits) {
                    let expected = mirrors(&self.model);
                    return Err(format!(
                        "the acknowledged state is {expected:?}, but the API lists {listed:?}"
                    ));
                }
            }
            Observation::PreparingCommand
            | Observation::Applied(_)
            | Observation::Owners(..)
            | Observation::BandwidthChanged(_)
            | Observation::ClientLatency(_)
            | Observation::Relay(_)
            | Observation::StoppedInOrder
            | Observation::Assessed(..)
            | Observation::Status(_)
            | Observation::OffsetRewound(_)
            | Observation::End(..) => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use catalog::{Action, Command};
    use consensus::Applied;

    use super::*;
    use crate::model::intent::{LinkName, MirrorName};

    fn cluster(name: &str) -> Intent {
        Intent::CreateCluster { name: name.into(), cluster_id: name.into(), configs: BTreeMap::new() }
    }

    fn holding(names: &[&str]) -> Applied {
        let mut catalog = Catalog::default();
        for name in names {
            let (cluster_id, name) = ((*name).into(), (*name).into());
            let action = Action::CreateCluster { name, cluster_id, configs: BTreeMap::new() };
            catalog.apply(Command { at_ms: 5, action }).expect("the input is valid");
        }
        Applied { index: 1, catalog }
    }

    /// Checks a catalog with these clusters, after `a` was acknowledged and `b` was submitted.
    fn opened_with(names: &[&str]) -> Result<(), String> {
        let mut invariant = CommandsAreDurable::default();
        invariant.observe(Observation::Submitting(&cluster("a")))?;
        invariant.observe(Observation::Acknowledged(Some(&holding(&["a"]))))?;
        invariant.observe(Observation::Submitting(&cluster("b")))?;
        invariant.observe(Observation::Settled(&holding(names)))
    }

    #[test]
    fn acknowledged_command_is_required_and_unacknowledged_is_optional() {
        assert_eq!(opened_with(&["a"]), Ok(()));
        assert_eq!(opened_with(&["a", "b"]), Ok(()));
        for wrong in [&[][..], &["b"], &["a", "c"]] {
            assert!(opened_with(wrong).is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn command_acknowledged_before_a_crash_is_required() {
        for (names, is_right) in [(&["a"][..], true), (&[], false), (&["b"], false)] {
            let mut invariant = CommandsAreDurable::default();
            assert_eq!(invariant.observe(Observation::Submitting(&cluster("a"))), Ok(()));
            assert_eq!(invariant.observe(Observation::Acknowledged(None)), Ok(()));
            assert_eq!(
                invariant.observe(Observation::Settled(&holding(names))).is_ok(),
                is_right,
                "{names:?}"
            );
        }
    }

    #[test]
    fn detects_an_unjustified_rejection() {
        let mut invariant = CommandsAreDurable::default();
        assert_eq!(invariant.observe(Observation::Submitting(&cluster("a"))), Ok(()));
        assert!(invariant.observe(Observation::Rejected(409, "exists")).is_err());
        assert_eq!(invariant.observe(Observation::Submitting(&cluster("a"))), Ok(()));
        assert_eq!(invariant.observe(Observation::Acknowledged(Some(&holding(&["a"])))), Ok(()));
        assert_eq!(invariant.observe(Observation::Submitting(&cluster("a"))), Ok(()));
        assert_eq!(invariant.observe(Observation::Rejected(409, "exists")), Ok(()));
    }

    fn link(id: &str, age_ms: &str) -> Applied {
        let mut applied = holding(&["a", "b"]);
        let action = Action::CreateLink(catalog::command::NewLink {
            id: LinkId(id.into()),
            name: "l".into(),
            destination: "b".into(),
            source: Some("a".into()),
            source_cluster_id: "a".into(),
            configs: BTreeMap::from([("age".to_owned(), age_ms.to_owned())]),
        });
        applied.catalog.apply(Command { at_ms: 5, action }).expect("the input is valid");
        applied
    }

    fn name() -> LinkName {
        LinkName { destination: "b".into(), name: "l".into() }
    }

    fn alter(age_ms: &str) -> Intent {
        Intent::AlterLink { link: name(), key: "age".into(), value: age_ms.into() }
    }

    /// Returns the invariant after two clusters and a link were created.
    fn with_link() -> CommandsAreDurable {
        let mut invariant = CommandsAreDurable::default();
        for (intent, applied) in [
            (cluster("a"), holding(&["a"])),
            (cluster("b"), holding(&["a", "b"])),
            (
                Intent::CreateLink {
                    link: name(),
                    source: "a".into(),
                    configs: BTreeMap::from([("age".to_owned(), "1".to_owned())]),
                },
                link("x", "1"),
            ),
        ] {
            assert_eq!(invariant.observe(Observation::Submitting(&intent)), Ok(()));
            assert_eq!(invariant.observe(Observation::Acknowledged(Some(&applied))), Ok(()));
        }
        invariant
    }

    #[test]
    fn a_link_keeps_its_id() {
        assert_eq!(with_link().observe(Observation::Settled(&link("x", "1"))), Ok(()));
        assert!(with_link().observe(Observation::Settled(&link("y", "1"))).is_err());
        let mut deleted = with_link();
        assert_eq!(deleted.observe(Observation::Submitting(&Intent::DeleteLink(name()))), Ok(()));
        assert_eq!(deleted.observe(Observation::Acknowledged(Some(&holding(&["a", "b"])))), Ok(()));
        assert!(deleted.ids.is_empty(), "a new link with the same name gets another id");
    }

    /// Mirrors that a link auto-creates are allowed even while the creation of that link is in doubt.
    #[test]
    fn in_doubt_link_may_have_auto_created_mirrors() {
        let intent = Intent::CreateLink {
            link: name(),
            source: "a".into(),
            configs: BTreeMap::from([("auto.create.mirror.topics.enable".to_owned(), "true".to_owned())]),
        };
        let orders = Intent::CreateMirror {
            mirror: MirrorName { link: name(), topic: "orders".into() },
            source_topic: "orders".into(),
        };
        let mut found = holding(&["a", "b"]);
        let mut invariant = CommandsAreDurable::default();
        for (count, name) in ["a", "b"].into_iter().enumerate() {
            assert_eq!(invariant.observe(Observation::Submitting(&cluster(name))), Ok(()));
            assert_eq!(
                invariant.observe(Observation::Acknowledged(Some(&holding(&["a", "b"][..=count])))),
                Ok(())
            );
        }
        assert_eq!(invariant.observe(Observation::Submitting(&intent)), Ok(()));
        assert!(intent.apply(&mut found.catalog, &[]) && orders.apply(&mut found.catalog, &[]));
        assert_eq!(invariant.observe(Observation::Settled(&found)), Ok(()));
    }

    #[test]
    fn in_doubt_change_never_undoes_a_later_change() {
        let mut invariant = with_link();
        // The first command stays in doubt.
        assert_eq!(invariant.observe(Observation::Submitting(&alter("2"))), Ok(()));
        assert_eq!(invariant.observe(Observation::Submitting(&alter("3"))), Ok(()));
        assert_eq!(invariant.observe(Observation::Acknowledged(Some(&link("x", "3")))), Ok(()));
        assert!(invariant.observe(Observation::Settled(&link("x", "2"))).is_err());
    }

    #[test]
    fn detects_a_mirror_missing_from_a_list() {
        let mut invariant = with_link();
        let orders = MirrorName { link: name(), topic: "orders".into() };
        let intent = Intent::CreateMirror { mirror: orders, source_topic: "o".into() };
        assert_eq!(invariant.observe(Observation::Submitting(&intent)), Ok(()));
        let all = BTreeSet::from([mirror_label("l", "orders", "o")]);
        for listed in [&all, &BTreeSet::new()] {
            // The creation of the mirror is still in doubt.
            invariant.mark_in_doubt();
            assert_eq!(invariant.observe(Observation::Listed(listed)), Ok(()));
        }
        let mut invariant = with_link();
        assert!(invariant.observe(Observation::Listed(&all)).is_err());
    }

    #[test]
    fn acknowledged_promotion_finishes_is_cancelled_or_fails() {
        let promote = Intent::PromoteMirror(lifecycle::tests::name());
        let found = |catalog| {
            let mut invariant = CommandsAreDurable::default();
            let founding = lifecycle::tests::setup_intents();
            for (count, intent) in founding.iter().enumerate() {
                let mut catalog = Catalog::default();
                assert!(founding[..=count].iter().all(|asked| asked.apply(&mut catalog, &[])));
                invariant.observe(Observation::Submitting(intent))?;
                invariant.observe(Observation::Acknowledged(Some(&Applied { index: 1, catalog })))?;
            }
            invariant.observe(Observation::Submitting(&promote))?;
            invariant.observe(Observation::Acknowledged(None))?;
            invariant.observe(Observation::Settled(&Applied { index: 2, catalog }))
        };
        let mut promoted = lifecycle::tests::after(std::slice::from_ref(&promote));
        assert_eq!(found(promoted.clone()), Ok(()));
        lifecycle::tests::fence(&mut promoted);
        assert_eq!(found(promoted), Ok(()));
        assert!(found(lifecycle::tests::after(&[])).is_err(), "the promotion was not cancelled");
    }

    #[test]
    fn list_may_omit_the_stopped_mirror_after_failback_but_not_the_new_one() {
        let catalog = lifecycle::tests::pending_failback();
        let all = mirrors(&catalog);
        assert_eq!(all.len(), 2);
        let without = |place: usize| {
            let left = all.iter().enumerate().filter(|(at, _)| *at != place);
            may_list(&catalog, &left.map(|(_, name)| name.clone()).collect())
        };
        let stopped = all.iter().position(|name| name.contains("orders of o")).expect("the mirror exists");
        assert!(may_list(&catalog, &all) && without(stopped) && !without(1 - stopped));
    }
}
