//! Rewrites Strimzi's `KafkaMirrorMaker2` resources, in `v1` or `v1beta2`, into the keys of `mm2.properties`.

use serde_json::Value;

use super::connectors::{Connector, keys_of};
use super::settings::{Setting, Settings, items, text_of};
use super::strimzi_cluster;

pub const KIND: &str = crate::kubernetes::MIRROR_MAKER;

pub fn read(documents: &[Value]) -> Result<Settings, String> {
    let resources = documents.iter().flat_map(|document| items(&document["items"]).iter().chain([document]));
    let resources: Vec<&Value> = resources.filter(|resource| resource["kind"] == KIND).collect();
    let mut mirrors = resources.iter().flat_map(|resource| items(&resource["spec"]["mirrors"]));
    if !mirrors.any(|mirror| mirror["sourceConnector"].is_object()) {
        return Err("spec.mirrors: no mirror has a sourceConnector, so no topic is copied".into());
    }
    let mut settings = Settings::default();
    for (resource, number) in resources.iter().zip(1usize..) {
        let scope = format!("resource {number}: ");
        let place = if resources.len() > 1 { scope.as_str() } else { "" };
        add_resource(&mut settings, &resource["spec"], &scope, place)
            .map_err(|problem| format!("{place}{problem}"))?;
    }
    Ok(settings)
}

/// Adds a resource's flows. `scope` is the prefix of its clusters' keys, and `resource` begins its labels.
fn add_resource(settings: &mut Settings, spec: &Value, scope: &str, resource: &str) -> Result<(), String> {
    let (mirrors, mut aliases) = (items(&spec["mirrors"]), Vec::new());
    let clusters =
        items(&spec["clusters"]).iter().chain([&spec["target"]]).chain(mirrors.iter().map(|m| &m["source"]));
    for cluster in clusters.filter(|cluster| !cluster.is_null()) {
        let alias = cluster["alias"].as_str().ok_or("a cluster has no alias")?;
        strimzi_cluster::add(settings, scope, resource, alias, cluster)?;
        settings.aliases.insert(alias.to_owned());
        aliases.push(alias);
    }
    let kafka_major = text_of(&spec["version"]).split('.').next().and_then(|major| major.parse().ok());
    for (index, mirror) in mirrors.iter().enumerate() {
        let place = format!("{resource}mirrors[{index}]");
        let alias = |new: &Value, old: &str| {
            let alias =
                new["alias"].as_str().or(mirror[old].as_str()).filter(|alias| aliases.contains(alias));
            alias.map(str::to_owned).ok_or(format!("mirrors[{index}]: {old}: must be the alias of a cluster"))
        };
        let flow = settings.add_flow(
            &alias(&mirror["source"], "sourceCluster")?,
            &alias(&spec["target"], "targetCluster")?,
            scope,
            kafka_major,
        )?;
        for (field, connector) in [
            ("sourceConnector", Connector::Source),
            ("checkpointConnector", Connector::Checkpoint),
            ("heartbeatConnector", Connector::Heartbeat),
        ] {
            let mut keys = keys_of(&mirror[field]["config"], &format!("{place}.{field}.config"));
            for Setting { label, .. } in
                keys.extract_if(.., |setting| setting.key.ends_with(".cluster.alias"))
            {
                settings
                    .warnings
                    .push(format!("{label}: had no effect, because Strimzi sets the cluster's own alias"));
            }
            connector.add_keys(settings, &flow, keys);
        }
        let mut add = |key: &str, value: &str, field: &str| {
            settings.add(format!("{flow}{key}"), value, format!("{place}.{field}"))
        };
        let source = &mirror["sourceConnector"];
        add("enabled", &source.is_object().to_string(), "sourceConnector");
        if source["state"] == "paused" || source["state"] == "stopped" || source["pause"] == true {
            add("cluster.link.paused", "true", "sourceConnector.state");
        }
        for kind in ["topics", "groups"] {
            for (field, key) in
                [("Pattern", ""), ("BlacklistPattern", ".exclude"), ("ExcludePattern", ".exclude")]
            {
                let field = format!("{kind}{field}");
                if !mirror[&field].is_null() {
                    add(&format!("{kind}{key}"), &text_of(&mirror[&field]), &field);
                }
            }
        }
    }
    Ok(())
}
