//! Rewrites the configs of MirrorMaker 2's connectors in Kafka Connect into the keys of `mm2.properties`.

use std::collections::BTreeSet;

use serde_json::Value;

use super::settings::{Setting, Settings, text_of};

/// The key that marks the config of a connector.
pub const CLASS: &str = "connector.class";

/// The three connectors of a flow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Connector {
    Source,
    Checkpoint,
    Heartbeat,
}

impl Connector {
    /// Kafka Connect accepts a class with or without its package and the suffix "Connector".
    fn of_class(class: &str) -> Option<Self> {
        match class.rsplit('.').next()?.trim_end_matches("Connector") {
            "MirrorSource" => Some(Self::Source),
            "MirrorCheckpoint" => Some(Self::Checkpoint),
            "MirrorHeartbeat" => Some(Self::Heartbeat),
            _ => None,
        }
    }

    /// Adds this connector's keys to the flow with the prefix `flow`. The checkpoint connector decides about groups,
    /// and the source connector about everything else.
    pub fn add_keys(self, settings: &mut Settings, flow: &str, keys: Vec<Setting>) {
        for Setting { key, value, label, .. } in keys {
            let is_about_groups = ["group.filter", "groups", "sync.group"].iter().any(|s| key.starts_with(s));
            let reader = if is_about_groups { Self::Checkpoint } else { Self::Source };
            match self == reader {
                true => settings.add(format!("{flow}{key}"), &value, label),
                false => settings.add_unused(label),
            }
        }
    }
}

/// Returns the keys of a connector's config. `place` names the config in messages.
pub fn keys_of(config: &Value, place: &str) -> Vec<Setting> {
    let entries = config.as_object().into_iter().flatten();
    entries
        .map(|(key, value)| Setting::new(key.clone(), &text_of(value), format!("{place}: {key}")))
        .collect()
}

/// Reads every connector config in a JSON document, such as a request or a response of Kafka Connect's REST API.
pub fn read_json(text: &str) -> Result<Settings, String> {
    let document: Value = serde_json::from_str(text).map_err(|error| format!("invalid JSON: {error}"))?;
    let (mut open, mut configs) = (vec![&document], Vec::new());
    while let Some(value) = open.pop() {
        match value {
            Value::Object(fields) if fields.contains_key(CLASS) => {
                configs.push(keys_of(value, &format!("connector {}", configs.len() + 1)));
            }
            Value::Object(fields) => open.extend(fields.values().rev()),
            Value::Array(items) => open.extend(items.iter().rev()),
            _ => {}
        }
    }
    read(configs)
}

/// Reads the keys of several connectors. A connector that is not MirrorMaker 2's is left out.
pub fn read(configs: Vec<Vec<Setting>>) -> Result<Settings, String> {
    let (mut settings, mut aliases, mut seen) = (Settings::default(), BTreeSet::new(), Vec::new());
    for mut keys in configs {
        let mut take = |name: &str| {
            let found = keys.extract_if(.., |setting| setting.key == name).last();
            found.map(|setting| (setting.value, setting.label))
        };
        let (class, label) = take(CLASS).unwrap_or_default();
        let Some(connector) = Connector::of_class(&class) else {
            settings.warnings.push(format!("{label}: is not a connector of MirrorMaker 2, and is left out"));
            continue;
        };
        let (source, _) = take("source.cluster.alias")
            .ok_or_else(|| format!("{label}: this connector needs source.cluster.alias"))?;
        let target = take("target.cluster.alias").map_or("target".to_owned(), |(alias, _)| alias);
        let flow = format!("{source}->{target}.");
        if seen.contains(&(flow.clone(), connector)) {
            return Err(format!(
                "{label}: an earlier connector has the same class and aliases; merge the two"
            ));
        }
        if connector == Connector::Source {
            // The connector's own key `enabled` follows, and overrides this one.
            settings.add(format!("{flow}enabled"), "true", label);
        }
        connector.add_keys(&mut settings, &flow, keys);
        seen.push((flow, connector));
        aliases.extend([source, target]);
    }
    if !seen.iter().any(|(_, connector)| *connector == Connector::Source) {
        return Err(format!("no connector has {CLASS}=MirrorSourceConnector, so no topic is copied"));
    }
    settings.add("clusters".into(), &Vec::from_iter(aliases).join(","), "the cluster aliases".into());
    Ok(settings)
}
