//! Rewrites Strimzi's `KafkaMirrorMaker2` resource, in `v1` or `v1beta2`, into the keys of `mm2.properties`.

use serde_json::Value;

use super::settings::Settings;
use crate::cli::declarative::file::parse_yaml;

pub const KIND: &str = "KafkaMirrorMaker2";
/// The folder in which the nodes are expected to mount each Kubernetes Secret under its name.
const SECRETS: &str = "/etc/lockstep/secrets";

pub fn read(text: &str) -> Result<Settings, String> {
    let documents = parse_yaml::<Value>(text)?;
    let resources = documents.iter().flat_map(|document| items(&document["items"]).iter().chain([document]));
    let resources: Vec<&Value> = resources.filter(|resource| resource["kind"] == KIND).collect();
    let [resource] = resources[..] else {
        return Err(format!("the file has {} {KIND} resources; import one at a time", resources.len()));
    };
    let (spec, mut settings, mut aliases) = (&resource["spec"], Settings::default(), Vec::new());
    let mirrors = items(&spec["mirrors"]);
    let clusters =
        items(&spec["clusters"]).iter().chain([&spec["target"]]).chain(mirrors.iter().map(|m| &m["source"]));
    for cluster in clusters.filter(|cluster| !cluster.is_null()) {
        let alias = cluster["alias"].as_str().ok_or("a cluster has no alias")?;
        add_cluster(&mut settings, alias, cluster)?;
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
        for connector in ["heartbeatConnector", "checkpointConnector", "sourceConnector"] {
            for (key, value) in mirror[connector]["config"].as_object().into_iter().flatten() {
                // Only the checkpoint connector reads the keys of groups.
                let is_idle = (key.starts_with("groups") || key.starts_with("sync.group"))
                    && connector != "checkpointConnector";
                let scope = if is_idle { "sync." } else { &flow };
                settings.add(
                    format!("{scope}{key}"),
                    &text_of(value),
                    format!("{place}.{connector}.config: {key}"),
                );
            }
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

fn add_cluster(settings: &mut Settings, alias: &str, cluster: &Value) -> Result<(), String> {
    let (login, tls) = (&cluster["authentication"], &cluster["tls"]);
    let mut mounted = Vec::new();
    let mut file = |secret: &Value, field: &str| {
        let name =
            secret["secretName"].as_str().ok_or(format!("cluster '{alias}': a secretName is missing"))?;
        mounted
            .push(format!("cluster '{alias}': mount the Secret '{name}' at {SECRETS}/{name} on every node"));
        Ok::<_, String>(format!(
            "{SECRETS}/{name}{}",
            secret[field].as_str().map(|key| format!("/{key}")).unwrap_or_default()
        ))
    };
    let mut keys = vec![("bootstrap.servers", text_of(&cluster["bootstrapServers"]))];
    match items(&tls["trustedCertificates"]) {
        [] => {}
        [one] => keys.push(("ssl.truststore.location", file(one, "certificate")?)),
        _ => {
            keys.push(("ssl.truststore.location", format!("{SECRETS}/{alias}-trusted")));
            settings.warnings.push(format!(
                "cluster '{alias}': put all trusted certificates into {SECRETS}/{alias}-trusted"
            ));
        }
    }
    let has_sasl = match login["type"].as_str() {
        None => false,
        Some("custom") => login["sasl"] == true,
        Some("tls") => {
            keys.push((
                "ssl.keystore.certificate.chain",
                format!("file:{}", file(&login["certificateAndKey"], "certificate")?),
            ));
            keys.push(("ssl.keystore.key", format!("file:{}", file(&login["certificateAndKey"], "key")?)));
            false
        }
        Some(mechanism @ ("plain" | "scram-sha-256" | "scram-sha-512")) => {
            keys.push(("sasl.mechanism", mechanism.to_ascii_uppercase()));
            keys.push(("sasl.username", text_of(&login["username"])));
            keys.push(("sasl.password", format!("file:{}", file(&login["passwordSecret"], "password")?)));
            true
        }
        Some(other) => {
            return Err(format!(
                "cluster '{alias}': authentication type '{other}' is not imported; write it as type 'custom'"
            ));
        }
    };
    let protocol = ["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"]
        [2 * usize::from(has_sasl) + usize::from(!tls.is_null())];
    keys.push(("security.protocol", protocol.into()));
    let configs = [&cluster["config"], &login["config"]].into_iter().filter_map(Value::as_object).flatten();
    for (key, value) in keys.into_iter().chain(configs.map(|(key, value)| (key.as_str(), text_of(value)))) {
        settings.add(format!("{alias}.{key}"), &value, format!("cluster '{alias}': {key}"));
    }
    mounted.dedup();
    settings.warnings.extend(mounted);
    Ok(())
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map(Vec::as_slice).unwrap_or_default()
}

fn text_of(value: &Value) -> String {
    match value {
        Value::String(text) => text.trim().to_owned(),
        Value::Null => String::new(),
        other => other.to_string(),
    }
}
