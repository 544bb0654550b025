//! Reads the declarations of Kafka's config providers (KIP-297), and finds their references in values.
//!
//! A file gives each provider an alias of its choice. As in Kafka, `${ALIAS:…}` is ordinary text unless the
//! alias is declared.

use std::collections::BTreeMap;

use crate::key::{Key, ValueType};
use crate::other_keys::PATH_ALIASES;

pub const LIST_KEY: &str = "config.providers";
const PREFIX: &str = "config.providers.";

/// The keys that are not secrets, but whose references a node resolves for each new connection.
const RESOLVED_BY_NODE: [&str; 16] = [
    "schema.registry.url",
    "schema.registry.ssl.truststore.certificates",
    "schema.registry.ssl.keystore.certificate.chain",
    "bearer.auth.client.id",
    "bearer.auth.scope",
    "sasl.oauthbearer.scope",
    "sasl.oauthbearer.extensions",
    "sasl.oauthbearer.assertion.claim.iss",
    "sasl.oauthbearer.assertion.claim.sub",
    "sasl.oauthbearer.assertion.claim.aud",
    "https.ca.pem",
    "sasl.username",
    "sasl.aws.access.key.id",
    "sasl.oauthbearer.client.id",
    "ssl.truststore.certificates",
    "ssl.keystore.certificate.chain",
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProviderKind {
    /// Reads the property `key` of the file `path`.
    File,
    /// Reads the file `key` in the directory `path`.
    Directory,
    /// Reads the environment variable `key`.
    Variable,
}

/// One `${ALIAS:PATH:KEY}` or `${ALIAS:KEY}` in a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reference<'a> {
    pub alias: &'a str,
    pub kind: ProviderKind,
    pub path: &'a str,
    pub key: &'a str,
}

/// The class of each declared alias.
#[derive(Debug, Default)]
pub struct Providers(BTreeMap<String, String>);

pub fn is_declaration(name: &str) -> bool {
    name == LIST_KEY || (name.starts_with(PREFIX) && name.ends_with(".class") && !is_parameter(name))
}

pub fn is_parameter(name: &str) -> bool {
    name.starts_with(PREFIX) && name.contains(".param.")
}

/// Returns true if a node resolves the references in `key`, which was given as `name`. The values of the other
/// keys are stored, compared and shown as they are.
pub fn takes_references(name: &str, key: &Key) -> bool {
    (key.value_type == ValueType::SecretReference || RESOLVED_BY_NODE.contains(&key.name))
        && !PATH_ALIASES.contains(&name)
}

impl Providers {
    /// Reads the declarations among these names and values. The last value of a name applies.
    pub fn new<'a>(configs: impl Iterator<Item = (&'a str, &'a str)>) -> Self {
        let configs: BTreeMap<&str, &str> = configs.collect();
        let class = |alias: &str| {
            let class = configs.get(format!("{PREFIX}{alias}.class").as_str())?;
            Some((alias.to_owned(), class.trim().to_owned()))
        };
        let aliases = configs.get(LIST_KEY).copied().unwrap_or_default();
        Self(aliases.split(',').map(str::trim).filter_map(class).collect())
    }

    /// Replaces each reference to a declared provider in `value`.
    ///
    /// # Errors
    /// Returns the error of `replacement`, or an error that names a provider class that is not supported.
    pub fn replace(
        &self,
        value: &str,
        mut replacement: impl FnMut(Reference<'_>) -> Result<String, String>,
    ) -> Result<String, String> {
        let (mut replaced, mut rest) = (String::new(), value);
        while let Some((before, after)) = rest.split_once("${") {
            let Some((inner, tail)) = after.split_once('}') else { break };
            replaced.push_str(before);
            match self.parse(inner)? {
                Some(reference) => replaced.push_str(&replacement(reference)?),
                None => replaced.extend(["${", inner, "}"]),
            }
            rest = tail;
        }
        Ok(replaced + rest)
    }

    /// Rewrites the references in `value` into the forms that a node resolves without a declaration.
    pub fn normalize(&self, value: &str) -> Result<String, String> {
        self.replace(value, |Reference { alias, kind, path, key }| {
            Ok(match kind {
                ProviderKind::File => format!("${{file:{path}:{key}}}"),
                ProviderKind::Variable => format!("${{env:{key}}}"),
                ProviderKind::Directory if value == format!("${{{alias}:{path}:{key}}}") => {
                    format!("file:{}/{key}", path.trim_end_matches('/'))
                }
                ProviderKind::Directory => format!("${{directory:{path}:{key}}}"),
            })
        })
    }

    /// Parses the text between `${` and `}`. Returns `None` unless the text begins with a declared alias.
    fn parse<'a>(&self, inner: &'a str) -> Result<Option<Reference<'a>>, String> {
        let Some((alias, rest)) = inner.split_once(':') else { return Ok(None) };
        let Some(class) = self.0.get(alias) else { return Ok(None) };
        let kind = match class.as_str() {
            "org.apache.kafka.common.config.provider.FileConfigProvider" => ProviderKind::File,
            "org.apache.kafka.common.config.provider.DirectoryConfigProvider" => ProviderKind::Directory,
            "org.apache.kafka.common.config.provider.EnvVarConfigProvider"
            | "io.strimzi.kafka.EnvVarConfigProvider" => ProviderKind::Variable,
            _ => {
                return Err(format!(
                    "uses the config provider {class}, which Lockstep cannot run; use Kafka's \
                     FileConfigProvider, DirectoryConfigProvider or EnvVarConfigProvider"
                ));
            }
        };
        let (path, key) = rest.split_once(':').unwrap_or(("", rest));
        if key.is_empty() || (kind != ProviderKind::Variable && path.is_empty()) {
            return Err(format!("a reference to the config provider '{alias}' lacks its path or its key"));
        }
        if kind == ProviderKind::Directory && key.contains('/') {
            return Err(format!("a reference to the config provider '{alias}' must end with a file name"));
        }
        Ok(Some(Reference { alias, kind, path, key }))
    }
}
