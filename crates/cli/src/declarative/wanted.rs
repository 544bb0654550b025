//! Validates the documents of `apply`, and gives their values the form that a node stores.

use api_model::error::InvalidRequest;
use api_model::{ConfigEntry, names};
use serde_json::Value;
use settings::validate;

use super::file::{Document, FROM_ENV, LinkSpec, Values};
use super::model::{Link, Mirror, State, UNSET};
use crate::client::LinkName;

pub struct Reader<'a> {
    /// Reads a variable of this command's environment.
    variable: &'a dyn Fn(&str) -> Option<String>,
    pub state: State,
    pub problems: Vec<String>,
    pub warnings: Vec<String>,
}

impl<'a> Reader<'a> {
    pub fn new(variable: &'a dyn Fn(&str) -> Option<String>) -> Self {
        Self { variable, state: State::default(), problems: Vec::new(), warnings: Vec::new() }
    }

    pub fn add(&mut self, file: &str, document: Document) {
        for cluster in document.clusters {
            let place = format!("{file}: cluster '{}'", cluster.name);
            self.check(&place, names::check_name("name", &cluster.name));
            let entries = self.entries(&place, &cluster.configs);
            let checked = self.check(&place, validate::check_cluster(&entries)).unwrap_or_default();
            self.warnings.extend(checked.warnings.iter().map(|warning| format!("{place}: {warning}")));
            if self.state.clusters.insert(cluster.name, checked.configs).is_some() {
                self.problems.push(format!("{place}: is listed twice; list it once"));
            }
        }
        document.links.into_iter().for_each(|link| self.add_link(file, link));
    }

    fn add_link(&mut self, file: &str, spec: LinkSpec) {
        let name = LinkName { name: spec.name, destination: spec.destination };
        let place = format!("{file}: {name}");
        self.check(&place, names::check_name("name", &name.name));
        let mut entries = self.entries(&place, &spec.configs);
        entries.extend(spec.source.map(|value| ConfigEntry { name: validate::SOURCE_CLUSTER.into(), value }));
        let checked = validate::check_half_link(&entries).map_err(|mut error| {
            // The API calls the file's field `source` by the name of its config key.
            error.message = error.message.replace(&format!("{}: ", validate::SOURCE_CLUSTER), "source: ");
            error
        });
        let (checked, source) = self.check(&place, checked).unwrap_or_default();
        self.warnings.extend(checked.warnings.iter().map(|warning| format!("{place}: {warning}")));
        let mut link = Link { source, configs: checked.configs, ..Link::default() };
        for spec in spec.mirrors {
            let place = format!("{place}: mirror '{}'", spec.topic);
            let topic = spec.mirror_topic.unwrap_or_else(|| link.mirror_name(&spec.topic));
            let names =
                names::check_topic("topic", &spec.topic).and(names::check_topic("mirror_topic", &topic));
            self.check(&place, names);
            let entries = self.entries(&place, &spec.configs);
            let mirror = Mirror {
                source_topic: spec.topic,
                replication_factor: spec.replication_factor,
                configs: self.check(&place, validate::to_map(&entries)).unwrap_or_default(),
                state: spec.state,
                unknown_status: None,
            };
            if link.mirrors.insert(topic, mirror).is_some() {
                self.problems.push(format!("{place}: is listed twice; list it once"));
            }
        }
        if self.state.links.insert(name, link).is_some() {
            self.problems.push(format!("{place}: is listed twice; list it once"));
        }
    }

    fn check<T>(&mut self, place: &str, result: Result<T, InvalidRequest>) -> Option<T> {
        if let Err(error) = &result {
            self.problems.extend(error.message.lines().map(|line| format!("{place}: {line}")));
        }
        result.ok()
    }

    fn entries(&mut self, place: &str, values: &Values) -> Vec<ConfigEntry> {
        let mut entries = Vec::new();
        for (name, value) in values {
            if value
                .as_str()
                .is_some_and(|text| !text.is_empty() && settings::secrets::redact(name, text) != text)
            {
                self.warnings.push(format!(
                    "{place}: {name}: the file may hold a secret; use file:/PATH, env:NAME or {{{FROM_ENV}: NAME}}"
                ));
            }
            match self.text(name, value) {
                Ok(value) => entries.push(ConfigEntry { name: name.clone(), value }),
                Err(problem) => self.problems.push(format!("{place}: {name}: {problem}")),
            }
        }
        entries
    }

    fn text(&self, name: &str, value: &Value) -> Result<String, &'static str> {
        match value {
            Value::Null => Ok(String::new()),
            Value::String(text) => Ok(text.clone()),
            Value::Number(number) if number.is_f64() => Err("put a number that is no integer in quotes"),
            Value::Bool(_) | Value::Number(_) => Ok(value.to_string()),
            _ if name.ends_with(".filters") => Ok(value.to_string()),
            Value::Array(items) => {
                let items: Option<Vec<&str>> = items.iter().map(Value::as_str).collect();
                items.map(|items| items.join(",")).ok_or("a list may only hold text")
            }
            Value::Object(fields) => {
                let variable = fields.get(FROM_ENV).and_then(Value::as_str).filter(|_| fields.len() == 1);
                let variable = variable.ok_or("must be text, or {from_env: NAME}")?;
                let found = (self.variable)(variable).filter(|value| !value.is_empty());
                Ok(found.unwrap_or_else(|| format!("{UNSET}{variable}")))
            }
        }
    }
}
