//! Sends one step of a plan to the API.

use std::collections::BTreeMap;
use std::time::Duration;

use api_model::text::counted;
use api_model::{
    AlterConfigs, ConfigChange, ConfigEntry, ConfigOperation, CreateCluster, CreateLink, CreateMirror,
    CreateMirrors, CreatedMirrorRow, UpdateCluster,
};

use super::model::State;
use super::plan::{REPLICATION_FACTOR, SOURCE_TOPIC};
use super::step::{Change, Object, Step, Verb};
use crate::client::{ChangeOptions, Client, LinkDeletion, LinkName, MirrorAction, MirrorDeletion};
use crate::failure::Failure;
use crate::mirror::stop::StartedStops;
use crate::mirror::stop_wait::{self, Reporting};
use crate::poll::Poller;
use crate::{output, protection};

const INVALID_FIELD: u32 = 40002;
/// The topic may be a mirror that has stopped, and that the fleet no longer lists.
const TOPIC_EXISTS: &str = "the topic already exists, and apply never takes over a topic; run 'lockstep mirror create' \
                            once, or set the mirror's state to stopped";

/// Returns the other topics that a step's request must name. Only one failover of all mirrors lands on a link's cut, and
/// the steps of those topics then repeat it without effect.
pub fn companions(step: &Step, steps: &[Step], fleet: &State) -> Vec<String> {
    let (Verb::Failover, Object::Mirror(link, own)) = (step.verb, &step.object) else { return Vec::new() };
    let may_have_cut = |configs: &BTreeMap<String, String>| {
        !configs.contains_key(catalog::Link::CONSISTENCY_KEY) || catalog::Link::is_transactional_by(configs)
    };
    if !fleet.links.get(link).is_some_and(|known| may_have_cut(&known.configs)) {
        return Vec::new();
    }
    let companion = |other: &Step| match (other.verb, &other.object) {
        (Verb::Failover, Object::Mirror(name, topic)) if name == link && topic != own => Some(topic.clone()),
        _ => None,
    };
    steps.iter().filter_map(companion).collect()
}

pub fn send(client: &Client, step: &Step, companions: &[String], dry_run: bool) -> Result<(), Failure> {
    let options = ChangeOptions { dry_run, no_validate: false };
    let warnings = match (&step.object, step.verb) {
        (Object::Cluster(name), Verb::Create) => {
            let body = CreateCluster { name: name.clone(), configs: entries(step), cluster_id: None };
            client.create_cluster(&body, options)?.body.warnings
        }
        (Object::Cluster(name), Verb::Delete) => client.delete_cluster(name, dry_run)?.body.warnings,
        (Object::Cluster(name), _) => {
            client
                .update_cluster(name, &UpdateCluster { configs: changes(step), rebuilt: false }, options)?
                .body
                .warnings
        }
        (Object::Link(link), Verb::Create) => {
            let body = CreateLink { configs: entries(step), ..CreateLink::default() };
            client.create_link(link, &body, step.is_half, options)?.body.warnings
        }
        (Object::Link(link), Verb::Delete) => {
            client.delete_link(link, LinkDeletion::RequireStopped, dry_run)?.body.warnings
        }
        (Object::Link(link), _) => {
            client
                .alter_link_configs(link, &AlterConfigs { data: changes(step), selection: None }, options)?
                .body
                .warnings
        }
        (Object::Mirror(link, topic), _) => {
            return send_mirror(client, step, link, (topic, companions), dry_run);
        }
    };
    warn(step, &warnings);
    Ok(())
}

fn send_mirror(
    client: &Client,
    step: &Step,
    link: &LinkName,
    (topic, companions): (&str, &[String]),
    dry_run: bool,
) -> Result<(), Failure> {
    let action = match step.verb {
        Verb::Create => return create_mirror(client, step, link, topic, dry_run),
        Verb::Update => return Err(Failure::new("a mirror's settings cannot be changed")),
        Verb::Delete => {
            let deleted = client.delete_mirror(link, topic, MirrorDeletion::default(), dry_run)?.body;
            warn(step, &[deleted.mirror.warnings, deleted.mirror.weaker_guarantees].concat());
            return deleted.error_message.map_or(Ok(()), |message| Err(Failure::new(message)));
        }
        Verb::Pause => MirrorAction::Pause,
        Verb::Resume => MirrorAction::Resume,
        Verb::Promote => MirrorAction::Promote { block_writes: None },
        Verb::Failover => MirrorAction::Failover,
    };
    let rows =
        client.alter_named_mirrors(link, action, &[companions, &[topic.to_owned()]].concat(), dry_run)?.body;
    let row = rows
        .into_iter()
        .rfind(|row| companions.is_empty() || row.mirror_topic_name == topic)
        .unwrap_or_default();
    warn(step, &row.warnings);
    // Only the dry run of a stop is assessed.
    if step.verb.is_stop()
        && let Some(assessed) = &row.protection
    {
        output::print_message(&format!("{step}:"));
        protection::print(assessed);
    }
    row.error_message.map_or(Ok(()), |message| Err(Failure::new(message)))
}

/// Waits at most `limit` for all these mirrors to stop, and returns the errors and the mirrors that have not.
pub fn wait_for_stops<'a>(
    client: &Client,
    mirrors: impl Iterator<Item = &'a Object>,
    limit: Duration,
) -> (Vec<String>, Vec<Object>) {
    let mut by_link: BTreeMap<&LinkName, StartedStops> = BTreeMap::new();
    for mirror in mirrors {
        if let Object::Mirror(link, topic) = mirror {
            by_link.entry(link).or_default().insert(topic.clone(), None);
        }
    }
    let mut poller = Poller::start(limit);
    let (mut errors, mut unfinished) = (Vec::new(), Vec::new());
    for (link, stops) in by_link {
        output::print_message(&format!(
            "Waiting for {} of {link} to stop.",
            counted(stops.len(), "mirror topic")
        ));
        if let Err(failure) = stop_wait::wait_with(&mut poller, client, link, &stops, Reporting::default()) {
            errors.push(format!("{link}: {}", failure.message));
            let rows = client.mirrors(link, Some("stopped")).map(|rows| rows.body).unwrap_or_default();
            let stopped =
                std::collections::BTreeSet::from_iter(rows.iter().map(|row| &row.mirror_topic_name));
            let others = stops.keys().filter(|topic| !stopped.contains(topic));
            unfinished.extend(others.map(|topic| Object::Mirror(link.clone(), topic.clone())));
        }
    }
    if !errors.is_empty() && poller.remaining().is_zero() {
        errors.push(
            "repeat the command to keep waiting; to end a promotion that is not final, change the mirror's state in the file, \
             and run 'lockstep mirror promote TOPIC --link LINK --cancel'"
                .to_owned(),
        );
    }
    (errors, unfinished)
}

/// Creates mirrors of one link with one request. Returns `None` if each needs its own request, because one of
/// them is malformed.
pub fn create_mirrors(
    client: &Client,
    link: &LinkName,
    steps: &[&Step],
    dry_run: bool,
) -> Option<Vec<Result<(), Failure>>> {
    let mut body = CreateMirrors::default();
    for step in steps {
        if let Object::Mirror(_, topic) = &step.object {
            body.mirrors.push(new_mirror(step, topic));
        }
    }
    let failure = match client.create_mirrors(link, &body, dry_run) {
        Ok(created) if created.body.data.len() == steps.len() => {
            return Some(
                steps.iter().zip(created.body.data).map(|(step, row)| report_creation(step, row)).collect(),
            );
        }
        Ok(_) => Failure::new("the node's response does not have one result for each mirror"),
        Err(failure) if failure.error_code == Some(INVALID_FIELD) => return None,
        Err(failure) => failure,
    };
    Some(vec![Err(failure); steps.len()])
}

fn report_creation(step: &Step, row: CreatedMirrorRow) -> Result<(), Failure> {
    if row.has_empty_topic {
        return Err(Failure::new(TOPIC_EXISTS));
    }
    if let Some(message) = row.error_message {
        return Err(Failure::new(message));
    }
    warn(step, &[row.warnings, row.weaker_guarantees].concat());
    Ok(())
}

fn new_mirror(step: &Step, topic: &str) -> CreateMirror {
    let mut configs = entries(step);
    let mut take = |name: &str| {
        let index = configs.iter().position(|entry| entry.name == name)?;
        Some(configs.remove(index).value)
    };
    CreateMirror {
        source_topic_name: take(SOURCE_TOPIC).unwrap_or_else(|| topic.to_owned()),
        mirror_topic_name: Some(topic.to_owned()),
        replication_factor: take(REPLICATION_FACTOR).and_then(|factor| factor.parse().ok()),
        configs,
        adopt: false,
    }
}

fn create_mirror(
    client: &Client,
    step: &Step,
    link: &LinkName,
    topic: &str,
    dry_run: bool,
) -> Result<(), Failure> {
    let body = new_mirror(step, topic);
    let plan = client.plan_mirror(link, &body)?.body;
    if plan.adopts_existing {
        return Err(Failure::new(TOPIC_EXISTS));
    }
    let warnings = if dry_run {
        [plan.warnings, plan.weaker_guarantees]
    } else {
        let created = client.create_mirror(link, &body)?.body;
        [created.warnings, created.weaker_guarantees]
    };
    warn(step, &warnings.concat());
    Ok(())
}

fn entries(step: &Step) -> Vec<ConfigEntry> {
    let entry = |change: &Change| Some(ConfigEntry { name: change.name.clone(), value: change.to.clone()? });
    step.changes.iter().filter_map(entry).collect()
}

fn changes(step: &Step) -> Vec<ConfigChange> {
    let change = |change: &Change| ConfigChange {
        name: change.name.clone(),
        value: change.to.clone(),
        operation: if change.to.is_some() { ConfigOperation::Set } else { ConfigOperation::Delete },
    };
    step.changes.iter().map(change).collect()
}

fn warn(step: &Step, warnings: &[String]) {
    for warning in warnings {
        output::warn(&[format!("{}: {warning}", step.object)]);
    }
}
