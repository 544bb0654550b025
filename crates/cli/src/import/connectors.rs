//! Rewrites the configs of MirrorMaker 2's connectors in Kafka Connect into the keys of `mm2.properties`.

use std::collections::BTreeSet;

use api_model::limits::MESSAGE_NAMES_MAX;
use api_model::text::named;
use serde_json::Value;

use super::settings::{FLOWS_MAX, Setting, Settings, text_of};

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

/// Returns every connector config in JSON documents, such as a request or a response of Kafka Connect's REST API.
pub fn configs_in(text: &str) -> Result<Vec<Vec<Setting>>, String> {
    kafka::text::check(text).map_err(|error| error.to_string())?;
    let documents: Result<Vec<Value>, _> = serde_json::Deserializer::from_str(text).into_iter().collect();
    let documents = documents.map_err(|error| format!("invalid JSON: {error}"))?;
    let (mut open, mut configs) = (Vec::from_iter(documents.iter().rev()), Vec::new());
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
    Ok(configs)
}

/// Returns JSON with spaces in place of its comments, so that an error still has the right line and column.
pub fn without_comments(text: &str) -> String {
    let (mut json, mut rest, mut is_in_string) = (String::new(), text, false);
    while let Some(c) = rest.chars().next() {
        let comment_end = match c {
            _ if is_in_string => None,
            _ if c == '#' || rest.starts_with("//") => Some(rest.find('\n').unwrap_or(rest.len())),
            _ if rest.starts_with("/*") => Some(rest.find("*/").map_or(rest.len(), |end| end + 2)),
            _ => None,
        };
        is_in_string ^= c == '"';
        let length = rest.chars().take(if c == '\\' { 2 } else { 1 }).map(char::len_utf8).sum();
        let (piece, after) = rest.split_at(comment_end.unwrap_or(length));
        json.extend(piece.chars().map(|c| if comment_end.is_some() && c != '\n' { ' ' } else { c }));
        rest = after;
    }
    json
}

/// The config of one connector.
struct Config {
    connector: Connector,
    label: String,
    aliases: [String; 2],
    addresses: [Option<String>; 2],
    keys: Vec<Setting>,
}

/// Reads the keys of several connectors. A connector that is not MirrorMaker 2's is left out.
pub fn read(configs: Vec<Vec<Setting>>) -> Result<Settings, String> {
    if configs.len() > FLOWS_MAX {
        return Err(format!("the file has more than {FLOWS_MAX} connectors; split it into several files"));
    }
    let (mut settings, mut found) = (Settings::default(), Vec::new());
    let mut foreign = BTreeSet::new();
    for mut keys in configs {
        let mut take = |name: &str| {
            let found = keys.extract_if(.., |setting| setting.key == name).last();
            found.map(|setting| (setting.value, setting.label))
        };
        let (class, label) = take(CLASS).unwrap_or_default();
        let Some(connector) = Connector::of_class(&class) else {
            settings.warnings.push(format!("{label}: is not a connector of MirrorMaker 2, and is left out"));
            foreign.insert(class);
            continue;
        };
        let (source, _) = take("source.cluster.alias")
            .ok_or_else(|| format!("{label}: this connector needs source.cluster.alias"))?;
        let aliases = [source, take("target.cluster.alias").map_or("target".to_owned(), |(alias, _)| alias)];
        let addresses = ["source.cluster.bootstrap.servers", "target.cluster.bootstrap.servers"]
            .map(|key| keys.iter().rfind(|setting| setting.key == key).map(|setting| setting.value.clone()));
        settings.aliases.extend(aliases.clone());
        found.push(Config { connector, label, aliases, addresses, keys });
    }
    let (sources, others): (Vec<_>, Vec<_>) =
        found.iter().partition(|config| config.connector == Connector::Source);
    if sources.is_empty() && !foreign.is_empty() {
        return Err(format!(
            "the import reads only the connectors of MirrorMaker 2, but the file has the {}; to replace a connector \
             that copies topics, run 'lockstep link create'",
            named("connector", foreign.iter(), MESSAGE_NAMES_MAX)
        ));
    }
    if sources.is_empty() {
        return Err(format!(
            "no connector has {CLASS}=MirrorSourceConnector, so no topic is copied; give that connector's file too"
        ));
    }
    let mut checkpoints = vec![Vec::new(); sources.len()];
    for other in others {
        let served = served_sources(other, &sources);
        if served.is_empty() {
            other.keys.iter().for_each(|setting| settings.add_unused(setting.label.clone()));
        }
        served.into_iter().for_each(|index| checkpoints[index].push(other));
    }
    // Each pair of a source connector and a checkpoint connector is a flow. Flows that are alike are merged later.
    for (source, checkpoints) in sources.into_iter().zip(checkpoints) {
        for index in 0..checkpoints.len().max(1) {
            let flow = settings.add_flow(&source.aliases[0], &source.aliases[1], "", None)?;
            // The connector's own key `enabled` follows, and overrides this one.
            settings.add(format!("{flow}enabled"), "true", source.label.clone());
            for config in [source].into_iter().chain(checkpoints.get(index).copied()) {
                config.connector.add_keys(&mut settings, &flow, config.keys.clone());
            }
        }
    }
    Ok(settings)
}

/// Returns the positions of the source connectors whose groups `config` syncs. Among those with its aliases, the
/// ones with its addresses are preferred, and then the ones with its topics.
fn served_sources(config: &Config, sources: &[&Config]) -> Vec<usize> {
    fn topics(config: &Config) -> Option<&str> {
        config.keys.iter().rfind(|setting| setting.key == "topics").map(|setting| setting.value.as_str())
    }
    let likeness = |source: &Config| {
        (config.connector == Connector::Checkpoint && source.aliases == config.aliases).then(|| {
            (
                source.addresses == config.addresses,
                topics(config).is_some() && topics(source) == topics(config),
            )
        })
    };
    let best = sources.iter().filter_map(|source| likeness(source)).max();
    (0..sources.len()).filter(|index| best.is_some() && likeness(sources[*index]) == best).collect()
}
