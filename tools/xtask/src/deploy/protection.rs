//! The rules that make an example safe to expose: TLS, API keys, both allow-lists and a wrapping key. This module
//! does no I/O.

use std::collections::BTreeMap;
use std::path::Path;

use super::findings::Findings;

/// The settings that name the API's files.
pub const API_FILES: [&str; 3] = ["tls_cert", "tls_key", "api_keys_file"];
const ALLOW_LISTS: [&str; 2] = ["secrets_allow", "token_endpoints_allow"];
/// The settings that name files which no reference may read.
const PRIVATE_FILES: [&str; 4] = ["tls_key", "api_keys_file", "join_token_file", "secret_key_file"];

/// Each mistake is a setting and a wrong value for it.
const INJECTED_MISTAKES: [(&str, &str); 11] = [
    ("insecure", "true"),
    ("tls_cert", ""),
    ("tls_key", ""),
    ("api_keys_file", ""),
    ("secret_key_file", ""),
    ("secret_key_file", "/var/lib/lockstep/secret-key"),
    ("secrets_allow", ""),
    ("secrets_allow", "/"),
    ("secrets_allow", "env:"),
    ("token_endpoints_allow", ""),
    ("token_endpoints_allow", "http://login.example/"),
];

/// A node's settings by their keys in the TOML file. The entries of a list are separated by commas.
#[derive(Clone, Debug)]
pub struct NodeSettings(BTreeMap<String, String>);

impl NodeSettings {
    pub fn from_variables<'a>(variables: impl Iterator<Item = (&'a str, &'a str)>) -> Self {
        let settings = variables.filter_map(|(name, value)| {
            Some((name.strip_prefix("LOCKSTEP_")?.to_lowercase(), value.to_owned()))
        });
        Self(settings.collect())
    }

    pub fn from_toml(table: &toml::Table) -> Self {
        Self(table.iter().map(|(key, value)| (key.clone(), toml_text(value))).collect())
    }

    /// Returns these settings with those of `above` in place of their own.
    pub fn under(mut self, above: Self) -> Self {
        self.0.extend(above.0);
        self
    }

    /// Returns the value of a setting, which is empty if the setting is not set.
    pub fn get(&self, key: &str) -> &str {
        self.0.get(key).map_or("", |value| value.trim())
    }

    fn entries(&self, key: &str) -> impl Iterator<Item = &str> {
        self.get(key).split(',').map(str::trim).filter(|entry| !entry.is_empty())
    }
}

fn toml_text(value: &toml::Value) -> String {
    match value {
        toml::Value::String(text) => text.clone(),
        toml::Value::Boolean(switch) => switch.to_string(),
        toml::Value::Array(entries) => entries.iter().map(toml_text).collect::<Vec<_>>().join(","),
        // No setting has another type.
        _ => String::new(),
    }
}

/// Applies the rules to an example, and checks that they would catch each injected mistake.
pub fn check(settings: &NodeSettings) -> Findings {
    let mut findings = rules(settings);
    for (key, value) in INJECTED_MISTAKES {
        let mut copy = settings.clone();
        copy.0.insert(key.to_owned(), value.to_owned());
        findings
            .expect(!rules(&copy).problems.is_empty(), format!("planted and not caught: {key} = '{value}'"));
    }
    findings
}

fn rules(settings: &NodeSettings) -> Findings {
    let mut findings = Findings::default();
    findings.expect(!settings.get("insecure").eq_ignore_ascii_case("true"), "insecure is set");
    for key in API_FILES.into_iter().chain(ALLOW_LISTS).chain(["secret_key_file"]) {
        findings.expect(settings.entries(key).next().is_some(), format!("{key} is not set"));
    }
    let is_beside_secrets = Path::new(settings.get("secret_key_file")).starts_with(settings.get("data_dir"));
    findings.expect(!is_beside_secrets, "secret_key_file is in the data directory");
    for entry in settings.entries("secrets_allow") {
        let has_private_file =
            PRIVATE_FILES.iter().any(|key| Path::new(settings.get(key)).starts_with(entry));
        let has_own_variables =
            entry.strip_prefix("env:").is_some_and(|prefix| "LOCKSTEP_".starts_with(prefix));
        findings.expect(
            !has_private_file && !has_own_variables,
            format!("secrets_allow: {entry} covers the node's own files or variables"),
        );
    }
    for entry in settings.entries("token_endpoints_allow") {
        let has_host = entry.strip_prefix("https://").is_some_and(|rest| !rest.is_empty());
        findings.expect(
            entry == "none" || has_host,
            format!("token_endpoints_allow: {entry} is not an HTTPS URL"),
        );
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problems(text: &str) -> Vec<String> {
        check(&NodeSettings::from_toml(&text.parse().unwrap())).problems
    }

    #[test]
    fn the_systemd_example_is_protected_until_a_setting_is_changed() {
        let example = include_str!("../../../../deploy/systemd/lockstep.toml");
        assert!(problems(example).is_empty(), "{:?}", problems(example));
        assert_eq!(problems(&format!("insecure = true\n{example}")), ["insecure is set"]);
        assert_eq!(
            problems(&example.replace("\napi_keys_file", "\n# api_keys_file")),
            ["api_keys_file is not set"]
        );
    }
}
