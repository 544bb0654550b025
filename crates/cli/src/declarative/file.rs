//! The YAML file that `apply` reads, and that `export` and `import` write.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use kafka::text::{Undecodable, check, check_from, decode};
use serde::de::value::MapAccessDeserializer;
use serde::de::{self, DeserializeOwned, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Value, json};
use serde_saphyr::budget::BudgetBreach;
use serde_saphyr::granit_parser::{Event, Parser};
use settings::file::invisible_space_hint;

use crate::failure::Failure;

const FILE_BYTES_MAX: u64 = 16 * 1024 * 1024;
/// The limit on keys, values, lists and mappings, in which an alias counts as what it repeats. It bounds the memory
/// of a file whose aliases multiply each other.
const YAML_NODES_MAX: usize = 500_000;
const YAML_DEPTH_MAX: usize = 64;
const YAML_DOCUMENTS_MAX: usize = 1_024;
/// The field of a value that `apply` reads from its own environment.
pub const FROM_ENV: &str = "from_env";

pub type Values = BTreeMap<String, Value>;

#[derive(Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Document {
    pub clusters: Vec<ClusterSpec>,
    pub links: Vec<LinkSpec>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClusterSpec {
    pub name: String,
    pub configs: Values,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LinkSpec {
    pub name: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
    pub destination: String,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub configs: Values,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub mirrors: Vec<MirrorSpec>,
}

/// A mirror. A file may give only its source topic, in place of the mapping.
#[derive(Default, PartialEq, Serialize, Deserialize)]
#[serde(remote = "Self", deny_unknown_fields)]
pub struct MirrorSpec {
    /// The source topic.
    pub topic: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mirror_topic: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replication_factor: Option<i16>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub configs: Values,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<MirrorState>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum MirrorState {
    Active,
    Paused,
    Promoted,
    FailedOver,
    /// The mirror has ended. Nothing creates or stops it.
    Stopped,
}

impl Serialize for MirrorSpec {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match *self == (Self { topic: self.topic.clone(), ..Self::default() }) {
            true => serializer.serialize_str(&self.topic),
            false => Self::serialize(self, serializer),
        }
    }
}

impl<'de> Deserialize<'de> for MirrorSpec {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(NameOrMapping)
    }
}

struct NameOrMapping;

impl<'de> Visitor<'de> for NameOrMapping {
    type Value = MirrorSpec;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a topic name (put a number in quotes), or a mapping with the field 'topic'")
    }

    fn visit_str<E: de::Error>(self, topic: &str) -> Result<MirrorSpec, E> {
        Ok(MirrorSpec { topic: topic.to_owned(), ..MirrorSpec::default() })
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<MirrorSpec, A::Error> {
        MirrorSpec::deserialize(MapAccessDeserializer::new(map))
    }
}

impl Document {
    pub fn to_yaml(&self) -> Result<String, Failure> {
        let options = serde_saphyr::ser_options! { prefer_block_scalars: false };
        serde_saphyr::to_string_with_options(self, options)
            .map_err(|error| Failure::new(format!("cannot serialize YAML: {error}")))
    }
}

/// Returns the text of a file, whose values the parser must check. `-` is standard input.
pub fn read_text(path: &Path) -> Result<String, Failure> {
    let mut bytes = Vec::new();
    let read = match path == Path::new("-") {
        true => io::stdin().lock().take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes),
        false => File::open(path).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)),
    };
    match read {
        Ok(length) if length as u64 <= FILE_BYTES_MAX => Ok(decode(&bytes)),
        Ok(_) => Err(Failure::new(format!("{} is longer than {FILE_BYTES_MAX} bytes", path.display()))),
        Err(error) => Err(Failure::new(format!("cannot read {}: {error}", path.display()))),
    }
}

/// Parses all documents of a YAML file. An error does not quote the lines, which may hold a secret.
pub fn parse_yaml<T: DeserializeOwned>(text: &str) -> Result<Vec<T>, String> {
    check_decoded(text).map_err(|error| error.to_string())?;
    let options = serde_saphyr::options! {
        with_snippet: false,
        budget: serde_saphyr::budget! {
            enforce_alias_anchor_ratio: false,
            max_nodes: YAML_NODES_MAX,
            max_aliases: YAML_NODES_MAX,
            max_merge_keys: YAML_NODES_MAX,
            max_depth: YAML_DEPTH_MAX,
            max_documents: YAML_DOCUMENTS_MAX,
        },
        strict_booleans: true,
        leading_zero_numbers_as_strings: true,
        allow_numeric_underscores: false,
        coerce_quoted_scalars: true,
    };
    serde_saphyr::from_multiple_with_options(text, options).map_err(|error| {
        exceeded_limit(&error).unwrap_or_else(|| format!("{error}{}", invisible_space_hint(text)))
    })
}

/// Checks that everything but the comments could be decoded.
fn check_decoded(text: &str) -> Result<(), Undecodable> {
    let Err(first) = check(text) else { return Ok(()) };
    // YAML allows no zero byte, not even in a comment.
    if let Some((number, line)) = (1..).zip(text.lines()).find(|(_, line)| line.contains('\0')) {
        return check_from(number, line);
    }
    for event in Parser::new_from_str(text) {
        match event {
            Ok((Event::Scalar { .. }, span)) => {
                check_from(span.start.line(), span.slice(text).ok_or(first)?)?
            }
            Ok(_) => {}
            // Such a byte may be the cause of a syntax error in its line.
            Err(error) => {
                let number = error.marker().line();
                return check_from(number, text.lines().nth(number.saturating_sub(1)).unwrap_or_default());
            }
        }
    }
    Ok(())
}

/// Explains an error that is due to the size of a file.
fn exceeded_limit(error: &serde_saphyr::Error) -> Option<String> {
    use serde_saphyr::Error::{AliasError, AliasReplayLimitExceeded, Budget};
    let excess = match error {
        AliasError { error, .. } => return exceeded_limit(error),
        Budget { breach: BudgetBreach::Depth { .. }, .. } => {
            return Some(format!(
                "the file nests more than {YAML_DEPTH_MAX} levels; check its brackets and indentation"
            ));
        }
        Budget { breach: BudgetBreach::SequenceUnbalanced, .. } => return None,
        Budget { breach: BudgetBreach::Documents { .. }, .. } => {
            format!("more than {YAML_DOCUMENTS_MAX} documents")
        }
        Budget { breach: BudgetBreach::Nodes { .. }, .. } => {
            format!("more than {YAML_NODES_MAX} keys and values, including those that aliases repeat")
        }
        Budget { .. } | AliasReplayLimitExceeded { .. } => {
            "too much content in its anchors and aliases".to_owned()
        }
        _ => return None,
    };
    Some(format!("the file has {excess}; split it into several files"))
}

/// Returns the form in which a file holds a config value. Filters become mappings.
pub fn written(name: &str, value: &str) -> Value {
    let filters = name.ends_with(".filters").then(|| serde_json::from_str(value).ok()).flatten();
    filters.unwrap_or_else(|| value.into())
}

/// The variables that stand for the secrets of one document.
#[derive(Default)]
pub struct Variables(BTreeSet<String>);

impl Variables {
    /// Returns a new variable for the secret `key` of the object `owner`.
    pub fn assign(&mut self, owner: &str, key: &str) -> String {
        let name = format!("{owner}_{key}").replace(|c: char| !c.is_ascii_alphanumeric(), "_");
        let start = if name.starts_with(|c: char| c.is_ascii_digit()) { "_" } else { "" };
        unique_name(&mut self.0, &format!("{start}{}", name.to_ascii_uppercase()), '_')
    }
}

/// Adds `wanted` to `taken` and returns it. A name that is taken gets `separator` and a number.
pub fn unique_name(taken: &mut BTreeSet<String>, wanted: &str, separator: char) -> String {
    let (mut name, mut number) = (wanted.to_owned(), 1);
    while !taken.insert(name.clone()) {
        number += 1;
        name = format!("{wanted}{separator}{number}");
    }
    name
}

pub fn from_env(variable: &str) -> Value {
    json!({ FROM_ENV: variable })
}
