//! Describes what an operator accepts with a recovery.

use std::collections::{BTreeMap, BTreeSet};

use actors::sync::acls::recovery_topics::RecordAccess;
use api_model::RecoveryPlan;
use api_model::limits::MESSAGE_NAMES_MAX;
use api_model::text::named;
use catalog::recovery::LinkRecord;
use catalog::{Catalog, Cluster, Link, MirrorStatus, codec};
use data_path::config::timeouts::RECOVERY_WAIT;
use ring::digest::{Context, SHA256};
use settings::cluster_keys::REGISTRY_URL;
use settings::validate::is_client_key;

use super::records::Found;

pub fn of(catalog: &Catalog, destination: &Cluster, found: &Found, access: RecordAccess) -> RecoveryPlan {
    let record = &found.record;
    let link = record.link();
    let mut addresses = record.source_configs().clone();
    addresses.retain(|name, _| is_client_key(name));
    let mut configs = link.own_configs();
    configs.retain(|name, _| !is_client_key(name));
    RecoveryPlan {
        record: found.row(catalog),
        recovered: false,
        consent: consent(record),
        writers: Vec::from_iter(access.writers),
        other_writers: access.other_writers,
        addresses,
        configs,
        topics: topics(link),
        topic_configs: record.topic_configs().keys().map(|(key, value)| format!("{key}={value}")).collect(),
        topics_by_config: topics_by_config(record),
        acls: access.missing_acls.iter().map(ToString::to_string).collect(),
        wait_seconds: RECOVERY_WAIT.as_secs(),
        warnings: warnings(catalog, destination, record),
        next_steps: next_steps(catalog, link),
    }
}

/// The digest leaves out the mirrors' progress, which a living fleet keeps changing while the operator reads the plan.
pub fn consent(record: &LinkRecord) -> String {
    let link = record.link();
    let mut digest = Context::new(&SHA256);
    digest.update(&codec::encode(&(&link.id, &link.name, &link.source, &link.source_cluster_id)));
    digest.update(&codec::encode(&(&link.configs, record.source_configs())));
    digest.update(&codec::encode(&BTreeSet::from_iter(record.acls())));
    digest.update(&codec::encode(&BTreeSet::from_iter(record.topic_configs().into_keys())));
    for mirror in link.mirrors.values().chain(link.kept_copies.values()) {
        let is_copy = link.kept_copies.contains_key(&mirror.name);
        digest.update(&codec::encode(&(&mirror.name, &mirror.source_topic, mirror.is_fenced(), is_copy)));
    }
    digest.finish().as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}

fn topics_by_config(record: &LinkRecord) -> BTreeMap<String, Vec<String>> {
    let all = record.link().mirrors.len() + record.link().kept_copies.len();
    let mut found = BTreeMap::new();
    for ((key, value), topics) in record.topic_configs() {
        if topics.len() != all {
            found.insert(format!("{key}={value}"), topics.into_iter().map(str::to_owned).collect());
        }
    }
    found
}

fn topics(link: &Link) -> BTreeMap<String, Vec<String>> {
    let mut topics: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for mirror in link.mirrors.values() {
        topics.entry(mirror.status.name().into()).or_default().push(mirror.name.to_string());
    }
    for name in link.kept_copies.keys() {
        topics.entry("KEPT_COPY".into()).or_default().push(name.to_string());
    }
    topics
}

/// Returns this fleet's registration of the source, if the rebuilt link uses it.
fn known_source<'a>(catalog: &'a Catalog, link: &Link) -> Option<&'a Cluster> {
    link.source.as_ref()?;
    catalog
        .clusters
        .values()
        .map(|cluster| &**cluster)
        .find(|cluster| cluster.cluster_id == link.source_cluster_id)
}

fn warnings(catalog: &Catalog, destination: &Cluster, record: &LinkRecord) -> Vec<String> {
    let link = record.link();
    let mut warnings = Vec::new();
    if let Some(source) = known_source(catalog, link) {
        warnings.push(format!(
            "the link will use the registered cluster '{}' instead of the record's addresses",
            source.name
        ));
    }
    let mut pending = link.mirrors.values().filter(|mirror| mirror.producer.is_none()).peekable();
    if pending.peek().is_some() {
        let topics = named("topic", pending.map(|mirror| &mirror.name), MESSAGE_NAMES_MAX);
        warnings.push(format!("a failover will not open {topics}, whose set-up had not ended"));
    }
    let mut stopping =
        link.mirrors.values().filter(|mirror| mirror.status == MirrorStatus::PendingStopped).peekable();
    if stopping.peek().is_some() {
        let topics = named("topic", stopping.map(|mirror| &mirror.name), MESSAGE_NAMES_MAX);
        warnings.push(format!("the recovery will complete the stop of {topics}, and create the ACLs for it"));
    }
    if let blocked @ 1.. = record.blocked_topics() {
        warnings.push(format!(
            "a promotion has blocked the writers of {blocked} of the source's topics; if clients should stay there, \
             remove the DENY WRITE for User:* with kafka-acls"
        ));
    }
    if link.uses_cut() {
        warnings.push("the record holds no cut, so a failover can leave parts of transactions until the link has resumed".into());
    }
    if link.has_schema_task() && !destination.configs.contains_key(REGISTRY_URL.name) {
        warnings.push(format!(
            "the link syncs schemas, and a failover cannot make the registry writable until you run \
             'lockstep cluster update {} --config schema.registry.url=URL'",
            destination.name
        ));
    }
    warnings
}

fn next_steps(catalog: &Catalog, link: &Link) -> Vec<String> {
    let name = &link.name;
    let source = known_source(catalog, link).map(|source| &source.name).or(link.source.as_ref());
    let login = match source {
        Some(source) => format!("'lockstep cluster update {source} --config FILE'"),
        None => format!("'lockstep link update {name} --config FILE'"),
    };
    let login = format!("If the source needs TLS or a login, add them with {login} once it responds.");
    if !link.mirrors.is_empty() && link.mirrors.values().all(|mirror| mirror.status == MirrorStatus::Stopped)
    {
        return vec![
            login,
            format!(
                "The mirrors have stopped. To protect their topics, run 'lockstep link failback {name}'. If clients \
                 write to the source's topics, run 'lockstep link revert {name}' instead."
            ),
        ];
    }
    vec![
        format!(
            "If the source is lost, run 'lockstep link failover {name}'. The loss is unknown without the source."
        ),
        login,
        format!("To go on mirroring instead of a failover, run 'lockstep link resume {name}'."),
    ]
}
