//! Parses `--config`, which takes key=value pairs or a properties file.

use std::io::Read as _;
use std::path::Path;

use clap::Args;

use super::failure::Failure;
use super::properties;
use crate::api::types::{ConfigChange, ConfigEntry, ConfigOperation};

/// Flags that change an existing configuration.
#[derive(Debug, Args)]
pub struct Changes {
    /// Configuration to set: key=value pairs, a properties file, or - for stdin (repeatable)
    #[arg(long, value_name = "K=V,…|FILE")]
    config: Vec<String>,
    /// Configuration keys to reset to their defaults
    #[arg(long, value_name = "KEY,…", value_delimiter = ',')]
    delete_config: Vec<String>,
}

impl Changes {
    /// Returns the requested changes. `more` is an additional entry that comes from another flag.
    pub fn read(&self, more: Option<ConfigEntry>) -> Result<Vec<ConfigChange>, Failure> {
        let sets = read_all(&self.config)?.into_iter().chain(more).map(|ConfigEntry { name, value }| {
            ConfigChange { name, value: Some(value), operation: ConfigOperation::Set }
        });
        let deletes = self.delete_config.iter().map(|name| ConfigChange {
            name: name.trim().to_owned(),
            value: None,
            operation: ConfigOperation::Delete,
        });
        let changes: Vec<ConfigChange> = sets.chain(deletes).collect();
        if changes.is_empty() {
            return Err(Failure::usage("nothing to change: specify --config or --delete-config"));
        }
        Ok(changes)
    }
}

/// Reads one `--config` argument: `k=v,k2=v2`, the path of a properties file, or `-` for properties on stdin.
pub fn read(argument: &str) -> Result<Vec<ConfigEntry>, Failure> {
    let failed = |e: std::io::Error| Failure::new(format!("--config {argument}: {e}"));
    if argument == "-" {
        let mut text = String::new();
        std::io::stdin().lock().read_to_string(&mut text).map_err(failed)?;
        return properties(&text);
    }
    if Path::new(argument).is_file() {
        return properties(&std::fs::read_to_string(argument).map_err(failed)?);
    }
    if !argument.contains('=') {
        return Err(Failure::usage(format!(
            "--config {argument}: expected an existing file or key=value pairs"
        )));
    }
    pairs(argument)
}

pub fn read_all(arguments: &[String]) -> Result<Vec<ConfigEntry>, Failure> {
    let all = arguments.iter().map(|argument| read(argument)).collect::<Result<Vec<_>, _>>()?;
    Ok(all.into_iter().flatten().collect())
}

/// Parses comma-separated pairs. A part without `=` continues the previous value, as in
/// `bootstrap.servers=a:1,b:2`.
fn pairs(text: &str) -> Result<Vec<ConfigEntry>, Failure> {
    let mut entries: Vec<ConfigEntry> = Vec::new();
    for part in text.split(',') {
        match (part.split_once('='), entries.last_mut()) {
            (Some((name, value)), _) => entries.push(entry(name, value)?),
            (None, Some(last)) => last.value = format!("{},{part}", last.value),
            (None, None) => {
                return Err(Failure::usage(format!("--config: '{part}' is not a key=value pair")));
            }
        }
    }
    Ok(entries)
}

fn properties(text: &str) -> Result<Vec<ConfigEntry>, Failure> {
    let pairs = properties::parse(text).map_err(|reason| Failure::usage(format!("--config: {reason}")))?;
    Ok(pairs.into_iter().map(|(name, value)| ConfigEntry { name, value }).collect())
}

fn entry(name: &str, value: &str) -> Result<ConfigEntry, Failure> {
    let name = name.trim();
    if name.is_empty() {
        return Err(Failure::usage("--config: a value has no key"));
    }
    Ok(ConfigEntry { name: name.to_owned(), value: value.trim().to_owned() })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(entries: Result<Vec<ConfigEntry>, Failure>) -> Vec<String> {
        entries.expect("entries").iter().map(|e| format!("{} -> {}", e.name, e.value)).collect()
    }

    #[test]
    fn pairs_may_have_commas_in_their_values() {
        assert_eq!(
            shown(read("bootstrap.servers=a:1,b:2, client.id = x")),
            ["bootstrap.servers -> a:1,b:2", "client.id -> x"]
        );
    }

    #[test]
    fn properties_file_uses_java_syntax() {
        let dir = tempfile::tempdir().expect("directory");
        let file = dir.path().join("client.properties");
        let text = "# east\n\n! too\nbootstrap.servers = a:1,\\\n    b:2\nclient.id: x\nkey=v=w";
        std::fs::write(&file, text).expect("file");
        assert_eq!(
            shown(read(&file.display().to_string())),
            ["bootstrap.servers -> a:1,b:2", "client.id -> x", "key -> v=w"]
        );
    }

    #[test]
    fn changes_list_sets_before_deletes() {
        let changes = |config: &[&str], delete_config: &[&str]| Changes {
            config: config.iter().map(ToString::to_string).collect(),
            delete_config: delete_config.iter().map(ToString::to_string).collect(),
        };
        let servers = ConfigEntry { name: "bootstrap.servers".into(), value: "a:1".into() };
        let read = changes(&["client.id=x"], &["sasl.username"]).read(Some(servers)).expect("changes");
        let shown = serde_json::to_value(read).expect("JSON");
        let expected = serde_json::json!([
            {"name": "client.id", "value": "x", "operation": "SET"},
            {"name": "bootstrap.servers", "value": "a:1", "operation": "SET"},
            {"name": "sasl.username", "operation": "DELETE"},
        ]);
        assert_eq!(shown, expected);
        let failure = changes(&[], &[]).read(None).expect_err("nothing");
        assert_eq!(failure, Failure::usage("nothing to change: specify --config or --delete-config"));
    }

    #[test]
    fn error_names_an_argument_that_is_neither_file_nor_pairs() {
        let failure = read("no-such-file").expect_err("neither");
        assert_eq!(failure.message, "--config no-such-file: expected an existing file or key=value pairs");
    }
}
