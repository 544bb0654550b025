//! Reads the clusters, links and mirrors of the fleet, and writes them as a document.

use api_model::states::{ConfigSource, MirrorStatus};
use api_model::{ConfigEntry, MirrorRow};
use settings::secrets::HIDDEN;
use settings::validate::SOURCE_CLUSTER;

use super::file::{self, ClusterSpec, Document, LinkSpec, MirrorSpec, MirrorState, Values, Variables};
use super::model::{Configs, Link, Mirror, State};
use crate::client::{Client, LinkName};
use crate::failure::Failure;

pub fn read(client: &Client) -> Result<State, Failure> {
    let mut state = State::default();
    for row in client.clusters()?.body {
        state.clusters.insert(row.name, to_map(row.configs));
    }
    for row in client.links(None)?.body {
        let name = LinkName { name: row.link_name, destination: row.destination_cluster };
        let configs = client.link_configs(&name)?.body;
        let inherited =
            configs.iter().filter(|row| row.inherited.is_some()).map(|row| row.name.clone()).collect();
        let original = configs.iter().find_map(|row| row.inherited.as_ref()?.link_name.clone());
        let configs = configs
            .into_iter()
            .filter(|row| row.source != ConfigSource::DefaultConfig && row.name != SOURCE_CLUSTER);
        let configs = configs.map(|row| (row.name, row.value)).collect();
        let cluster_ids = Some((row.source_cluster_id, row.destination_cluster_id));
        let mut link = Link {
            source: row.source_cluster,
            cluster_ids,
            configs,
            inherited,
            original,
            auto_create_ended: row.auto_create_ended,
            back_link: row.operation.and_then(|operation| operation.back_link),
            ..Link::default()
        };
        for row in client.mirrors(&name, None)?.body {
            link.mirrors.insert(row.mirror_topic_name.clone(), mirror(row));
        }
        state.links.insert(name, link);
    }
    Ok(state)
}

fn to_map(entries: Vec<ConfigEntry>) -> Configs {
    entries.into_iter().map(|entry| (entry.name, entry.value)).collect()
}

pub fn mirror(row: MirrorRow) -> Mirror {
    use MirrorStatus::*;
    let state = match row.mirror_status {
        Failed | Unknown(_) => None,
        Paused => Some(MirrorState::Paused),
        PendingStopped if row.promotion_waits == Some(false) => Some(MirrorState::FailedOver),
        PendingStopped => Some(MirrorState::Promoted),
        Stopped => Some(MirrorState::Stopped),
        Active | LinkPaused | LinkFailed | SourceUnavailable => Some(MirrorState::Active),
        PendingMirror | PendingSynchronize | PendingSetupForRestore | PendingRestore => {
            Some(MirrorState::Active)
        }
    };
    Mirror {
        source_topic: row.source_topic_name,
        replication_factor: row.replication_factor,
        configs: to_map(row.creation_configs),
        state,
        unknown_status: if let Unknown(name) = row.mirror_status { Some(name) } else { None },
    }
}

/// Returns the document that describes `state`. A stored secret becomes a reference to a variable.
pub fn export(state: &State) -> Document {
    let mut variables = Variables::default();
    let cluster = |(name, configs): (&String, _)| ClusterSpec {
        name: name.clone(),
        configs: values(&mut variables, name, configs),
    };
    let clusters = state.clusters.iter().map(cluster).collect();
    let link = |(name, link): (&LinkName, &Link)| {
        let owner = format!("{}_{}", name.destination, name.name);
        let mirror = |(topic, mirror): (&String, &Mirror)| MirrorSpec {
            topic: mirror.source_topic.clone(),
            mirror_topic: (*topic != link.mirror_name(&mirror.source_topic)).then(|| topic.clone()),
            replication_factor: mirror.replication_factor,
            configs: values(&mut variables, &owner, &mirror.configs),
            state: match mirror.has_ended() {
                true => Some(MirrorState::Stopped),
                false => mirror.state.filter(|state| *state == MirrorState::Paused),
            },
        };
        let mirrors = link.mirrors.iter().map(mirror).collect();
        // A file that lists a key would keep the reverse link from following its original.
        let mut configs = link.configs.clone();
        configs.retain(|key, _| link.original.is_none() || !link.inherited.contains(key));
        LinkSpec {
            name: name.name.clone(),
            source: link.source.clone(),
            destination: name.destination.clone(),
            configs: values(&mut variables, &owner, &configs),
            mirrors,
        }
    };
    Document { clusters, links: state.links.iter().map(link).collect() }
}

fn values(variables: &mut Variables, owner: &str, configs: &Configs) -> Values {
    let value = |(name, value): (&String, &String)| match value == HIDDEN {
        true => (name.clone(), file::from_env(&variables.assign(owner, name))),
        false => (name.clone(), file::written(name, value)),
    };
    configs.iter().map(value).collect()
}
