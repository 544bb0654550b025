//! Rewrites Strimzi's `KafkaMirrorMaker2` resource, in `v1` or `v1beta2`, into the keys of `mm2.properties`.

use serde_json::Value;

use super::connectors::{Connector, keys_of};
use super::settings::{Settings, items, text_of};
use super::strimzi_cluster;
use crate::cli::declarative::file::parse_yaml;

pub const KIND: &str = "KafkaMirrorMaker2";

pub fn read(text: &str) -> Result<Settings, String> {
    let documents = parse_yaml::<Value>(text)?;
    let resources = documents.iter().flat_map(|document| items(&document["items"]).iter().chain([document]));
    let resources: Vec<&Value> = resources.filter(|resource| resource["kind"] == KIND).collect();
    let [resource] = resources[..] else {
        return Err(format!("the file has {} {KIND} resources; import one at a time", resources.len()));
    };
    let (spec, mut settings, mut aliases) = (&resource["spec"], Settings::default(), Vec::new());
    let mirrors = items(&spec["mirrors"]);
    if !mirrors.iter().any(|mirror| mirror["sourceConnector"].is_object()) {
        return Err("spec.mirrors: no mirror has a sourceConnector, so no topic is copied".into());
    }
    let clusters =
        items(&spec["clusters"]).iter().chain([&spec["target"]]).chain(mirrors.iter().map(|m| &m["source"]));
    for cluster in clusters.filter(|cluster| !cluster.is_null()) {
        let alias = cluster["alias"].as_str().ok_or("a cluster has no alias")?;
        strimzi_cluster::add(&mut settings, alias, cluster)?;
        aliases.push(alias);
    }
    for (index, mirror) in mirrors.iter().enumerate() {
        let place = format!("mirrors[{index}]");
        let alias = |new: &Value, old: &str| {
            let alias =
                new["alias"].as_str().or(mirror[old].as_str()).filter(|alias| aliases.contains(alias));
            alias.map(str::to_owned).ok_or(format!("{place}: {old}: must be the alias of a cluster"))
        };
        let flow = format!(
            "{}->{}.",
            alias(&mirror["source"], "sourceCluster")?,
            alias(&spec["target"], "targetCluster")?
        );
        if settings.all.iter().any(|setting| setting.key.starts_with(&flow)) {
            return Err(format!("{place}: an earlier mirror has the same clusters; merge the two"));
        }
        for (field, connector) in [
            ("sourceConnector", Connector::Source),
            ("checkpointConnector", Connector::Checkpoint),
            ("heartbeatConnector", Connector::Heartbeat),
        ] {
            let keys = keys_of(&mirror[field]["config"], &format!("{place}.{field}.config"));
            connector.add_keys(&mut settings, &flow, keys);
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
    settings.add("clusters".into(), &aliases.join(","), "clusters".into());
    Ok(settings)
}
