//! Sends the steps of a plan to the API.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::fleet::CLUSTERS;
use super::model::LinkName;
use super::plan::{REPLICATION_FACTOR, SOURCE_TOPIC};
use super::step::{Object, Step, Verb};
use crate::cli::client::{Client, escaped, typed};
use crate::cli::failure::Failure;
use crate::cli::{output, protection};

#[derive(Debug, PartialEq, Eq)]
pub enum Outcome {
    Done,
    /// The step depends on a step that was not applied.
    Skipped,
    Failed(String),
}

/// Applies the steps in order, or only validates them. A failure skips the steps that depend on the failed one, and
/// every step that deletes something.
pub fn run(steps: &[Step], dry_run: bool, send: impl Fn(&Step) -> Result<(), Failure>) -> Vec<Outcome> {
    let (mut unapplied, mut has_failed, mut is_unreachable) = (BTreeSet::new(), false, false);
    let mut outcomes = Vec::new();
    for step in steps {
        let is_held = has_failed && !dry_run && step.risk.is_some() && !step.verb.is_stop();
        let outcome =
            match is_unreachable || is_held || step.needs.iter().any(|need| unapplied.contains(need)) {
                true => Outcome::Skipped,
                false => send(step).map_or_else(
                    |failure| {
                        (has_failed, is_unreachable) = (true, failure.reached_no_node);
                        Outcome::Failed(failure.message)
                    },
                    |()| Outcome::Done,
                ),
            };
        if dry_run || !matches!(outcome, Outcome::Done) {
            unapplied.insert(step.object.clone());
        }
        outcomes.push(outcome);
    }
    outcomes
}

pub fn send(client: &Client, step: &Step, dry_run: bool) -> Result<(), Failure> {
    let query = format!("validate_only={dry_run}");
    let entries: Vec<Value> = step
        .changes
        .iter()
        .map(|change| match &change.to {
            Some(value) => json!({ "name": change.name, "value": value }),
            None => json!({ "name": change.name, "operation": "DELETE" }),
        })
        .collect();
    let response = match (&step.object, step.verb) {
        (Object::Cluster(name), Verb::Create) => {
            client.post(&format!("{CLUSTERS}?{query}"), &json!({ "name": name, "configs": entries }))
        }
        (Object::Cluster(name), Verb::Delete) => {
            client.delete(&format!("{CLUSTERS}/{}?{query}", escaped(name)))
        }
        (Object::Cluster(name), _) => {
            client.patch(&format!("{CLUSTERS}/{}?{query}", escaped(name)), &json!({ "configs": entries }))
        }
        (Object::Link(link), Verb::Create) => {
            let (cluster, name) = (escaped(&link.destination), escaped(&link.name));
            let half = if step.is_half { "&half=true" } else { "" };
            let path = format!("/kafka/v3/clusters/{cluster}/links?link_name={name}&{query}{half}");
            client.post(&path, &json!({ "configs": entries }))
        }
        (Object::Link(link), Verb::Delete) => client.delete(&format!("{}?{query}", link.path())),
        (Object::Link(link), _) => {
            client.put(&format!("{}/configs:alter?{query}", link.path()), &json!({ "data": entries }))
        }
        (Object::Mirror(link, topic), Verb::Create) => create_mirror(client, (link, topic), entries, dry_run),
        (Object::Mirror(link, topic), Verb::Delete) => {
            client.delete(&format!("{}/mirrors/{}?{query}", link.path(), escaped(topic)))
        }
        (Object::Mirror(link, topic), verb) => {
            let path = format!("{}/mirrors:{}?{query}", link.path(), verb.name());
            client.post(&path, &json!({ "mirror_topic_names": [topic] })).map(|page| page["data"][0].clone())
        }
    }?;
    let lists = ["warnings", "weaker_guarantees"].map(|field| response[field].as_array());
    for warning in lists.into_iter().flatten().flatten().filter_map(Value::as_str) {
        output::warn(&[format!("{}: {warning}", step.object)]);
    }
    // Only the dry run of a stop is assessed.
    if step.verb.is_stop() && response["protection"].is_object() {
        output::print_message(&format!("{step}:"));
        protection::print(Some(&typed(&response["protection"])?));
    }
    response["error_message"].as_str().map_or(Ok(()), |message| Err(Failure::new(message)))
}

fn create_mirror(
    client: &Client,
    (link, topic): (&LinkName, &str),
    mut configs: Vec<Value>,
    dry_run: bool,
) -> Result<Value, Failure> {
    let mut take = |name: &str| {
        let index = configs.iter().position(|entry| entry["name"] == name)?;
        configs.remove(index)["value"].as_str().map(str::to_owned)
    };
    let source = take(SOURCE_TOPIC).unwrap_or_else(|| topic.to_owned());
    let factor = take(REPLICATION_FACTOR).and_then(|factor| factor.parse::<i16>().ok());
    let body = json!({ "source_topic_name": source, "mirror_topic_name": topic, "replication_factor": factor, "configs": configs });
    let path = format!("{}/mirrors", link.path());
    let plan = client.post(&format!("{path}?validate_only=true"), &body)?;
    // The topic may be a mirror that has stopped, and that the fleet no longer lists.
    if plan["adopts_existing"] == true {
        return Err(Failure::new(
            "the topic already exists, and apply never takes over a topic; run 'lockstep mirror create' once, or set \
             the mirror's state to stopped",
        ));
    }
    if dry_run { Ok(plan) } else { client.post(&path, &body) }
}
